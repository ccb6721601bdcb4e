/** Decides whether an allocation can leave an ineligible node, and when its move is over. It does no I/O. */
import type { GroupAllocation } from "../../../agents/nomad/eligibility.js";
import { CALL_LOST_AFTER_MS, type AllocationMove } from "./ledger.js";

const MIN_HEALTHY_ALLOCATIONS_ELSEWHERE = 2;
/**
 * If a moved allocation's replacement is still unhealthy after this time, other task groups may move again. The value
 * is Nomad's default `progress_deadline`.
 */
const MOVE_DEADLINE_MS = 600_000;

/**
 * Returns why the allocation must stay, or undefined if it can move. The caller checks for free capacity. `all` has the
 * allocations of its job, and `count` is the desired size of its group. Allocations on the `avoided` clients do not
 * count as healthy.
 */
export function reasonToStay(
  allocation: GroupAllocation,
  all: readonly GroupAllocation[],
  count: number,
  avoided: ReadonlySet<string>,
): string | undefined {
  const others = all.filter(({ id, group, isLive }) => id !== allocation.id && group === allocation.group && isLive);
  const elsewhere = others.filter(({ clientId }) => clientId !== allocation.clientId && !avoided.has(clientId));
  if (elsewhere.filter(({ isHealthy }) => isHealthy).length < MIN_HEALTHY_ALLOCATIONS_ELSEWHERE)
    return "Its group has fewer than two healthy copies on other hosts.";
  const isSettled = others.length + 1 === count && elsewhere.every(({ isHealthy }) => isHealthy);
  return isSettled ? undefined : "Its group is being deployed, or another copy is not healthy.";
}

/**
 * An allocation's move goes through these phases. `requested`: Nomad does not show the allocation as stopped yet.
 * `stopped`: Nomad shows that for the first time. `replacing`: the task group is not complete and healthy yet. `over`:
 * the next move can begin.
 */
export type MovePhase = "requested" | "stopped" | "replacing" | "over";

export function moveProgress(
  move: AllocationMove,
  all: readonly GroupAllocation[],
  count: number,
  nowMs: number,
): MovePhase {
  const ageMs = Math.abs(nowMs - move.atMs);
  const moved = all.find(({ id }) => id === move.allocationId);
  if (!move.isStopped) {
    if (moved?.isLive === false) return "stopped";
    return moved === undefined || ageMs > CALL_LOST_AFTER_MS ? "over" : "requested";
  }
  const live = all.filter(({ group, isLive }) => group === move.group && isLive);
  const isWhole = live.length >= count && live.every(({ isHealthy }) => isHealthy);
  return isWhole || ageMs > MOVE_DEADLINE_MS ? "over" : "replacing";
}
