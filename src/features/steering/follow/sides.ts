/** Recognizes the blocks of `policy render`, and says when a group has too much on one side. It does no I/O. */
import { isDeepStrictEqual } from "node:util";
import type { MovableGroup } from "../../../agents/nomad/steering/jobs.js";
import { policyOfAttribute, RANK, rankAttribute, type Side, sideAttribute } from "../ranks/rank.js";

type Blocks = Pick<MovableGroup, "affinities" | "spreads">;

/**
 * The blocks that `policy render` prints with and without `--spread`, or that it printed up to release 0.12. Those lack the
 * guard, which is a spread over the ranks that keeps work off faulty clients. Any other combination is `mixed`.
 */
export type RenderedBlocks = "spread" | "plain" | "released-spread" | "released-plain" | "mixed";

/** Says how a group is divided. An allocation counts on neither side unless its client's side is confirmed. */
export interface Split {
  surplus: Side | undefined;
  isMostlyNear: boolean;
}

/** The largest share of a group on each side. The gap between the limits keeps allocations from moving back and forth. */
const MAX_SHARE = { near: 0.75, far: 0.5 };

/** The targets of each spread that `policy render` prints, or has printed. Any other spread is one of the job's own rules. */
const RENDERED_SPREADS = [
  { name: "even-sides", attributeOf: sideAttribute, targets: {} },
  { name: "sides", attributeOf: sideAttribute, targets: { near: 32, far: 22 } },
  { name: "plain-guard", attributeOf: rankAttribute, targets: { 0: 1, 6: 0, 9: 0 } },
  { name: "spread-guard", attributeOf: rankAttribute, targets: { 0: 1, 5: 0, 6: 0, 9: 0 } },
] as const;

/** The parts of each set of blocks, in alphabetical order. */
const BLOCKS_BY_PARTS = new Map<string, RenderedBlocks>([
  ["bonus sides spread-guard", "spread"],
  ["penalty plain-guard", "plain"],
  ["even-sides penalty", "released-spread"],
  ["penalty", "released-plain"],
]);

/**
 * Says which blocks of `policy render` a group has, including those of its job, or returns undefined if no affinity names a rank.
 * Old blocks in the job spoil new ones in the group, because Nomad keeps one set of targets per attribute.
 */
export function renderedBlocksOf(group: Blocks): RenderedBlocks | undefined {
  const affinities = group.affinities
    .filter(({ attribute }) => policyOfAttribute(attribute) !== undefined)
    .map((one) => (isRankBonus(one) ? "bonus" : "penalty"));
  if (affinities.length === 0) return undefined;
  const spreads = group.spreads.flatMap((one) => renderedSpreadName(one, group) ?? []);
  return BLOCKS_BY_PARTS.get([...new Set([...affinities, ...spreads])].sort().join(" ")) ?? "mixed";
}

/** Returns true if the guard keeps the group off poor clients. Another spread's penalty has no lower bound, and can outweigh it. */
export function isGuarded(group: Blocks): boolean {
  const blocks = renderedBlocksOf(group);
  return (blocks === "spread" || blocks === "plain") && ownSpreadsOf(group).length === 0;
}

/** Returns true for the affinity of `--spread`, which prefers every client that is not poor. */
export function isRankBonus({ attribute, operator, value, weight }: Blocks["affinities"][number]): boolean {
  return policyOfAttribute(attribute) !== undefined && operator === "!=" && value === String(RANK.poor) && weight > 0;
}

/** Returns true if the group has a rendered spread over the sides, of any release. */
export function hasSideSpread(group: Blocks): boolean {
  return group.spreads.map((one) => renderedSpreadName(one, group)).some((name) => name?.endsWith("sides"));
}

/** Returns the spreads that do not come from `policy render` for the group's policy. */
export function ownSpreadsOf(group: Blocks): Blocks["spreads"] {
  return group.spreads.filter((one) => renderedSpreadName(one, group) === undefined);
}

function renderedSpreadName({ attribute, percentByValue }: Blocks["spreads"][number], { affinities }: Blocks) {
  const policies = affinities.flatMap((affinity) => policyOfAttribute(affinity.attribute) ?? []);
  return RENDERED_SPREADS.find(
    ({ attributeOf, targets }) =>
      policies.some((policy) => attributeOf(policy) === attribute) &&
      isDeepStrictEqual(Object.fromEntries(percentByValue), targets),
  )?.name;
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
