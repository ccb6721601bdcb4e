/** Decides whether an allocation can leave an ineligible host, and when its move is over. Pure. */
import type { GroupAllocation } from "../../../agents/nomad/eligibility.js";
import { CALL_MS, type Move } from "./ledger.js";

const MIN_HEALTHY_ELSEWHERE = 2;
/** Nomad's default `progress_deadline`. A replacement that is not healthy by then holds up only its own group. */
const MOVE_DEADLINE_MS = 600_000;

/**
 * Why the allocation must stay, apart from room for its replacement. `all`: the allocations of its job. `count`: how
 * many copies its group should have. `avoided`: the clients whose copies do not count as healthy.
 */
export function reasonToStay(
  allocation: GroupAllocation,
  all: readonly GroupAllocation[],
  count: number,
  avoided: ReadonlySet<string>,
): string | undefined {
  const others = all.filter(({ id, group, isLive }) => id !== allocation.id && group === allocation.group && isLive);
  const elsewhere = others.filter(({ clientId }) => clientId !== allocation.clientId && !avoided.has(clientId));
  if (elsewhere.filter(({ isHealthy }) => isHealthy).length < MIN_HEALTHY_ELSEWHERE)
    return "Its group has fewer than two healthy copies on other hosts.";
  const isSettled = others.length + 1 === count && elsewhere.every(({ isHealthy }) => isHealthy);
  return isSettled ? undefined : "Its group is being deployed, or another copy is not healthy.";
}

/**
 * `noted`: Nomad does not show the stop yet. `stopped`: it does, for the first time. `replacing`: the group is not whole
 * yet. `over`: the next move can begin.
 */
export function progressOf(
  move: Move,
  all: readonly GroupAllocation[],
  count: number,
  nowMs: number,
): "noted" | "stopped" | "replacing" | "over" {
  const ageMs = Math.abs(nowMs - move.atMs);
  const moved = all.find(({ id }) => id === move.allocationId);
  if (!move.isStopped) {
    if (moved?.isLive === false) return "stopped";
    return moved === undefined || ageMs > CALL_MS ? "over" : "noted";
  }
  const live = all.filter(({ group, isLive }) => group === move.group && isLive);
  const isWhole = live.length >= count && live.every(({ isHealthy }) => isHealthy);
  return isWhole || ageMs > MOVE_DEADLINE_MS ? "over" : "replacing";
}
