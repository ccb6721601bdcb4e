/**
 * Computes the scores of a policy. Each term maps its values to 0..1, between a worst and a best value. The score is
 * the weighted sum of the terms (version 1) or their weighted mean (version 2). The order of the operations is fixed
 * and the result is rounded once, so that every machine gets the same score.
 */
import { indicesWithBestStatus, boundsOf } from "./apply-rules.js";
import { configuredPrice, scoredPrice } from "./candidate.js";
import { type CandidateTable, type Column, UNKNOWN } from "./candidate-table.js";
import type { EvaluationInput, SortCriterion, ScoreTermDescription } from "./evaluator.js";
import type { Policy, ScoreRange } from "../file/policy.js";
import { isHigherBetter, TERM_NAMES, type TermName, SCORE_TERMS, CANDIDATE_VALUES } from "../file/values.js";
import { copiesColumn, standardColumn, linkColumn, reputationColumnName, type Rule } from "./rules.js";
import { PPM } from "../../base/fields.js";

/** An unknown value gets this score if the policy treats it as neutral. */
const NEUTRAL_SCORE = 0.5;

/**
 * A score range that is computed over the candidates is at least this many times as wide as the term's `minDifference`.
 * A difference below `minDifference` then changes the score by less than 1/50, which counts as a tie by default.
 */
const MIN_RANGE_WIDTH_FACTOR = 50;

/** If a policy compares prices by ratio and gives no range, the scale runs from $0.0001/GB to $1/GB. */
const DEFAULT_RATIO_RANGE: ScoreRange = { best: 100, worst: 1_000_000 };
/** If a policy compares prices by ratio, its preference `low_price` ignores a smaller ratio than this. */
const MIN_PREFERRED_PRICE_RATIO = 1.1;

/** This term is added on top of the others' mean, so that nodes with equal histories keep their distances and ties. */
const DEPENDABILITY = { name: "dependability", unit: "score", unknown: "reject", best: PPM, worst: 0 } as const;

export interface ScoreTerm {
  statement: ScoreTermDescription;
  values: Column;
}

function scoreTermColumn(term: TermName, policy: Policy): Rule["column"] | undefined {
  const { of } = SCORE_TERMS[term];
  if (of === "reputationPpm") return comparableReputation(policy);
  if (term === "price" && policy.scoring.internetPrice) return (table) => table.column("scored price", scoredPrice);
  if (of === "copies") return policy.spread && copiesColumn(policy.spread);
  return of === "link" ? farthestLink(policy) : standardColumn(of);
}

/**
 * Builds the score terms, such as latency or price, that have a weight. Their ranges are computed over the eligible
 * candidates or, if there are none, over those that violate a permissive policy.
 */
export function buildScoreTerms(policy: Policy, { table, job, prior: statuses, scales }: EvaluationInput): ScoreTerm[] {
  const counted = indicesWithBestStatus(statuses);
  const terms = TERM_NAMES.flatMap((name): ScoreTerm[] => {
    const weight = policy.scoring.weights[name];
    const { unit, subject } = CANDIDATE_VALUES[SCORE_TERMS[name].of];
    const values = scoreTermColumn(name, policy)?.(table, job);
    if (weight === 0 || values === undefined) return [];
    if (isComparedByRatio(name, policy, table)) {
      const ends = policy.scoring.ranges[name] ?? DEFAULT_RATIO_RANGE;
      // A neutral score would put a node without a price ahead of the dearer nodes.
      const statement = { name, unit, weight, unknown: "reject", scale: "ratio", ...ends } as const;
      return [{ values: comparedPrices(policy, table), statement }];
    }
    const range = policy.scoring.ranges[name] ?? scales?.get(name) ?? computeScoreRange(values, counted, name);
    return [{ values, statement: { name, unit, weight, unknown: policy.unknown[subject], ...range } }];
  });
  // Without any history, as in a decision of release 0.5, the tag has no effect.
  if (!policy.scoring.prefersUptime || !(scales?.has(DEPENDABILITY.name) ?? hasDependability(table))) return terms;
  const values = table.column(DEPENDABILITY.name, ({ dependabilityPpm }) => dependabilityPpm);
  return [...terms, { values, statement: { weight: weightOfMean(terms), ...DEPENDABILITY } }];
}

export function hasDependability({ candidates }: CandidateTable): boolean {
  return candidates.some(({ dependabilityPpm }) => dependabilityPpm !== undefined);
}

function weightOfMean(terms: readonly ScoreTerm[]): number {
  return terms.reduce((sum, { statement: { name, weight } }) => (name === DEPENDABILITY.name ? sum : sum + weight), 0);
}

