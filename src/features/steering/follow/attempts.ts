/**
 * Limits how often copies are stopped without a lasting gain. A move is a miss if Nomad puts the replacement on a node
 * that is no better, which can be chance. A gain does not last if the job spoils its new node's rank. It does no I/O.
 */
import type { GroupAllocation, MovableJob } from "../../../agents/nomad/eligibility.js";
import { omitUndefined } from "../../../beacon/omit-undefined.js";
import { formatTimeSpan } from "../../../beacon/text/time-text.js";
import type { FollowAttempt } from "../ledger.js";
import { RANK, type RankedClient } from "../ranks/rank.js";
import type { TargetState } from "../ranks/target-moves.js";
import { isSingle, policiesOf, type RankedCopy } from "./follow-rules.js";

export interface FollowedJob {
  job: MovableJob;
  live: readonly GroupAllocation[];
  copies: readonly RankedCopy[];
  clients: readonly RankedClient[];
  /** Returns undefined while the policy or its target cannot be read. */
  targetOf: (policy: string) => TargetState | undefined;
  nowMs: number;
}

/** These limits apply to the misses of a group, and to the moves of each copy. */
const MAX_TRIES = 3;
const MAX_TRIES_ON_FAULTY_NODE = 5;
/** By this time after a move, the ranks show the effect of the job's own traffic. */
const LASTING_AFTER_MS = 1_800_000;

/** Records a move, which counts as a miss until its gain shows. `last` is the previous attempt of the same copy. */
export function newAttempt(
  { allocation, group, policy, rank }: RankedCopy,
  target: string,
  followed: FollowedJob,
  last: FollowAttempt | undefined,
): FollowAttempt {
  const { namespace, jobId, version } = followed.job;
  return {
    namespace,
    jobId,
    jobVersion: version,
    group: allocation.group,
    allocationId: allocation.id,
    allocationName: allocation.name,
    rank,
    streak: {
      atMs: followed.nowMs,
      rulesHash: group.rulesHash,
      target,
      ...omitUndefined({ serviceId: followed.targetOf(policy)?.id }),
      worseCopies: countNoBetterThan(rank, allocation.group, followed),
      moves: (last?.streak?.moves ?? 0) + 1,
      misses: (last?.streak?.misses ?? 0) + 1,
    },
  };
}

/** Updates an attempt, and returns undefined if it says nothing about further moves. */
export function reviewAttempt(attempt: FollowAttempt, followed: FollowedJob): FollowAttempt | undefined {
  const { job, live, nowMs } = followed;
  const { streak } = attempt;
  const group = job.groups.get(attempt.group);
  const wasNotStopped = live.some(({ id }) => id === attempt.allocationId);
  if (streak === undefined || streak.rulesHash !== group?.rulesHash || wasNotStopped) return undefined;
  const [policy = ""] = policiesOf(group);
  if (hasServiceMoved(streak, followed.targetOf(policy))) return undefined;
  if (streak.misses === 0 && attempt.jobVersion !== job.version) return undefined;
  if (live.filter((one) => one.group === attempt.group).length < group.count) return attempt;
  // The whole group is counted, because a deployment can exchange the nodes of its copies.
  const hasGained = countNoBetterThan(attempt.rank, attempt.group, followed) < streak.worseCopies;
  const hasShifted = isTargetLost(
    attempt,
    followed.clients.find(({ id }) => id === streak.target),
    policy,
  );
  const mayBeSpoiled = live.some(({ clientId }) => clientId === streak.target);
  const isOld = Math.abs(nowMs - streak.atMs) >= LASTING_AFTER_MS;
  if (isOld && (hasGained || (hasShifted && !mayBeSpoiled))) return undefined;
  return hasGained || hasShifted ? { ...attempt, streak: { ...streak, misses: 0 } } : attempt;
}

function countNoBetterThan(rank: number, group: string, { live, copies }: FollowedJob): number {
  const better = copies.filter((copy) => copy.allocation.group === group && copy.rank < Math.min(rank, RANK.noData));
  return live.filter((one) => one.group === group).length - better.length;
}

/** After a failover, neither a miss nor the end of a gain says anything about the job. */
function hasServiceMoved({ serviceId }: { serviceId?: string }, now: TargetState | undefined): boolean {
  return now !== undefined && now.id !== serviceId;
}

/** Returns true if the client for which the copy was stopped is gone, or is no longer better. */
function isTargetLost({ rank }: FollowAttempt, target: RankedClient | undefined, policy: string): boolean {
  if (target?.isSchedulable !== true) return true;
  const now = target.ranks.get(policy) ?? RANK.noData;
  return now >= rank && now !== RANK.noData;
}

/**
 * Returns a reason if the job's attempts hold the copy back. What made Nomad pass over the better nodes can apply to the
 * whole group, so each miss doubles `waitMs` for all its copies.
 */
export function reasonNotToRepeat(
  copy: RankedCopy,
  attempts: readonly FollowAttempt[],
  waitMs: number,
  nowMs: number,
): string | undefined {
  const { allocation, isOnFaultyNode } = copy;
  const limit = isOnFaultyNode ? MAX_TRIES_ON_FAULTY_NODE : MAX_TRIES;
  const missed = attempts
    .filter(({ group, rank }) => group === allocation.group && (!isOnFaultyNode || rank >= RANK.poor))
    .flatMap(({ streak }) => (streak?.misses ? streak : []));
  const misses = missed.reduce((sum, streak) => sum + streak.misses, 0);
  if (misses > 0 && isSingle(copy))
    return "Its last move gained nothing, so it stays until the ranks or the job's placement rules change.";
  if (misses >= limit)
    return `${misses} moves gained nothing, so the group stays until the ranks or the job's placement rules change.`;
  const moves = attempts.find(({ allocationName }) => allocationName === allocation.name)?.streak?.moves ?? 0;
  if (moves >= limit)
    return `It moved ${moves} times without a lasting gain, so it stays. Its own traffic might spoil the ranks.`;
  const backoffMs = waitMs * 2 ** misses;
  return missed.some(({ atMs }) => Math.abs(nowMs - atMs) < backoffMs)
    ? `The group's last move gained nothing. The next one follows ${formatTimeSpan(backoffMs)} after it.`
    : undefined;
}
