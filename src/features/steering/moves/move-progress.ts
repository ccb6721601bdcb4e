/** Says how far a move has come, and whether its replacement has failed. It does no I/O. */
import type { GroupAllocation } from "../../../agents/nomad/steering/allocations.js";
import type { MovableGroup } from "../../../agents/nomad/steering/jobs.js";
import type { ProblemOf } from "../health/health.js";
import { type StoredMove, CALL_LOST_AFTER_MS } from "../ledger.js";

export type MovePhase =
  | "requested" // Nomad does not show the allocation as stopped yet.
  | "stopped" // Nomad shows that for the first time.
  | "placing" // Nomad has not placed a replacement yet.
  | "starting" // The replacement does not serve yet.
  | "failed" // The replacement has crashed, or has missed its deadline.
  | "over"; // A replacement serves, or the leader has stopped waiting.

/** Nomad's default `healthy_deadline`. A shorter one would leave no time for the old allocation's shutdown. */
const MIN_HEALTHY_DEADLINE_MS = 300_000;
/** After this time, a move does not keep other groups on a bad node. It is Nomad's default `progress_deadline`. */
const OVERDUE_AFTER_MS = 600_000;
const ABANDON_AFTER_MS = 3_600_000;

/** `all` has the allocations of the move's job, and `problemOf` must cover the live replacements. */
export function moveProgress(
  move: StoredMove,
  group: MovableGroup,
  all: readonly GroupAllocation[],
  problemOf: ProblemOf,
  nowMs: number,
): MovePhase {
  if (!move.isStopped) {
    const moved = all.find(({ id }) => id === move.allocationId);
    if (moved?.isLive === false) return "stopped";
    return moved === undefined || ageMs(move, nowMs) > CALL_LOST_AFTER_MS ? "over" : "requested";
  }
  const replacements = replacementsOf(move, all);
  const problems = replacements
    .filter(({ isLive }) => isLive)
    .flatMap((one) => problemOf(one)?.code ?? [])
    .filter((code) => code !== "task-settling");
  const isPlaced = all.filter((one) => one.group === move.group && one.isLive).length >= group.count;
  if ((isPlaced && problems.length === 0) || isAbandoned(move, nowMs)) return "over";
  const hasCrashed =
    replacements.some(({ status }) => status === "failed") ||
    problems.some((code) => code === "task-down" || code === "task-restarted");
  const isLate = ageMs(move, nowMs) > Math.max(MIN_HEALTHY_DEADLINE_MS, group.health.healthyDeadlineMs);
  if (hasCrashed || isLate) return "failed";
  return isPlaced || replacements.length > 0 ? "starting" : "placing";
}

/** Returns the allocations that have taken a stopped one's place, including those that have ended. */
export function replacementsOf(
  { allocationId, group }: Pick<StoredMove, "allocationId" | "group">,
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

export function isOverdue(move: StoredMove, nowMs: number): boolean {
  return ageMs(move, nowMs) > OVERDUE_AFTER_MS;
}

export function isAbandoned(move: StoredMove, nowMs: number): boolean {
  return ageMs(move, nowMs) > ABANDON_AFTER_MS;
}

/** A wall clock that has jumped back must not prolong a wait. */
function ageMs(move: StoredMove, nowMs: number): number {
  return Math.abs(nowMs - move.atMs);
}
