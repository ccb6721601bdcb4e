/**
 * Formats values, rules and problems of policies in familiar units. The sidecar, the CLI and the web UI share these
 * texts.
 */
import { type Candidate, isScoredPriceUnset } from "./evaluate/candidate.js";
import type { RuleResult, RuleDescription, ScoreTermDescription } from "./evaluate/evaluator.js";
import type { PolicyProblem } from "./file/read-fields.js";
import { UNITS_PER_DISPLAY_UNIT, type Unit } from "./file/values.js";

export function valueText(value: number | undefined, unit: Unit): string {
  if (value === undefined) return "unknown";
  const number = decimal(value / UNITS_PER_DISPLAY_UNIT[unit]);
  return {
    us: `${number} ms`,
    ppm: `${number}%`,
    microusd: `$${number}`,
    "microusd-per-gb": `$${number}/GB`,
    kbps: `${number} Mbit/s`,
    "yes-no": value === 1 ? "yes" : "no",
    score: number,
    count: number,
  }[unit];
}

/** The rules that depend on a node's price. */
const PRICE_RULES: ReadonlySet<string> = new Set(["max_price_per_gb", "budget"]);

/** Formats a candidate's value for a rule or term. A default price is shown as "not set". */
export function candidateValueText(
  { name, unit }: RuleDescription | ScoreTermDescription,
  value: number | undefined,
  of: Candidate | undefined,
): string {
  const isUnset = name === "price" ? of && isScoredPriceUnset(of) : PRICE_RULES.has(name) && of?.isDefaultPrice;
  return isUnset ? "not set" : valueText(value, unit);
}

/** Describes a broken rule, as in `max_latency_ms: 120 ms > 100 ms` or `max_jitter_ms: unknown (at most 5 ms)`. */
export function failureText({ rule, value, note }: RuleResult): string {
  if (value === undefined) return `${rule.name}: unknown (${limitText(rule)}${note === undefined ? "" : `; ${note}`})`;
  if (rule.unit === "yes-no") return `${rule.name}: ${note ?? valueText(value, rule.unit)}`;
  if (note !== undefined) return `${rule.name}: ${note}`;
  if (rule.name === "anti_affinity")
    return `${rule.name}: conflicts with ${value} running ${value === 1 ? "workload" : "workloads"}`;
  return `${rule.name}: ${valueText(value, rule.unit)} ${rule.sense === "max" ? ">" : "<"} ${valueText(rule.limit, rule.unit)}`;
}

export function limitText({ unit, sense, limit }: RuleDescription): string {
  return unit === "yes-no"
    ? `must be ${valueText(limit, unit)}`
    : `${sense === "max" ? "at most" : "at least"} ${valueText(limit, unit)}`;
}

export function problemText({ path, message }: PolicyProblem): string {
  return path === "" ? `the file ${message}` : `${path}: ${message}`;
}

/** Formats a number with at most six decimals and without trailing zeros. */
function decimal(value: number): string {
  return String(Number(value.toFixed(6)));
}
