/** Renders `cluster list` for a terminal: a table of nodes, a table of workloads, and why any are not running. */
import { taskGroupName, workloadName } from "../../beacon/records/workload-name.js";
import { isCurrent, type NodeView } from "../../beacon/trust/node-view.js";
import { type Columns, keyIdLabel, layOutTable, type TableOptions, renderTableWithNotes } from "../terminal/columns.js";
import { type NodeDisplayValues, nodeDisplayValues } from "../terminal/figures.js";
import { printable } from "../terminal/printable.js";
import { formatDuration } from "../terminal/format-values.js";
import { type NodeTableOptions, nodeStates, STATE_COLUMN, type StateText } from "./node-state.js";
import type { NotRunningWorkloads } from "./workload-listing.js";

const COLUMNS: Columns<NodeDisplayValues & { view: NodeView; state: StateText | undefined }> = {
  node: { cell: ({ view }) => view.name, isLeftAligned: true, shrinkOrder: 1 },
  state: STATE_COLUMN,
  workloads: {
    cell: ({ view, workloads }) => workloads && (isCurrent(view) ? `${workloads.length}` : `(${workloads.length})`),
    dropOrder: 6,
  },
  address: { cell: ({ view }) => view.address, isLeftAligned: true, dropOrder: 5 },
  datacenter: { cell: ({ view }) => view.datacenter, isLeftAligned: true, dropOrder: 2, hideIfUniform: true },
  policy: { cell: ({ policy }) => policy && `${policy.id} (${policy.enforcement})`, isLeftAligned: true, dropOrder: 3 },
  beacon: { heading: keyIdLabel().toUpperCase(), cell: ({ beaconId }) => beaconId, isLeftAligned: true, dropOrder: 1 },
  version: { isLeftAligned: true, dropOrder: 4, hideIfUniform: true },
};

/** Renders the list without a trailing newline. `nowMs` is Unix time. */
export function nodeList(
  nodes: readonly NodeView[],
  options: NodeTableOptions,
  nowMs: number,
  notRunning: NotRunningWorkloads = [],
): string {
  const states = options.states ?? nodeStates(nodes, nowMs, options.verdict);
  const rows = nodes.map((view, i) => ({ view, state: states[i], ...nodeDisplayValues(view) }));
  const laidOut = layOutTable(COLUMNS, rows, options, rows.some(({ policy }) => policy) ? [] : ["policy"]);
  return [
    renderTableWithNotes({ ...laidOut, hasWideFormat: true }),
    ...workloadLines(nodes, options, nowMs, notRunning),
  ].join("\n");
}

function workloadLines(
  nodes: readonly NodeView[],
  options: NodeTableOptions,
  nowMs: number,
  notRunning: Exclude<NotRunningWorkloads, undefined>,
): string[] {
  const failing = typeof notRunning === "string" ? [] : notRunning;
  const workloads = listedWorkloads(nodes, failing);
  if (workloads.length === 0) return [];
  const byReason = new Map<string, Set<string>>();
  for (const { reason, id, name = id } of failing) if (reason !== "") byReason.getOrInsert(reason, new Set()).add(name);
  return [
    "",
    ...workloadTable(workloads, options, nowMs),
    ...[...byReason].map(([reason, names]) => printable(`${[...names].join(", ")}: ${reason}`)),
    ...(typeof notRunning === "string" ? [`Workloads that do not run: unknown. ${printable(notRunning)}`] : []),
  ];
}

export interface ListedWorkload {
  /** Holds the ID of the workload's Nomad job. */
  job: string;
  name: string;
  /** Holds the short allocation ID, which other commands accept, or the job ID if there is no allocation. */
  id: string;
  node: string;
  status: string;
  sinceMs: number;
}

/** Merges the workloads that the nodes report with `failing`, the workloads that should be running but are not. */
export function listedWorkloads(
  nodes: readonly NodeView[],
  failing: Exclude<NotRunningWorkloads, string> = [],
): ListedWorkload[] {
  const signed = nodes.flatMap((view) =>
    (nodeDisplayValues(view).workloads ?? []).map((workload) => ({
      ...workload,
      node: view.name,
      isNow: isCurrent(view),
    })),
  );
  // A job placed by a sidecar gets one row: its failure, or else where it runs, or else where it last ran. Other jobs
  // can run on many nodes and get a row for each.
  const known = new Set(failing.map(({ id }) => id));
  const running = new Set(signed.flatMap(({ job, source, isNow }) => (isNow && source !== undefined ? [job] : [])));
  return [
    ...signed
      .filter(({ job, isNow }) => !known.has(job) && (isNow || !running.has(job)))
      .map(({ isNow, ...workload }) => ({
        job: workload.job,
        name: workload.source === undefined ? taskGroupName(workload) : workloadName(workload),
        id: workload.id.slice(0, 8),
        node: workload.node,
        status: isNow ? workload.status : `was ${workload.status}`,
        sinceMs: workload.createdAtMs,
      })),
    ...failing.map(({ id, name = id, allocationId, node, status, sinceMs }) => ({
      job: id,
      name,
      id: allocationId?.slice(0, 8) ?? id,
      node,
      status,
      sinceMs,
    })),
  ];
}

/** Returns the heading line and one line per workload. */
export function workloadTable(workloads: readonly ListedWorkload[], options: TableOptions, nowMs: number): string[] {
  const columns: Columns<ListedWorkload> = {
    workload: { cell: ({ name }) => name, isLeftAligned: true, shrinkOrder: 1 },
    id: { isLeftAligned: true },
    node: { isLeftAligned: true, shrinkOrder: 2 },
    status: { isLeftAligned: true },
    age: { cell: ({ sinceMs }) => formatDuration(nowMs - sinceMs) },
  };
  return layOutTable(columns, workloads, options).lines;
}
