/** Measures how the move of one allocation would change its group. goals.ts gives each measure its place. It does no I/O. */
import type { MovableGroup } from "../../../agents/nomad/steering/jobs.js";
import { groupByKey } from "../../../base/group-by.js";
import type { StayReason } from "../moves/stay-reason.js";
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
import { hasSideSpread, renderedBlocksOf, surplusOn, surplusSide } from "./jobs/rendered-blocks.js";

/** What a measure reads of a client. */
export type Standing = Pick<RankedClient, "id" | "ranks" | "sides" | "confirmedSides">;

/** Says where a group runs. */
export interface Layout<Client extends Standing = Standing> {
  group: MovableGroup;
  policy: string;
  /** The client of each live allocation, unless the leader does not know that client. */
  used: readonly Client[];
  /** The IDs of the bad and the unresponsive clients. */
  avoided: ReadonlySet<string>;
  valuesOf: JobLayout["valuesOf"];
}

export interface Measure {
  /** Returns how the move of one allocation changes the group's cost. A negative change is an improvement. */
  changeOf: (from: Standing, to: Standing) => number;
  /** Returns false if that improvement is no reason to stop an allocation. */
  isWorthAStop: (from: Standing, to: Standing) => boolean;
  /** A target must run fewer of the group's allocations than this. */
  siblingLimit?: (from: Standing) => number;
  /** The reason to stay if each target runs too many of them. */
  whenTaken?: StayReason;
  /** Returns a reason if an allocation without any target looks misplaced, so that its owner learns why it stays. */
  withoutTarget?: (from: Standing, others: OtherClients) => StayReason | undefined;
  /** Names the attribute whose spread a move improves. */
  attributeOf?: (from: Standing, to: Standing) => string | undefined;
}

interface OtherClients {
  /** Returns the clients within reach that have a clearly better rank. */
  better: () => readonly Standing[];
  /** Returns true if another datacenter has a target. */
  needsToCross: () => boolean;
}

export function countOn({ used }: Layout, client: Standing): number {
  return used.filter(({ id }) => id === client.id).length;
}

/** Returns the confirmed side of each allocation. */
export function sidesOf(layout: Layout): (Side | undefined)[] {
  return layout.used.map((client) => sideIn(layout, client));
}

const rankIn = ({ policy }: Layout, client: Standing) => client.ranks.get(policy) ?? RANK.noData;
const sideIn = ({ policy }: Layout, client: Standing) => client.confirmedSides?.get(policy);

/** Leaving a poor or refused client is worth an attempt even if the blocks leave the outcome to chance. */
export function faultyClients(layout: Layout): Measure {
  const costOf = (one: Standing) => Math.max(rankIn(layout, one) - RANK.noData, Number(layout.avoided.has(one.id)));
  return {
    changeOf: (from, to) => costOf(to) - costOf(from),
    isWorthAStop: (from, to) => rankIn(layout, from) >= RANK.poor && isGood(rankIn(layout, to)),
  };
}

/** Every client that takes work is better than one that must be left. */
export function anyOtherClient(): Measure {
  return {
    changeOf: () => -1,
    isWorthAStop: () => true,
    withoutTarget: () => ({ code: "no-room", obstacles: ["all others are faulty, unresponsive or ineligible"] }),
  };
}

export function tooManyFar(layout: Layout): Measure | undefined {
  const { group, policy } = layout;
  if (!hasSideSpread(group)) return undefined;
  const { changeOf, isSurplus } = surplusOf("far", layout);
  const isChanging = (one: Standing) => one.sides?.has(policy) && sideIn(layout, one) === undefined;
  return {
    changeOf,
    isWorthAStop: (from, to) =>
      sideIn(layout, to) === "near" && isClearlyWorse(rankIn(layout, from), rankIn(layout, to)),
    withoutTarget: (from, others) => {
      const better = isGood(rankIn(layout, from)) ? others.better() : [];
      if (better.length === 0) return undefined;
      if (isChanging(from) || (isSurplus && better.every(isChanging))) return { code: "ranks-changing" };
      return { code: sideIn(layout, from) === "far" && !isSurplus ? "far-by-design" : "ranks-count-alike" };
    },
  };
}

