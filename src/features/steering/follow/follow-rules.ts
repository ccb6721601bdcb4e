/** Decides which allocations of a user's job would gain from a move to a node with a better rank. It does no I/O. */
import {
  FOLLOW_META_KEY,
  type GroupAllocation,
  type MovableGroup,
  type MovableJob,
} from "../../../agents/nomad/eligibility.js";
import { MIN_OTHER_HEALTHY_COPIES, tieToNode } from "../moves/allocation-rules.js";
import type { FollowAttempt } from "../ledger.js";
import { isClearlyWorse, policyOfAttribute, RANK, type Rank, type RankedClient } from "../ranks/rank.js";

/** A copy is a live allocation whose client has a rank by the policy of the allocation's group. */
export interface RankedCopy {
  allocation: GroupAllocation;
  group: MovableGroup;
  client: RankedClient;
  policy: string;
  rank: Rank;
}

/** Returns the policies whose ranks the group's affinities name. */
export function policiesOf({ affinities }: MovableGroup): string[] {
  return [...new Set(affinities.flatMap(({ attribute }) => policyOfAttribute(attribute) ?? []))];
}

/** Returns why no allocation of the group follows the ranks, or undefined if they do. */
export function reasonNotToFollow(job: MovableJob, group: MovableGroup): string | undefined {
  if (!job.isService) return "Only service jobs follow.";
  if (policiesOf(group).length !== 1) return "Its affinities must name the ranks of exactly one policy.";
  if (group.count <= MIN_OTHER_HEALTHY_COPIES)
    return "Only groups of three or more follow, because two healthy copies must remain during a move.";
  const hostVolume = group.volumes.find(({ isCsi }) => !isCsi);
  if (hostVolume !== undefined) return `The data of its host volume "${hostVolume.name}" would stay behind.`;
  const tie = tieToNode(group);
  if (tie !== undefined) return tie;
  return job.followsRanks ? undefined : `The job lacks the line meta { ${FOLLOW_META_KEY} = "true" }.`;
}

/** Returns the copies of the groups that follow, the worst rank first. */
export function followingCopies(
  job: MovableJob,
  allocations: readonly GroupAllocation[],
  clients: readonly RankedClient[],
): RankedCopy[] {
  const clientsById = new Map(clients.map((client) => [client.id, client]));
  const copies = allocations.flatMap((allocation) => {
    const group = job.groups.get(allocation.group);
    if (!allocation.isLive || group === undefined || reasonNotToFollow(job, group) !== undefined) return [];
    const [policy = ""] = policiesOf(group);
    const client = clientsById.get(allocation.clientId);
    const rank = client?.ranks.get(policy);
    return client === undefined || rank === undefined ? [] : [{ allocation, group, client, policy, rank }];
  });
  return copies.sort((a, b) => b.rank - a.rank);
}

/** Returns the clients that take work and are clearly better. Ranks compare only within a pool and datacenter. */
export function betterClients(own: RankedClient, policy: string, clients: readonly RankedClient[]): RankedClient[] {
  return clients.filter(
    ({ pool, datacenter, isSchedulable, ranks }) =>
      isSchedulable &&
      pool === own.pool &&
      datacenter === own.datacenter &&
      isClearlyWorse(own.ranks.get(policy), ranks.get(policy)),
  );
}

/** Returns the IDs of the `better` clients that Nomad would prefer for the copy's replacement, or why there are none. */
export function targetsOf(
  copy: RankedCopy,
  better: readonly RankedClient[],
  copies: readonly RankedCopy[],
): string[] | string {
  // Leaving a poor or refused node is worth an attempt even if the affinities leave the outcome to chance.
  const preferred = better.filter(
    ({ ranks }) => copy.rank >= RANK.poor || prefers(copy, ranks.get(copy.policy) ?? copy.rank),
  );
  if (preferred.length === 0) return "The job's affinities do not tell its rank from that of the better nodes.";
  // The runner-up exists so that a lone best node does not get all copies.
  const needsOwnNode = copy.group.hasDistinctHosts || copy.rank === RANK.runnerUp;
  const taken = new Set(copies.filter(({ group }) => group === copy.group).map(({ client }) => client.id));
  const targets = preferred.map(({ id }) => id).filter((id) => !needsOwnNode || !taken.has(id));
  return targets.length === 0 ? "Each better node already runs a copy." : targets;
}

/** Returns true if one of the blocks of `policy render` penalizes the copy's rank, but not the other one. */
function prefers({ group, policy, rank }: RankedCopy, other: Rank): boolean {
  return group.affinities
    .filter(
      ({ attribute, operator, weight }) => policyOfAttribute(attribute) === policy && operator === ">" && weight < 0,
    )
    .some(({ value }) => other <= Number(value) && rank > Number(value));
}

/**
 * Returns true if the attempt says nothing against another move: its replacement has a better rank, the allocation was
 * never stopped, or the job has changed.
 */
export function isResolved(attempt: FollowAttempt, job: MovableJob, copies: readonly RankedCopy[]): boolean {
  if (attempt.jobVersion !== job.version) return true;
  const now = copies.find(({ allocation }) => allocation.name === attempt.allocationName);
  return now !== undefined && (now.allocation.id === attempt.allocationId || now.rank < attempt.rank);
}

/**
 * Returns a reason if one of the job's unresolved attempts holds the copy back. What made Nomad pass over the better
 * nodes, such as a `spread`, applies to the whole group. A copy with a still worse rank gets its own attempt.
 */
export function reasonNotToRepeat(
  { allocation, rank }: RankedCopy,
  attempts: readonly FollowAttempt[],
): string | undefined {
  const futile = attempts.find((attempt) => attempt.group === allocation.group && attempt.rank >= rank);
  return (
    futile &&
    `The move of ${futile.allocationId.slice(0, 8)} gained nothing, so the group waits for the job's next version.`
  );
}
