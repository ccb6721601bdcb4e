/** Recognizes the blocks of `policy render`, and says when a group has too much on one side. It does no I/O. */
import { isDeepStrictEqual } from "node:util";
import type { MovableGroup } from "../../../../agents/nomad/steering/jobs.js";
import {
  isRankOrSide,
  policyOfAttribute,
  RANK,
  rankAttribute,
  type RankedClient,
  type Side,
  sideAttribute,
  SIDES,
} from "../../ranks/rank.js";

type Blocks = Pick<MovableGroup, "affinities" | "spreads">;

/** The blocks that `policy render` prints with and without the spread over the sides. Any other combination is `mixed`. */
export type RenderedBlocks = "spread" | "plain" | "mixed";

/** The largest share of a group on each side. The gap between the limits keeps allocations from moving back and forth. */
const MAX_SHARE = { near: 0.75, far: 0.5 };

/**
 * The targets of each spread that `policy render` prints. A guard is a spread over the ranks that keeps work off faulty
 * clients. Any other spread is one of the job's own rules.
 */
const RENDERED_SPREADS = [
  { name: "sides", attributeOf: sideAttribute, targets: { near: 32, far: 22 } },
  { name: "plain-guard", attributeOf: rankAttribute, targets: { 0: 1, 6: 0, 9: 0 } },
  { name: "spread-guard", attributeOf: rankAttribute, targets: { 0: 1, 5: 0, 6: 0, 9: 0 } },
] as const;

/** The parts of each set of blocks, in alphabetical order. */
const BLOCKS_BY_PARTS = new Map<string, RenderedBlocks>([
  ["bonus sides spread-guard", "spread"],
  ["penalty plain-guard", "plain"],
]);

/**
 * Says which blocks of `policy render` a group has, including those of its job, or returns undefined if no affinity names a rank.
 * Other blocks in the job spoil those in the group, because Nomad keeps one set of targets per attribute.
 */
export function renderedBlocksOf(group: Blocks): RenderedBlocks | undefined {
  const affinities = group.affinities
    .filter(({ attribute }) => policyOfAttribute(attribute) !== undefined)
    .map((one) => (isRankBonus(one) ? "bonus" : "penalty"));
  if (affinities.length === 0) return undefined;
  const spreads = group.spreads
    .filter(({ attribute }) => isRankOrSide(attribute))
    .map((one) => renderedSpreadName(one, group) ?? "other");
  return BLOCKS_BY_PARTS.get([...new Set([...affinities, ...spreads])].sort().join(" ")) ?? "mixed";
}

/** Returns true if the guard keeps the group off poor clients. Another spread's penalty has no lower bound, and can outweigh it. */
export function isGuarded(group: Blocks): boolean {
  const blocks = renderedBlocksOf(group);
  return (blocks === "spread" || blocks === "plain") && ownSpreadsOf(group).length === 0;
}

/** Returns true if the guard keeps the group off this client. It knows only the rank that Nomad shows. */
export function isKeptOff(client: RankedClient, group: Blocks, policy: string): boolean {
  return ((client.held ?? client).ranks.get(policy) ?? RANK.noData) >= RANK.poor && isGuarded(group);
}

/** Returns true for the affinity of `--spread`, which prefers every client that is not poor. */
export function isRankBonus({ attribute, operator, value, weight }: Blocks["affinities"][number]): boolean {
  return policyOfAttribute(attribute) !== undefined && operator === "!=" && value === String(RANK.poor) && weight > 0;
}

/** Returns true if the group has the rendered spread over the sides. */
export function hasSideSpread(group: Blocks): boolean {
  return group.spreads.some((one) => renderedSpreadName(one, group) === "sides");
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

/** Returns by how many allocations a side that runs `onSide` of them exceeds its share. A group of one belongs near. */
export function surplusOn(side: Side, onSide: number, count: number): number {
  return side === "near" && count === 1 ? 0 : Math.max(0, onSide - Math.floor(count * MAX_SHARE[side]));
}

/** Returns the side that should give up an allocation. `sides` has an entry for each live allocation of the group. */
export function surplusSide(count: number, sides: readonly (Side | undefined)[]): Side | undefined {
  return SIDES.findLast((side) => surplusOn(side, sides.filter((one) => one === side).length, count) > 0);
}
