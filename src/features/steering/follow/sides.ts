/** Recognizes the spread of `policy render --spread`, and says when a group has too much on one side. It does no I/O. */
import type { MovableGroup } from "../../../agents/nomad/steering/jobs.js";
import { policyOfAttribute, type Side, sideAttribute } from "../ranks/rank.js";

type Blocks = Pick<MovableGroup, "affinities" | "spreads">;

/** Says how a group is divided. An allocation counts on neither side unless its client's side is confirmed. */
export interface Split {
  surplus: Side | undefined;
  isMostlyNear: boolean;
}

/** The gap between these limits ensures that a move in one direction never calls for one in the other. */
const MAX_SHARE = { near: 0.75, far: 0.5 };

export function hasSideSpread(group: Blocks): boolean {
  return group.spreads.some((spread) => isSideSpread(spread, group));
}

/** A spread with targets, or over the sides of another policy, is one of the job's own rules. */
export function isSideSpread(
  { attribute, percentByValue }: Blocks["spreads"][number],
  { affinities }: Blocks,
): boolean {
  const policies = affinities.flatMap((affinity) => policyOfAttribute(affinity.attribute) ?? []);
  return percentByValue.size === 0 && policies.some((policy) => sideAttribute(policy) === attribute);
}

/** Returns the side that should give up an allocation. `sides` has an entry for each live allocation of the group. */
export function surplusSide(count: number, sides: readonly (Side | undefined)[]): Side | undefined {
  const hasSurplus = (side: Side) => sides.filter((one) => one === side).length > count * MAX_SHARE[side];
  if (hasSurplus("far")) return "far";
  return count > 1 && hasSurplus("near") ? "near" : undefined;
}

export function splitOf(count: number, sides: readonly (Side | undefined)[]): Split {
  const countOn = (side: Side) => sides.filter((one) => one === side).length;
  return { surplus: surplusSide(count, sides), isMostlyNear: countOn("near") > countOn("far") };
}

/** Returns true if the spread lets an allocation go from one side to a better rank on the same side, or on the other. */
export function allowsMove({ surplus, isMostlyNear }: Split, from: Side, to: Side | undefined): boolean {
  return to === from || (to === "near" && surplus === "far") || (to === "far" && isMostlyNear);
}
