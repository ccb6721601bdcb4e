/**
 * Has the rule that chooses every move. A group has an ordered list of measures. A move must improve one and worsen none
 * above it, and its goal is the highest one that it improves. It does no I/O.
 */
import type { MovableGroup } from "../../../agents/nomad/steering/jobs.js";
import { groupByKey } from "../../../base/group-by.js";
import type { Goal } from "../ledger.js";
import {
  isClearlyWorse,
  isGood,
  isRankOrSide,
  policyOfAttribute,
  RANK,
  type RankedClient,
  type Side,
} from "../ranks/rank.js";
import { NO_POLICY } from "./jobs/movable-groups.js";
import { appliedSpreadsOf, type JobLayout, skewChange } from "./jobs/own-blocks.js";
import { hasSideSpread, renderedBlocksOf, surplusOn } from "./jobs/rendered-blocks.js";

/** Says where a group runs. */
export interface Layout {
  group: MovableGroup;
  policy: string;
  /** The client of each live allocation, unless the leader does not know that client. */
  used: readonly RankedClient[];
  /** The IDs of the bad and the unresponsive clients. */
  avoided: ReadonlySet<string>;
  valuesOf: JobLayout["valuesOf"];
}

export interface Measure {
  goal: Goal;
  /** Returns how the move of one allocation changes the group's cost. A negative change is an improvement. */
  changeOf: (from: RankedClient, to: RankedClient) => number;
  /** Returns false if that improvement is no reason to stop an allocation. */
  isWorthAStop: (from: RankedClient, to: RankedClient) => boolean;
}

/** Returns the group's measures in the order of GOALS. The blocks of `--spread` treat all good ranks alike. */
export function measuresOf(layout: Layout): Measure[] {
  return [
    faultyClients(layout),
    ...(hasSideSpread(layout.group) ? sides(layout) : [ranks(layout)]),
    ownSpreads(layout),
    crowding(layout),
  ];
}

/** Returns the measure for which an allocation would move between these clients, or undefined if it should not. */
export function gainOf(measures: readonly Measure[], from: RankedClient, to: RankedClient): Measure | undefined {
  for (const measure of measures) {
    const change = measure.changeOf(from, to);
    if (change > 0) return undefined;
    if (change < 0 && measure.isWorthAStop(from, to)) return measure;
  }
  return undefined;
}

/** Returns true if a replacement on `to` has improved the goal's measure, and worsened none above it. */
export function hasReached(goal: Goal, measures: readonly Measure[], from: RankedClient, to: RankedClient): boolean {
  const changes = measures
    .slice(0, measures.findIndex((one) => one.goal === goal) + 1)
    .map((one) => one.changeOf(from, to));
  return (changes.at(-1) ?? 0) < 0 && changes.every((change) => change <= 0);
}

/** Returns true if a client that runs so many of a group is crowded, provided that an equally good one runs none. */
function isCrowded(onClient: number, count: number): boolean {
  return onClient >= 2 && onClient * 2 >= count;
}

export function countOn({ used }: Layout, client: RankedClient): number {
  return used.filter(({ id }) => id === client.id).length;
}

/** Returns the confirmed side of each allocation. */
export function sidesOf({ used, policy }: Layout): (Side | undefined)[] {
  return used.map(({ confirmedSides }) => confirmedSides?.get(policy));
}

/** Leaving a poor or refused client is worth an attempt even if the blocks leave the outcome to chance. */
function faultyClients({ policy, avoided }: Layout): Measure {
  const rankOf = (client: RankedClient) => client.ranks.get(policy) ?? RANK.noData;
  const costOf = (client: RankedClient) => Math.max(rankOf(client) - RANK.noData, Number(avoided.has(client.id)));
  return {
    goal: "faulty",
    changeOf: (from, to) => costOf(to) - costOf(from),
    isWorthAStop: (from, to) => rankOf(from) >= RANK.poor && isGood(rankOf(to)),
  };
}

