/**
 * Limits how often allocations are stopped without a lasting gain. It does no I/O. A move is a "gain" if Nomad puts the
 * replacement on a better node, and otherwise a "miss", which can happen by chance. A gain does not last if the job's
 * own traffic worsens its new node's rank. For a move to the other side, that side's clients count as the better ones.
 * Moves to the far side have separate limits.
 */
import type { MovableGroup } from "../../../agents/nomad/steering/jobs.js";
import { omitUndefined } from "../../../base/omit-undefined.js";
import type { FollowAttempt } from "../ledger.js";
import type { StayReason } from "../moves/stay-reason.js";
import { replacementsOf } from "../moves/move-progress.js";
import { MARK_TTL_MS } from "../ranks/failing-clients.js";
import { RANK, type RankedClient, type Side, SIDES } from "../ranks/rank.js";
import type { TargetState } from "../ranks/target-moves.js";
import type { Candidate, ObservedJob } from "./candidates.js";
import { isSingle, policiesOf, type RankedAllocation } from "./jobs/movable-groups.js";
import { countReachable, reachableClients } from "./reach.js";
import { hasSideSpread, isGuarded } from "./jobs/rendered-blocks.js";

type Streak = NonNullable<FollowAttempt["streak"]>;

/** What an allocation of the group was stopped for: a side, or else a better rank than `rank`. */
interface Aim {
  group: string;
  policy: string;
  rank: number;
  side: Side | undefined;
}

/** The limits on the misses of a group, and on the moves of each allocation. */
const MAX_TRIES = 3;
const MAX_TRIES_ON_FAULTY_NODE = 5;
/** By this time after a move, the ranks show the effect of the job's own traffic. */
const LASTING_AFTER_MS = 1_800_000;
/** Without the guard, Nomad keeps choosing the same poor client until the clients' loads have changed. */
const RETRY_ON_POOR_NODE_AFTER_MS = 3_600_000;

/** Returns the attempts of the allocation's group in the direction in which it would move. */
function attemptsLike({ allocation, goal }: Candidate, attempts: readonly FollowAttempt[]) {
  return attempts.filter((one) => one.group === allocation.group && isToFarSide(one) === (goal === "far"));
}

function isToFarSide({ streak }: FollowAttempt): boolean {
  return streak?.isOutward === true;
}

export function lastAttempt(ranked: Candidate, attempts: readonly FollowAttempt[]): FollowAttempt | undefined {
  return attemptsLike(ranked, attempts).find(({ allocationName }) => allocationName === ranked.allocation.name);
}

/** Records a move, which counts as a miss until its gain shows. `last` is the previous attempt of the same allocation. */
export function newAttempt(
  { allocation, group, policy, rank, goal }: Candidate,
  target: string,
  observed: ObservedJob,
  last: FollowAttempt | undefined,
): FollowAttempt {
  const { namespace, jobId, version } = observed.job;
  const aim = { group: allocation.group, policy, rank, side: SIDES.find((side) => side === goal) };
  return {
    namespace,
    jobId,
    jobVersion: version,
    group: allocation.group,
    allocationId: allocation.id,
    allocationName: allocation.name,
    rank,
    streak: {
      atMs: observed.nowMs,
      rulesHash: group.rulesHash,
      target,
      ...omitUndefined({ serviceId: observed.targetOf(policy)?.id }),
      ...(goal === "far" && { isOutward: true }),
      worseCopies: countShortOf(aim, observed),
      betterClients: Math.max(countBetterClients(aim, group.count, observed), last?.streak?.betterClients ?? 0),
      moves: (last?.streak?.moves ?? 0) + 1,
      misses: (last?.streak?.misses ?? 0) + 1,
    },
  };
}

/** Updates an attempt, and returns undefined if it says nothing about further moves. */
export function reviewAttempt(attempt: FollowAttempt, observed: ObservedJob): FollowAttempt | undefined {
  const { job, all, live } = observed;
  const group = job.groups.get(attempt.group);
  const wasNotStopped = live.some(({ id }) => id === attempt.allocationId);
  if (attempt.streak === undefined || attempt.streak.rulesHash !== group?.rulesHash || wasNotStopped) return undefined;
  const [policy = ""] = policiesOf(group);
  if (hasServiceMoved(attempt.streak, observed.targetOf(policy))) return undefined;
  const hasFailed = attempt.streak.hasFailed ?? replacementsOf(attempt, all).some(({ status }) => status === "failed");
  const streak = {
    ...attempt.streak,
    ...(hasFailed && { hasFailed }),
    ...omitUndefined({ missedOn: attempt.streak.missedOn ?? poorClientsOfMiss(attempt, policy, observed) }),
  };
  return reviewGain({ ...attempt, streak }, group, observed);
}

