/**
 * Has the rule that chooses every move. A group has an ordered list of measures. A move must improve one and worsen none
 * above it, and its goal is the highest one that it improves. It does no I/O.
 */
import type { MovableGroup } from "../../../agents/nomad/steering/jobs.js";
import type { Goal } from "../ledger.js";
import { isClearlyWorse, isGood, policyOfAttribute, RANK, type RankedClient, type Side } from "../ranks/rank.js";
import { hasSideSpread, renderedBlocksOf, surplusOn } from "./sides.js";

/** Says where a group runs. */
export interface Layout {
  group: MovableGroup;
  policy: string;
  /** The client of each live allocation, unless the leader does not know that client. */
  used: readonly RankedClient[];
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
  return [faultyClients(layout), ...(hasSideSpread(layout.group) ? sides(layout) : [ranks(layout)])];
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

export function countOn({ used }: Layout, client: RankedClient): number {
  return used.filter(({ id }) => id === client.id).length;
}

/** Returns the confirmed side of each allocation. */
export function sidesOf({ used, policy }: Layout): (Side | undefined)[] {
  return used.map(({ confirmedSides }) => confirmedSides?.get(policy));
}

/** Leaving a poor or refused client is worth an attempt even if the blocks leave the outcome to chance. */
function faultyClients({ policy }: Layout): Measure {
  const costOf = (client: RankedClient) => Math.max(0, (client.ranks.get(policy) ?? 0) - RANK.noData);
  return {
    goal: "faulty",
    changeOf: (from, to) => costOf(to) - costOf(from),
    isWorthAStop: (_, to) => isGood(to.ranks.get(policy)),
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
