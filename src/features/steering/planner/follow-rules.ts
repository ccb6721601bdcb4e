/** Decides which allocations of a user's job may move, and to which clients. It does no I/O. */
import type { GroupAllocation } from "../../../agents/nomad/steering/allocations.js";
import type { MovableGroup, MovableJob } from "../../../agents/nomad/steering/jobs.js";
import { DRY_RUN, FOLLOW_META_KEY, type MoveMode } from "../../../agents/nomad/steering/move-keys.js";
import { allowsDatacenter } from "../../../agents/nomad/steering/placement-rules.js";
import { ALL_POOLS } from "../../../policy/file/among.js";
import { DEFAULT_MIN_HEALTHY, riskOfMoving, tieToNode } from "../moves/allocation-rules.js";
import type { GroupObstacle } from "../moves/stay-reason.js";
import {
  isClearlyWorse,
  policyOfAttribute,
  RANK,
  type Rank,
  type RankedClient,
  type RankScope,
} from "../ranks/rank.js";

/** Stands for the policy of a group whose affinities name none. It gives every client the rank for no data. */
export const NO_POLICY = "";

/** Says between which clients a move may go. */
export interface Reach extends RankScope {
  /** True if the move may cross datacenters without the job's asking for it. */
  crossesUnasked: boolean;
}