function reviewGain(
  attempt: FollowAttempt & { streak: Streak },
  group: MovableGroup,
  observed: ObservedJob,
): FollowAttempt | undefined {
  const { job, live, nowMs } = observed;
  const { streak } = attempt;
  const [policy = ""] = policiesOf(group);
  const isNewVersion = attempt.jobVersion !== job.version;
  const ageMs = Math.abs(nowMs - streak.atMs);
  const isOld = ageMs >= (streak.missedOn ? RETRY_ON_POOR_NODE_AFTER_MS : LASTING_AFTER_MS);
  const aim = {
    group: attempt.group,
    policy,
    rank: attempt.rank,
    side: wantedSide(attempt, group),
  };
  const isComplete = live.filter((one) => one.group === attempt.group).length >= group.count;
  // The whole group is counted, because a deployment can exchange the nodes of its allocations. If another of them loses
  // its good client during the move, a gain therefore counts as a miss, which only delays the next move.
  const hasGained = isComplete && countShortOf(aim, observed) < streak.worseCopies;
  const withMisses = (misses: number) => ({ ...attempt, streak: { ...streak, misses } });

  // Perhaps the job cannot run on the far side at all. A replacement that crashes there looks like a gain for a while.
  if (streak.hasFailed && aim.side === "far")
    return isNewVersion || (isOld && hasGained) ? undefined : withMisses(streak.moves);

  if (streak.misses === 0 && isNewVersion) return undefined;
  const target = observed.clients.find(({ id }) => id === streak.target);
  const hasShifted = isComplete && isTargetLost(aim, target);
  const mayBeSpoiled = live.some(({ clientId }) => clientId === streak.target);
  const hasMoreChoice = () =>
    isComplete && countBetterClients(aim, group.count, observed) > (streak.betterClients ?? Infinity);
  if (isOld && (hasGained || (streak.misses > 0 && hasMoreChoice()) || (hasShifted && !mayBeSpoiled))) return undefined;
  // A miss after a failed replacement does not show that the job's rules are against the move, so it is forgotten when the
  // client's mark for failed starts expires. A group of one keeps its count of moves, because each is an outage.
  if (streak.hasFailed && ageMs >= MARK_TTL_MS) return group.count === 1 ? withMisses(0) : undefined;
  return withMisses(hasGained || hasShifted ? 0 : streak.misses);
}

/** If an allocation left a poor client and Nomad placed its replacement on a poor one again, returns both clients' IDs. */
function poorClientsOfMiss(attempt: FollowAttempt, policy: string, { all, clients }: ObservedJob) {
  const stopped = all.find(({ id }) => id === attempt.allocationId);
  if (stopped === undefined || attempt.rank < RANK.poor || !attempt.streak?.misses) return undefined;
  const chosen = replacementsOf(attempt, all).find(({ isLive }) => isLive)?.clientId;
  const rank = clients.find(({ id }) => id === chosen)?.ranks.get(policy) ?? RANK.noData;
  const isMiss = chosen === stopped.clientId || rank >= RANK.poor;
  return chosen !== undefined && isMiss ? [...new Set([stopped.clientId, chosen])] : undefined;
}

/** With the blocks of `--spread`, a group leaves a good rank only for the other side. */
function wantedSide(attempt: FollowAttempt, group: MovableGroup): Side | undefined {
  if (isToFarSide(attempt)) return "far";
  return attempt.rank < RANK.poor && hasSideSpread(group) ? "near" : undefined;
}

/** Returns true if a move to the client would reach the aim. That is never so outside the policy's selectors. */
function meets({ policy, rank, side }: Aim, { ranks, sides }: RankedClient): boolean {
  return side ? sides?.get(policy) === side : (ranks.get(policy) ?? rank) < Math.min(rank, RANK.noData);
}

/**
 * Counts the allocations that are not on a better client. One with a borrowed rank counts as better, because a
 * replacement that lands there does not show that the job's rules are against the move.
 */
function countShortOf(aim: Aim, { live, clients }: ObservedJob): number {
  const isBorrowed = ({ borrowedPolicies }: RankedClient) =>
    aim.side !== "far" && borrowedPolicies?.includes(aim.policy);
  const better = new Set(clients.filter((one) => meets(aim, one) || isBorrowed(one)).map(({ id }) => id));
  return live.filter(({ group, clientId }) => group === aim.group && !better.has(clientId)).length;
}

