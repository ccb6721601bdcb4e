/**
 * Decides from Nomad's and Consul's reports whether a workload must move, and when that is safe. It does no I/O.
 *
 *   Its allocation has ended (failed, drained)            → It moves now.
 *   Its client stopped it during an outage of Nomad       → It starts again on the same node, if that can take it.
 *   Its node has a new Nomad client                       → It moves now, possibly to the same node.
 *   Its node left Consul, but the client is connected     → It moves now. Nomad stops the old allocation first.
 *   Its node failed in Consul, and overlap is allowed     → It moves now.
 *   Its node failed in Consul, and overlap is forbidden   → It moves once the client is disconnected from Nomad too,
 *                                                           and must have stopped the old allocation by itself.
 *   Its node has violated a policy for too long           → It moves now, but at most every 5 minutes.
 *                                                           Nomad stops the old allocation first.
 *   Another node has been better for long enough          → The same applies, after the policy's cool-down.
 *
 * An unresponsive sidecar does not mean that its node failed, and an unresponsive Nomad agent does not mean that the
 * workload stopped. Neither moves anything.
 */
import { isNotInFuture } from "../../../beacon/records/record.js";
import { formatTimeSpan, formatUtcTime } from "../../../base/text/time-text.js";
import type { PlacementMeta } from "../../../agents/nomad/job-meta.js";
import type { JobAllocation } from "../../../agents/nomad/api.js";
import type { MoveCause } from "../metrics.js";
import { hasSimultaneousStopFix, maxStopDelayMs } from "../job/client-stops.js";
import type { Disconnect } from "./client-disconnects.js";

/**
 * `left` means that the node has been missing from Consul's catalog for so long that Nomad would have noticed a
 * failure.
 */
export type NodeLiveness = "alive" | "failed" | "left";

export interface MoveInput {
  placed: PlacementMeta;
  allowOverlap: boolean;
  /** Undefined for a service. `hasRun` is true if the batch program has exited, with any exit code. */
  batch: { hasRun: boolean } | undefined;
  /** The allocations of the job's current version, newest first. */
  allocations: readonly JobAllocation[];
  /** If a job that Nomad has scheduled lacks an allocation, an operator has reverted or scaled it. */
  wasScheduled: boolean;
  /** Consul reports this status for the workload's node. */
  consul: NodeLiveness;
  /** True if the node is alive, but has a different Nomad client than the one that lost the allocation. */
  isReplaced: boolean;
  /** True if the node has violated the workload's policy for longer than the grace period (policy-violations.ts). */
  violatesPolicy: boolean;
  /**
   * If another node has been better for long enough to rebalance (rebalance-targets.ts), this is the policy's minimum
   * time since the placement. Otherwise it is undefined.
   */
  rebalanceCooldownMs: number | undefined;
  /** Undefined if the node's Nomad client is connected to the servers. */
  disconnect: Disconnect | undefined;
  nowMs: number;
}

/**
 * Says whether a workload stays (`fine`), moves later (`wait`), moves now (`move`), or has moved so often that a person
 * must investigate (`stuck`).
 *
 * `forMs` is the remaining wait if it is known, and Infinity if the client may never stop the old allocation.
 * `needsNewStopTimeout` asks for a new stop timeout in the job: if the node comes back during the wait, Nomad restarts the job
 * there, and a client before 1.10.2 stops neither of two allocations with the same timeout. `atOnce` means that Nomad
 * must not wait for the old allocation to end. `moves` and `tried` go into the job's meta.
 */
export type MoveDecision =
  | { state: "fine" }
  | { state: "stuck"; cause: MoveCause }
  | { state: "wait"; cause: MoveCause; forMs?: number; needsNewStopTimeout?: true }
  | ({ state: "move"; cause: MoveCause; atOnce: boolean } & Pick<PlacementMeta, "moves" | "tried">);

export function needsNewStopTimeout(decision: MoveDecision): boolean {
  return decision.state === "wait" && decision.needsNewStopTimeout === true;
}

/** Returns true if the workload cannot move because its Nomad client might never stop the old allocation. */
export function mayStillRun(decision: MoveDecision): boolean {
  return decision.state === "wait" && decision.forMs === Infinity;
}

/**
 * Says why and until when a move waits, or returns undefined if the end is unknown. The text has no measured values,
 * because each change of it is a write to KV.
 */
export function describeWait(
  decision: MoveDecision,
  { placed, rebalanceCooldownMs, nowMs }: MoveInput,
): string | undefined {
  if (decision.state !== "wait" || decision.forMs === undefined || mayStillRun(decision)) return undefined;
  const untilMs = nowMs + decision.forMs;
  const until = `until ${formatUtcTime(untilMs, nowMs)} UTC`;
  const stayMs = untilMs - placed.atMs;
  const stay = `it stays ${until}, ${formatTimeSpan(stayMs)} after it was placed`;
  if (decision.cause === "policy") return `${placed.node} breaks the policy, but ${stay}`;
  if (decision.cause === "rebalance")
    return `another node is better, but ${stay}${stayMs === rebalanceCooldownMs ? " (rebalance.cooldown_s)" : ""}`;
  return `the old allocation may still be running on ${placed.node} ${until}`;
}