/** Describes a live allocation whose client has a rank by the policy of the allocation's group. */
export interface RankedAllocation {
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

/** Returns undefined while the client's rank is not confirmed. */
export function rankOf({ ranks }: RankedClient, policy: string): Rank | undefined {
  return policy === NO_POLICY ? RANK.noData : ranks.get(policy);
}

export function nameOf({ node, id }: RankedClient): string {
  return node ?? id.slice(0, 8);
}

export function followModeOf(group: MovableGroup): MoveMode | undefined {
  if (policiesOf(group).length !== 1) return undefined;
  if (group.isDryRun) return DRY_RUN;
  return group.followsRanks ? "true" : undefined;
}

/** A group without a policy does not follow, and so needs the key or the selection. A group of one has nothing to even out. */
export function rebalanceModeOf(group: MovableGroup): MoveMode | undefined {
  const { length } = policiesOf(group);
  const isAsked = group.hasRebalanceKey || group.selection === "selected";
  return group.count > 1 && (length === 1 || (length === 0 && isAsked)) ? group.rebalanceMode : undefined;
}

/** Returns what keeps the group from being rebalanced, whether or not it has opted in. */
export function reasonNotToRebalance(job: MovableJob, group: MovableGroup): GroupObstacle | undefined {
  if (!job.isService) return { code: "not-a-service" };
  return tieToNode(group) ?? reasonTooSmall(group) ?? riskOfMoving(group);
}

/** Returns why no allocation of the group follows the ranks, or undefined if they do, if only in a dry run. */
export function reasonNotToFollow(job: MovableJob, group: MovableGroup): GroupObstacle | undefined {
  if (!job.isService) return { code: "not-a-service" };
  const hasOptedIn = job.followsRanks || job.isDryRun;
  if (hasOptedIn && !group.followsRanks && !group.isDryRun) return { code: "opted-out", key: FOLLOW_META_KEY };
  if (policiesOf(group).length !== 1) return { code: "not-one-policy" };
  const obstacle = tieToNode(group) ?? reasonTooSmall(group);
  return obstacle ?? (hasOptedIn ? riskOfMoving(group) : { code: "not-opted-in" });
}

/** Returns true if the group's allocations move, or get a reason to stay that a notice can report. */
export function isConsidered(job: MovableJob, group: MovableGroup): boolean {
  const obstacle = reasonTooSmall(group) ?? tieToNode(group);
  const hasOptedIn = (followModeOf(group) ?? rebalanceModeOf(group)) !== undefined;
  return job.isService && hasOptedIn && (obstacle === undefined || obstacle.code === "must-not-overlap");
}

function reasonTooSmall({ count, minHealthy: text }: MovableGroup): GroupObstacle | undefined {
  if (text !== undefined && !/^\d+$/.test(text)) return { code: "invalid-min-healthy" };
  const minHealthy = text === undefined ? undefined : Number(text);
  return count > (minHealthy ?? 1) ? undefined : { code: "group-too-small", count, minHealthy };
}

/** Returns how many other allocations must be healthy. A low ibrl_min_healthy has no effect while the group is large. */
export function minHealthyOthers({ count, minHealthy = "0" }: MovableGroup): number {
  return Math.max(Number(minHealthy), Math.min(DEFAULT_MIN_HEALTHY, count - 1));
}

export function isSingle({ group }: RankedAllocation): boolean {
  return group.count === 1;
}

/** Returns the allocations of the groups that have opted in. The `avoided` clients are bad or unresponsive. */
export function followingAllocations(
  job: MovableJob,
  allocations: readonly GroupAllocation[],
  clients: readonly RankedClient[],
  avoided: ReadonlySet<string>,
): RankedAllocation[] {
  const clientsById = new Map(clients.map((client) => [client.id, client]));
  return allocations.flatMap((allocation) => {
    const group = job.groups.get(allocation.group);
    if (!allocation.isLive || group === undefined || !isConsidered(job, group)) return [];
    const [policy = NO_POLICY] = policiesOf(group);
    const client = clientsById.get(allocation.clientId);
    const rank = client && rankOf(client, policy);
    if (client === undefined || rank === undefined) return [];
    const isOnFaultyNode = followModeOf(group) !== undefined && rank >= RANK.poor && avoided.has(client.id);
    return { allocation, group, client, policy, rank, isOnFaultyNode };
  });
}

/** Returns the schedulable clients whose ranks are better by enough to justify stopping the allocation. */
export function betterClients(
  ranked: RankedAllocation,
  job: MovableJob,
  clients: readonly RankedClient[],
  scope: Reach,
): RankedClient[] {
  return alternatives(ranked, job, clients, scope).filter(({ ranks }) =>
    isClearlyWorse(ranked.rank, ranks.get(ranked.policy)),
  );
}

/**
 * Returns true if the allocation might have a better client once the ranks have settled. A client has no rank while that is
 * changing, and one node's reboot can change the ranks of the others. `rankNow` is the rank of the allocation's own client.
 */
export function mayHaveBetterClient(
  ranked: RankedAllocation,
  rankNow: Rank | undefined,
  job: MovableJob,
  clients: readonly RankedClient[],
  scope: Reach,
): boolean {
  if (rankNow === undefined) return true;
  return alternatives(ranked, job, clients, scope).some(({ ranks }) =>
    isClearlyWorse(rankNow, ranks.get(ranked.policy) ?? RANK.best),
  );
}

/** Returns the clients that take work, and for whose rank or side the allocation may be stopped. */
export function alternatives(
  { client: own, group, isOnFaultyNode }: RankedAllocation,
  job: MovableJob,
  clients: readonly RankedClient[],
  { isByDatacenter, isAcrossPools, crossesUnasked }: Reach,
): RankedClient[] {
  const isCrossingWanted = crossesUnasked ? !group.keepsDatacenter : group.crossesDatacenters;
  const mayCross = isOnFaultyNode || (isCrossingWanted && !isByDatacenter);
  const mayChangePool = job.pool === ALL_POOLS && (isOnFaultyNode || isAcrossPools);
  return clients.filter(
    ({ pool, datacenter, isSchedulable }) =>
      isSchedulable &&
      (mayChangePool || pool === own.pool) &&
      (mayCross ? allowsDatacenter(job.datacenters, datacenter) : datacenter === own.datacenter),
  );
}

/** Returns the clients in the job's pool and datacenters. */
export function clientsOfJob(
  { client: own }: RankedAllocation,
  job: MovableJob,
  clients: readonly RankedClient[],
): RankedClient[] {
  return clients.filter(
    ({ pool, datacenter }) =>
      (job.pool === ALL_POOLS || pool === own.pool) && allowsDatacenter(job.datacenters, datacenter),
  );
}

/** Returns those of them that take work. */
export function reachableClients(ranked: RankedAllocation, job: MovableJob, clients: readonly RankedClient[]) {
  return clientsOfJob(ranked, job, clients).filter(({ isSchedulable }) => isSchedulable);
}

/**
 * Counts the clients among which Nomad would place the allocation's replacement. The policy's selectors stand for the
 * job's constraints.
 */
export function countReachable(
  ranked: RankedAllocation,
  job: MovableJob,
  clients: readonly RankedClient[],
  { outsiders }: Pick<RankScope, "outsiders">,
): number {
  return reachableClients(ranked, job, clients).filter(({ id }) => !outsiders.has(id)).length;
}