/**
 * Counts the better clients, up to the group's size. Nomad avoids putting a group's allocations together, so up to that
 * number each further client makes a gain more likely.
 */
function countBetterClients(aim: Aim, groupSize: number, observed: ObservedJob): number {
  const { job, clients, allRanked } = observed;
  const [ranked] = allRanked;
  const better = clients.filter((one) => meets(aim, one));
  return ranked ? Math.min(countReachable(ranked, job, better, { outsiders: new Set() }), groupSize) : 0;
}

/** Returns true after a failover, which changes the ranks. A miss or a lost gain is then not the job's fault. */
function hasServiceMoved({ serviceId }: Streak, now: TargetState | undefined): boolean {
  return now !== undefined && now.id !== serviceId;
}

/** Returns true if the client for which the allocation was stopped is gone, or is no longer better. */
function isTargetLost({ policy, rank, side }: Aim, target: RankedClient | undefined): boolean {
  if (target?.isSchedulable !== true) return true;
  const now = target.ranks.get(policy) ?? RANK.noData;
  if (side) return now >= RANK.poor || (target.sides?.get(policy) ?? side) !== side;
  return now >= rank && now !== RANK.noData;
}

/**
 * Returns a reason if the job's attempts hold the allocation back. What made Nomad pass over the better nodes can apply to the
 * whole group, so each miss doubles `waitMs` for all its allocations.
 */
export function reasonNotToRepeat(
  ranked: Candidate,
  targets: readonly string[],
  observed: ObservedJob & { attempts: readonly FollowAttempt[] },
  waitMs: number,
): StayReason | undefined {
  const { isOnFaultyNode, goal } = ranked;
  const { attempts, nowMs } = observed;
  const limit = isOnFaultyNode ? MAX_TRIES_ON_FAULTY_NODE : MAX_TRIES;
  const counted = attemptsLike(ranked, attempts).filter(({ rank }) => !isOnFaultyNode || rank >= RANK.poor);
  const missed = counted.flatMap(({ streak }) => (streak?.misses ? streak : []));
  const misses = missed.reduce((sum, streak) => sum + streak.misses, 0);
  const hasMissedOffGoodNode = counted.some(({ rank, streak }) => rank < RANK.poor && streak?.misses);
  const isHopeless = hasMissedOffGoodNode && crowdsLoneNearClient(ranked, targets, observed);
  if (misses >= (isSingle(ranked) || isHopeless ? 1 : limit))
    return {
      code: "too-many-misses",
      moves: misses,
      isAfterFailures: goal === "far" && missed.some((one) => one.hasFailed),
    };
  const moves = lastAttempt(ranked, attempts)?.streak?.moves ?? 0;
  if (moves >= limit) return { code: "no-lasting-gain", moves };
  const backoffMs = waitMs * 2 ** misses;
  const isBackingOff = missed.some(({ atMs }) => Math.abs(nowMs - atMs) < backoffMs);
  return (
    reasonToAwaitLoads(ranked, counted, nowMs) ?? (isBackingOff ? { code: "retry-backoff", backoffMs } : undefined)
  );
}

/** Returns true for an inward move to the only near client, if that runs as many of the group as the allocation's own. */
function crowdsLoneNearClient(
  ranked: RankedAllocation,
  targets: readonly string[],
  { job, live, clients }: ObservedJob,
): boolean {
  const { allocation, client, policy } = ranked;
  const [near, second] = reachableClients(ranked, job, clients).filter(({ sides }) => sides?.get(policy) === "near");
  if (client.sides?.get(policy) !== "far" || near === undefined || second !== undefined) return false;
  const countOn = (id: string) => live.filter((one) => one.group === allocation.group && one.clientId === id).length;
  return targets.includes(near.id) && countOn(near.id) >= countOn(client.id);
}

/**
 * This depends on the rank alone, because a poor client need not be faulty itself. It can be in a zone that loses packets.
 * Once the client is ineligible, Nomad cannot choose it again.
 */
function reasonToAwaitLoads(
  { group, client, rank }: RankedAllocation,
  attempts: readonly FollowAttempt[],
  nowMs: number,
): StayReason | undefined {
  if (rank < RANK.poor || !client.isSchedulable || isGuarded(group)) return undefined;
  const miss = attempts
    .flatMap(({ streak }) => streak ?? [])
    .findLast(
      ({ missedOn, atMs }) => missedOn?.includes(client.id) && Math.abs(nowMs - atMs) < RETRY_ON_POOR_NODE_AFTER_MS,
    );
  return miss && { code: "poor-node-chosen", untilMs: miss.atMs + RETRY_ON_POOR_NODE_AFTER_MS };
}
