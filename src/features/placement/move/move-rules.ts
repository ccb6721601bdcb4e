/**
 * Whether a placed workload must move, and from when on that is safe. Pure: it judges what Nomad and Consul report.
 *
 *   Nomad's client reports that its copy ended (failed, drained)    → now
 *   its node has another Nomad client than before                   → now, also to the same node
 *   its node left Consul, and Nomad still reaches the client        → now: Nomad stops the old copy first
 *   its node failed, by Consul's health status                      → if a second copy may run: now
 *     else: when Nomad does not reach the client either, and the client must have stopped the old copy by itself
 *   it runs, and its node has broken a policy for too long          → now: Nomad stops the old copy first. At most every 5 minutes
 *   it runs, and another node has been better for long enough       → the same, and not before the policy's cool-down is over
 *
 * A sidecar that does not answer does not mean that its node failed, and a Nomad agent that does not answer does not
 * mean that the workload stopped. Neither moves anything.
 */
import { isPast } from "../../../beacon/records/record.js";
import type { Placed } from "../../../agents/nomad/job-meta.js";
import type { JobAllocation } from "../../../agents/nomad/api.js";
import type { MoveCause } from "../../../runtime/metrics.js";
import { endsAll, stopsWithinMs } from "../job/client-stops.js";
import type { Disconnect } from "./client-disconnects.js";

/** `left`: it has been missing in Consul's catalog for so long that Nomad would have noticed a failure. */
export type NodeLife = "alive" | "failed" | "left";

export interface Situation {
  placed: Placed;
  allowOverlap: boolean;
  /** It runs once. `hasRun`: it ended there, whatever its exit code was. */
  batch: { hasRun: boolean } | undefined;
  /** Of the job's present version, newest first. */
  allocations: readonly JobAllocation[];
  consul: NodeLife;
  /** The node is alive, and has another Nomad client than the one that lost its copy. */
  isReplaced: boolean;
  /** Its node has broken its policy for longer than the policy's grace (policy-breaks.ts). */
  breaksPolicy: boolean;
  /** The policy's cool-down, if another node has been better for as long as the policy asks (policy-gains.ts). */
  betterAfterMs: number | undefined;
  /** Undefined: Nomad reaches the client of its node. */
  disconnect: Disconnect | undefined;
  nowMs: number;
}

/**
 * `stuck`: it was moved so often that a person must find out what is wrong. `atOnce`: Nomad must not wait until the old
 * copy has ended. `forMs`: it may move after this time, if that is known. Infinity: its client may never stop the old
 * copy. `needsOwnStop`: if its node comes back before that, Nomad starts it there again. Then its client would have two
 * copies to stop at the same time, and Nomad before 1.10.2 stops neither. So the next copy there needs another time.
 * `moves` and `tried` are for the job's meta.
 */
export type MoveDecision =
  | { state: "fine" }
  | { state: "stuck"; cause: MoveCause }
  | { state: "wait"; cause: MoveCause; forMs?: number; needsOwnStop?: true }
  | ({ state: "move"; cause: MoveCause; atOnce: boolean } & Pick<Placed, "moves" | "tried">);

export function needsOwnStop(verdict: MoveDecision): boolean {
  return verdict.state === "wait" && verdict.needsOwnStop === true;
}

/** Its client may never stop the old copy. */
export function mayStillRun(verdict: MoveDecision): boolean {
  return verdict.state === "wait" && verdict.forMs === Infinity;
}

/**
 * Moves in a row because the workload failed. A copy that runs for LASTING_MS starts a new row. If its nodes fail or
 * are drained, one after the other, it moves as often as they do, and also back.
 */
export const MAX_MOVES = 5;
export const LASTING_MS = 300_000;
/** After a registration, the sidecar that made it still watches the start, and Nomad's scheduler may be at work. */
const SETTLE_MS = 3_000;
const UNPLACED_MS = 10_000;
/** A move that takes longer no longer holds up the others. */
const UNDER_WAY_MS = 60_000;
const FIRST_BACKOFF_MS = 1_000;
/**
 * For a heartbeat or an allocation that was still on its way, and for the interval at which a client checks its time.
 */
const SLACK_MS = 2_000;

