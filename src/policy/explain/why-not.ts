/**
 * Explains why a node does not rank first, and which changes would make it first. Nothing is estimated: each result
 * comes from evaluating the same policies over the same candidates with one value changed.
 */
import { type Candidate, isScoredPriceUnset, scoredPrice } from "../evaluate/candidate.js";
import { CandidateTable } from "../evaluate/candidate-table.js";
import { decideAmong, type Decision, type Policies, type RankedNode } from "../decide.js";
import { targetName } from "../evaluate/policy-inputs.js";
import { withLink } from "../evaluate/rules.js";
import { isHigherBetter, type LimitName, LIMITS, type Unit, CANDIDATE_VALUES } from "../file/values.js";
import { type RuleFailure, failuresOf } from "./no-match.js";

/**
 * Describes a change of one value, such as latency, that would make the node rank first once it satisfies all rules.
 */
export interface WinningChange {
  fact: string;
  unit: Unit;
  from: number | undefined;
  /** The value closest to `from` at which the node would rank first. */
  to: number;
  higherIsBetter: boolean;
  /**
   * True if any value better than `to` works too. That holds for policy files, but is not certain for WebAssembly
   * modules.
   */
  orBetter: boolean;
}

export interface WhyNotResult {
  standing: RankedNode;
  /** The best node, or undefined if all nodes are excluded. */
  first: RankedNode | undefined;
  failures: RuleFailure[];
  /**
   * The node would have this rank after the smallest changes that satisfy every rule. It is undefined if the node would
   * still be excluded.
   */
  placeIfMet: number | undefined;
  /** Any one of these changes makes the node rank first, once it satisfies all rules. */
  changes: WinningChange[];
  /** A WebAssembly policy returned these reasons, apart from those already in `failures`. */
  said: string[];
}

interface AdjustableValue {
  name: string;
  unit: Unit;
  higherIsBetter: boolean;
  max: number;
  get: (candidate: Candidate) => number | undefined;
  set: (candidate: Candidate, value: number) => Candidate;
}

const adjustableValue = (name: string, key: (typeof LIMITS)[LimitName], max: number): AdjustableValue => ({
  name,
  unit: CANDIDATE_VALUES[key].unit,
  max,
  higherIsBetter: isHigherBetter(key),
  get: (candidate) => candidate[key],
  set: (candidate, value) => ({ ...candidate, [key]: value }),
});
const HOUR_US = 3_600_000_000;
/**
 * The search for a change that makes a node rank first varies these numeric values. It does not vary capabilities or
 * allocation counts.
 */
const ADJUSTABLE_NODE_VALUES: readonly AdjustableValue[] = [
  adjustableValue("latency", "latencyUs", HOUR_US),
  adjustableValue("jitter", "jitterUs", HOUR_US),
  adjustableValue("packet loss", "lossPpm", 1_000_000),
  adjustableValue("queue depth", "queueDepth", 0xffff_ffff),
  {
    ...adjustableValue("price", "priceMicroUsdPerGb", 1e12),
    get: scoredPrice,
    set: (candidate, price) =>
      candidate.internetPriceMicroUsdPerGb === undefined
        ? { ...candidate, priceMicroUsdPerGb: price }
        : { ...candidate, internetPriceMicroUsdPerGb: price },
  },
  adjustableValue("reputation", "reputationPpm", 1_000_000),
  {
    name: "dependability",
    unit: "score",
    max: 1_000_000,
    higherIsBetter: true,
    get: ({ dependabilityPpm }) => dependabilityPpm,
    set: (candidate, dependabilityPpm) => ({ ...candidate, dependabilityPpm }),
  },
  adjustableValue("free bandwidth", "freeBandwidthKbit", 0xffff_ffff),
];

export async function whyNot(decision: Decision, node: string): Promise<WhyNotResult | undefined> {
  const standing = decision.all().find((ranked) => ranked.node === node);

  if (standing === undefined) return undefined;
  const [first] = decision.best(1);
  const failures = failuresOf(decision, node);
  const met = failures.reduce((candidate, { role, result }) => {
    const by = decision.applied.find((applied) => applied.role === role);
    return by?.evaluation.satisfying(result.rule.name, candidate) ?? candidate;
  }, standing.candidate);
  const placeIfMet = await rankAfterChange(decision, met);
  return {
    standing,
    first,
    failures,
    placeIfMet,
    changes:
      placeIfMet === undefined || placeIfMet === 1 || first?.node === node
        ? []
        : await findWinningChanges(decision, met, standing.candidate),
    said: decision
      .reasonsFor(node)
      .flatMap(({ reasons: of }) => of.said ?? [])
      .filter((line) => failures.every(({ result }) => result.note !== line)),
  };
}

async function findWinningChanges(decision: Decision, met: Candidate, now: Candidate): Promise<WinningChange[]> {
  const changes: WinningChange[] = [];
  const orBetter = decision.applied.every(({ evaluator }) => evaluator.policy !== undefined);
  // A lower price is not suggested if some node has only the default price, which is no real basis for comparison.
  const isSomePriceUnset = decision.table.candidates.some(isScoredPriceUnset);
  const links = decision.table.inputs.targets.map((target, i): AdjustableValue => ({
    name: `latency to ${targetName(target)}`,
    unit: "us",
    max: HOUR_US,
    higherIsBetter: false,
    get: (candidate) => candidate.links[i]?.latencyUs,
    set: (candidate, latencyUs) => withLink(candidate, i, () => ({ latencyUs })),
  }));
  for (const one of [...ADJUSTABLE_NODE_VALUES, ...links]) {
    if (one.name === "price" && isSomePriceUnset) continue;
    const to = await findThreshold(decision, met, one);
    const { name, unit, higherIsBetter } = one;
    if (to !== undefined) changes.push({ fact: name, unit, from: one.get(now), to, higherIsBetter, orBetter });
  }
  return changes;
}

/**
 * Finds by bisection the worst value at which the node ranks first. A policy file has only one such threshold, because
 * a better value never gives a worse rank.
 */
async function findThreshold(
  decision: Decision,
  met: Candidate,
  { max, higherIsBetter, get, set }: AdjustableValue,
): Promise<number | undefined> {
  const isFirst = async (value: number): Promise<boolean> => (await rankAfterChange(decision, set(met, value))) === 1;
  let good = higherIsBetter ? max : 0;
  if (!(await isFirst(good))) return undefined;
  let bad = get(met) ?? (higherIsBetter ? 0 : max);
  if (await isFirst(bad)) return bad; // The value is unknown, and any known value would be enough.
  while (Math.abs(bad - good) > 1) {
    const middle = Math.floor((good + bad) / 2);
    if (await isFirst(middle)) good = middle;
    else bad = middle;
  }
  return good;
}

/** Returns the rank that the node would have with these values, or undefined if it would be excluded. */
async function rankAfterChange(decision: Decision, changed: Candidate): Promise<number | undefined> {
  const candidates = decision.table.candidates.map((candidate) =>
    candidate.node === changed.node ? changed : candidate,
  );
  const policies: Policies = Object.fromEntries(decision.applied.map(({ role, evaluator }) => [role, evaluator]));
  const reevaluated = await decideAmong(
    new CandidateTable(candidates, decision.table.inputs),
    policies,
    decision.request,
    decision.nowMs,
  );
  return reevaluated.placeOf(changed.node);
}
