/** Explains in plain words, with units, why one node ranks above another. */
import type { Decision, PolicyRole } from "../decide.js";
import type { Candidate } from "../evaluate/candidate.js";
import type { RuleResult, ScoreTermResult } from "../evaluate/evaluator.js";
import { ruleKindOf, NEW_WORKLOAD_RULES, DEFAULT_PRICE_NOTE } from "../evaluate/rules.js";
import type { LinkTarget } from "../file/policy.js";
import { selectorName } from "../file/service-selector.js";
import { SCORE_TERMS, TERM_NAMES } from "../file/values.js";
import { failuresOf } from "./no-match.js";
import { candidateValueText, valueText } from "../wording.js";

const RULE_LABELS: Readonly<Record<string, string>> = {
  max_latency_ms: "latency",
  max_jitter_ms: "jitter",
  max_packet_loss: "packet loss",
  max_queue_depth: "queue",
  max_price_per_gb: "price",
  budget: "expected cost",
  min_reputation_score: "reputation",
  min_bandwidth_mbit: "free bandwidth",
  max_disputed_links: "number of disputed links",
  anti_affinity: "number of conflicting workloads",
  spread: "number of allocations",
};
const TERM_LABELS: Readonly<Record<string, string>> = {
  loss: "packet loss",
  spread: "number of allocations",
  bandwidth: "free bandwidth",
  module: "the module's score",
};
export const EQUALLY_GOOD_TEXT = "equally good";

/** Ranking.decidedBy() returns these names for nodes that the policy considers equally good. */
const TIE_BREAKERS: ReadonlySet<string> = new Set(["free capacity", "workloads", "hash", "name"]);
/** An explanation names at most this many terms of the score. `--verbose` shows all of them. */
const MAX_EXPLAINED_TERMS = 3;

/** The text of whyChosen() starts with these words if only one node could run the workload. */
export const ONLY_NODE_TEXT = "the only node that can run it";

/**
 * Explains in one line why `node` was chosen. `total` is the number of usable nodes, if the decision contains only some
 * of them.
 */
export function whyChosen(decision: Decision, node: string, total?: number): string {
  const able = decision.usable().map((ranked) => ranked.node);
  const at = able.indexOf(node);
  const next = able[at + 1];
  const by = `by policy ${decision.policyNames.join(" and ")}`;
  const all = Math.max(able.length, total ?? 0);
  if (all === 1) return `${ONLY_NODE_TEXT} ${by}`;
  const place = `${at === 0 ? "the best" : `number ${at + 1}`} of ${all} nodes ${by}`;
  return next === undefined
    ? place
    : `${place}; next is ${next}: ${reasonsRankedLower(decision, next, node).join("; ")}`;
}

/** Says what a ranked node lacks beside the first one. The text is empty for a first node that breaks no rule. */
export function lacksText(decision: Decision, node: string, first: string | undefined): string {
  const lacksNothing = node === first && failuresOf(decision, node).length === 0;
  return lacksNothing ? "" : reasonsRankedLower(decision, node, first).join("; ");
}

/** Lists the reasons why `node` does not rank above `other`. The list is never empty. */
export function reasonsRankedLower(decision: Decision, node: string, other: string | undefined): string[] {
  // With two policies, each reason names the policy whose rule is broken.
  const broken = failuresOf(decision, node).map(
    ({ role, policy, result }) =>
      `${describeBrokenRule(result, decision, role)}${decision.applied.length === 1 ? "" : ` (policy ${policy})`}`,
  );
  if (broken.length > 0) return broken;
  const [a = -1, b = -1] = [node, other].map((name = "") => decision.indexOf(name));
  const [own, better] = [decision.table.candidates[a], decision.table.candidates[b]];
  const equal = own && better && tieBreakText(decision.ranking.decidedBy(a, b), own, better);
  if (equal !== undefined) return [equal];
  const termsOf = (name = "") => decision.reasonsFor(name).at(-1)?.reasons.terms ?? [];

  const worse = worseScoreTerms(termsOf(node), termsOf(other)).map(({ mine, others }) => ({
    label: termLabel(mine.term.name, decision),
    value: candidateValueText(mine.term, mine.value, own),
    best: candidateValueText(others.term, others.value, better),
  }));
  // Two prices that are "not set" can differ, because traffic that stays on a node is free.
  const visible = worse.filter(({ value, best }) => value !== best);
  if (visible.length > 0) return visible.map(({ label, value, best }) => `${label} ${value} instead of ${best}`);
  if (worse.length > 0) return worse.map(({ label }) => `a lower score for ${label}`);
  const said = decision.reasonsFor(node).flatMap(({ reasons }) => reasons.said ?? []);
  return said.length > 0 ? said : [EQUALLY_GOOD_TEXT];
}