export function decideMove(situation: Situation): MoveDecision {
  const { placed, allowOverlap, disconnect, nowMs } = situation;
  const cause = causeOf(situation);
  if (cause === undefined) return { state: "fine" };
  if (cause === "policy" || cause === "rebalance") {
    const restMs = Math.max(
      placed.moves > 0 ? LASTING_MS : SETTLE_MS,
      cause === "rebalance" ? (situation.betterAfterMs ?? 0) : 0,
    );
    return placedForMs(placed, nowMs) < restMs
      ? { state: "wait", cause }
      : { state: "move", cause, atOnce: allowOverlap, moves: 1, tried: [] };
  }
  const before = lastedMs(situation) >= LASTING_MS ? { moves: 0, tried: [] } : placed;
  const hasFailed = isOwnFailure(cause, situation);
  if (hasFailed && before.moves >= MAX_MOVES) return { state: "stuck", cause };
  const row = hasFailed
    ? { moves: before.moves + 1, tried: [...before.tried, placed.node] }
    : { moves: Math.max(1, before.moves), tried: before.tried };
  const move = { state: "move", cause, ...row } as const;
  if (placedForMs(placed, nowMs) < (before.moves === 0 ? SETTLE_MS : FIRST_BACKOFF_MS * 2 ** before.moves))
    return { state: "wait", cause };
  if (cause === "failed" || cause === "stopped" || cause === "unplaced" || allowOverlap)
    return { ...move, atOnce: allowOverlap };
  if (disconnect === undefined) return cause === "node-left" ? { ...move, atOnce: false } : { state: "wait", cause };
  const [newest] = situation.allocations;
  const leftMs = stoppedAfterMs(placed, newest, disconnect) - disconnect.forMs;
  if (leftMs <= 0) return { ...move, atOnce: true };
  const needsOwnStop =
    newest?.clientStatus === "lost" &&
    !endsAll(disconnect.version) &&
    (placed.again === undefined || isAgain(placed, newest));
  return { state: "wait", cause, forMs: leftMs, ...(needsOwnStop ? { needsOwnStop } : {}) };
}

/** Consul reports a failed host within 7 s, and the leader sees it within 1 s. */
const OVERLAP_MS = 8_000;
/**
 * Nomad reports a lost client up to 30 s after its last message. Of these, 20 s surely count as time without servers.
 */
const UNSEEN_MS = 10_000;

/**
 * After how long a workload runs elsewhere if its host fails, at the latest, and with Nomad's default timing.
 * `stopsMs`: `withinMs` of CopyStop.
 */
export function failoverMs(stopsMs: number | undefined, killMs: number): number {
  return stopsMs === undefined ? OVERLAP_MS : stopsMs + killMs + SLACK_MS + UNSEEN_MS;
}

/** If the placer's clock was ahead: long. */
function placedForMs({ atMs }: Placed, nowMs: number): number {
  return isPast(atMs, nowMs) ? nowMs - atMs : Infinity;
}

/** And not its node's, nor the operator's. */
function isOwnFailure(cause: MoveCause, { allocations: [newest], isReplaced }: Situation): boolean {
  return (
    cause === "failed" ||
    cause === "unplaced" ||
    (cause === "stopped" && !isReplaced && newest?.desiredStatus === "run")
  );
}

function stoppedAfterMs(placed: Placed, newest: JobAllocation | undefined, { version, timesMs }: Disconnect): number {
  const stopAfterMs = isAgain(placed, newest) ? placed.again.stopAfterMs : placed.stopAfterMs;
  return stopsWithinMs(version, stopAfterMs, timesMs) + placed.killMs + SLACK_MS;
}

/** Nomad started this copy again, on the same node. */
function isAgain(
  placed: Placed,
  newest: JobAllocation | undefined,
): placed is Placed & Required<Pick<Placed, "again">> {
  return placed.again !== undefined && (newest?.jobVersion ?? 0) >= placed.again.version;
}

/** How long the newest copy has existed, or did. */
function lastedMs({ allocations: [newest], nowMs }: Situation): number {
  if (newest === undefined) return 0;
  const isOver = newest.clientStatus !== "running" && newest.clientStatus !== "pending";
  return (isOver ? newest.modifiedAtMs : nowMs) - newest.createdAtMs;
}

/** It was moved a moment ago, and the new copy does not run yet. */
export function isUnderWay({
  placed,
  allocations: [newest],
  nowMs,
}: Pick<Situation, "placed" | "allocations" | "nowMs">): boolean {
  return placed.moves > 0 && placedForMs(placed, nowMs) < UNDER_WAY_MS && newest?.clientStatus !== "running";
}

function causeOf({
  placed,
  batch,
  allocations,
  consul,
  isReplaced,
  breaksPolicy,
  betterAfterMs,
  nowMs,
}: Situation): MoveCause | undefined {
  const [newest] = allocations;
  if (newest === undefined) return placedForMs(placed, nowMs) > UNPLACED_MS ? "unplaced" : undefined;
  if (batch?.hasRun === true) return undefined;
  if (newest.clientStatus === "failed") return "failed";
  if (newest.clientStatus === "complete" || isReplaced) return "stopped";
  if (consul === "alive" && newest.clientStatus !== "running") return undefined;
  if (consul === "alive" && batch !== undefined) return undefined; // it would begin anew
  if (consul === "alive") return breaksPolicy ? "policy" : betterAfterMs === undefined ? undefined : "rebalance";
  return consul === "left" ? "node-left" : "node-failed";
}
