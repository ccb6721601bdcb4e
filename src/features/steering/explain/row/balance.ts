/** Judges how a complete group is spread out, by the leader's own measures. It does no I/O. */
import type { MovableJob } from "../../../../agents/nomad/steering/jobs.js";
import { isIbrlJob } from "../../../../agents/nomad/steering/selection.js";
import { type Layout, sidesOf } from "../../planner/measures.js";
import { appliedSpreadsOf, type JobLayout, skewChange } from "../../planner/jobs/own-blocks.js";
import { goalNamed, type Unevenness } from "../../planner/goals.js";
import { findUnevenness } from "../../planner/rebalance/unevenness.js";
import { hasSideSpread, surplusSide } from "../../planner/jobs/rendered-blocks.js";
import { isRankOrSide, type RankedClient } from "../../ranks/rank.js";
import type { Balance } from "./row.js";

export interface BalanceInputs {
  job: MovableJob;
  layout: Layout<RankedClient>;
  /** The live allocations of all of the job's groups. */
  live: JobLayout["live"];
  /** The clients that take work and that the group may use. */
  allowed: readonly RankedClient[];
  zoneOf: (clientId: string) => string;
}

export interface JudgedBalance {
  balance: Balance;
  /** The attribute of the spread that is not met. */
  attribute?: string | undefined;
  /** A move that would even the group out. */
  uneven?: Unevenness | undefined;
}

type Spread = ReturnType<typeof appliedSpreadsOf>[number];

/** The percentages of a spread over a rank or a side are only weights. */
export function ownSpreadsIn(group: Layout["group"]): Spread[] {
  return appliedSpreadsOf(group).filter(({ attribute }) => !isRankOrSide(attribute));
}

export function judgeBalance(inputs: BalanceInputs): JudgedBalance {
  const { job, layout, live, allowed, zoneOf } = inputs;
  const { group, used, valuesOf } = layout;
  const uneven = findUnevenness(layout, job, { live, valuesOf }, allowed);
  const shortfall = goalNamed(uneven?.goal)?.shortfall;
  if (uneven && shortfall) return { balance: shortfall.balance, attribute: uneven.attribute, uneven };
  const spreads = ownSpreadsIn(group);
  const bySides = hasSideSpread(group) ? balanceOfSides(inputs) : undefined;
  if (bySides !== undefined && bySides !== "even") return { balance: bySides };
  // The controllers have a spread for each label that could name a zone, so most of those have no effect by design.
  for (const spread of isIbrlJob(job) ? [] : spreads) {
    const balance = flawOf(spread, spreads, inputs);
    if (balance !== undefined) return { balance, attribute: spread.attribute };
  }
  if (spreads.length > 0 || bySides !== undefined) return { balance: "even" };
  const countZones = (clients: readonly RankedClient[]) => new Set(clients.map(({ id }) => zoneOf(id))).size;
  return { balance: countZones(used) === 1 && countZones([...used, ...allowed]) > 1 ? "one-zone" : "no-spread" };
}

function balanceOfSides({ layout, allowed }: BalanceInputs): Balance {
  const sides = sidesOf(layout);
  if (sides.every((side) => side === undefined)) return "unknown";
  const surplus = surplusSide(layout.group.count, sides);
  if (surplus === undefined) return sides.includes(undefined) ? "unknown" : "even";
  const hasOtherSide = sidesOf({ ...layout, used: allowed }).some((side) => side !== undefined && side !== surplus);
  return hasOtherSide ? "uneven" : "nowhere-to-spread";
}

/** Says why a spread is not met although no move would help, or returns undefined if it is met. */
function flawOf(spread: Spread, all: readonly Spread[], { layout, allowed }: BalanceInputs): Balance | undefined {
  const { group, used, valuesOf } = layout;
  const valueOf = ({ id }: RankedClient) => valuesOf(id)(spread.attribute);
  if (used.some((client) => valueOf(client) === undefined)) return "missing-label";
  const usedIds = used.map(({ id }) => id);
  const changeIn = (one: Spread) => skewChange(one, group.count, usedIds, valuesOf);
  const [changeOf, changesOfAll] = [changeIn(spread), all.map(changeIn)];
  const gains = [...new Set(usedIds)].flatMap((from) =>
    allowed.filter(({ id }) => changeOf(from, id) < 0).map(({ id }) => [from, id] as const),
  );
  if (gains.length > 0)
    return gains.every((move) => changesOfAll.some((change) => change(...move) > 0)) ? "conflict" : "restricted";
  const values = new Set([...used, ...allowed].flatMap((client) => valueOf(client) ?? []));
  const targets = [...spread.percentByValue].filter(
    ([value, percent]) => value !== "*" && percent * group.count >= 100,
  );
  const lacksPlace = spread.percentByValue.size === 0 ? values.size < 2 : targets.some(([value]) => !values.has(value));
  return lacksPlace ? "nowhere-to-spread" : undefined;
}