/** Words the node's value in the term with the largest weight, as in `price $0.05/GB`, unless that value is unknown. */
export function mainValueText(decision: Decision, node: string): string | undefined {
  const index = decision.indexOf(node);
  if (index === undefined) return undefined;
  const terms = decision.reasonsFor(node).at(-1)?.reasons.terms ?? [];
  const [main] = terms.toSorted((a, b) => b.term.weight - a.term.weight);
  if (main?.value === undefined) return undefined;
  const { term, value } = main;
  return `${termLabel(term.name, decision)} ${candidateValueText(term, value, decision.table.candidates[index])}`;
}

function termLabel(term: string, { applied }: Decision): string {
  if (term !== "link") return TERM_LABELS[term] ?? term;
  const names = [...new Set(applied.at(-1)?.evaluator.policy?.links.map(({ target }) => targetText(target)))];
  return `latency to ${names.length > 1 ? "the farthest of " : ""}${new Intl.ListFormat("en").format(names)}`;
}

function targetText(target: LinkTarget): string {
  return "node" in target ? target.node : selectorName(target.service);
}

/** Says in one sentence under which conditions the workload will be moved off its node. */
export function describeMoveConditions({ applied }: Decision): string {
  const policies = applied.flatMap(({ evaluator }) => evaluator.policy ?? []);
  const rules = applied
    .flatMap(({ evaluator, evaluation }) => (evaluator.policy === undefined ? [] : evaluation.resultsFor(0)))
    .filter(({ rule }) => RULE_LABELS[rule.name] !== undefined && !NEW_WORKLOAD_RULES.has(ruleKindOf(rule.name)));
  const limits = [
    ...new Set(
      rules.map(
        ({ rule }) =>
          `${RULE_LABELS[rule.name] ?? rule.name} ${rule.sense === "max" ? "above" : "below"} ${valueText(rule.limit, rule.unit)}`,
      ),
    ),
  ];
  const graceS = Math.max(0, ...policies.map(({ graceMs }) => graceMs)) / 1_000;
  const gain = policies.findLast(({ rebalance }) => rebalance !== undefined)?.rebalance;
  return [
    "It moves if its node fails",
    ...(limits.length === 0 ? [] : [`if the node breaks a rule for ${graceS} s (${limits.join(", ")})`]),
    ...(gain === undefined || gain.dryRun
      ? []
      : [`if another node scores ${valueText(gain.minGainPpm, "score")} more for ${gain.holdMs / 1_000} s`]),
  ].join(", or ");
}

/** Returns true if neither rules, scores nor the policy's preferences distinguish the two nodes. */
export function areEquallyGood(decision: Decision, node: string, other: string): boolean {
  const [a = -1, b = -1] = [node, other].map((name) => decision.indexOf(name));
  return a === b || TIE_BREAKERS.has(decision.ranking.decidedBy(a, b));
}

