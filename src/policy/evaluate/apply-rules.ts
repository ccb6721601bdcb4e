/**
 * Applies rules to a candidate table, column by column. Detailed results are built only for the candidates that a
 * caller requests.
 */
import type { Candidate } from "./candidate.js";
import { type CandidateTable, type Column, UNKNOWN } from "./candidate-table.js";
import { type AppliedRules, type RuleResult, type RuleDescription, STATUS_CODES } from "./evaluator.js";
import type { PolicyMode } from "../file/policy.js";
import type { Rule } from "./rules.js";

export function applyRules(
  rules: readonly Rule[],
  mode: PolicyMode,
  table: CandidateTable,
  job: string | undefined,
): AppliedRules {
  const applied = rules.map((rule) => ({ rule, values: rule.column(table, job) }));
  const statuses = new Uint8Array(table.size);
  const broken = new Uint8Array(table.size);
  const violations = new Map<string, number>();
  for (const { rule, values } of applied) {
    const status = rule.hard === true || mode === "enforce" ? STATUS_CODES.excluded : STATUS_CODES.violating;
    violations.set(rule.statement.name, markViolations(rule, values, { statuses, broken }, status));
  }
  return {
    statuses,
    broken,
    violations,
    resultsFor: (index) =>
      applied.map(({ rule, values }) =>
        buildRuleResult(rule, values[index] ?? UNKNOWN, table.candidates[index] as Candidate, index),
      ),
    satisfying: (name, candidate) =>
      rules.find(({ statement }) => statement.name === name)?.satisfying?.(candidate, table, job) ?? candidate,
  };
}

/**
 * Combines the candidates' statuses under two policies. Both policies apply, so each candidate gets its worse status.
 */
export function worseStatuses(a: Uint8Array, b: Uint8Array): Uint8Array {
  const worse = new Uint8Array(a.length);
  for (let i = 0; i < a.length; i++) worse[i] = Math.max(a[i] as number, b[i] as number);
  return worse;
}

/**
 * Returns the indices of the eligible candidates. If there are none, it returns those that violate a permissive policy.
 */
export function indicesWithBestStatus(statuses: Uint8Array): Uint32Array {
  const status = statuses.includes(STATUS_CODES.eligible) ? STATUS_CODES.eligible : STATUS_CODES.violating;
  const indices = new Uint32Array(statuses.length);
  let count = 0;
  for (let i = 0; i < statuses.length; i++) {
    indices[count] = i;
    count += Number(statuses[i] === status);
  }
  return indices.subarray(0, count);
}

/** Returns the minimum and maximum of the values at the indices `counted`, or undefined if all are unknown. */
export function boundsOf(values: Column, counted: Uint32Array): { min: number; max: number } | undefined {
  let min = Infinity;
  let max = -Infinity;
  for (let i = 0; i < counted.length; i++) {
    const value = values[counted[i] as number] as number;
    if (value < 0) continue;
    if (value < min) min = value;
    if (value > max) max = value;
  }
  return min > max ? undefined : { min, max };
}

export function undefinedIfUnknown(column: number): number | undefined {
  return column === UNKNOWN ? undefined : column;
}

function markViolations(
  { statement }: Rule,
  values: Column,
  { statuses, broken }: Pick<AppliedRules, "statuses" | "broken">,
  status: number,
): number {
  let count = 0;
  for (let i = 0; i < values.length; i++) {
    if (!breaksRule(statement, values[i] as number)) continue;
    count += 1;
    broken[i] = (broken[i] as number) + 1;
    if ((statuses[i] as number) < status) statuses[i] = status;
  }
  return count;
}

function breaksRule({ sense, limit, unknown }: RuleDescription, column: number): boolean {
  if (column === UNKNOWN) return unknown === "reject";
  return sense === "max" ? column > limit : column < limit;
}

function buildRuleResult({ statement, note }: Rule, column: number, candidate: Candidate, index: number): RuleResult {
  const isBroken = breaksRule(statement, column);
  const value = undefinedIfUnknown(column);
  const verdicts = value === undefined ? (["unknown-passes", "unknown-fails"] as const) : (["pass", "fail"] as const);
  return {
    rule: statement,
    value,
    verdict: verdicts[Number(isBroken) as 0 | 1],
    note: isBroken ? note?.(candidate, index) : undefined,
  };
}
