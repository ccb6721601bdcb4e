/** `cluster list` in a terminal: a line for each node, then one for each workload, then why some do not run. */
import { workloadName } from "../../../beacon/records/workload-name.js";
import { isCurrent, type NodeView } from "../../../beacon/trust/node-view.js";
import { type Columns, keyIdLabel, layOut, type TableOptions, withNotes } from "../../terminal/columns.js";
import { type Figures, figuresOf } from "../../terminal/figures.js";
import { printable } from "../../terminal/printable.js";
import { age } from "../../terminal/wording.js";
import { type NodeTableOptions, nodeStates, STATE_COLUMN, type StateText } from "./node-state.js";
import { groupName, type NotRunning } from "./workload-listing.js";

const COLUMNS: Columns<Figures & { view: NodeView; state: StateText | undefined }> = {
  node: { cell: ({ view }) => view.name, isLeft: true, shrink: 1 },
  state: STATE_COLUMN,
  workloads: {
    cell: ({ view, workloads }) => workloads && (isCurrent(view) ? `${workloads.length}` : `(${workloads.length})`),
    drop: 6,
  },
  address: { cell: ({ view }) => view.address, isLeft: true, drop: 5 },
  datacenter: { cell: ({ view }) => view.datacenter, isLeft: true, drop: 2, isForDifferences: true },
  policy: { cell: ({ policy }) => policy && `${policy.id} (${policy.enforcement})`, isLeft: true, drop: 3 },
  beacon: { heading: keyIdLabel().toUpperCase(), cell: ({ beaconId }) => beaconId, isLeft: true, drop: 1 },
  version: { isLeft: true, drop: 4, isForDifferences: true },
};

/** Without the last line's newline. `nowMs` is Unix time. */
export function nodeList(
  nodes: readonly NodeView[],
  options: NodeTableOptions,
  nowMs: number,
  others: NotRunning = [],
): string {
  const states = nodeStates(nodes, nowMs, options.verdict);
  const rows = nodes.map((view, i) => ({ view, state: states[i], ...figuresOf(view) }));
  const laidOut = layOut(COLUMNS, rows, options, rows.some(({ policy }) => policy) ? [] : ["policy"]);
  return [withNotes({ ...laidOut, hasWideFormat: true }), ...workloadLines(nodes, options, nowMs, others)].join("\n");
}

function workloadLines(
  nodes: readonly NodeView[],
  options: NodeTableOptions,
  nowMs: number,
  others: Exclude<NotRunning, undefined>,
): string[] {
  const failing = typeof others === "string" ? [] : others;
  const workloads = listedWorkloads(nodes, failing);
  if (workloads.length === 0) return [];
  const byReason = new Map<string, Set<string>>();
  for (const { reason, id, name = id } of failing)
    if (reason !== "") byReason.set(reason, (byReason.get(reason) ?? new Set()).add(name));
  return [
    "",
    ...workloadTable(workloads, options, nowMs),
    ...[...byReason].map(([reason, names]) => printable(`${[...names].join(", ")}: ${reason}`)),
    ...(typeof others === "string" ? [`Workloads that do not run: unknown. ${printable(others)}`] : []),
  ];
}

export interface ListedWorkload {
  /** Its Nomad job. */
  job: string;
  name: string;
  /** The beginning of its allocation's ID, which commands accept; its job's if there is no allocation. */
  id: string;
  node: string;
  status: string;
  sinceMs: number;
}

/** `failing`: those that should run and do not. */
export function listedWorkloads(
  nodes: readonly NodeView[],
  failing: Exclude<NotRunning, string> = [],
): ListedWorkload[] {
  const signed = nodes.flatMap((view) =>
    (figuresOf(view).workloads ?? []).map((workload) => ({ ...workload, node: view.name, isNow: isCurrent(view) })),
  );
  // A job that a sidecar placed has one row: it does not run, else where it runs, else where it ran. Others can run on
  // many nodes.
  const known = new Set(failing.map(({ id }) => id));
  const running = new Set(signed.flatMap(({ job, source, isNow }) => (isNow && source !== undefined ? [job] : [])));
  return [
    ...signed
      .filter(({ job, isNow }) => !known.has(job) && (isNow || !running.has(job)))
      .map(({ isNow, ...workload }) => ({
        job: workload.job,
        name: workload.source === undefined ? groupName(workload) : workloadName(workload),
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

/** The headings, and a line for each. */
export function workloadTable(workloads: readonly ListedWorkload[], options: TableOptions, nowMs: number): string[] {
  const columns: Columns<ListedWorkload> = {
    workload: { cell: ({ name }) => name, isLeft: true, shrink: 1 },
    id: { isLeft: true },
    node: { isLeft: true, shrink: 2 },
    status: { isLeft: true },
    age: { cell: ({ sinceMs }) => age(nowMs - sinceMs) },
  };
  return layOut(columns, workloads, options).lines;
}