export function computeScores(policy: Policy, terms: readonly ScoreTerm[], table: CandidateTable): Float64Array {
  const { mean, withoutBeaconPpm } = policy.scoring;
  const total = mean ? weightOfMean(terms) : 1;
  const scores = new Float64Array(table.size);
  for (const { values, statement } of terms)
    for (let i = 0; i < scores.length; i++)
      scores[i] = (scores[i] as number) + statement.weight * termScore(values[i] as number, statement);
  for (let i = 0; i < scores.length; i++) scores[i] = Math.round(((scores[i] as number) / total) * PPM);
  if (withoutBeaconPpm !== undefined) {
    table.candidates.forEach((candidate, i) => {
      if (candidate.beaconHash === undefined) scores[i] = withoutBeaconPpm;
    });
  }
  return scores;
}

/** Maps a column value to a score from 0 (at `worst`) to 1 (at `best`). */
export function termScore(value: number, { best, worst, unknown, scale }: ScoreTermDescription): number {
  if (value === UNKNOWN || best === undefined || worst === undefined) return unknown === "neutral" ? NEUTRAL_SCORE : 0;
  if (best === worst) return 1; // All candidates have the same value.
  const score =
    scale === "ratio"
      ? (logPrice(worst) - logPrice(value)) / (logPrice(worst) - logPrice(best) || 1)
      : (worst - value) / (worst - best);
  return Math.min(1, Math.max(0, score));
}

function isComparedByRatio(term: TermName, { scoring }: Policy, { inputs }: CandidateTable): boolean {
  return term === "price" && scoring.priceByRatio && scoring.weights.price > 0 && inputs.linearPrices !== true;
}

function comparedPrices({ scoring }: Policy, table: CandidateTable): Column {
  if (!scoring.unsetPriceAsHighest) return table.column("configured price", configuredPrice);
  const substitute = table.inputs.substitutePriceMicroUsdPerGb;
  return table.column(
    "configured or substitute price",
    (candidate) => configuredPrice(candidate) ?? (candidate.isDefaultPrice === true ? substitute : undefined),
  );
}

/**
 * Returns the logarithm of a price in millionths. Free traffic counts as half of the smallest possible price, and gives
 * 0. The result is rounded, because the last bit of Math.log() is not specified.
 */
function logPrice(microUsdPerGb: number): number {
  return Math.round(PPM * Math.log(Math.max(1, 2 * microUsdPerGb)));
}

export function buildPreferenceCriteria(
  policy: Policy,
  table: CandidateTable,
  job: string | undefined,
): SortCriterion[] {
  return policy.scoring.prefer.flatMap((preference): SortCriterion[] => {
    const term = TERM_NAMES.find((name) => SCORE_TERMS[name].prefer === preference) as TermName;
    if (isComparedByRatio(term, policy, table)) {
      const logs = comparedPrices(policy, table).map((price) => (price === UNKNOWN ? UNKNOWN : logPrice(price)));
      const equalWithin = logPrice(MIN_PREFERRED_PRICE_RATIO) - logPrice(1);
      return [{ name: preference, values: logs, sense: "min", equalWithin }];
    }
    const values = scoreTermColumn(term, policy)?.(table, job);
    const sense: SortCriterion["sense"] = isHigherBetter(SCORE_TERMS[term].of) ? "max" : "min";
    return values === undefined
      ? []
      : [{ name: preference, values, sense, equalWithin: SCORE_TERMS[term].minDifference }];
  });
}

function computeScoreRange(values: Column, counted: Uint32Array, term: TermName): ScoreRange | undefined {
  const bounds = boundsOf(values, counted);
  if (bounds === undefined) return undefined;
  const { min, max } = bounds;
  const width = Math.max(max - min, MIN_RANGE_WIDTH_FACTOR * SCORE_TERMS[term].minDifference);
  if (!isHigherBetter(SCORE_TERMS[term].of)) return { best: min, worst: min + width };
  const best = Math.max(max, width); // This keeps the worst end of the scale from going below 0.
  return { best, worst: best - width };
}

/**
 * Returns the column of reputations. In a young cluster all observed reputations count as unknown, because it is chance
 * which nodes get theirs first.
 */
function comparableReputation(policy: Policy): Rule["column"] {
  const column = standardColumn(reputationColumnName(policy));
  return (table, job) =>
    table.inputs.unrated === true && policy.reputation === "observed"
      ? table.column("no reputation", () => undefined)
      : column(table, job);
}

/**
 * Returns the column of each node's highest latency to any target of the link rules. It is unknown if one latency is
 * unknown.
 */
function farthestLink(policy: Policy): Rule["column"] | undefined {
  if (policy.links.length === 0) return undefined;
  return (table, job) => {
    const columns = policy.links.map((link) => linkColumn(policy, link, "latencyUs")(table, job));
    return Float64Array.from(table.candidates, (_, i) => {
      const distances = columns.map((column) => column[i] as number);
      return distances.includes(UNKNOWN) ? UNKNOWN : Math.max(...distances);
    });
  };
}
