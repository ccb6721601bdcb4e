/** Decides which allocations of a user's job would gain from a move to a node with a better rank. It does no I/O. */
import type { GroupAllocation } from "../../../agents/nomad/steering/allocations.js";
import type { MovableGroup, MovableJob } from "../../../agents/nomad/steering/jobs.js";
import { FOLLOW_META_KEY } from "../../../agents/nomad/steering/move-keys.js";
import { allowsDatacenter } from "../../../agents/nomad/steering/placement-rules.js";
import { groupByKey } from "../../../base/group-by.js";
import { ALL_POOLS } from "../../../policy/file/among.js";
import { DEFAULT_MIN_HEALTHY, riskOfMoving, tieToNode } from "../moves/allocation-rules.js";
import type { GroupObstacle, Verdict } from "../moves/stay-reason.js";
import {
  isClearlyWorse,
  isGood,
  policyOfAttribute,
  RANK,
  type Rank,
  type RankedClient,
  type RankScope,
} from "../ranks/rank.js";
import { allowsMove, hasSideSpread, renderedBlocksOf, type Split, splitOf } from "./sides.js";

/** Describes a live allocation whose client has a rank by the policy of the allocation's group. */
export interface RankedAllocation {
  allocation: GroupAllocation;
  group: MovableGroup;
  client: RankedClient;
  policy: string;
  rank: Rank;
  /** The node's network is bad. A node that only breaks a rule, such as a price limit, is not faulty. */
  isOnFaultyNode: boolean;
  /** Present if the group has the spread over the sides. */
  split?: Split | undefined;
  /** True if the allocation would move to the far side, and not to a better rank. */
  isOutward?: true;
}

/** Returns the policies whose ranks the group's affinities name. */
export function policiesOf({ affinities }: MovableGroup): string[] {
  return [...new Set(affinities.flatMap(({ attribute }) => policyOfAttribute(attribute) ?? []))];
}

/** Returns why no allocation of the group follows the ranks, or undefined if they do, if only in a dry run. */
export function reasonNotToFollow(job: MovableJob, group: MovableGroup): GroupObstacle | undefined {
  return reasonNeverToMove(job, group) ?? riskOfMoving(group);
}

/** Returns why the group does not even leave a faulty node for its rank. */
function reasonNeverToMove(job: MovableJob, group: MovableGroup): GroupObstacle | undefined {
  if (!job.isService) return { code: "not-a-service" };
  const hasOptedIn = job.followsRanks || job.isDryRun;
  if (hasOptedIn && !group.followsRanks && !group.isDryRun) return { code: "opted-out", key: FOLLOW_META_KEY };
  if (policiesOf(group).length !== 1) return { code: "not-one-policy" };
  const obstacle = tieToNode(group) ?? reasonTooSmall(group);
  return obstacle ?? (hasOptedIn ? undefined : { code: "not-opted-in" });
}

function reasonTooSmall({ count, minHealthy: text }: MovableGroup): GroupObstacle | undefined {
  if (text !== undefined && !/^\d+$/.test(text)) return { code: "invalid-min-healthy" };
  const minHealthy = text === undefined ? undefined : Number(text);
  return count > (minHealthy ?? DEFAULT_MIN_HEALTHY) ? undefined : { code: "group-too-small", count, minHealthy };
}

/** Returns how many other allocations must be healthy. A low ibrl_min_healthy has no effect while the group is large. */
export function minHealthyOthers({ count, minHealthy = "0" }: MovableGroup): number {
  return Math.max(Number(minHealthy), Math.min(DEFAULT_MIN_HEALTHY, count - 1));
}

export function isSingle({ group }: RankedAllocation): boolean {
  return group.count === 1;
}

/** Returns the allocations of the groups that follow, the worst rank first. The `avoided` clients are bad or unresponsive. */
export function followingAllocations(
  job: MovableJob,
  allocations: readonly GroupAllocation[],
  clients: readonly RankedClient[],
  avoided: ReadonlySet<string>,
): RankedAllocation[] {
  const clientsById = new Map(clients.map((client) => [client.id, client]));
  const splits = new Map<MovableGroup, Split>();
  for (const [name, group] of job.groups) {
    if (!hasSideSpread(group)) continue;
    const [policy = ""] = policiesOf(group);
    const members = allocations.filter((one) => one.isLive && one.group === name);
    const sides = members.map(({ clientId }) => clientsById.get(clientId)?.confirmedSides?.get(policy));
    splits.set(group, splitOf(group.count, sides));
  }
  const allRanked = allocations.flatMap((allocation) => {
    const group = job.groups.get(allocation.group);
    if (!allocation.isLive || group === undefined || reasonNeverToMove(job, group) !== undefined) return [];
    const [policy = ""] = policiesOf(group);
    const client = clientsById.get(allocation.clientId);
    const rank = client?.ranks.get(policy);
    if (client === undefined || rank === undefined) return [];
    const isOnFaultyNode = rank >= RANK.poor && avoided.has(client.id);
    return { allocation, group, client, policy, rank, isOnFaultyNode, split: splits.get(group) };
  });
  return allRanked.sort((a, b) => b.rank - a.rank);
}

