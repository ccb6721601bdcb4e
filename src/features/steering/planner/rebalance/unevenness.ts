/** Finds a move that would rebalance a group, whether or not it has opted in, for `cluster explain`. It does no I/O. */
import type { MovableJob } from "../../../../agents/nomad/steering/jobs.js";
import { isRebalancing } from "../../ledger.js";
import type { RankedClient } from "../../ranks/rank.js";
import { countOn, gainOf, type Layout, measuresOf } from "../goals.js";
import { appliedSpreadsOf, createRuleCheck, type JobLayout, skewChange } from "../jobs/own-blocks.js";

/** One end of the move. `count` is of the allocations with the spread's `value`, or else of those on the client. */
interface End {
  clientId: string;
  value?: string;
  count: number;
}

export interface Unevenness {
  /** The attribute of the uneven spread. It is absent if a client is crowded. */
  attribute?: string;
  from: End;
  to: End;
}

/** `allowed` has the clients that take work and that the group may use. */
export function findUnevenness(
  layout: Layout,
  { groups }: MovableJob,
  job: JobLayout,
  allowed: readonly RankedClient[],
): Unevenness | undefined {
  const { group, used } = layout;
  const measures = measuresOf(layout);
  const free = allowed.filter((client) => !group.hasDistinctHosts || countOn(layout, client) === 0);
  for (const measure of measures.filter(({ goal }) => isRebalancing(goal)))
    for (const from of [...new Set(used)].sort((a, b) => countOn(layout, b) - countOn(layout, a))) {
      const allocation = job.live.find((one) => one.clientId === from.id && groups.get(one.group) === group);
      const ruleAgainst = allocation && createRuleCheck({ allocation, group, isOnFaultyNode: false }, job);
      const [to] = free
        .filter((one) => gainOf(measures, from, one) === measure && ruleAgainst?.(one.id) === undefined)
        .sort((a, b) => measure.changeOf(from, a) - measure.changeOf(from, b));
      if (to !== undefined) return measure.goal === "spread" ? ofSpread(layout, from, to) : ofClients(layout, from, to);
    }
  return undefined;
}

function ofClients(layout: Layout, from: RankedClient, to: RankedClient): Unevenness {
  const endOf = (client: RankedClient) => ({ clientId: client.id, count: countOn(layout, client) });
  return { from: endOf(from), to: endOf(to) };
}

function ofSpread({ group, used, valuesOf }: Layout, from: RankedClient, to: RankedClient): Unevenness {
  const usedIds = used.map(({ id }) => id);
  const { attribute = "" } =
    appliedSpreadsOf(group).find((one) => skewChange(one, group.count, usedIds, valuesOf)(from.id, to.id) < 0) ?? {};
  const endOf = ({ id }: RankedClient) => {
    const value = valuesOf(id)(attribute) ?? "";
    return { clientId: id, value, count: usedIds.filter((one) => valuesOf(one)(attribute) === value).length };
  };
  return { attribute, from: endOf(from), to: endOf(to) };
}
