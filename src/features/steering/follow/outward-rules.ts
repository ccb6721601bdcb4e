/** Decides how a group spreads out again that has too much in its target's zone. It does no I/O. */
import type { MovableJob } from "../../../agents/nomad/steering/jobs.js";
import { groupBy, groupByKey } from "../../../base/group-by.js";
import type { StayReason, Verdict } from "../moves/stay-reason.js";
import type { RankedClient, RankScope } from "../ranks/rank.js";
import type { FollowedJob } from "./attempts.js";
import { alternatives, type RankedAllocation, reachableClients } from "./follow-rules.js";
import { renderedBlocksOf } from "./sides.js";

/** Returns the near allocations of each group with too many of them, those on the most crowded client first. */
export function outwardAllocations({ allRanked, live }: Pick<FollowedJob, "allRanked" | "live">): RankedAllocation[] {
  const rankedIds = new Set(allRanked.map(({ allocation }) => allocation.id));
  const unranked = groupBy(
    live.filter(({ id }) => !rankedIds.has(id)),
    ({ clientId, group }) => `${clientId}/${group}`,
  );
  const near = allRanked
    .filter(({ split, client, policy }) => split?.surplus === "near" && client.confirmedSides?.get(policy) === "near")
    // With mixed blocks, Nomad would often put the replacement back on the near side.
    .filter(({ group }) => renderedBlocksOf(group) !== "mixed");
  return (
    [...groupByKey(near, ({ client, allocation }) => `${client.id}/${allocation.group}`).values()]
      // A client whose rank is changing is not in `allRanked`, but can be the most crowded one.
      .filter(
        (own) => !unranked.some((other) => other[0].group === own[0]?.allocation.group && other.length > own.length),
      )
      .sort((a, b) => b.length - a.length)
      .flatMap((together) => together.map((ranked) => ({ ...ranked, isOutward: true })))
  );
}

/** Returns the IDs of the far clients to which the allocation may move, or why there are none. */
export function outwardTargets(
  ranked: RankedAllocation,
  { job, live }: Pick<FollowedJob, "job" | "live">,
  clients: readonly RankedClient[],
  scope: RankScope,
): Verdict<{ targets: string[] }> {
  const { allocation, group, policy } = ranked;
  const taken = new Set(live.filter((one) => one.group === allocation.group).map(({ clientId }) => clientId));
  const far = clients.filter(
    ({ id, confirmedSides }) => confirmedSides?.get(policy) === "far" && !(group.hasDistinctHosts && taken.has(id)),
  );
  const targets = alternatives(ranked, job, far, scope).map(({ id }) => id);
  if (targets.length > 0) return { targets };
  const crossing = { ...ranked, group: { ...group, crossesDatacenters: true } };
  return { stay: { code: "no-far-node", needsToCross: alternatives(crossing, job, far, scope).length > 0 } };
}

/**
 * A dead client keeps its side in Nomad, and stays ready for five minutes after an election there. The spread would send the
 * replacement to it. A leader that never saw the client alive does not have it among the `avoided`, but cannot confirm its side.
 */
export function reasonToAwaitClients(
  ranked: RankedAllocation,
  job: MovableJob,
  clients: readonly RankedClient[],
  avoided: ReadonlySet<string>,
): StayReason | undefined {
  const { policy } = ranked;
  const isDoubtful = ({ id, confirmedSides, borrowedPolicies }: RankedClient) =>
    avoided.has(id) || !(confirmedSides?.has(policy) || borrowedPolicies?.includes(policy));
  const client = reachableClients(ranked, job, clients).find((one) => one.sides?.has(policy) && isDoubtful(one));
  return client && { code: "unresponsive-node", node: client.node ?? client.id.slice(0, 8) };
}
