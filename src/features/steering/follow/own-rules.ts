/**
 * Says whether a job's own `distinct_property`, `spread` or `affinity` is against a move. A plan cannot show that,
 * because it counts none of the running allocations and ignores scores. It does no I/O.
 */
import type { GroupAllocation } from "../../../agents/nomad/steering/allocations.js";
import type { MovableGroup } from "../../../agents/nomad/steering/jobs.js";
import type { ClientValues } from "../../../policy/file/among.js";
import { policyOfAttribute, RANK } from "../ranks/rank.js";
import type { RankedAllocation } from "./follow-rules.js";
import { isRankBonus, ownSpreadsOf } from "./sides.js";

export interface JobLayout {
  /** The live allocations of all groups. */
  live: readonly GroupAllocation[];
  valuesOf: (clientId: string) => ClientValues;
}

/** For each operator that is evaluated here, the map says whether it matches an equal value. */
const MATCHES_IF_EQUAL = new Map(Object.entries({ "=": true, "==": true, is: true, "!=": false, not: false }));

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
  { allocation, group, isOnFaultyNode }: RankedAllocation,
  { live, valuesOf }: JobLayout,
): (target: string) => string | undefined {
  const propertyOf = (id: string, attribute: string) => valuesOf(id)(attribute);
  /** Returns a function that counts the other allocations with a client's value. Nomad avoids a client without one. */
  const counter = (attribute: string, countsAllGroups = false) => {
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
  const spreads = ownSpreadsOf(group).map((one) => {
    const countAt = counter(one.attribute);
    const surplusAt = (id: string) => countAt(id) - group.count * wantedShare(one, propertyOf(id, one.attribute));
    return { name: nameOf("spread", one), isAgainst: (id: string) => surplusAt(id) > surplusAt(allocation.clientId) };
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
  const rules = isOnFaultyNode ? constraints : [...constraints, ...spreads, ...affinities];
  return (target) => rules.find(({ isAgainst }) => isAgainst(target))?.name;
}

/** As in Nomad, each value without a target gets the share that the targets leave over. */
function wantedShare({ percentByValue }: MovableGroup["spreads"][number], value = ""): number {
  const leftOver = [...percentByValue.values()].reduce((rest, percent) => rest - percent, 100);
  return (percentByValue.get(value) ?? percentByValue.get("*") ?? leftOver) / 100;
}
