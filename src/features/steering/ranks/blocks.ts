/**
 * Builds the blocks with which a job prefers the nodes of a good rank. bench/rank-hits.ts measures them, and the
 * feature's README says why they have this form.
 */
import {
  CROSS_DATACENTERS_META_KEY,
  FOLLOW_META_KEY,
  MIN_HEALTHY_META_KEY,
} from "../../../agents/nomad/steering/move-keys.js";
import { RANK, rankAttribute, sideAttribute } from "./rank.js";

/**
 * Returns the penalties for a rank above 1, above 2 and above 3. Nomad divides them by their sum, so each step weakens
 * the others. A single allocation needs a large first step to find a lone best node. Several allocations need the whole
 * penalty by rank 3, because Nomad also penalizes a second allocation on a good node.
 *
 * No rank's total is a multiple of five, so a job's own weights rarely cancel it. Before 1.10.2, Nomad leaves a sum of
 * zero out of a node's mean score, which lets the worse nodes win.
 */
function penaltiesFor(count: number | undefined): number[] {
  if (count === undefined) return [61, 40];
  return count === 1 ? [66, 15, 20] : [41, 60];
}

/** Returns the affinities in the form of Nomad's JSON API. Without `count`, they suit any number of allocations. */
export function rankAffinities(policy: string, count?: number) {
  return penaltiesFor(count).map((penalty, step) => ({
    LTarget: rankAttribute(policy),
    Operand: ">",
    RTarget: String(RANK.best + step),
    Weight: -penalty,
  }));
}

/** A client without the key passes this constraint. */
export function rankConstraint(policy: string) {
  return { LTarget: rankAttribute(policy), Operand: "!=", RTarget: String(RANK.refused) };
}

/** An even spread, whose ties the affinities decide for the near side. Unlike a constraint, it rules out no client. */
export function sideSpread(policy: string) {
  return { Attribute: sideAttribute(policy), Weight: 100 };
}

/** Returns the blocks as HCL, for a `job` or a `group`. With `hard`, the job never starts on a refused node. */
export function rankBlocks(
  policy: string,
  { count, hard, spread }: { count?: number | undefined; hard?: boolean; spread?: boolean } = {},
): string {
  const blocks = rankAffinities(policy, count).map((affinity) => hclBlock("affinity", affinity));
  if (spread === true) blocks.push(hclSpread(sideSpread(policy)));
  if (hard === true) blocks.push(hclBlock("constraint", rankConstraint(policy)));
  return blocks.join("\n");
}

/** Returns a comment with the keys that let a group of this size follow the ranks. Its lines fit a terminal of 80 columns. */
export function followComment(count: number | undefined): string {
  const lineFor = (healthy: number) => `${MIN_HEALTHY_META_KEY} = "${healthy}" in the group's meta block`;
  const fits = (size: number) => (count ?? size) === size;
  return [
    `To let running allocations follow the ranks, add ${FOLLOW_META_KEY} = "true"`,
    "to the job's meta block. If your zones are Nomad datacenters, also add",
    `${CROSS_DATACENTERS_META_KEY} = "true" there.`,
    ...(fits(2) ? [`A group of two also needs ${lineFor(1)}.`] : []),
    ...(fits(1) ? [`A group of one also needs ${lineFor(0)},`, "and is down during each move."] : []),
    "Use the existing meta block if there is one, because Nomad refuses a second.",
  ]
    .join("\n")
    .replace(/^/gm, "# ");
}

export const ONE_ZONE_COMMENT = [
  "# If the policy has a target, such as a database, the job will run in one zone,",
  "# and fail with it. To use other zones too, render these blocks with --spread.",
].join("\n");

/** Terraform's `templatefile` would take Nomad's attributes for its own variables. */
export function escapeForTemplatefile(hcl: string): string {
  return hcl.replaceAll("${", () => "$${");
}

function hclSpread({ Attribute, Weight }: ReturnType<typeof sideSpread>): string {
  return ["spread {", `  attribute = "${Attribute}"`, `  weight    = ${Weight}`, "}"].join("\n");
}

function hclBlock(type: string, block: ReturnType<typeof rankConstraint> & { Weight?: number }): string {
  return [
    `${type} {`,
    `  attribute = "${block.LTarget}"`,
    `  operator  = "${block.Operand}"`,
    `  value     = "${block.RTarget}"`,
    ...(block.Weight === undefined ? [] : [`  weight    = ${block.Weight}`]),
    "}",
  ].join("\n");
}