/** Returns the schedulable clients whose ranks are better by enough to justify stopping the allocation. */
export function betterClients(
  ranked: RankedAllocation,
  job: MovableJob,
  clients: readonly RankedClient[],
  scope: RankScope,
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
  scope: RankScope,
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
  { isByDatacenter, isAcrossPools }: RankScope,
): RankedClient[] {
  const mayCross = isOnFaultyNode || (group.crossesDatacenters && !isByDatacenter);
  const mayChangePool = job.pool === ALL_POOLS && (isOnFaultyNode || isAcrossPools);
  return clients.filter(
    ({ pool, datacenter, isSchedulable }) =>
      isSchedulable &&
      (mayChangePool || pool === own.pool) &&
      (mayCross ? allowsDatacenter(job.datacenters, datacenter) : datacenter === own.datacenter),
  );
}

/** Returns the clients that take work in the job's pool and datacenters. */
export function reachableClients(
  { client: own }: RankedAllocation,
  job: MovableJob,
  clients: readonly RankedClient[],
): RankedClient[] {
  return clients.filter(
    ({ pool, datacenter, isSchedulable }) =>
      isSchedulable && (job.pool === ALL_POOLS || pool === own.pool) && allowsDatacenter(job.datacenters, datacenter),
  );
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

/** Returns the IDs of the `better` clients that Nomad would prefer for the allocation's replacement, or why there are none. */
export function targetsOf(
  ranked: RankedAllocation,
  better: readonly RankedClient[],
  allRanked: readonly RankedAllocation[],
): Verdict<{ targets: string[] }> {
  const preferred = preferredClients(ranked, better);
  if (preferred.stay !== undefined) return preferred;
  // Beside several best nodes, rank 2 is nearly as good, and Nomad often puts the replacement there again.
  if (isSingle(ranked) && ranked.rank === RANK.runnerUp && better.length > 1) return { stay: { code: "small-gain" } };
  const members = groupByKey(
    allRanked.filter(({ group }) => group === ranked.group),
    ({ client }) => client.id,
  );
  const countOn = (id: string) => members.get(id)?.length ?? 0;
  const isInward = ({ sides }: RankedClient) =>
    ranked.client.sides?.get(ranked.policy) === "far" && sides?.get(ranked.policy) === "near";
  const targets = preferred.clients
    .filter(({ id }) => !ranked.group.hasDistinctHosts || countOn(id) === 0)
    // Rank 2 exists so that a single best node does not get all allocations. An allocation therefore leaves it only for a
    // node with fewer of the group, or for the near side if a spread already keeps the group apart.
    .filter(
      (one) =>
        ranked.rank !== RANK.runnerUp ||
        countOn(one.id) < countOn(ranked.client.id) ||
        (ranked.split !== undefined && isInward(one)),
    )
    .map(({ id }) => id);
  return targets.length === 0 ? { stay: { code: "better-nodes-taken" } } : { targets };
}

type Choice = Verdict<{ clients: readonly RankedClient[] }>;

/** Returns the `better` clients that the group's blocks prefer to the allocation's own. */
function preferredClients(ranked: RankedAllocation, better: readonly RankedClient[]): Choice {
  // Leaving a poor or refused node is worth an attempt even if the blocks leave the outcome to chance.
  if (!isGood(ranked.rank)) return { clients: better };
  const allowed = withinSpread(ranked, better);
  if (allowed.stay !== undefined) return allowed;
  if (renderedBlocksOf(ranked.group) === "spread") return inwardClients(ranked, allowed.clients);
  const clients = allowed.clients.filter(({ ranks }) => prefers(ranked, ranks.get(ranked.policy) ?? ranked.rank));
  return clients.length > 0 ? { clients } : { stay: { code: "ranks-not-preferred" } };
}

/** Returns the `better` clients that the group's spread over the sides allows. */
function withinSpread({ split, client, policy }: RankedAllocation, better: readonly RankedClient[]): Choice {
  if (split === undefined || client.sides?.has(policy) !== true) return { clients: better };
  const from = client.confirmedSides?.get(policy);
  if (from === undefined) return { stay: { code: "ranks-changing" } };
  const clients = better.filter(({ confirmedSides }) => allowsMove(split, from, confirmedSides?.get(policy)));
  if (clients.length > 0) return { clients };
  if (from === "near")
    return { stay: { code: "own-rules", rules: ["spread between the target's zone and the other zones"] } };
  return { stay: { code: split.surplus === "far" ? "ranks-changing" : "far-by-design" } };
}

/** The blocks of `--spread` tell Nomad nothing about the good ranks, so only a move to the near side can gain. */
function inwardClients({ split, client, policy }: RankedAllocation, allowed: readonly RankedClient[]): Choice {
  const sideOf = ({ confirmedSides }: RankedClient) => confirmedSides?.get(policy);
  const isFar = sideOf(client) === "far";
  const clients = isFar ? allowed.filter((one) => sideOf(one) === "near") : [];
  if (clients.length > 0) return { clients };
  return { stay: { code: isFar && split?.surplus !== "far" ? "far-by-design" : "ranks-count-alike" } };
}

/** Returns true if one of the blocks of `policy render` penalizes the allocation's rank, but not the other one. */
function prefers({ group, policy, rank }: RankedAllocation, other: Rank): boolean {
  return group.affinities
    .filter(
      ({ attribute, operator, weight }) => policyOfAttribute(attribute) === policy && operator === ">" && weight < 0,
    )
    .some(({ value }) => other <= Number(value) && rank > Number(value));
}
