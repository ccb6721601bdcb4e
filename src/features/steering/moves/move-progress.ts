/** Says how far a move has come, and whether its replacement has failed. It does no I/O. */
import type { GroupAllocation } from "../../../agents/nomad/steering/allocations.js";
import type { HealthRules } from "../../../agents/nomad/steering/health.js";
import type { MovableGroup } from "../../../agents/nomad/steering/jobs.js";
import type { HealthOf } from "../health/health.js";
import { type StoredMove, CALL_LOST_AFTER_MS } from "../ledger.js";
import { servedWorseBy } from "./caller-rules.js";

export type MoveProgress =
  | "requested" // Nomad does not show the allocation as stopped yet.
  | "stopped" // Nomad shows that for the first time.
  | "placing" // Nomad has not placed a replacement yet.
  | "starting" // The replacement does not serve as well as the stopped allocation yet.
  | "failed" // The replacement has crashed, or has missed its deadline.
  | "over"; // A replacement serves, or the leader has stopped waiting.

/** Nomad's default `healthy_deadline`. A job's shorter one does not apply, because a failure pauses all jobs. */
const MIN_HEALTHY_DEADLINE_MS = 300_000;
/** Nomad usually places a replacement within a second. One that finds no node must not hold up a failover. */
const MAX_PLACING_MS = 15_000;
/** After this time, a move does not keep other groups on a bad node. It is Nomad's default `progress_deadline`. */
const OVERDUE_AFTER_MS = 600_000;
const ABANDON_AFTER_MS = 3_600_000;
/** A stopped allocation lingers if it still runs this long after its delays and kill timeouts. */
const LINGERS_AFTER_MS = 600_000;
const ENDED_STATUSES = ["complete", "failed", "lost"];

/**
 * Returns the stopped allocation while Nomad lets the replacement wait for its end. A `poststop` task can take any time,
 * and a disconnected client reports nothing.
 */
export function awaitedAllocation(
  move: Pick<StoredMove, "allocationId" | "group">,
  all: readonly GroupAllocation[],
): GroupAllocation | undefined {
  const stopped = all.find(({ id, status }) => id === move.allocationId && !ENDED_STATUSES.includes(status));
  return replacementsOf(move, all).every(({ status }) => status === "pending") ? stopped : undefined;
}

/** Records in the move whether its stopped allocation has ended, or lingers. */
export function withShutdown<Move extends StoredMove>(
  move: Move,
  { health }: MovableGroup,
  all: readonly GroupAllocation[],
  nowMs: number,
): Move {
  if (!move.isStopped || move.endedAtMs !== undefined) return move;
  if (awaitedAllocation(move, all) === undefined) return { ...move, endedAtMs: nowMs, isLingering: undefined };
  return ageMs(move.atMs, nowMs) > health.maxShutdownMs + LINGERS_AFTER_MS ? { ...move, isLingering: true } : move;
}

/** `move` comes from withShutdown(). `all` has the allocations of its job, and `healthOf` must cover the live replacements. */
export function moveProgress(
  move: StoredMove,
  group: MovableGroup,
  all: readonly GroupAllocation[],
  healthOf: HealthOf,
  nowMs: number,
): MoveProgress {
  if (!move.isStopped) {
    const moved = all.find(({ id }) => id === move.allocationId);
    if (moved?.isLive === false) return "stopped";
    return moved === undefined || ageMs(move.atMs, nowMs) > CALL_LOST_AFTER_MS ? "over" : "requested";
  }
  const replacements = replacementsOf(move, all);
  const live = replacements.filter(({ isLive }) => isLive);
  const problems = live.flatMap((one) => healthOf(one).problem?.code ?? []).filter((code) => code !== "task-settling");
  const serves = problems.length === 0 && live.every((one) => servesAsWell(one, move, healthOf));
  const isPlaced = all.filter((one) => one.group === move.group && one.isLive).length >= group.count;
  if ((isPlaced && serves) || isAbandoned(move, nowMs, group.health.maxShutdownMs)) return "over";
  const hasCrashed =
    replacements.some(({ status }) => status === "failed") ||
    problems.some((code) => code === "task-down" || code === "task-restarted");
  const isLate = move.endedAtMs !== undefined && ageMs(move.endedAtMs, nowMs) > deadlineMs(group.health);
  if (hasCrashed || isLate) return "failed";
  return isPlaced || replacements.length > 0 ? "starting" : "placing";
}

function servesAsWell(replacement: GroupAllocation, { served }: StoredMove, healthOf: HealthOf): boolean {
  if (served === undefined) return true;
  const { instances = [] } = healthOf(replacement);
  // A later version of the job can have dropped a service.
  const expected = served.instances.filter(
    ({ key }) => replacement.jobVersion === served.jobVersion || instances.some((one) => one.key === key),
  );
  return servedWorseBy(instances, expected).length === 0;
}

function deadlineMs({ healthyDeadlineMs, uncheckedWaitMs }: HealthRules): number {
  return Math.max(MIN_HEALTHY_DEADLINE_MS, healthyDeadlineMs) + uncheckedWaitMs;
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

/** Returns true while the next job should wait for Nomad to place the replacement. `progress` is undefined if it is not known. */
export function holdsUpOthers({ atMs }: StoredMove, progress: MoveProgress | undefined, nowMs: number): boolean {
  return progress !== "starting" && progress !== "failed" && ageMs(atMs, nowMs) < MAX_PLACING_MS;
}

export function isOverdue(move: StoredMove, nowMs: number): boolean {
  return ageMs(move.atMs, nowMs) > OVERDUE_AFTER_MS;
}

/** The time counts from the end of the stopped allocation, or else from when that should have ended. */
export function isAbandoned({ atMs, endedAtMs }: StoredMove, nowMs: number, maxShutdownMs = 0): boolean {
  return ageMs(endedAtMs ?? atMs, nowMs) > ABANDON_AFTER_MS + (endedAtMs === undefined ? maxShutdownMs : 0);
}

/** A wall clock that has jumped back must not prolong a wait. */
function ageMs(sinceMs: number, nowMs: number): number {
  return Math.abs(nowMs - sinceMs);
}
