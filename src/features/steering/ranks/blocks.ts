/**
 * Builds the blocks with which a job prefers the nodes of a good rank, in the form of Nomad's JSON API and as HCL.
 * bench/rank-hits.ts and bench/scheduler-model.ts measure them, and README.md says why they have this form.
 */
import { FOLLOW_META_KEY, MIN_HEALTHY_META_KEY } from "../../../agents/nomad/steering/move-keys.js";
import { RANK, rankAttribute, sideAttribute } from "./rank.js";

export interface Constraint {
  LTarget: string;
  Operand: string;
  RTarget: string;
}

export interface Affinity extends Constraint {
  Weight: number;
}

export interface Spread {
  Attribute: string;
  Weight: number;
  SpreadTarget: { Value: string; Percent: number }[];
}

interface BlockOptions {
  /** The number of allocations in the group. Without it, the blocks suit any number. */
  count?: number | undefined;
  /** True if the job must never start on a refused node. */
  hard?: boolean;
  /** True if a part of the job must stay outside the target's zone. */
  spread?: boolean;
}

/** A block, and the comment that tells a job file's reader what it is for. */
type Commented<T> = readonly [comment: string, block: T];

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

/** Returns the affinities of a job with `--no-spread`. Without `count`, they suit any number of allocations. */
export function rankAffinities(policy: string, count?: number): Affinity[] {
  return penaltiesFor(count).map((penalty, step) => ({
    LTarget: rankAttribute(policy),
    Operand: ">",
    RTarget: String(RANK.best + step),
    Weight: -penalty,
  }));
}

/**
 * Returns the only affinity of a job with `--spread`. Nomad averages the parts of a node's score, so its penalty for a
 * second allocation on a node works only while the other parts are higher. A client without the key gets this bonus too.
 */
export function healthyAffinity(policy: string): Affinity {
  return { LTarget: rankAttribute(policy), Operand: "!=", RTarget: String(RANK.poor), Weight: 100 };
}

/** A client without the key passes this constraint. */
export function rankConstraint(policy: string): Constraint {
  return { LTarget: rankAttribute(policy), Operand: "!=", RTarget: String(RANK.refused) };
}

/**
 * The percentages say how fast a side's score falls with each allocation, and are not shares. Their ratio sets the split.
 * Larger ones would let Nomad's bin packing gather a small group in one zone.
 */
export function sideSpread(policy: string): Spread {
  const SpreadTarget = [
    { Value: "near", Percent: 32 },
    { Value: "far", Percent: 22 },
  ];
  return { Attribute: sideAttribute(policy), Weight: 100, SpreadTarget };
}

/**
 * Returns the guard, a spread that keeps a job off faulty clients while others have room. Nomad gives a target of 0 % the
 * lowest score so far, and at most -1. No client has rank 0, but that target makes Nomad share the other 99 % among the
 * unlisted ranks. With `spread`, a client of rank 5 has no side, and would collect the job when a zone is full.
 */
export function guardSpread(policy: string, { spread = false }: Pick<BlockOptions, "spread"> = {}): Spread {
  const avoided = [...(spread ? [RANK.noData] : []), RANK.poor, RANK.refused];
  const SpreadTarget = [{ Value: "0", Percent: 1 }, ...avoided.map((rank) => ({ Value: String(rank), Percent: 0 }))];
  return { Attribute: rankAttribute(policy), Weight: 1, SpreadTarget };
}

function commentedBlocks(policy: string, { count, hard = false, spread = false }: BlockOptions) {
  const guard = guardSpread(policy, { spread });
  const affinities: Commented<Affinity>[] = spread
    ? [["Prefers every node that has no network fault.", healthyAffinity(policy)]]
    : rankAffinities(policy, count).map((affinity, step) => [preferenceText(step), affinity]);
  const spreads: Commented<Spread>[] = spread
    ? [
        ["Puts half to two thirds near the target. The percentages are only weights.", sideSpread(policy)],
        ['Uses unmeasured (5), faulty (6) and refused (9) nodes last. Do not remove "0".', guard],
      ]
    : [['Uses faulty (6) and refused (9) nodes last. Do not remove the target "0".', guard]];
  const constraints: Commented<Constraint>[] = hard
    ? [["Rules out the nodes that the policy refuses.", rankConstraint(policy)]]
    : [];
  return { affinities, spreads, constraints };
}

function preferenceText(step: number): string {
  return step === 0
    ? "Prefers the best nodes, which have rank 1."
    : `Then prefers the nodes of rank ${RANK.best + step}.`;
}

/** Returns the blocks as the lists of a job or a group in Nomad's JSON API. */
export function rankBlocksJson(policy: string, options: BlockOptions = {}) {
  const { affinities, spreads, constraints } = commentedBlocks(policy, options);
  const bare = <T>(blocks: Commented<T>[]) => blocks.map(([, block]) => block);
  return { affinities: bare(affinities), spreads: bare(spreads), constraints: bare(constraints) };
}

/** Returns the blocks as HCL, for a `job` or a `group`. */
export function rankBlocks(policy: string, options: BlockOptions = {}): string {
  const { affinities, spreads, constraints } = commentedBlocks(policy, options);
  return [
    ...affinities.map(([comment, block]) => `# ${comment}\n${hclBlock("affinity", block)}`),
    ...spreads.map(([comment, block]) => `# ${comment}\n${hclSpread(block)}`),
    ...constraints.map(([comment, block]) => `# ${comment}\n${hclBlock("constraint", block)}`),
  ].join("\n");
}

/** Returns a comment with the keys that let a group of this size follow the ranks. Its lines fit a terminal of 80 columns. */
export function followComment(count: number | undefined): string {
  const forOne = [
    `A group of one also needs ${MIN_HEALTHY_META_KEY} = "0" in the group's meta block,`,
    "and is down during each move.",
  ];
  return [
    `To let running allocations follow the ranks, add ${FOLLOW_META_KEY} = "true"`,
    "to the job's meta block.",
    ...((count ?? 1) === 1 ? forOne : []),
    "Use the existing meta block if there is one, because Nomad refuses a second.",
  ]
    .join("\n")
    .replace(/^/gm, "# ");
}

export const ONE_ZONE_COMMENT = [
  "# If the policy has a target, such as a database, the job will run in one zone,",
  "# and fail with it. To use other zones too, render the blocks with --spread.",
].join("\n");

/** Terraform's `templatefile` would take Nomad's attributes for its own variables. */
export function escapeForTemplatefile(hcl: string): string {
  return hcl.replaceAll("${", () => "$${");
}

function hclSpread({ Attribute, Weight, SpreadTarget }: Spread): string {
  return [
    "spread {",
    `  attribute = "${Attribute}"`,
    `  weight    = ${Weight}`,
    ...SpreadTarget.map(({ Value, Percent }) => `  target "${Value}" { percent = ${Percent} }`),
    "}",
  ].join("\n");
}

function hclBlock(type: string, block: Constraint & { Weight?: number }): string {
  return [
    `${type} {`,
    `  attribute = "${block.LTarget}"`,
    `  operator  = "${block.Operand}"`,
    `  value     = "${block.RTarget}"`,
    ...(block.Weight === undefined ? [] : [`  weight    = ${block.Weight}`]),
    "}",
  ].join("\n");
}
