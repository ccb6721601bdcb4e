/** Renders `cluster list` for a pipe, in the style of the metrics listing. node-list.ts renders it for a terminal. */
import { isCurrent, type NodeView } from "../../beacon/trust/node-view.js";
import type { WorkloadStatus } from "../../features/pinned-workloads/workload-status.js";
import { taskGroupName } from "../../beacon/records/workload-name.js";
import type { DownWorkload } from "../../beacon/records/codecs/state-codec.js";
import { nodeDisplayValues } from "../terminal/figures.js";
import { labelledLines, joinLines, printable } from "../terminal/printable.js";
import { keyIdLine } from "./metrics-listing.js";
import { aliveText } from "../faults/outages.js";
import { padTo, displayWidth } from "../terminal/width.js";
import { formatDuration, staleSuffix } from "../terminal/format-values.js";

/**
 * Lists the workloads that should be running but are not. A string explains why the list is unavailable, and undefined
 * means that Nomad was not queried.
 */
export type NotRunningWorkloads =
  | readonly (Omit<DownWorkload, "name"> & Partial<WorkloadDetails>)[]
  | string
  | undefined;
type WorkloadDetails = Pick<WorkloadStatus, "name" | "allocationId" | "exitCode">;

/** Renders the listing without a trailing newline. `nowMs` is Unix time. */
export function workloadListing(
  nodes: readonly NodeView[],
  nowMs: number,
  notRunning: NotRunningWorkloads = [],
): string {
  const unknown =
    typeof notRunning === "string" && nodes.some((view) => nodeDisplayValues(view).workloads !== undefined)
      ? [`Workloads that do not run: unknown. ${notRunning}`, ""]
      : [];
  const rows = (typeof notRunning === "string" ? [] : notRunning).map(({ id, status, node, sinceMs, reason, name }) => [
    id,
    status,
    node,
    formatDuration(nowMs - sinceMs),
    reason,
    name ?? "",
  ]);
  return joinLines(
    "IBRL Cluster Nodes:",
    "==================",
    "",
    nodes.flatMap((view) => nodeWorkloadLines(view, nowMs)),
    unknown,
    rows.length > 0 && ["Workloads that do not run:", ...alignColumns(rows), ""],
  );
}

function nodeWorkloadLines(view: NodeView, nowMs: number): string[] {
  const { beaconId, workloads, policy } = nodeDisplayValues(view);
  const isNow = isCurrent(view);
  const rows = (workloads ?? []).map((workload) => [
    workload.id.slice(0, 8), // Nomad's CLI shortens allocation IDs in the same way.
    taskGroupName(workload),
    isNow ? workload.status : `was ${workload.status}`,
    formatDuration(nowMs - workload.createdAtMs),
    workload.source?.name ?? "",
  ]);
  return [
    `Node: ${view.id || view.name}`,
    ...labelledLines(19, { "  Name:": view.name, "  Address:": view.address, "  Datacenter:": view.datacenter }),
    keyIdLine(view, beaconId),
    ...labelledLines(19, {
      "  Trust:": view.trust,
      "  Alive:": aliveText(view, nowMs),
      "  Policy:": policy && `${policy.id} (${policy.enforcement}) [${policy.tags.join(" ")}]`,
      "  Workloads:": `${workloads?.length ?? "unknown"}${staleSuffix(view)}`,
    }),
    ...alignColumns(rows),
    "",
  ];
}

function alignColumns(rows: readonly string[][]): string[] {
  const safe = rows.map((row) => row.map(printable));
  const widths = (safe[0] ?? []).map((_, column) => Math.max(...safe.map((row) => displayWidth(row[column] ?? ""))));
  return safe.map((row) => `    ${row.map((cell, column) => padTo(cell, widths[column] ?? 0)).join("  ")}`.trimEnd());
}
