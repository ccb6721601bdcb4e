/** Decides whether an allocation can leave its node, and when its move is over. It does no I/O. */
import type { GroupAllocation, MovableGroup, MovableJob } from "../../../agents/nomad/eligibility.js";
import { isFailing, isUnknown, type ProblemOf } from "../health/health.js";
import { CALL_LOST_AFTER_MS, type AllocationMove } from "../ledger.js";
import type { GroupObstacle, StayReason } from "./stay-reason.js";

export const DEFAULT_MIN_HEALTHY = 2;
/**
 * If a moved allocation's replacement is still unhealthy after this time, other task groups may move again. The value
 * is Nomad's default `progress_deadline`.
 */
const MOVE_DEADLINE_MS = 600_000;

export interface ProposedStop {
  allocation: GroupAllocation;
  isOnFaultyNode: boolean;
  /** The group's other allocations on these clients do not count as healthy. */
  avoided: ReadonlySet<string>;
  minHealthyOthers: number;
}

/**
 * Returns why the allocation must stay, or undefined if it can move. The caller checks for free capacity. `live` has the
 * live allocations of its job. Without `problemOf`, the function applies only the rules that need no reading of health.
 */
export function reasonToStay(
  stop: ProposedStop,
  job: MovableJob,
  live: readonly GroupAllocation[],
  problemOf: ProblemOf = () => undefined,
): StayReason | undefined {
  const { allocation, avoided, minHealthyOthers } = stop;
  const group = job.groups.get(allocation.group);
  if (group === undefined) return { code: "group-removed" };
  const tie = tieToNode(group);
  if (tie !== undefined) return tie;
  // The replacement would run the current version, and only a running allocation shows that this version works.
  if (allocation.jobVersion !== job.version) return { code: "old-version" };
  const members = live.filter((one) => one.group === allocation.group);
  const others = members.filter(({ id }) => id !== allocation.id);
  if (members.length !== group.count || others.length === members.length) return { code: "group-incomplete" };
  const counted = others.filter(({ clientId }) => !avoided.has(clientId));
  if (counted.length < minHealthyOthers) return { code: "too-few-healthy", needed: minHealthyOthers };
  // In a group of one, only the allocation's own health shows that its replacement can be judged.
  for (const one of others.length === 0 ? members : counted) {
    const problem = problemOf(one);
    if (problem === undefined || sharesFault(one, stop, problemOf)) continue;
    return {
      code: isUnknown(problem) ? "health-unknown" : "unhealthy",
      allocationId: one.id,
      node: one.clientName,
      problem,
    };
  }
  return undefined;
}

/**
 * Returns true if both allocations fail on the same faulty node. They would otherwise wait for each other, although
 * stopping one costs no instance that serves.
 */
function sharesFault(other: GroupAllocation, { allocation, isOnFaultyNode }: ProposedStop, problemOf: ProblemOf) {
  const fails = (one: GroupAllocation) => {
    const problem = problemOf(one);
    return problem !== undefined && isFailing(problem);
  };
  return isOnFaultyNode && other.clientId === allocation.clientId && fails(allocation) && fails(other);
}

/**
 * Returns what a replacement would need from the old node. A job plan cannot show this, because it places one more
 * allocation, which has a new index and no predecessor. See the volume checkers in Nomad's scheduler/feasible/feasible.go.
 */
export function tieToNode({ volumes, hasStickyDisk }: MovableGroup): GroupObstacle | undefined {
  for (const { name, isSticky, isPerAllocation, isCsi, isMultiNode } of volumes) {
    if (isSticky) return { code: "sticky-volume", volume: name };
    if (isPerAllocation) return { code: "per-allocation-volume", volume: name };
    // A plan accepts a writer's claim that the same job holds, although the attachment on another node then fails.
    if (isCsi && !isMultiNode) return { code: "single-node-volume", volume: name };
  }
  // The replacement would lose the data, or wait until it is copied over the bad network.
  return hasStickyDisk ? { code: "sticky-disk" } : undefined;
}

/**
 * An allocation's move goes through these phases. `requested`: Nomad does not show the allocation as stopped yet.
 * `stopped`: Nomad shows that for the first time. `placing`: the task group is not complete yet. `replacing`: it is
 * complete, but not healthy yet. `over`: it is healthy, or the leader waits no longer.
 */
export type MovePhase = "requested" | "stopped" | "placing" | "replacing" | "over";

export function moveProgress(
  move: AllocationMove,
  all: readonly GroupAllocation[],
  count: number,
  problemOf: ProblemOf,
  nowMs: number,
): MovePhase {
  const moved = all.find(({ id }) => id === move.allocationId);
  if (!move.isStopped) {
    if (moved?.isLive === false) return "stopped";
    return moved === undefined || Math.abs(nowMs - move.atMs) > CALL_LOST_AFTER_MS ? "over" : "requested";
  }
  const live = all.filter(({ group, isLive }) => group === move.group && isLive);
  const isPlaced = live.length >= count;
  if (isPlaced && replacementsOf(move, all).every((one) => !one.isLive || problemOf(one) === undefined)) return "over";
  // A single allocation that stays down holds back the other single allocations for as long as it does.
  if (isOverdue(move, nowMs)) return move.isSingle === true ? "replacing" : "over";
  return isPlaced ? "replacing" : "placing";
}

/** Returns the allocations that have taken a stopped one's place, including those that have ended. */
export function replacementsOf(
  { allocationId, group }: Pick<AllocationMove, "allocationId" | "group">,
  all: readonly GroupAllocation[],
): GroupAllocation[] {
  const stopped = all.find(({ id }) => id === allocationId);
  // Once Nomad has collected the stopped allocation, any live one can be its replacement.
  if (stopped === undefined) return all.filter((one) => one.group === group && one.isLive);
  return all.filter(
    ({ name, createIndex, jobVersion }) =>
      name === stopped.name && createIndex > stopped.createIndex && jobVersion >= stopped.jobVersion,
  );
}

export function isOverdue(move: AllocationMove, nowMs: number): boolean {
  return Math.abs(nowMs - move.atMs) > MOVE_DEADLINE_MS;
}