function sides(layout: Layout): Measure[] {
  const { group, policy } = layout;
  const sideOf = ({ confirmedSides }: RankedClient) => confirmedSides?.get(policy);
  const surplusChange = (side: Side): Measure["changeOf"] => {
    const before = sidesOf(layout).filter((one) => one === side).length;
    return (from, to) => {
      const after = before + Number(sideOf(to) === side) - Number(sideOf(from) === side);
      return surplusOn(side, after, group.count) - surplusOn(side, before, group.count);
    };
  };
  const mayLeave = mayLeaveNearSide(layout);
  return [
    {
      goal: "near",
      changeOf: surplusChange("far"),
      isWorthAStop: (from, to) => sideOf(to) === "near" && isClearlyWorse(from.ranks.get(policy), to.ranks.get(policy)),
    },
    {
      goal: "far",
      changeOf: surplusChange("near"),
      isWorthAStop: (from, to) => sideOf(to) === "far" && mayLeave(from),
    },
  ];
}

/** Returns a function that says whether a client would give up an allocation if the near side had too many. */
export function mayLeaveNearSide(layout: Layout): (client: RankedClient) => boolean {
  const { group, policy, used } = layout;
  // With mixed blocks, Nomad would often put the replacement back on the near side.
  if (renderedBlocksOf(group) === "mixed") return () => false;
  // The most crowded client goes first, and is awaited while its rank is changing.
  const changing = used.filter((client) => !client.ranks.has(policy));
  const most = Math.max(0, ...changing.map((client) => countOn(layout, client)));
  return (client) => client.confirmedSides?.get(policy) === "near" && (most === 0 || countOn(layout, client) >= most);
}

function ranks({ group, policy }: Layout): Measure {
  const rankOf = (client: RankedClient) => client.ranks.get(policy) ?? RANK.noData;
  const limits = group.affinities
    .filter((one) => policyOfAttribute(one.attribute) === policy && one.operator === ">" && one.weight < 0)
    .map(({ value }) => Number(value));
  return {
    goal: "rank",
    changeOf: (from, to) => rankOf(to) - rankOf(from),
    isWorthAStop: (from, to) =>
      isClearlyWorse(rankOf(from), rankOf(to)) && limits.some((limit) => rankOf(to) <= limit && rankOf(from) > limit),
  };
}

/** The percentages of a spread over a rank or a side are only weights, so it is no goal. */
function ownSpreads(layout: Layout): Measure {
  const { group, used, valuesOf } = layout;
  const usedIds = used.map(({ id }) => id);
  const changes = appliedSpreadsOf(group)
    .filter(({ attribute }) => !isRankOrSide(attribute))
    .map((spread) => skewChange(spread, group.count, usedIds, valuesOf));
  return {
    goal: "spread",
    changeOf: (from, to) => changes.reduce((sum, changeOf) => sum + changeOf(from.id, to.id), 0),
    isWorthAStop: (from, to) => areEquallyGood(layout, from, to),
  };
}

/** Below half of the group, Nomad's bin packing outweighs its penalty for siblings, and most stops would be wasted. */
function crowding(layout: Layout): Measure {
  const byClient = groupByKey(layout.used, ({ id }) => id);
  const countOf = ({ id }: RankedClient) => byClient.get(id)?.length ?? 0;
  return {
    goal: "crowding",
    changeOf: (from, to) => (from.id === to.id ? 0 : countOf(to) + 1 - countOf(from)),
    isWorthAStop: (from, to) =>
      isCrowded(countOf(from), layout.group.count) && countOf(to) === 0 && areEquallyGood(layout, from, to),
  };
}

/** The job's own affinities are judged by jobs/own-blocks.ts. */
function areEquallyGood({ group, policy }: Layout, one: RankedClient, other: RankedClient): boolean {
  if (policy === NO_POLICY) return true;
  const [rank, otherRank] = [one.ranks.get(policy), other.ranks.get(policy)];
  if (!isGood(rank) || !isGood(otherRank)) return false;
  return hasSideSpread(group)
    ? one.confirmedSides?.get(policy) === other.confirmedSides?.get(policy)
    : rank === otherRank;
}
