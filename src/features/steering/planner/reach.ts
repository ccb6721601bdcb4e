/** Says which clients an allocation could move to. It does no I/O. */
import type { MovableJob } from "../../../agents/nomad/steering/jobs.js";
import { allowsDatacenter } from "../../../agents/nomad/steering/placement-rules.js";
import { ALL_POOLS } from "../../../policy/file/among.js";
import { isClearlyWorse, RANK, type Rank, type RankedClient, type RankScope } from "../ranks/rank.js";
import type { MovableAllocation } from "./jobs/movable-groups.js";

/** Says between which clients a move may go. */
export interface Reach extends RankScope {
  /** True if the move may cross datacenters without the job's asking for it. */
  crossesUnasked: boolean;
}

/** Returns the schedulable clients whose ranks are better by enough to justify stopping the allocation. */
export function betterClients(
  movable: MovableAllocation,
  job: MovableJob,
  clients: readonly RankedClient[],
  scope: Reach,
): RankedClient[] {
  return alternatives(movable, job, clients, scope).filter(({ ranks }) =>
    isClearlyWorse(movable.rank, ranks.get(movable.policy)),
  );
}

/**
 * Returns true if the allocation might have a better client once the ranks have settled. A client has no rank while that is
 * changing, and one node's reboot can change the ranks of the others. `rankNow` is the rank of the allocation's own client.
 */
export function mayHaveBetterClient(
  movable: MovableAllocation,
  rankNow: Rank | undefined,
  job: MovableJob,
  clients: readonly RankedClient[],
  scope: Reach,
): boolean {
  if (rankNow === undefined) return true;
  return alternatives(movable, job, clients, scope).some(({ ranks }) =>
    isClearlyWorse(rankNow, ranks.get(movable.policy) ?? RANK.best),
  );
}

/** Returns the clients that take work, and for whose rank or side the allocation may be stopped. */
export function alternatives(
  { client: own, group, isOnFaultyNode }: MovableAllocation,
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
  { client: own }: MovableAllocation,
  job: MovableJob,
  clients: readonly RankedClient[],
): RankedClient[] {
  return clients.filter(
    ({ pool, datacenter }) =>
      (job.pool === ALL_POOLS || pool === own.pool) && allowsDatacenter(job.datacenters, datacenter),
  );
}

/** Returns those of them that take work. */
export function reachableClients(movable: MovableAllocation, job: MovableJob, clients: readonly RankedClient[]) {
  return clientsOfJob(movable, job, clients).filter(({ isSchedulable }) => isSchedulable);
}

/**
 * Counts the clients among which Nomad would place the allocation's replacement. The policy's selectors stand for the
 * job's constraints.
 */
export function countReachable(
  movable: MovableAllocation,
  job: MovableJob,
  clients: readonly RankedClient[],
  { outsiders }: Pick<RankScope, "outsiders">,
): number {
  return reachableClients(movable, job, clients).filter(({ id }) => !outsiders.has(id)).length;
}
