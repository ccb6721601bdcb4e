/** Decides whether an allocation can leave its node, and when its move is over. It does no I/O. */
import type { GroupAllocation, MovableGroup, MovableJob } from "../../../agents/nomad/eligibility.js";
import { CALL_LOST_AFTER_MS, type AllocationMove } from "../ledger.js";

export const MIN_OTHER_HEALTHY_COPIES = 2;
/**
 * If a moved allocation's replacement is still unhealthy after this time, other task groups may move again. The value
 * is Nomad's default `progress_deadline`.
 */
const MOVE_DEADLINE_MS = 600_000;

/**
 * Returns why the allocation must stay, or undefined if it can move. The caller checks for free capacity. `all` has the
 * allocations of its job. Allocations on the `avoided` clients do not count as healthy.
 */
export function reasonToStay(
  allocation: GroupAllocation,
  all: readonly GroupAllocation[],
  job: MovableJob,
  avoided: ReadonlySet<string>,
  minHealthyOthers = MIN_OTHER_HEALTHY_COPIES,
): string | undefined {
  const wanted = job.groups.get(allocation.group);
  if (wanted === undefined) return "Its group is not in the job's current version.";
  const tie = tieToNode(wanted);
  if (tie !== undefined) return tie;
  // The replacement would run the current version, and only a running allocation shows that this version works.
  if (allocation.jobVersion !== job.version) return "It does not run the job's current version.";
  const others = all.filter(({ id, group, isLive }) => id !== allocation.id && group === allocation.group && isLive);
  const counted = others.filter(({ clientId }) => !avoided.has(clientId));
  if (counted.filter(({ isHealthy }) => isHealthy).length < minHealthyOthers) return tooFewText(minHealthyOthers);
  // Without other copies, only its own health shows that its deployment has ended.
  if (minHealthyOthers === 0 && !allocation.isHealthy) return "It is being deployed, or is not healthy.";
  const isSettled = others.length + 1 === wanted.count && counted.every(({ isHealthy }) => isHealthy);
  return isSettled ? undefined : "Its group is being deployed, or another copy is not healthy.";
}

function tooFewText(needed: number): string {
  if (needed === 1) return "Its group has no healthy copy on another node.";
  return `Its group has fewer than ${needed === 2 ? "two" : needed} healthy copies on other nodes.`;
}

/**
 * Returns what a replacement would need from the old node. A job plan cannot show this, because it places one more
 * copy, which has a new index and no predecessor. See the volume checkers in Nomad's scheduler/feasible/feasible.go.
 */
export function tieToNode({ volumes, hasStickyDisk }: MovableGroup): string | undefined {
  for (const { name, isSticky, isPerAllocation, isCsi, isMultiNode } of volumes) {
    if (isSticky) return `Its volume "${name}" is sticky.`;
    if (isPerAllocation) return `Its volume "${name}" is per allocation.`;
    // A plan accepts a writer's claim that the same job holds, although the attachment on another node then fails.
    if (isCsi && !isMultiNode) return `Its volume "${name}" allows only one node or writer.`;
  }
  // The replacement would lose the data, or wait until it is copied over the bad network.
  return hasStickyDisk ? "Its ephemeral disk is sticky or migrates." : undefined;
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
  nowMs: number,
): MovePhase {
  const moved = all.find(({ id }) => id === move.allocationId);
  if (!move.isStopped) {
    if (moved?.isLive === false) return "stopped";
    return moved === undefined || Math.abs(nowMs - move.atMs) > CALL_LOST_AFTER_MS ? "over" : "requested";
  }
  const live = all.filter(({ group, isLive }) => group === move.group && isLive);
  const isPlaced = live.length >= count;
  if (isPlaced && live.every(({ isHealthy }) => isHealthy)) return "over";
  // A single copy that stays down holds back the other single copies for as long as it does.
  if (isOverdue(move, nowMs)) return move.isSingle === true ? "replacing" : "over";
  return isPlaced ? "replacing" : "placing";
}

export function isOverdue(move: AllocationMove, nowMs: number): boolean {
  return Math.abs(nowMs - move.atMs) > MOVE_DEADLINE_MS;
}
