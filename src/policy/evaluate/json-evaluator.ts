import { applyRules, knownValue, worseStatuses } from "./apply-rules.js";
import { UNKNOWN } from "./candidate-table.js";
import {
  type EvaluationInput,
  type Evaluation,
  type Evaluator,
  type PolicyIdentity,
  type CandidateReasons,
  recordableName,
} from "./evaluator.js";
import type { Policy } from "../file/policy.js";
import type { PolicyFile } from "../file/policy-file.js";
import { failoverRules, rulesOf } from "./rules.js";
import { scoresOf, type ScoreTerm, termScore, termsOf, preferencesOf } from "./scoring.js";

export class JsonEvaluator implements Evaluator {
  readonly identity: PolicyIdentity;
  readonly policy: Policy;

  constructor(readonly file: PolicyFile) {
    this.policy = file.policy;
    this.identity = { name: recordableName(file.policy.name), mode: file.policy.mode, hash: file.hash };
  }

  evaluate({ table, job, limits, prior, scales }: EvaluationInput): Evaluation {
    const { unrated = false } = table.inputs;
    const policy = unrated && this.policy.allowsUnrated ? withNeutralUnknownReputation(this.policy) : this.policy;
    const [rules, mode] =
      limits === "rank"
        ? [failoverRules(policy, unrated), "permissive" as const]
        : [rulesOf(policy, unrated), policy.mode];
    const applied = applyRules(rules, mode, table, job);
    let terms: ScoreTerm[] | undefined;
    let scores: Float64Array | undefined;
    const madeTerms = (): ScoreTerm[] =>
      (terms ??= termsOf(policy, { table, job, prior: worseStatuses(prior, applied.statuses), scales }));
    return {
      ...applied,
      equalWithinPpm: policy.scoring.equalWithinPpm,
      preferences: preferencesOf(policy, table, job),
      scoresPpm: () => (scores ??= scoresOf(policy, madeTerms(), table)),
      reasonsFor: (index): CandidateReasons => ({
        rules: applied.resultsFor(index),
        terms: madeTerms().map(({ statement, values }) => {
          const value = values[index] ?? UNKNOWN;
          return { term: statement, value: knownValue(value), score: termScore(value, statement) };
        }),
      }),
    };
  }
}

function withNeutralUnknownReputation(policy: Policy): Policy {
  return { ...policy, unknown: { ...policy.unknown, reputation: "neutral" } };
}
