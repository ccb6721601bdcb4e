/** Finds a move that would rebalance a group, whether or not it has opted in, for `cluster explain`. It does no I/O. */
import type { MovableJob } from "../../../../agents/nomad/steering/jobs.js";
import type { RankedClient } from "../../ranks/rank.js";
import { gainOf, measuresOf, type Unevenness } from "../goals.js";
import { countOn, type Layout } from "../measures.js";
import { createRuleCheck, type JobLayout } from "../jobs/own-blocks.js";

/** `allowed` has the clients that take work and that the group may use. */
export function findUnevenness(
  layout: Layout<RankedClient>,
  { groups }: MovableJob,
  job: JobLayout,
  allowed: readonly RankedClient[],
): Unevenness | undefined {
  const { group, used } = layout;
  const measures = measuresOf(layout);
  const free = allowed.filter((client) => !group.hasDistinctHosts || countOn(layout, client) === 0);
  for (const measure of measures.filter(({ goal }) => goal.shortfall))
    for (const from of [...new Set(used)].sort((a, b) => countOn(layout, b) - countOn(layout, a))) {
      const allocation = job.live.find((one) => one.clientId === from.id && groups.get(one.group) === group);
      const ruleAgainst =
        allocation && createRuleCheck({ allocation, group, isOnFaultyNode: false }, job, { isRebalancing: true });
      const [to] = free
        .filter((one) => gainOf(measures, from, one) === measure && ruleAgainst?.(one.id) === undefined)
        .sort((a, b) => measure.changeOf(from, a) - measure.changeOf(from, b));
      if (to !== undefined)
        return { goal: measure.goal.name, ...describe(layout, measure.attributeOf?.(from, to), from, to) };
    }
  return undefined;
}

function describe(layout: Layout, attribute: string | undefined, from: RankedClient, to: RankedClient): Unevenness {
  const { used, valuesOf } = layout;
  const endOf = (client: RankedClient): Unevenness["from"] => {
    if (attribute === undefined) return { clientId: client.id, count: countOn(layout, client) };
    const value = valuesOf(client.id)(attribute) ?? "";
    return { clientId: client.id, value, count: used.filter(({ id }) => valuesOf(id)(attribute) === value).length };
  };
  return { ...(attribute && { attribute }), from: endOf(from), to: endOf(to) };
}