export function tooManyNear(layout: Layout): Measure | undefined {
  const { group, policy, used } = layout;
  if (!hasSideSpread(group)) return undefined;
  const { changeOf, isSurplus } = surplusOf("near", layout);
  // With mixed blocks, Nomad would often put the replacement back on the near side.
  const isMixed = renderedBlocksOf(group) === "mixed";
  // The most crowded client goes first, and is awaited while its rank is changing.
  const most = Math.max(0, ...used.filter(({ ranks }) => !ranks.has(policy)).map((one) => countOn(layout, one)));
  const mayLeave = (from: Standing) =>
    !isMixed && sideIn(layout, from) === "near" && (most === 0 || countOn(layout, from) >= most);
  return {
    changeOf,
    isWorthAStop: (from, to) => sideIn(layout, to) === "far" && mayLeave(from),
    whenTaken: { code: "no-far-node", needsToCross: false },
    withoutTarget: (from, others) =>
      isSurplus && mayLeave(from) ? { code: "no-far-node", needsToCross: others.needsToCross() } : undefined,
  };
}

function surplusOf(side: Side, layout: Layout) {
  const { count } = layout.group;
  const sides = sidesOf(layout);
  const before = sides.filter((one) => one === side).length;
  const changeOf: Measure["changeOf"] = (from, to) => {
    const after = before + Number(sideIn(layout, to) === side) - Number(sideIn(layout, from) === side);
    return surplusOn(side, after, count) - surplusOn(side, before, count);
  };
  return { changeOf, isSurplus: surplusSide(count, sides) === side };
}

/** The blocks of `--spread` treat all good ranks alike. */
export function worseRanks(layout: Layout): Measure | undefined {
  const { group, policy } = layout;
  if (hasSideSpread(group)) return undefined;
  const rankOf = (client: Standing) => rankIn(layout, client);
  const limits = group.affinities
    .filter((one) => policyOfAttribute(one.attribute) === policy && one.operator === ">" && one.weight < 0)
    .map(({ value }) => Number(value));
  return {
    changeOf: (from, to) => rankOf(to) - rankOf(from),
    isWorthAStop: (from, to) =>
      isClearlyWorse(rankOf(from), rankOf(to)) && limits.some((limit) => rankOf(to) <= limit && rankOf(from) > limit),
    // Rank 2 exists so that a single best node does not get all allocations.
    siblingLimit: (from) => (rankOf(from) === RANK.runnerUp ? countOn(layout, from) : Infinity),
    withoutTarget: (from, others) =>
      isGood(rankOf(from)) && others.better().length > 0 ? { code: "ranks-not-preferred" } : undefined,
  };
}

/** The percentages of a spread over a rank or a side are only weights, so it is no goal. */
export function ownSpreads(layout: Layout): Measure {
  const { group, used, valuesOf } = layout;
  const usedIds = used.map(({ id }) => id);
  const spreads = appliedSpreadsOf(group)
    .filter(({ attribute }) => !isRankOrSide(attribute))
    .map((one) => ({ attribute: one.attribute, changeOf: skewChange(one, group.count, usedIds, valuesOf) }));
  return {
    changeOf: (from, to) => spreads.reduce((sum, { changeOf }) => sum + changeOf(from.id, to.id), 0),
    isWorthAStop: (from, to) => areEquallyGood(layout, from, to),
    attributeOf: (from, to) => spreads.find(({ changeOf }) => changeOf(from.id, to.id) < 0)?.attribute,
  };
}

/** Below half of the group, Nomad's bin packing outweighs its penalty for siblings, and most stops would be wasted. */
export function crowding(layout: Layout): Measure {
  const byClient = groupByKey(layout.used, ({ id }) => id);
  const countOf = ({ id }: Standing) => byClient.get(id)?.length ?? 0;
  const isCrowded = (client: Standing) => countOf(client) >= 2 && countOf(client) * 2 >= layout.group.count;
  return {
    changeOf: (from, to) => (from.id === to.id ? 0 : countOf(to) + 1 - countOf(from)),
    isWorthAStop: (from, to) => isCrowded(from) && countOf(to) === 0 && areEquallyGood(layout, from, to),
  };
}

/** The job's own affinities are judged by jobs/own-blocks.ts. */
function areEquallyGood(layout: Layout, one: Standing, other: Standing): boolean {
  if (layout.policy === NO_POLICY) return true;
  const [rank, otherRank] = [rankIn(layout, one), rankIn(layout, other)];
  if (!isGood(rank) || !isGood(otherRank)) return false;
  return hasSideSpread(layout.group) ? sideIn(layout, one) === sideIn(layout, other) : rank === otherRank;
}