/**
 * A workload is stuck after this many consecutive moves that its own failures caused. The count restarts once an
 * allocation has run for STABLE_RUN_MS. Moves off failed or drained nodes are not limited.
 */
export const MAX_CONSECUTIVE_MOVES = 5;
/** An allocation that has run for this long counts as a success. */
export const STABLE_RUN_MS = 300_000;
/**
 * A job is left alone for this long after its registration, while the sidecar that placed it still watches the start.
 */
const SETTLE_DELAY_MS = 3_000;
/** A job that has no allocation after this time is moved to another node. */
const SCHEDULING_TIMEOUT_MS = 10_000;
/** A move that takes longer than this stops blocking the moves of other workloads. */
const MOVE_IN_PROGRESS_TIMEOUT_MS = 60_000;
/** After an outage of Nomad, the nodes' records name their clients again within this time, in no particular order. */
const RECOVERY_MS = 30_000;
const FIRST_MOVE_BACKOFF_MS = 1_000;
/**
 * A failover waits this much longer than the disconnected Nomad client should need to stop the old allocation. The
 * margin covers a heartbeat or allocation in flight, and the interval of the client's timer check.
 */
const STOP_MARGIN_MS = 2_000;

export function decideMove(input: MoveInput): MoveDecision {
  const { placed, allowOverlap, disconnect, nowMs } = input;
  const cause = moveCause(input);
  const newTimeout = wouldRepeatStopTimeout(input) ? ({ needsNewStopTimeout: true } as const) : undefined;
  // If only the Nomad agent is away, nothing moves, but Nomad restarts the job there when the agent is back.
  if (cause === undefined)
    return newTimeout ? { state: "wait", cause: "node-failed", ...newTimeout } : { state: "fine" };
  if (cause === "policy" || cause === "rebalance") {
    const minStayMs = Math.max(
      placed.moves > 0 ? STABLE_RUN_MS : SETTLE_DELAY_MS,
      cause === "rebalance" ? (input.rebalanceCooldownMs ?? 0) : 0,
    );
    const forMs = minStayMs - timeSincePlacedMs(placed, nowMs);
    return forMs > 0
      ? { state: "wait", cause, forMs }
      : { state: "move", cause, atOnce: allowOverlap, moves: 1, tried: [] };
  }
  const before = allocationLifetimeMs(input) >= STABLE_RUN_MS ? { moves: 0, tried: [] } : placed;
  const hasFailed = isWorkloadAtFault(cause, input);
  if (hasFailed && before.moves >= MAX_CONSECUTIVE_MOVES) return { state: "stuck", cause };
  const streak = hasFailed
    ? { moves: before.moves + 1, tried: [...before.tried, placed.node] }
    : { moves: Math.max(1, before.moves), tried: before.tried };
  const move = { state: "move", cause, ...streak } as const;
  if (
    timeSincePlacedMs(placed, nowMs) <
    (before.moves === 0 ? SETTLE_DELAY_MS : FIRST_MOVE_BACKOFF_MS * 2 ** before.moves)
  )
    return { state: "wait", cause };
  if (cause === "failed" || cause === "stopped" || cause === "unplaced" || allowOverlap)
    return { ...move, atOnce: allowOverlap };
  if (disconnect === undefined) return cause === "node-left" ? { ...move, atOnce: false } : { state: "wait", cause };
  const [newest] = input.allocations;
  const leftMs = disconnectTimeUntilStoppedMs(placed, newest, disconnect) - disconnect.forMs;
  if (leftMs <= 0) return { ...move, atOnce: true };
  return { state: "wait", cause, forMs: leftMs, ...newTimeout };
}

/** Returns true if the next allocation on a returning client before 1.10.2 would have the timeout of the lost one. */
function wouldRepeatStopTimeout({ placed, allowOverlap, allocations: [newest], disconnect }: MoveInput): boolean {
  if (allowOverlap || newest?.clientStatus !== "lost" || disconnect === undefined) return false;
  return (
    !hasSimultaneousStopFix(disconnect.version) && (placed.again === undefined || isRestartedInPlace(placed, newest))
  );
}

/**
 * A workload that may run twice fails over within this time: Consul reports a failed node within 7 s, and the placement
 * leader notices that within 1 s.
 */
const OVERLAP_FAILOVER_MS = 8_000;
/**
 * Nomad marks a client as down 20 to 30 s after its last heartbeat. A failover can rely only on the 20 s, so it can
 * take this much longer than necessary.
 */
const MAX_EXTRA_DETECTION_MS = 10_000;

/**
 * Returns the longest time from a node's failure until its workload runs elsewhere, with Nomad's default timing.
 * `stopWithinMs` is how long the disconnected client needs to begin stopping the workload, or undefined if the workload
 * may run twice.
 */
