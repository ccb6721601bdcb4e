/**
 * Lists every rule against a move, in the order in which they are asked. The stop guard asks those of
 * moves/allocation-rules.ts again, with a fresh reading of health. Calls reject with NomadError.
 */
import { jobKey, type JobName } from "../../../agents/nomad/job-name.js";
import type { AllocationMove, Attempt, DryRunRecord, Ledger } from "../ledger.js";
import { type ProposedStop, reasonToStay } from "../moves/allocation-rules.js";
import { MIN_LIMIT } from "../moves/move-limit.js";
import { isOverdue } from "../moves/move-progress.js";
import type { MoveSpacing } from "../moves/move-spacing.js";
import { reasonInFirstMove, reasonInRepairs, type RepairState } from "../moves/repairs.js";
import type { StayReason, Verdict } from "../moves/stay-reason.js";
import type { SafeStop, StopGuard } from "../moves/stop-guard.js";
import { RANK, type RankedClient } from "../ranks/rank.js";
import { reasonNotToRepeat } from "./attempts.js";
import type { Candidate } from "./candidates.js";
import type { ClientHealth } from "./client-health.js";
import type { ClosedClients } from "./closed-clients.js";
import { provenAt, reasonToWait, type Timing, usualWaitMs } from "./delays.js";
import { reasonNotToRecord } from "./dry-run.js";
import { type Goal, isOptional } from "./goals.js";
import { isSingle, nameOf, NO_POLICY } from "./jobs/movable-groups.js";
import { hasSideSpread } from "./jobs/rendered-blocks.js";
import { countReachable, reachableClients } from "./reach.js";
import type { Rebalancer } from "./rebalance/rebalancer.js";
import type { Room } from "./room.js";
import type { Wait } from "./waits.js";

export type PastMoves = Pick<Ledger, "moves" | "lastFailure" | "lastOptionalFailure"> & RepairState;

/** Holds a move that would bring a gain, and all that a rule may read. */
export interface Proposal extends Timing {
  wait: Wait;
  health: ClientHealth;
  closedClients: ClosedClients;
  candidate: Candidate;
  stop: ProposedStop;
  /** The IDs of the clients for which the allocation would be stopped. */
  targets: readonly string[];
  attempts: readonly Attempt[];
  dryRuns: readonly DryRunRecord[];
  past: PastMoves;
  /** This many moves may wait for their replacements at once. */
  limit: number;
  isPaused: boolean;
  areWritesBehind: boolean;
  guard: StopGuard;
  rebalancer: Rebalancer;
  room: Room;
  spacing: MoveSpacing;
  /** Allocations of one group with the same targets share the reason why there is too little room. */
  plans: Map<string, StayReason | undefined>;
  datacenter: string;
  signal: AbortSignal;
}

type Rule = (move: Proposal) => StayReason | undefined | Promise<StayReason | undefined>;

/** The owner sees the first reason, so those that no wait can end come before the wait. Calls to Nomad come last. */
const RULES: readonly Rule[] = [
  ({ candidate, observed, dryRuns }) => reasonNotToRecord(candidate, observed.job, dryRuns),
  ({ isPaused }) => (isPaused ? { code: "paused" } : undefined),
  reasonInJob,
  ({ candidate, observed, closedClients }) => closedClients.reasonToStay(candidate, observed),
  reasonToAwaitHeldClients,
  (move) => reasonNotToRepeat(move, usualWaitMs(move.candidate, move.delays)),
  ({ candidate, observed: { job, nowMs }, past }) =>
    isOptional(candidate.goal.name) ? reasonInRepairs(job, past, nowMs) : undefined,
  reasonToAwaitRest,
  reasonToAwaitClients,
  reasonToAwaitBusyTargets,
  ({ candidate, observed, rebalancer }) => rebalancer.reasonToWait(candidate, observed),
  (move) => reasonToWait(move.wait, move.targets, move),
  reasonToAwaitRanks,
  ({ candidate, observed, closedClients, spacing, signal }) =>
    closedClients.reasonToWait(candidate, observed, spacing.hasBegun(candidate.allocation.id), signal),
  reasonToAwaitReplacements,
  // A marked move has passed this rule, and must not be called off because one that began beside it has stopped first.
  ({ candidate: { allocation, goal }, spacing, past, observed }) =>
    spacing.hasBegun(allocation.id) ? undefined : reasonToAwaitFirstMove(goal, past, observed.nowMs),
  // This can last for months, and must not cost a plan in each check.
  ({ guard, stop, signal }) => guard.reasonInRestarts(stop, signal),
  // A group without services changes nothing that a template watches.
  ({ spacing, candidate: { group }, stop, signal }) =>
    group.services.length === 0 ? undefined : spacing.reasonToWait(stop, signal),
  reasonForNoRoom,
];

