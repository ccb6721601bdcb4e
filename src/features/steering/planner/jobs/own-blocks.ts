/**
 * Says whether a job's own `distinct_property`, `spread` or `affinity` is against a move. A plan cannot show that,
 * because it counts none of the running allocations and ignores scores. It does no I/O.
 */
import type { GroupAllocation } from "../../../../agents/nomad/steering/allocations.js";
import type { MovableGroup } from "../../../../agents/nomad/steering/jobs.js";
import { groupByKey } from "../../../../base/group-by.js";
import type { ClientValues } from "../../../../policy/file/among.js";
import { policyOfAttribute, RANK } from "../../ranks/rank.js";
import type { MovableAllocation } from "./movable-groups.js";
import { isRankBonus, ownSpreadsOf } from "./rendered-blocks.js";

type Spread = MovableGroup["spreads"][number];

export interface JobLayout {
  /** The live allocations of all groups. */
  live: readonly GroupAllocation[];
  valuesOf: (clientId: string) => ClientValues;
}

/** For each operator that is evaluated here, the map says whether it matches an equal value. */
const MATCHES_IF_EQUAL = new Map(Object.entries({ "=": true, "==": true, is: true, "!=": false, not: false }));

const OTHER_VALUES = "*";

const nameOf = (kind: string, { attribute }: { attribute: string }) => `${kind} on ${attribute}`;

/** Names the blocks that Nomad applies beside the ranks, as in `spread on ${meta.zone}`. */
export function ownRulesOf(group: MovableGroup): string[] {
  const { distinctProperties, affinities } = group;
  const names = [
    ...distinctProperties.map((one) => nameOf("distinct_property", one)),
    ...ownSpreadsOf(group).map((one) => nameOf("spread", one)),
    ...affinities
      .filter(({ attribute }) => policyOfAttribute(attribute) === undefined)
      .map((one) => nameOf("affinity", one)),
  ];
  return [...new Set(names)];
}

/** Returns true if some of the job's own affinities can add up to exactly the opposite of a rank's weight. */
export function canCancelRanks({ affinities }: MovableGroup): boolean {
  const pasted = affinities.filter(({ attribute }) => policyOfAttribute(attribute) !== undefined);
  let ownSums = new Set([0]);
  for (const { weight } of affinities.filter((one) => !pasted.includes(one)))
    ownSums = new Set([...ownSums].flatMap((sum) => [sum, sum + weight]));
  const weightOf = (rank: number) =>
    pasted
      .filter((one) => (isRankBonus(one) ? rank !== RANK.poor : rank > Number(one.value)))
      .reduce((sum, { weight }) => sum + weight, 0);
  return Object.values(RANK)
    .map(weightOf)
    .some((weight) => weight !== 0 && ownSums.has(-weight));
}

/**
 * Returns a function that names a block which is against the allocation's move to a client. Only a constraint keeps an allocation on
 * a faulty node.
 */
