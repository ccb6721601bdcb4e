/**
 * An Evaluator judges candidates by one policy, which is a JSON file (json-evaluator.ts) or a WebAssembly module
 * (wasm-evaluator.ts). Verdicts and scores are made for all candidates, reasons only for those that are asked for.
 */
import { recordable } from "../../beacon/records/fields.js";
import type { Candidate } from "./candidate.js";
import type { CandidateTable } from "./candidate-table.js";
import type { Handling, Mode, Policy, Range } from "../file/policy.js";
import type { Unit } from "../file/values.js";

/** Whose a policy is, in the order in which they are applied. Decision records contain the position. */
export const ROLES = ["cluster", "spawn"] as const;

/** A smaller number is better. Rankings order by it first. Of two policies, the larger number counts. */
export const STATUS = { eligible: 0, violating: 1, excluded: 2 } as const;
export type Status = keyof typeof STATUS;
export const STATUS_NAMES = ["eligible", "violating", "excluded"] as const satisfies readonly Status[];

/** `unknown-*`: the value is unknown, and the policy defines what that means. */
export const VERDICTS = ["pass", "fail", "unknown-passes", "unknown-fails"] as const;
export type Verdict = (typeof VERDICTS)[number];

/** A rule as it was applied: the same for every candidate. */
export interface RuleStatement {
  /** Its name in the policy file: `max_latency_ms`, `links[0].max_latency_ms`. */
  name: string;
  unit: Unit;
  /** `max`: the value must be at most the limit. `min`: at least. */
  sense: "max" | "min";
  limit: number;
  unknown: Handling;
}

export interface TermStatement {
  name: string;
  unit: Unit;
  weight: number;
  /** The values that score 1 and 0; absent if no candidate has a known value. */
  best?: number;
  worst?: number;
  unknown: Handling;
}

export interface RuleResult {
  rule: RuleStatement;
  value: number | undefined;
  verdict: Verdict;
  /** What the number does not tell, such as the missing capabilities. */
  note?: string | undefined;
}

export function isBroken({ verdict }: Pick<RuleResult, "verdict">): boolean {
  return verdict === "fail" || verdict === "unknown-fails";
}

export interface TermResult {
  term: TermStatement;
  value: number | undefined;
  /** 0 to 1, before the weight. */
  score: number;
}

export interface Reasons {
  rules: readonly RuleResult[];
  terms: readonly TermResult[];
  /** Texts from a policy module. */
  said?: readonly string[];
}

/** Orders candidates: the smaller value first for `min`, the larger for `max`. Unknown values come last. */
export interface Criterion {
  name: string;
  values: Float64Array;
  sense: "min" | "max";
  /** Values within this of the best one are equal. */
  equalWithin: number;
}

export interface AppliedRules {
  /** STATUS codes, in the order of the table. */
  statuses: Uint8Array;
  /** How many rules each candidate broke. */
  broken: Uint8Array;
  /** How many candidates broke each rule, by its name. */
  violations: ReadonlyMap<string, number>;
  resultsFor(index: number): readonly RuleResult[];
  /** The candidate as it would just satisfy the rule. The same one if nobody can tell. */
  met(rule: string, candidate: Candidate): Candidate;
}

export interface Evaluation extends AppliedRules {
  /** Whole millionths. Computed at the first call, over the candidates that `prior` and the statuses leave. */
  scoresPpm(): Float64Array;
  equalWithinPpm: number;
  /** For candidates with equal scores. */
  preferences: readonly Criterion[];
  reasonsFor(index: number): Reasons;
}

export interface PolicyIdentity {
  name: string;
  mode: Mode;
  /** Of the file or module, lower-case hex SHA-256. */
  hash: string;
}

export type Limits = "hard" | "rank";

export interface Batch {
  table: CandidateTable;
  /** The workload's own job; undefined if it has none yet. */
  job: string | undefined;
  /** `rank`: most rules of a policy file only order the nodes, as in permissive mode. Default: `hard`. */
  limits?: Limits | undefined;
  /** The statuses by the other policy. Scales are made over the candidates that are left. */
  prior: Uint8Array;
  /** Scales by term, in a replay. Otherwise they are made over the candidates. */
  scales?: ReadonlyMap<string, Range> | undefined;
}

export interface Evaluator {
  readonly identity: PolicyIdentity;
  /** Undefined for a module, which needs nothing beyond each node's record. */
  readonly policy: Policy | undefined;
  /** Decision records contain these bytes, so that they can be replayed. Undefined: they contain only the hash. */
  readonly file: { bytes: Uint8Array } | undefined;
  /** Returns the statuses by this policy alone. */
  evaluate(batch: Batch): Evaluation | Promise<Evaluation>;
  /** Ends the worker of a module. The creator must call this. */
  close?(): Promise<void>;
}

/** Longest policy name that a decision record can have. Version 2 allows only shorter ones. */
const MAX_NAME = 128;

export function recordableName(name: string): string {
  return recordable(name, MAX_NAME);
}
