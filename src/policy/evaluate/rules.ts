/**
 * Turns a policy into rules. Each rule has a column of values, a limit, and a way to handle unknown values. Every rule
 * is applied to every candidate, so that a decision names everything that is wrong with a node.
 */
import { isRejected } from "../../beacon/trust/node-view.js";
import { type Candidate, isVerified, type CandidateLink } from "./candidate.js";
import type { CandidateTable, Column, StandardColumns } from "./candidate-table.js";
import type { RuleDescription } from "./evaluator.js";
import { copyGroupIndex, targetIndex } from "./policy-inputs.js";
import type { CopyGroup, MissingValueHandling, LinkRule, Policy } from "../file/policy.js";
import { isHigherBetter, LIMIT_NAMES, type LimitName, LIMITS, type Unit, CANDIDATE_VALUES } from "../file/values.js";

export interface Rule {
  statement: RuleDescription;
  column: (table: CandidateTable, job: string | undefined) => Column;
  /** A hard rule excludes a node even in permissive mode. */
  hard?: true;
  note?: ((candidate: Candidate, index: number) => string | undefined) | undefined;
  /**
   * Returns a copy of the candidate with the smallest change that satisfies the rule. The function is absent if that
   * change cannot be derived, as for a WebAssembly module.
   */
  satisfying?: ((candidate: Candidate, table: CandidateTable, job: string | undefined) => Candidate) | undefined;
}

/** The names of all rules. Link rules appear without their index. */
export const RULE_KINDS = [
  "alive",
  "verified_only",
  "not_rejected",
  "required_capabilities",
  ...LIMIT_NAMES,
  "budget",
  "links.disputed",
  "links.max_latency_ms",
  "links.max_packet_loss",
  "anti_affinity",
  "spread",
  "module",
] as const;
export type RuleKind = (typeof RULE_KINDS)[number];

/** Strips the index from a rule's name, so that `links[0].max_latency_ms` becomes `links.max_latency_ms`. */
export function ruleKindOf(rule: string): RuleKind {
  const kind = RULE_KINDS.find((each) => each === rule.replace(/\[\d+\]/, ""));
  if (kind === undefined) throw new RangeError(`${rule} is not a rule`);
  return kind;
}

/**
 * These rules do not apply to a workload that is already running. Failover handles dead nodes, the workload's own
 * traffic lowers the free bandwidth, and anti_affinity and spread concern only additional allocations.
 */
export const NEW_WORKLOAD_RULES: ReadonlySet<RuleKind> = new Set([
  "alive",
  "min_bandwidth_mbit",
  "anti_affinity",
  "spread",
]);

/** Builds the policy's rules. `unrated` is true if the cluster is too small or too young for reputations. */
export function buildRules(policy: Policy, unrated = false): Rule[] {
  return [
    ALIVE_RULE,
    trustRule(policy),
    ...capabilityRule(policy),
    ...LIMIT_NAMES.flatMap((name) => limitRule(policy, name, unrated)),
    ...budgetRule(policy),
    ...policy.links.flatMap((link, i) => linkRules(policy, link, `links[${i}]`)),
    ...copiesRule(policy, "anti_affinity", policy.antiAffinity, 0),
    ...copiesRule(policy, "spread", policy.spread, policy.spread?.max),
  ];
}

/**
 * These rules still exclude nodes during failover, because the new node must be trusted and able to run the workload.
 */
const FAILOVER_HARD_RULES: ReadonlySet<string> = new Set(["verified_only", "not_rejected", "required_capabilities"]);

/**
 * Builds the rules for failover, in which most rules only order the nodes. The rules that still exclude nodes are
 * marked `hard`.
 */
