/**
 * Finds each allocation's node in the nodes' signed workload lists. The lists can lag, so moves are taken from the
 * leader's ledger.
 */
import { type JobName, launcherOf } from "../../../../agents/nomad/job-name.js";
import { groupByKey } from "../../../../base/group-by.js";
import type { Workload } from "../../../../beacon/records/record.js";
import { isCurrent, type NodeView } from "../../../../beacon/trust/node-view.js";
import type { AllocationMove, Ledger } from "../../ledger.js";
import type { PageAllocation } from "./fields.js";

export type GroupName = JobName & { group: string };

export interface LocatedAllocation extends Omit<PageAllocation, "label"> {
  node: string;
  /** The ID of the Nomad client. An allocation that is leaving has it only while it still runs, and has no replacement. */
  clientId?: string | undefined;
}

type SignedWorkload = Workload & { view: NodeView };

/** The allowed skew between the leader's clock, which dates a move, and a Nomad server's, which dates the replacement. */
const CLOCK_TOLERANCE_MS = 5_000;

export const groupKey = ({ namespace, jobId, group }: GroupName) => JSON.stringify([namespace, jobId, group]);

export type AllocationFinder = ReturnType<typeof allocationFinder>;

/** Returns a function that lists the allocations of a task group. */
export function allocationFinder(nodes: readonly NodeView[], ledger: Ledger | undefined) {
  const signed = groupByKey(
    nodes.flatMap((view) => view.state?.record.workloads?.map((workload) => ({ ...workload, view })) ?? []),
    ({ namespace, job, taskGroup }) => groupKey({ namespace, jobId: launcherOf(job), group: taskGroup }),
  );
  const moves = new Map(ledger?.moves.map((move) => [groupKey(move), move]));
  const done = ledger?.actions.filter(({ isDryRun }) => !isDryRun) ?? [];
  return (name: GroupName): LocatedAllocation[] => {
    const move = moves.get(groupKey(name));
    // A node still lists a stopped allocation during its shutdown_delay.
    const hasLeft = (allocationId: string) =>
      allocationId === move?.allocationId || done.some((action) => action.allocationId === allocationId);
    const all = signed.get(groupKey(name)) ?? [];
    const workloads = all.filter(({ id }) => !hasLeft(id));
    const moved = all.find(({ id, status }) => id === move?.allocationId && status === "running");
    return move === undefined ? workloads.map(locate) : withMove(workloads, move, moved);
  };
}

function locate({ id, status, view }: SignedWorkload): LocatedAllocation {
  const state = status === "running" ? "running" : "starting";
  return { id, node: view.name, clientId: view.state?.record.nomadNodeId, state: isCurrent(view) ? state : "unknown" };
}

function withMove(
  workloads: readonly SignedWorkload[],
  move: AllocationMove,
  moved: SignedWorkload | undefined,
): LocatedAllocation[] {
  const replacement = workloads.find(({ createdAtMs }) => createdAtMs >= move.atMs - CLOCK_TOLERANCE_MS);
  const others = workloads.filter((one) => one !== replacement).map(locate);
  const ends = { id: move.allocationId, to: replacement?.view.name };
  const arrival = replacement && { ...locate(replacement), move: ends };
  if (move.hasFailed === true) return arrival ? [...others, { ...arrival, state: "failed" }] : others;
  const leaving = { id: move.allocationId, node: move.node, state: "leaving", move: ends } as const;
  return arrival
    ? [...others, leaving, { ...arrival, state: "arriving" }]
    : [...others, { ...leaving, clientId: moved && locate(moved).clientId }];
}
