/** Says when it is an allocation's turn to move. It does no I/O. */
import { jobKey, type JobName } from "../../../agents/nomad/job-name.js";
import { type AllocationMove, isRebalancing, type Ledger, seeksBetterRank } from "../ledger.js";
import { isOverdue } from "../moves/move-progress.js";
import type { StayReason } from "../moves/stay-reason.js";
import { RANK, type RankedClient } from "../ranks/rank.js";
import type { TargetState } from "../ranks/target-moves.js";
import type { Candidate } from "./candidates.js";
import type { Health } from "./client-health.js";
import { isSingle, nameOf, NO_POLICY, type RankedAllocation } from "./jobs/movable-groups.js";
import { hasSideSpread } from "./jobs/rendered-blocks.js";
import type { Since, Wait } from "./waits.js";

/** An allocation moves after a better node has existed for this long. */
export interface MoveDelays {
  usualMs: number;
  afterFailoverMs: number;
  /**
   * True if moves wait until a flapping target is stable, and the time that a DNS name took to settle counts toward the
   * delay. It is false with an explicit --nomad-follow-after.
   */
  awaitsRest: boolean;
}

export type PastMoves = Pick<Ledger, "replacing" | "lastFailure">;

/** Together with the ranks' hold-down of one minute, this matches the two minutes of --nomad-eligibility. */
const MAX_WAIT_ON_FAULTY_NODE_MS = 60_000;
const PAUSE_AFTER_FAILURE_MS = 300_000;
/** A DNS name has pointed to its new zone for this long when the leader accepts the failover. */
const DNS_SETTLED_FOR_MS = 30_000;
/** Each recent fault after the first doubles the time for which a client must be healthy, up to this limit. */
const MAX_PROOF_MS = 3_600_000;
/** Rebalancing leaves this many of the overlapping moves to a fault or a failover. */
const RESERVED_MOVES = 2;
/** Up to this share of the clients that Nomad prefers can show outdated values. */
const MAX_STALE_SHARE = 0.1;

export function usualWaitMs({ isOnFaultyNode }: RankedAllocation, { usualMs }: MoveDelays): number {
  return isOnFaultyNode ? Math.min(usualMs, MAX_WAIT_ON_FAULTY_NODE_MS) : usualMs;
}

/** A single allocation is down during its move, so it waits longer for a database that might return. */
export function waitMs(ranked: RankedAllocation, target: TargetState | undefined, delays: MoveDelays): number {
  const isQuick = target?.isFollowedQuickly === true && !isSingle(ranked);
  const servedMs = target?.dnsName !== undefined && delays.awaitsRest ? DNS_SETTLED_FOR_MS : 0;
  return Math.min(usualWaitMs(ranked, delays), isQuick ? delays.afterFailoverMs - servedMs : Infinity);
}

export function reasonToWait(wait: Wait, forMs: number, monoMs: number): StayReason | undefined {
  if (monoMs - wait.sinceMonoMs >= forMs) return undefined;
  return { code: "waiting", untilMs: wait.sinceMs + forMs };
}

/** Returns the time at which a client will have been healthy for long enough. */
export function provenAt({ sinceMonoMs, sinceMs, faults }: Health, { usualMs }: MoveDelays): Since {
  const proofMs = Math.max(usualMs, Math.min(usualMs * 2 ** (faults - 1), MAX_PROOF_MS));
  return { sinceMonoMs: sinceMonoMs + proofMs, sinceMs: sinceMs + proofMs };
}

/**
 * Returns a reason until the group has had too many near allocations for the usual delay, and one of the far `clients` has
 * been healthy for long enough. All `waits` of the group share one start, so that a newer allocation on the most crowded
 * client can go first.
 */
export function reasonToAwaitFarSide(
  waits: readonly Since[],
  clients: readonly Health[],
  delays: MoveDelays,
  monoMs: number,
): StayReason | undefined {
  const proofs = clients.map((one) => provenAt(one, delays));
  const hasWaited = waits.some((one) => monoMs - one.sinceMonoMs >= delays.usualMs);
  if (hasWaited && proofs.some((one) => one.sinceMonoMs <= monoMs)) return undefined;
  const firstMs = (all: readonly Since[]) => Math.min(...all.map(({ sinceMs }) => sinceMs));
  const untilMs = Math.max(firstMs(waits) + delays.usualMs, firstMs(proofs));
  const isProlonged = untilMs > Math.max(firstMs(waits), firstMs(clients)) + delays.usualMs;
  return { code: "waiting-to-spread", untilMs, isProlonged };
}

