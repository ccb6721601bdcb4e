/**
 * An Evaluator applies one policy to candidates. The policy is a JSON file (json-evaluator.ts) or a WebAssembly module
 * (wasm-evaluator.ts). Statuses and scores are computed for all candidates, and explanations only on request.
 */
import { sanitizeText } from "../../base/fields.js";
import type { Candidate } from "./candidate.js";
import type { CandidateTable } from "./candidate-table.js";
import type { MissingValueHandling, PolicyMode, Policy, ScoreRange } from "../file/policy.js";
import type { Unit } from "../file/values.js";

/**
 * A policy belongs to the cluster or to a spawn request. Policies are applied in this order, and decision records store
 * the index.
 */
export const POLICY_ROLES = ["cluster", "spawn"] as const;

/** A ranking sorts by this code first, and lower is better. If two policies apply, the higher code counts. */
export const STATUS_CODES = { eligible: 0, violating: 1, excluded: 2 } as const;
export type CandidateStatus = keyof typeof STATUS_CODES;
export const STATUS_NAMES = ["eligible", "violating", "excluded"] as const satisfies readonly CandidateStatus[];

/** The two `unknown-` outcomes mean that the node's value is unknown, and the policy's `unknown` setting decided. */
export const RULE_OUTCOMES = ["pass", "fail", "unknown-passes", "unknown-fails"] as const;
export type RuleOutcome = (typeof RULE_OUTCOMES)[number];

/** Describes a rule as it was applied. The description is the same for every candidate. */
export interface RuleDescription {
  /** The rule's name in the policy file, such as `max_latency_ms` or `links[0].max_latency_ms`. */
  name: string;
  unit: Unit;
  /** With `max`, the value must be at most the limit. With `min`, it must be at least the limit. */
  sense: "max" | "min";
  limit: number;
  unknown: MissingValueHandling;
}

export interface ScoreTermDescription {
  name: string;
  unit: Unit;
  weight: number;
  /** This term of the score is 1 at `best` and 0 at `worst`. Both are absent if no candidate has a known value. */
  best?: number;
  worst?: number;
  /** With `ratio`, the scale between `best` and `worst` is logarithmic. Otherwise it is linear. */
  scale?: "ratio";
  unknown: MissingValueHandling;
}

export interface RuleResult {
  rule: RuleDescription;
  value: number | undefined;
  verdict: RuleOutcome;
  /** The note adds what the value cannot say, such as the names of the missing capabilities. */
  note?: string | undefined;
}

export function isBroken({ verdict }: Pick<RuleResult, "verdict">): boolean {
  return verdict === "fail" || verdict === "unknown-fails";
}

export interface ScoreTermResult {
  term: ScoreTermDescription;
  value: number | undefined;
  /** The score is from 0 to 1, before the term's weight is applied. */
  score: number;
}

export interface CandidateReasons {
  rules: readonly RuleResult[];
  terms: readonly ScoreTermResult[];
  /** A WebAssembly policy returned these reasons for the candidate. */
  said?: readonly string[];
}

/**
 * A criterion is a sort key for candidates. With `min` the smaller value comes first, and with `max` the larger.
 * Unknown values come last.
 */
export interface SortCriterion {
  name: string;
  values: Float64Array;
  sense: "min" | "max";
  /** Values are compared in steps of this size, counted from the best value. Values in the same step are tied. */
  equalWithin: number;
}

export interface AppliedRules {
  /** Each candidate's code from STATUS_CODES, in the order of the candidate table. */
  statuses: Uint8Array;
  /** The number of rules that each candidate broke. */
  broken: Uint8Array;
  /** The map gives, for each rule name, the number of candidates that broke the rule. */
  violations: ReadonlyMap<string, number>;
  resultsFor(index: number): readonly RuleResult[];
  /**
   * Returns a copy of the candidate with the smallest change that satisfies the rule. Returns the candidate unchanged
   * if no such copy can be derived.
   */
  satisfying(rule: string, candidate: Candidate): Candidate;
}

export interface Evaluation extends AppliedRules {
  /**
   * Returns the scores as integers in millionths. They are computed on the first call, and scaled over the candidates
   * that no policy rules out.
   */
  scoresPpm(): Float64Array;
  equalWithinPpm: number;
  /** The criteria that break ties between candidates with equal scores. */
  preferences: readonly SortCriterion[];
  reasonsFor(index: number): CandidateReasons;
}

export interface PolicyIdentity {
  name: string;
  mode: PolicyMode;
  /** The SHA-256 hash of the policy file or module, in lower-case hex. */
  hash: string;
}

export type LimitMode = "hard" | "rank";

export interface EvaluationInput {
  table: CandidateTable;
  /** The workload's Nomad job ID, or undefined if it has no job yet. */
  job: string | undefined;
  /** The default is `hard`. With `rank`, most rules of a policy file only order the nodes, as in permissive mode. */
  limits?: LimitMode | undefined;
  /**
   * The candidates' statuses under the policy that was applied first. The candidates that it ruled out do not affect
   * the score ranges.
   */
  prior: Uint8Array;
  /**
   * A replay passes the recorded best and worst value of each score term. Otherwise they are computed over the
   * candidates.
   */
  scales?: ReadonlyMap<string, ScoreRange> | undefined;
}

export interface Evaluator {
  readonly identity: PolicyIdentity;
  /** The policy is undefined for a WebAssembly module, which needs no inputs beyond each node's record. */
  readonly policy: Policy | undefined;
  /** Decision records store these bytes for replays. If the file is undefined, they store only the hash. */
  readonly file: { bytes: Uint8Array } | undefined;
  /** The returned statuses reflect this policy alone, not the statuses that an earlier policy passed in `prior`. */
  evaluate(batch: EvaluationInput): Evaluation | Promise<Evaluation>;
  /** Stops the worker thread of a WebAssembly module. The code that created the evaluator must call this. */
  close?(): Promise<void>;
}

/** A decision record limits a policy name to this length. Only names in version 1 files can be longer. */
const MAX_RECORDED_NAME_LENGTH = 128;

export function shortenPolicyName(name: string): string {
  return sanitizeText(name, MAX_RECORDED_NAME_LENGTH);
}