/** Explains the tie-breaker `by`, a result of Ranking.decidedBy(). Returns undefined if the two nodes are not tied. */
function tieBreakText(by: string, mine: Candidate, others: Candidate): string | undefined {
  switch (by) {
    case "status":
    case "broken rules":
    case "score":
      return undefined;
    case "free capacity":
      return `${EQUALLY_GOOD_TEXT}, but ${lessCapacityText(mine, others)}`;
    case "workloads":
      return (
        `${EQUALLY_GOOD_TEXT}, with ${valueText(mine.workloadCount, "count")} workloads ` +
        `instead of ${valueText(others.workloadCount, "count")}`
      );
    case "hash":
    case "name":
      return EQUALLY_GOOD_TEXT;
    default:
      return `${EQUALLY_GOOD_TEXT}, but loses on the policy's tie-breaker ${by}`;
  }
}

const RESOURCES = [
  ["CPU", "freeCpuPpm"],
  ["memory", "freeMemoryPpm"],
  ["bandwidth", "freeBandwidthPpm"],
] as const satisfies [string, keyof Candidate][];

/** Compares the scarcest resource of `mine`, as in `62% of its memory is free instead of 93%`. */
function lessCapacityText(mine: Candidate, others: Candidate): string {
  const known = RESOURCES.flatMap(([name, key]) => (mine[key] === undefined ? [] : [{ name, key, ppm: mine[key] }]));
  const [least] = known.sort((a, b) => a.ppm - b.ppm);
  const percent = (ppm: number | undefined) => (ppm === undefined ? "unknown" : `${Math.round(ppm / 10_000)}%`);
  if (least === undefined) return "its free capacity is unknown";
  const [free, best] = [percent(least.ppm), percent(others[least.key])];
  return free === best
    ? `slightly less of its ${least.name} is free`
    : `${free} of its ${least.name} is free instead of ${best}`;
}

/**
 * Returns the terms of the score in which `mine` is lower, with the largest weighted difference first. Differences
 * within the measurement noise are left out, unless they are the largest.
 */
function worseScoreTerms(mine: readonly ScoreTermResult[], others: readonly ScoreTermResult[]) {
  const lost = mine.flatMap((own, i) => {
    const other = others[i];
    const loss = other === undefined ? 0 : own.term.weight * (other.score - own.score);
    return other === undefined || loss <= 0 ? [] : [{ mine: own, others: other, loss }];
  });
  return lost
    .sort((a, b) => b.loss - a.loss)
    .filter((each, i) => i === 0 || !isNoise(each.mine, each.others))
    .slice(0, MAX_EXPLAINED_TERMS);
}

function isNoise({ term, value }: ScoreTermResult, { value: other }: ScoreTermResult): boolean {
  const name = TERM_NAMES.find((known) => known === term.name);
  if (name === undefined || value === undefined || other === undefined) return false;
  return Math.abs(value - other) < SCORE_TERMS[name].minDifference;
}

/** Describes a broken rule, as in `packet loss is 2.5%, at most 0.5% is allowed`. */
function describeBrokenRule({ rule, value, note }: RuleResult, decision: Decision, role: PolicyRole): string {
  const [, link, field] = /^links\[(\d+)\]\.(.+)$/.exec(rule.name) ?? [];
  const target =
    link === undefined
      ? undefined
      : decision.applied.find((of) => of.role === role)?.evaluator.policy?.links[Number(link)]?.target;
  const named = target && `${"service" in target ? "service " : ""}${targetText(target)}`;
  const name = RULE_LABELS[field ?? rule.name];
  if (target !== undefined && field === "disputed")
    return `the two ends of the link to ${named} report conflicting measurements`;
  if (rule.name === "alive") return "it is down";
  if (rule.name === "verified_only" || rule.name === "not_rejected") return `it is not trusted (${note ?? "unknown"})`;
  if (rule.name === "required_capabilities")
    return value === undefined ? "its capabilities are unknown" : (note ?? "a capability is missing");
  if (name === undefined) return note ?? `${rule.name} is ${valueText(value, rule.unit)}`;
  const bound = valueText(rule.limit, rule.unit);
  const limit = rule.sense === "max" ? `at most ${bound} is allowed` : `at least ${bound} is required`;
  if (note === DEFAULT_PRICE_NOTE) return `${note}, ${limit}`;
  return `${name}${target === undefined ? "" : ` to ${named}`} is ${valueText(value, rule.unit)}, ${limit}`;
}