export function maxFailoverMs(stopWithinMs: number | undefined, killMs: number): number {
  return stopWithinMs === undefined
    ? OVERLAP_FAILOVER_MS
    : stopWithinMs + killMs + STOP_MARGIN_MS + MAX_EXTRA_DETECTION_MS;
}

/** Returns the time since the job was placed, or Infinity if the placing sidecar's clock was ahead of this one. */
function timeSincePlacedMs({ atMs }: PlacementMeta, nowMs: number): number {
  return isNotInFuture(atMs, nowMs) ? nowMs - atMs : Infinity;
}

/** Returns true if the workload itself caused the move, and not its node or an operator. */
function isWorkloadAtFault(cause: MoveCause, input: MoveInput): boolean {
  const {
    allocations: [newest],
    isReplaced,
    wasScheduled,
  } = input;
  return (
    cause === "failed" ||
    (cause === "unplaced" && !wasScheduled) ||
    (cause === "stopped" && !isReplaced && newest?.desiredStatus === "run" && !wasStoppedByTimeout(input))
  );
}

/**
 * Returns true if the client stopped the allocation because it could not reach Nomad's servers. If those were away
 * themselves, they have not marked the allocation as lost, and still want it to run.
 */
function wasStoppedByTimeout(input: MoveInput): boolean {
  const {
    placed,
    allowOverlap,
    allocations: [newest],
  } = input;
  const hasEndedUnasked = newest?.clientStatus === "complete" && newest.desiredStatus === "run";
  return hasEndedUnasked && !allowOverlap && allocationLifetimeMs(input) >= placed.stopAfterMs;
}

export type MoveTargets = "same-node" | "other-nodes" | "any-node";

export function moveTargets(input: MoveInput): MoveTargets {
  const {
    allocations: [newest],
    consul,
    isReplaced,
    nowMs,
  } = input;
  if (isReplaced) return "any-node";
  if (newest === undefined || consul !== "alive" || !wasStoppedByTimeout(input)) return "other-nodes";
  return Math.abs(nowMs - newest.modifiedAtMs) < RECOVERY_MS ? "same-node" : "any-node";
}

function disconnectTimeUntilStoppedMs(
  placed: PlacementMeta,
  newest: JobAllocation | undefined,
  { version, stopTimeoutsMs }: Disconnect,
): number {
  const stopAfterMs = isRestartedInPlace(placed, newest) ? placed.again.stopAfterMs : placed.stopAfterMs;
  return maxStopDelayMs(version, stopAfterMs, stopTimeoutsMs) + placed.killMs + STOP_MARGIN_MS;
}

/**
 * Returns true if Nomad has restarted the job on the same node, in the job version that got a new
 * `stop_on_client_after` timeout.
 */
function isRestartedInPlace(
  placed: PlacementMeta,
  newest: JobAllocation | undefined,
): placed is PlacementMeta & Required<Pick<PlacementMeta, "again">> {
  return placed.again !== undefined && (newest?.jobVersion ?? 0) >= placed.again.version;
}

/** Returns how long the newest allocation has existed, or how long it existed if it has ended. */
function allocationLifetimeMs({ allocations: [newest], nowMs }: MoveInput): number {
  if (newest === undefined) return 0;
  const isOver = newest.clientStatus !== "running" && newest.clientStatus !== "pending";
  return (isOver ? newest.modifiedAtMs : nowMs) - newest.createdAtMs;
}

/** Returns true if the workload was moved a moment ago and its new allocation is not running yet. */
export function isMoveInProgress({
  placed,
  allocations: [newest],
  nowMs,
}: Pick<MoveInput, "placed" | "allocations" | "nowMs">): boolean {
  return (
    placed.moves > 0 &&
    timeSincePlacedMs(placed, nowMs) < MOVE_IN_PROGRESS_TIMEOUT_MS &&
    newest?.clientStatus !== "running"
  );
}

function moveCause({
  placed,
  batch,
  allocations,
  consul,
  isReplaced,
  violatesPolicy,
  rebalanceCooldownMs,
  nowMs,
}: MoveInput): MoveCause | undefined {
  const [newest] = allocations;
  if (newest === undefined) return timeSincePlacedMs(placed, nowMs) > SCHEDULING_TIMEOUT_MS ? "unplaced" : undefined;
  if (batch?.hasRun === true) return undefined;
  if (newest.clientStatus === "failed") return "failed";
  if (newest.clientStatus === "complete" || isReplaced) return "stopped";
  if (consul === "alive" && newest.clientStatus !== "running") return undefined;
  if (consul === "alive" && batch !== undefined) return undefined; // A move would restart the batch program.
  if (consul === "alive")
    return violatesPolicy ? "policy" : rebalanceCooldownMs === undefined ? undefined : "rebalance";
  return consul === "left" ? "node-left" : "node-failed";
}

/** Returns true if the workload still runs and moves only because of a policy. Such a move can wait, or be paused. */
export function isPolicyMove({ cause }: { cause: MoveCause }): boolean {
  return cause === "policy" || cause === "rebalance";
}