export function failoverRules(policy: Policy, unrated: boolean): Rule[] {
  const rules = buildRules(policy, unrated);
  if (policy.mode === "permissive") return rules;
  return rules.map((rule) => {
    // For example, links[0].max_latency_ms belongs to the field `links`.
    const field = rule.statement.name.replace(/\[.*/, "");
    return FAILOVER_HARD_RULES.has(field) || policy.move.includes(field) ? { ...rule, hard: true } : rule;
  });
}

export function reputationColumnName({ reputation }: Policy): "declaredReputationPpm" | "reputationPpm" {
  return reputation === "declared" ? "declaredReputationPpm" : "reputationPpm";
}

/**
 * Returns the column of a link's latency or loss. If the reports of the link's two nodes disagree, the value counts as
 * unknown, unless the policy accepts disputed links.
 */
export function linkColumn(policy: Policy, { target }: LinkRule, what: "latencyUs" | "lossPpm"): Rule["column"] {
  return (table) => {
    const index = targetIndex(table.inputs, target);
    const accepted = policy.disputed === "accept";
    return table.column(`link ${index} ${what} ${accepted}`, ({ links }) => {
      const link = links[index];
      return link === undefined || (link.state === "disputed" && !accepted) ? undefined : link[what];
    });
  };
}

export function copiesColumn(copies: CopyGroup): Rule["column"] {
  return (table, job) => {
    const index = copyGroupIndex(table.inputs, copies, job);
    return table.column(`copies ${index}`, (c) => c.copies[index]);
  };
}

export function standardColumn(name: keyof StandardColumns): Rule["column"] {
  return ({ facts }) => facts[name];
}

function derivedColumn(name: string, valueOf: (candidate: Candidate) => number | undefined): Rule["column"] {
  return (table) => table.column(name, valueOf);
}

export function booleanRuleDescription(name: RuleKind, unknown: MissingValueHandling = "reject"): RuleDescription {
  return { name, unit: "yes-no", sense: "min", limit: 1, unknown };
}

/** This rule excludes a node that is down, even if the policy is permissive. A node without a sidecar passes. */
export const ALIVE_RULE: Rule = {
  statement: booleanRuleDescription("alive", "neutral"),
  column: standardColumn("alive"),
  hard: true,
  satisfying: (candidate) => ({ ...candidate, alive: true }),
};
/**
 * To show how an unverified node would rank if it were verified, it is given this public key. The value does not
 * matter.
 */
const PLACEHOLDER_KEY = "f".repeat(64);
export const VERIFIED_RULE: Rule = {
  statement: booleanRuleDescription("verified_only"),
  column: standardColumn("verified"),
  note: ({ trust }) => trust,
  satisfying: (c) => ({ ...c, trust: "pinned", publicKey: c.publicKey ?? PLACEHOLDER_KEY }),
};
/**
 * This rule replaces verified_only if that setting is false. A node without records passes, but a node with a rejected
 * key fails.
 */
const NOT_REJECTED_RULE: Rule = {
  ...VERIFIED_RULE,
  statement: booleanRuleDescription("not_rejected"),
  column: standardColumn("notRejected"),
};

function trustRule({ verifiedOnly, federated }: Policy): Rule {
  const rule = verifiedOnly ? VERIFIED_RULE : NOT_REJECTED_RULE;
  if (!federated) return rule;
  const holds = verifiedOnly ? isVerified : (c: Candidate) => !isRejected(c.trust);
  return {
    ...rule,
    column: derivedColumn(`${rule.statement.name} or federated`, (c) => Number(c.trust === "federated" || holds(c))),
  };
}

function capabilityRule({ requiredCapabilities: required, unknown }: Policy): Rule[] {
  if (required.length === 0) return [];
  const missing = ({ capabilities }: Candidate) =>
    capabilities === undefined ? undefined : required.filter((name) => !capabilities.includes(name));
  return [
    {
      statement: {
        name: "required_capabilities",
        unit: "count",
        sense: "max",
        limit: 0,
        unknown: unknown.capabilities,
      },
      column: derivedColumn(`missing ${JSON.stringify(required)}`, (c) => missing(c)?.length),
      note: (c) => `missing ${(missing(c) ?? required).join(", ")}`,
      satisfying: (c) => ({ ...c, capabilities: [...new Set([...(c.capabilities ?? []), ...required])].sort() }),
    },
  ];
}

function limitRule(policy: Policy, name: LimitName, unrated: boolean): Rule[] {
  const of = LIMITS[name];
  const limit = policy.limits[of];
  if (limit === undefined) return [];
  const { unit, subject } = CANDIDATE_VALUES[of];
  const sense = isHigherBetter(of) ? "min" : "max";
  const found = of === "reputationPpm" ? reputationColumnName(policy) : of;
  const rule: Rule = {
    statement: { name, unit, sense, limit, unknown: policy.unknown[subject] },
    column: standardColumn(found),
    satisfying: (c) => ({ ...c, [found]: clampToLimit(c[found], limit, sense) }),
  };
  if (of === "priceMicroUsdPerGb") rule.note = defaultPriceNote;
  if (of === "reputationPpm" && unrated && policy.reputation === "observed")
    rule.note = () => "it has no reputation yet, which takes at least 4 nodes and a few minutes";
  return [rule];
}

/**
 * Clamps the value to the limit. A value that already satisfies the limit is kept, because another rule may need it.
 */
function clampToLimit(value: number | undefined, limit: number, sense: "min" | "max"): number {
  return sense === "max" ? Math.min(limit, value ?? limit) : Math.max(limit, value ?? limit);
}

/** A broken price rule gets this note if the node has only the default price. */
export const DEFAULT_PRICE_NOTE = "nobody set a price";
function defaultPriceNote({ isDefaultPrice }: Candidate): string | undefined {
  return isDefaultPrice === true ? DEFAULT_PRICE_NOTE : undefined;
}

function budgetRule({ budget, unknown }: Policy): Rule[] {
  if (budget === undefined) return [];
  const { expectedGb, maxMicroUsd } = budget;
  return [
    {
      statement: { name: "budget", unit: "microusd", sense: "max", limit: maxMicroUsd, unknown: unknown.price },
      column: derivedColumn(`cost of ${expectedGb}`, ({ priceMicroUsdPerGb: price }) =>
        price === undefined ? undefined : Math.round(price * expectedGb),
      ),
      note: defaultPriceNote,
      satisfying: (c) => ({
        ...c,
        priceMicroUsdPerGb: clampToLimit(c.priceMicroUsdPerGb, Math.floor(maxMicroUsd / expectedGb), "max"),
      }),
    },
  ];
}

function linkRules(policy: Policy, link: LinkRule, name: string): Rule[] {
  const rules: Rule[] = [];
  const unknown = policy.unknown.link;
  const met =
    (change: (now: CandidateLink) => Partial<CandidateLink>): Rule["satisfying"] =>
    (candidate, { inputs }) =>
      withLink(candidate, targetIndex(inputs, link.target), (now) => ({ ...change(now), state: "agreed" }));
  if (policy.disputed === "reject") {
    rules.push({
      statement: { name: `${name}.disputed`, unit: "yes-no", sense: "max", limit: 0, unknown },
      column: (table) => {
        const index = targetIndex(table.inputs, link.target);
        return table.column(`link ${index} disputed`, ({ links }) => Number(links[index]?.state === "disputed"));
      },
      satisfying: met(() => ({})),
    });
  }
  const max = (limit: number | undefined, field: string, unit: Unit, what: "latencyUs" | "lossPpm") => {
    if (limit !== undefined)
      rules.push({
        statement: { name: `${name}.${field}`, unit, sense: "max", limit, unknown },
        column: linkColumn(policy, link, what),
        satisfying: met((now) => ({ [what]: clampToLimit(now[what], limit, "max") })),
      });
  };
  max(link.maxLatencyUs, "max_latency_ms", "us", "latencyUs");
  max(link.maxLossPpm, "max_packet_loss", "ppm", "lossPpm");
  return rules;
}

export function withLink(
  candidate: Candidate,
  index: number,
  change: (now: CandidateLink) => Partial<CandidateLink>,
): Candidate {
  return { ...candidate, links: candidate.links.map((link, i) => (i === index ? { ...link, ...change(link) } : link)) };
}

function copiesRule(
  { unknown }: Policy,
  name: string,
  copies: CopyGroup | undefined,
  limit: number | undefined,
): Rule[] {
  if (copies === undefined || limit === undefined) return [];
  return [
    {
      statement: { name, unit: "count", sense: "max", limit, unknown: unknown.workloads },
      column: copiesColumn(copies),
      satisfying: (candidate, { inputs }, job) => {
        const index = copyGroupIndex(inputs, copies, job);
        return {
          ...candidate,
          copies: candidate.copies.map((count, i) => (i === index ? clampToLimit(count, limit, "max") : count)),
        };
      },
    },
  ];
}