const PAUSE_AFTER_FAILURE_MS = 300_000;
/** Rebalancing leaves this many of the overlapping moves to a fault or a failover. */
const RESERVED_MOVES = 2;
/** Up to this share of the clients that Nomad prefers can show outdated values, or be too busy to measure. */
const MAX_DOUBTFUL_SHARE = 0.1;

/** Returns why the allocation stays, or what the stop guard has read just before its stop. */
export async function judgeMove(move: Proposal): Promise<Verdict<SafeStop>> {
  const { candidate, observed, guard, rebalancer, stop, datacenter, signal } = move;
  for (const rule of RULES) {
    const stay = await rule(move);
    if (stay !== undefined) return { stay };
  }
  const safe = await guard.judge(stop, signal);
  const stay = safe.stay ?? (await rebalancer.reasonInNewDrain(candidate, observed, datacenter, signal));
  return stay === undefined ? safe : { stay };
}

async function reasonInJob({ stop, observed: { job, all, live }, guard, signal }: Proposal) {
  const stay = reasonToStay(stop, job, live);
  return stay?.code === "old-version"
    ? ((await guard.reasonInUpdate(stop.allocation.group, all, signal)) ?? stay)
    : stay;
}

/** A held client keeps its old rank and side in Nomad. The move waits if those would probably attract the replacement. */
function reasonToAwaitHeldClients({ candidate, targets, observed }: Proposal): StayReason | undefined {
  if (targets.length === 0) return { code: "clients-held" };
  const { group, policy, goal, isOnFaultyNode } = candidate;
  const reachable = reachableClients(candidate, observed.job, observed.clients);
  if (isOnFaultyNode || policy === NO_POLICY || !reachable.some(({ held }) => held)) return undefined;
  // A client without a rank escapes every penalty.
  const shownRank = ({ held, ranks }: RankedClient) =>
    held ? (held.ranks.get(policy) ?? RANK.best) : (ranks.get(policy) ?? RANK.noData);
  const bestRank = Math.min(...reachable.map(shownRank));
  const isBySide = hasSideSpread(group);
  const preferred = reachable.filter((one) => {
    const side = one.sides?.get(policy);
    if (!isBySide) return shownRank(one) === bestRank;
    return goal.side ? side === goal.side : side !== undefined;
  });
  const stale = preferred.filter(({ held, ranks, sides, confirmedSides }) => {
    if (held === undefined) return false;
    return isBySide
      ? confirmedSides?.get(policy) !== sides?.get(policy)
      : (ranks.get(policy) ?? RANK.noData) > bestRank;
  });
  const hasFaulty = stale.some(({ ranks }) => (ranks.get(policy) ?? RANK.noData) >= RANK.poor);
  return hasFaulty || stale.length > preferred.length * MAX_DOUBTFUL_SHARE ? { code: "clients-held" } : undefined;
}

/**
 * A dead client keeps its side in Nomad, and stays ready for five minutes after an election there. The spread would send the
 * replacement to it. A leader that never saw the client alive does not have it among the `avoided`, but cannot confirm its side.
 */
function reasonToAwaitClients({ candidate, observed: { job, clients, avoided } }: Proposal): StayReason | undefined {
  const { group, policy, goal } = candidate;
  if (goal.urgency === "urgent" || !hasSideSpread(group)) return undefined;
  const isDoubtful = ({ id, confirmedSides, borrowedPolicies }: RankedClient) =>
    avoided.has(id) || !(confirmedSides?.has(policy) || borrowedPolicies?.includes(policy));
  const client = reachableClients(candidate, job, clients).find(
    (one) => one.sides?.has(policy) && !one.held && isDoubtful(one),
  );
  return client && { code: "unresponsive-node", node: nameOf(client) };
}

/** A sidecar that is too busy to measure would miss a fault. Nomad chooses among all targets, so even a few such ones count. */
function reasonToAwaitBusyTargets({ candidate, targets, health, observed }: Proposal): StayReason | undefined {
  const busy = candidate.goal.urgency === "urgent" ? [] : targets.filter((id) => health.isTooBusy(id));
  const client = busy.length > targets.length * MAX_DOUBTFUL_SHARE && observed.clients.find(({ id }) => id === busy[0]);
  return client ? { code: "busy-node", node: nameOf(client) } : undefined;
}

/** An outdated best rank would attract the replacement. */
function reasonToAwaitRanks({
  candidate: { isOnFaultyNode, policy },
  areWritesBehind,
}: Proposal): StayReason | undefined {
  return areWritesBehind && !isOnFaultyNode && policy !== NO_POLICY ? { code: "ranks-not-written" } : undefined;
}

/**
 * Allocations that chase a flapping database arrive just before it leaves again. The ranks lag behind a DNS name that
 * changes, so they can point to a zone that it has already left.
 */