export function createRuleCheck(
  { allocation, group, isOnFaultyNode }: Pick<MovableAllocation, "allocation" | "group" | "isOnFaultyNode">,
  { live, valuesOf }: JobLayout,
  { isRebalancing }: { isRebalancing: boolean },
): (target: string) => string | undefined {
  const propertyOf = (id: string, attribute: string) => valuesOf(id)(attribute);
  /** Returns a function that counts the other allocations with a client's value. Nomad avoids a client without one. */
  const counter = (attribute: string, countsAllGroups: boolean) => {
    const counts = new Map<string | undefined, number>([[undefined, Infinity]]);
    const countAt = (id: string) => counts.get(propertyOf(id, attribute)) ?? 0;
    for (const other of live)
      if (other !== allocation && (countsAllGroups || other.group === allocation.group))
        counts.set(propertyOf(other.clientId, attribute), countAt(other.clientId) + 1);
    return countAt;
  };
  const constraints = group.distinctProperties.map((one) => {
    const countAt = counter(one.attribute, one.countsAllGroups);
    return { name: nameOf("distinct_property", one), isAgainst: (id: string) => countAt(id) >= one.limit };
  });
  const usedIds = live.filter((one) => one.group === allocation.group).map(({ clientId }) => clientId);
  const spreads = appliedSpreadsOf(group).map((one) => {
    const changeOf = skewChange(one, group.count, usedIds, valuesOf);
    return { name: nameOf("spread", one), isAgainst: (id: string) => changeOf(allocation.clientId, id) > 0 };
  });
  const scoreAt = (id: string, blocks: MovableGroup["affinities"]) =>
    blocks
      .filter(
        ({ attribute, operator, value }) => (propertyOf(id, attribute) === value) === MATCHES_IF_EQUAL.get(operator),
      )
      .reduce((sum, { weight }) => sum + weight, 0);
  const loses = (id: string, blocks: MovableGroup["affinities"]) =>
    scoreAt(id, blocks) < scoreAt(allocation.clientId, blocks);
  // The measures judge the ranks, and rely only on confirmed ones.
  const judged = group.affinities.filter((one) => !isRankBonus(one));
  const affinities = judged.map((one) => ({
    name: nameOf("affinity", one),
    isAgainst: (id: string) => loses(id, [one]) && loses(id, judged),
  }));
  // The leader must not run a user's regular expression. Clients with equal values get equal scores, whatever the operator.
  const unevaluated = (isRebalancing ? group.affinities.filter(isUnevaluated) : []).map((one) => ({
    name: nameOf("affinity", one),
    isAgainst: (id: string) =>
      [one.attribute, one.value].some((side) => propertyOf(id, side) !== propertyOf(allocation.clientId, side)),
  }));
  const rules = isOnFaultyNode ? constraints : [...constraints, ...spreads, ...affinities, ...unevaluated];
  return (target) => rules.find(({ isAgainst }) => isAgainst(target))?.name;
}

/** Returns true for an affinity of the job's own whose outcome is not known here. Its value can name an attribute too. */
function isUnevaluated({ attribute, operator, value }: MovableGroup["affinities"][number]): boolean {
  return policyOfAttribute(attribute) === undefined && (!MATCHES_IF_EQUAL.has(operator) || value.startsWith("${"));
}

/** Returns one of the job's own spreads for each attribute. In Nomad, the targets of the job beat those of the group. */
export function appliedSpreadsOf(group: MovableGroup): Spread[] {
  return ownSpreadsOf(group).filter(
    (one, i, all) => all.findIndex(({ attribute }) => attribute === one.attribute) === i,
  );
}

/**
 * Returns a function that says how a move changes the sum of the squared distances from the spread's targets. That sum
 * falls only if the two values are over one allocation apart, so no later move can undo it.
 */
export function skewChange(
  { attribute, percentByValue }: Spread,
  count: number,
  usedIds: readonly string[],
  valuesOf: JobLayout["valuesOf"],
): (fromId: string, toId: string) => number {
  const leftOver = [...percentByValue.values()].reduce((rest, percent) => rest - percent, 100);
  // Nomad counts all values without a target as one, which gets the share that the targets leave over.
  const targetOf = (id: string) => {
    const value = valuesOf(id)(attribute);
    return value === undefined || percentByValue.size === 0 || percentByValue.has(value) ? value : OTHER_VALUES;
  };
  const used = groupByKey(usedIds, targetOf);
  const percentOf = (target: string) => percentByValue.get(target) ?? leftOver;
  // The surplus is in hundredths of an allocation, which keeps it a whole number.
  const surplusOf = (target: string) => 100 * (used.get(target)?.length ?? 0) - count * percentOf(target);
  return (fromId, toId) => {
    const [from, to] = [targetOf(fromId), targetOf(toId)];
    // Nomad gives a value without a share its worst score, however crowded the others are.
    if (to !== undefined && percentOf(to) <= 0) return Infinity;
    // Nomad avoids a client without the attribute, but would often choose it again once the others are even.
    if (from === to || from === undefined) return 0;
    return to === undefined ? Infinity : surplusOf(to) - surplusOf(from) + 100;
  };
}
