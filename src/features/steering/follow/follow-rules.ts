/** Decides which allocations of a user's job would gain from a move to a node with a better rank. It does no I/O. */
import {
  FOLLOW_META_KEY,
  type GroupAllocation,
  LEAVE_DATA_META_KEY,
  MIN_HEALTHY_META_KEY,
  type MovableGroup,
  type MovableJob,
} from "../../../agents/nomad/eligibility.js";
import { allowsDatacenter } from "../../../agents/nomad/placement-rules.js";
import { ALL_POOLS } from "../../../policy/file/among.js";
import { MIN_OTHER_HEALTHY_COPIES, tieToNode } from "../moves/allocation-rules.js";
import {
  isClearlyWorse,
  policyOfAttribute,
  RANK,
  type Rank,
  type RankedClient,
  type RankScope,
} from "../ranks/rank.js";

/** A copy is a live allocation whose client has a rank by the policy of the allocation's group. */
export interface RankedCopy {
  allocation: GroupAllocation;
  group: MovableGroup;
  client: RankedClient;
  policy: string;
  rank: Rank;
  /** The node's network is bad. A node that only breaks a rule, such as a price limit, is not faulty. */
  isOnFaultyNode: boolean;
}

/** Returns the policies whose ranks the group's affinities name. */
export function policiesOf({ affinities }: MovableGroup): string[] {
  return [...new Set(affinities.flatMap(({ attribute }) => policyOfAttribute(attribute) ?? []))];
}

/** Returns why no allocation of the group follows the ranks, or undefined if they do. */
export function reasonNotToFollow(job: MovableJob, group: MovableGroup): string | undefined {
  if (!job.isService) return "Only service jobs follow.";
  if (policiesOf(group).length !== 1) return "Its affinities must name the ranks of exactly one policy.";
  const obstacle = tieToNode(group) ?? reasonTooSmall(group);
  if (obstacle !== undefined) return obstacle;
  const [data] = [
    ...group.volumes.flatMap(({ name, isCsi }) => (isCsi ? [] : `host volume "${name}"`)),
    ...group.writableMounts.map((source) => `mount "${source}"`),
  ];
  if (data !== undefined && !group.mayLeaveData)
    return `The data of its ${data} would stay behind. To accept that, add ${LEAVE_DATA_META_KEY} = "true" to its meta.`;
  return job.followsRanks ? undefined : `The job lacks the line meta { ${FOLLOW_META_KEY} = "true" }.`;
}

function reasonTooSmall({ count, minHealthy }: MovableGroup): string | undefined {
  const key = MIN_HEALTHY_META_KEY;
  if (minHealthy !== undefined && !/^\d+$/.test(minHealthy)) return `Its ${key} must be a whole number, such as "1".`;
  if (count > Number(minHealthy ?? MIN_OTHER_HEALTHY_COPIES)) return undefined;
  if (count === 0) return "Its count is 0.";
  const line = `meta { ${key} = "${count - 1}" }`;
  if (count === 1) return `A single copy is down during a move. To accept that, add ${line} to the group.`;
  if (minHealthy !== undefined) return `Its count of ${count} must exceed its ${key} of ${Number(minHealthy)}.`;
  return `A move would leave only one healthy copy. To accept that, add ${line} to the group.`;
}

/** Returns how many other copies must be healthy. A low ibrl_min_healthy has no effect while the group is large. */
export function minHealthyOthers({ count, minHealthy = "0" }: MovableGroup): number {
  return Math.max(Number(minHealthy), Math.min(MIN_OTHER_HEALTHY_COPIES, count - 1));
}

export function isSingle({ group }: RankedCopy): boolean {
  return group.count === 1;
}

/** Returns the copies of the groups that follow, the worst rank first. The `avoided` clients are bad or unresponsive. */
export function followingCopies(
  job: MovableJob,
  allocations: readonly GroupAllocation[],
  clients: readonly RankedClient[],
  avoided: ReadonlySet<string>,
): RankedCopy[] {
  const clientsById = new Map(clients.map((client) => [client.id, client]));
  const copies = allocations.flatMap((allocation) => {
    const group = job.groups.get(allocation.group);
    if (!allocation.isLive || group === undefined || reasonNotToFollow(job, group) !== undefined) return [];
    const [policy = ""] = policiesOf(group);
    const client = clientsById.get(allocation.clientId);
    const rank = client?.ranks.get(policy);
    if (client === undefined || rank === undefined) return [];
    return { allocation, group, client, policy, rank, isOnFaultyNode: rank >= RANK.poor && avoided.has(client.id) };
  });
  return copies.sort((a, b) => b.rank - a.rank);
}

/** Returns the clients that take work, are clearly better, and are a reason to stop the copy. */
export function betterClients(
  copy: RankedCopy,
  job: MovableJob,
  clients: readonly RankedClient[],
  scope: RankScope,
): RankedClient[] {
  return alternatives(copy, job, clients, scope).filter(({ ranks }) =>
    isClearlyWorse(copy.rank, ranks.get(copy.policy)),
  );
}

/**
 * Returns true if the copy might have a better client once the ranks have settled. A client has no rank while that is
 * changing, and one node's reboot can change the ranks of the others. `rankNow` is the rank of the copy's own client.
 */
export function mayHaveBetterClient(
  copy: RankedCopy,
  rankNow: Rank | undefined,
  job: MovableJob,
  clients: readonly RankedClient[],
  scope: RankScope,
): boolean {
  if (rankNow === undefined) return true;
  return alternatives(copy, job, clients, scope).some(({ ranks }) =>
    isClearlyWorse(rankNow, ranks.get(copy.policy) ?? RANK.best),
  );
}

/** Returns the clients that take work, and for whose better rank the copy may be stopped. */
function alternatives(
  { client: own, isOnFaultyNode }: RankedCopy,
  job: MovableJob,
  clients: readonly RankedClient[],
  { isByDatacenter, isAcrossPools }: RankScope,
): RankedClient[] {
  const mayCross = isOnFaultyNode || (job.crossesDatacenters && !isByDatacenter);
  const mayChangePool = job.pool === ALL_POOLS && (isOnFaultyNode || isAcrossPools);
  return clients.filter(
    ({ pool, datacenter, isSchedulable }) =>
      isSchedulable &&
      (mayChangePool || pool === own.pool) &&
      (mayCross ? allowsDatacenter(job.datacenters, datacenter) : datacenter === own.datacenter),
  );
}

/** Counts the clients among which Nomad would place the copy's replacement. The policy's selectors stand for the job's constraints. */
export function countReachable(
  { client: own }: RankedCopy,
  job: MovableJob,
  clients: readonly RankedClient[],
  { outsiders }: RankScope,
): number {
  return clients.filter(
    ({ id, pool, datacenter, isSchedulable }) =>
      isSchedulable &&
      !outsiders.has(id) &&
      (job.pool === ALL_POOLS || pool === own.pool) &&
      allowsDatacenter(job.datacenters, datacenter),
  ).length;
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
  // Beside several best nodes, rank 2 is nearly as good, and Nomad often puts the replacement there again.
  if (isSingle(copy) && copy.rank === RANK.runnerUp && better.length > 1)
    return "Its node is nearly as good as the best ones, so a move is not worth the outage.";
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