function reasonToAwaitRest({ candidate, observed, delays }: Proposal): StayReason | undefined {
  if (candidate.isOnFaultyNode) return undefined;
  const target = observed.targetOf(candidate.policy);
  if (delays.awaitsRest && target?.flapsUntilMs !== undefined)
    return { code: "target-flapping", untilMs: target.flapsUntilMs };
  return target?.dnsName?.isChanging ? { code: "dns-name-changing" } : undefined;
}

/** A failed optional move must hold up no urgent one. */
export function withoutFailedOptional(moves: readonly AllocationMove[]): AllocationMove[] {
  return moves.filter(({ goal, hasFailed }) => !(hasFailed === true && isOptional(goal)));
}

/** The cause of a failed replacement, such as an unreachable registry, can make the next replacement fail too. */
function reasonToAwaitReplacements({ candidate, past, limit, observed }: Proposal): StayReason | undefined {
  const { moves, lastFailure, lastOptionalFailure } = past;
  const { isOnFaultyNode, goal } = candidate;
  // A group of one is down during its move, so it waits for all earlier urgent replacements. On a faulty node, it waits only for
  // those that have failed or belong to another group of one.
  const awaited = moves.find(
    (move) => !isOptional(move.goal) && (!isOnFaultyNode || move.isSingle === true || move.hasFailed === true),
  );
  if (isSingle(candidate) && awaited !== undefined) return { code: "other-replacement", jobId: awaited.jobId };
  if (isOnFaultyNode) return undefined;
  const isUrgent = goal.urgency === "urgent";
  const tooMany = reasonInLimit(goal, moves, limit);
  if (tooMany !== undefined) return tooMany;
  const optionalPause = isUrgent ? undefined : pauseAfter(lastOptionalFailure, observed.nowMs);
  return pauseAfter(lastFailure, observed.nowMs) ?? (optionalPause && { ...optionalPause, isOptional: true });
}

export function reasonToAwaitFirstMove({ name }: Goal, past: PastMoves, nowMs: number): StayReason | undefined {
  const open = past.moves.filter(({ goal }) => isOptional(goal));
  return isOptional(name) ? reasonInFirstMove(open, past, nowMs) : undefined;
}

/** Returns a reason if so many moves await their replacements that none can begin for this goal. */
export function reasonInLimit(
  { urgency }: Goal,
  moves: readonly AllocationMove[],
  limit: number,
): StayReason | undefined {
  const isUrgent = urgency === "urgent";
  const { length: count } = isUrgent ? withoutFailedOptional(moves) : moves;
  const allowed = !isUrgent && moves.some(({ hasFailed }) => hasFailed) ? MIN_LIMIT : limit;
  const reserved = urgency === "rebalancing" ? RESERVED_MOVES : 0;
  return count + reserved >= allowed ? { code: "too-many-replacements", count } : undefined;
}

/** A move that has waited for only some of its targets needs room on one that has proven itself. */
async function reasonForNoRoom(move: Proposal): Promise<StayReason | undefined> {
  const { wait, candidate, targets, observed, health, delays, monoMs, room, plans, signal } = move;
  const { allocation, goal, policy } = candidate;
  const { job, clients, scopeOf } = observed;
  const isProven = (id: string) => provenAt(health.healthOf(id, policy), delays).sinceMonoMs <= monoMs;
  const proven = new Set(targets.filter((id) => goal.wait === "allocation" || isProven(id)));
  const key = JSON.stringify([allocation.group, goal.name, ...proven]);
  if (!plans.has(key)) {
    const reachable = countReachable(candidate, job, clients, scopeOf(policy));
    const question = { job, candidate, targets: clients.filter(({ id }) => proven.has(id)), reachable };
    plans.set(key, await room.reasonToStay(question, signal));
  }
  const unproven = targets.filter((id) => !proven.has(id));
  return plans.get(key) && unproven.length > 0 ? reasonToWait(wait, unproven, move) : plans.get(key);
}

/** Nomad chooses each replacement's node, so avoiding only the node of the failure would not be enough. */
export function pauseAfter(failure: Ledger["lastFailure"], nowMs: number) {
  if (failure === undefined || Math.abs(nowMs - failure.atMs) >= PAUSE_AFTER_FAILURE_MS) return undefined;
  return { code: "replacement-failed", jobId: failure.jobId, untilMs: failure.atMs + PAUSE_AFTER_FAILURE_MS } as const;
}

/**
 * Returns true if the job awaits no replacement of its own, and fewer than `limit` other moves await theirs. A failed
 * move off a healthy node does not count toward the limit, so that it cannot keep another job on a faulty node.
 */
export function hasTurn(name: JobName, { moves }: PastMoves, limit: number, nowMs: number): boolean {
  const takesPlace = (move: AllocationMove) =>
    !isOverdue(move, nowMs) && (move.hasFailed !== true || move.isOffFaultyNode === true);
  const awaited = moves.filter(takesPlace);
  return awaited.length < limit && !awaited.some((move) => jobKey(move) === jobKey(name));
}