/** A held client keeps its old rank and side in Nomad. The move waits if those would probably attract the replacement. */
export function reasonToAwaitHeldClients(
  { group, policy, goal, isOnFaultyNode }: Candidate,
  reachable: readonly RankedClient[],
): StayReason | undefined {
  if (isOnFaultyNode || policy === NO_POLICY || !reachable.some(({ held }) => held)) return undefined;
  // A client without a rank escapes every penalty.
  const shownRank = ({ held, ranks }: RankedClient) =>
    held ? (held.ranks.get(policy) ?? RANK.best) : (ranks.get(policy) ?? RANK.noData);
  const bestRank = Math.min(...reachable.map(shownRank));
  const isBySide = hasSideSpread(group);
  const preferred = reachable.filter((one) => {
    const side = one.sides?.get(policy);
    if (!isBySide) return shownRank(one) === bestRank;
    return goal === "near" || goal === "far" ? side === goal : side !== undefined;
  });
  const stale = preferred.filter(({ held, ranks, sides, confirmedSides }) => {
    if (held === undefined) return false;
    return isBySide
      ? confirmedSides?.get(policy) !== sides?.get(policy)
      : (ranks.get(policy) ?? RANK.noData) > bestRank;
  });
  const hasFaulty = stale.some(({ ranks }) => (ranks.get(policy) ?? RANK.noData) >= RANK.poor);
  return hasFaulty || stale.length > preferred.length * MAX_STALE_SHARE ? { code: "clients-held" } : undefined;
}

/**
 * A dead client keeps its side in Nomad, and stays ready for five minutes after an election there. The spread would send the
 * replacement to it. A leader that never saw the client alive does not have it among the `avoided`, but cannot confirm its side.
 */
export function reasonToAwaitClients(
  { group, policy, goal }: Candidate,
  reachable: readonly RankedClient[],
  avoided: ReadonlySet<string>,
): StayReason | undefined {
  if (seeksBetterRank(goal) || !hasSideSpread(group)) return undefined;
  const isDoubtful = ({ id, confirmedSides, borrowedPolicies }: RankedClient) =>
    avoided.has(id) || !(confirmedSides?.has(policy) || borrowedPolicies?.includes(policy));
  const client = reachable.find((one) => one.sides?.has(policy) && !one.held && isDoubtful(one));
  return client && { code: "unresponsive-node", node: nameOf(client) };
}

/** An outdated best rank would attract the replacement. */
export function reasonToAwaitRanks(
  { isOnFaultyNode, policy }: RankedAllocation,
  areWritesBehind: boolean,
): StayReason | undefined {
  return areWritesBehind && !isOnFaultyNode && policy !== NO_POLICY ? { code: "ranks-not-written" } : undefined;
}

/**
 * Allocations that chase a flapping database arrive just before it leaves again. The ranks lag behind a DNS name that
 * changes, so they can point to a zone that it has already left.
 */
export function reasonToAwaitRest(
  { isOnFaultyNode }: RankedAllocation,
  target: TargetState | undefined,
  { awaitsRest }: MoveDelays,
): StayReason | undefined {
  if (isOnFaultyNode) return undefined;
  if (awaitsRest && target?.flapsUntilMs !== undefined)
    return { code: "target-flapping", untilMs: target.flapsUntilMs };
  return target?.dnsName?.isChanging ? { code: "dns-name-changing" } : undefined;
}

/** The cause of a failed replacement, such as an unreachable registry, can make the next replacement fail too. */
export function reasonToAwaitReplacements(
  ranked: Candidate,
  moves: PastMoves,
  limit: number,
  nowMs: number,
): StayReason | undefined {
  const { replacing = [] } = moves;
  const { isOnFaultyNode } = ranked;
  // A group of one is down during its move, so it waits for all earlier replacements. On a faulty node, it waits only for
  // those that have failed or belong to another group of one.
  const awaited = replacing.find((move) => !isOnFaultyNode || move.isSingle === true || move.hasFailed === true);
  if (isSingle(ranked) && awaited !== undefined) return { code: "other-replacement", jobId: awaited.jobId };
  if (isOnFaultyNode) return undefined;
  const reserved = isRebalancing(ranked.goal) ? RESERVED_MOVES : 0;
  if (replacing.length + reserved >= limit) return { code: "too-many-replacements", count: replacing.length };
  return pauseAfterFailure(moves, nowMs);
}

/** Nomad chooses each replacement's node, so avoiding only the node of the failure would not be enough. */
export function pauseAfterFailure({ lastFailure }: PastMoves, nowMs: number): StayReason | undefined {
  if (lastFailure === undefined || Math.abs(nowMs - lastFailure.atMs) >= PAUSE_AFTER_FAILURE_MS) return undefined;
  return { code: "replacement-failed", jobId: lastFailure.jobId, untilMs: lastFailure.atMs + PAUSE_AFTER_FAILURE_MS };
}

/**
 * Returns true if the job awaits no replacement of its own, and fewer than `limit` other moves await theirs. A failed
 * move off a healthy node does not count toward the limit, so that it cannot keep another job on a faulty node.
 */
export function hasTurn(name: JobName, { replacing = [] }: PastMoves, limit: number, nowMs: number): boolean {
  const takesPlace = (move: AllocationMove) =>
    !isOverdue(move, nowMs) && (move.hasFailed !== true || move.isOffFaultyNode === true);
  const awaited = replacing.filter(takesPlace);
  return awaited.length < limit && !awaited.some((move) => jobKey(move) === jobKey(name));
}
