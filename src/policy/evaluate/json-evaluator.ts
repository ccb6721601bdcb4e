import { applyRules, undefinedIfUnknown, worseStatuses } from "./apply-rules.js";
import { UNKNOWN } from "./candidate-table.js";
import {
  type EvaluationInput,
  type Evaluation,
  type Evaluator,
  type PolicyIdentity,
  type CandidateReasons,
  shortenPolicyName,
} from "./evaluator.js";
import type { Policy } from "../file/policy.js";
import type { PolicyFile } from "../file/policy-file.js";
import { failoverRules, buildRules } from "./rules.js";
import { computeScores, type ScoreTerm, termScore, buildScoreTerms, buildPreferenceCriteria } from "./scoring.js";

export class JsonEvaluator implements Evaluator {
  readonly identity: PolicyIdentity;
  readonly policy: Policy;

  constructor(readonly file: PolicyFile) {
    this.policy = file.policy;
    this.identity = { name: shortenPolicyName(file.policy.name), mode: file.policy.mode, hash: file.hash };
  }

  evaluate({ table, job, limits, prior, scales }: EvaluationInput): Evaluation {
    const { unrated = false } = table.inputs;
    const policy = unrated && this.policy.allowsUnrated ? withNeutralUnknownReputation(this.policy) : this.policy;
    const [rules, mode] =
      limits === "rank"
        ? [failoverRules(policy, unrated), "permissive" as const]
        : [buildRules(policy, unrated), policy.mode];
    const applied = applyRules(rules, mode, table, job);
    let terms: ScoreTerm[] | undefined;
    let scores: Float64Array | undefined;
    const madeTerms = (): ScoreTerm[] =>
      (terms ??= buildScoreTerms(policy, { table, job, prior: worseStatuses(prior, applied.statuses), scales }));
    return {
      ...applied,
      equalWithinPpm: policy.scoring.equalWithinPpm,
      preferences: buildPreferenceCriteria(policy, table, job),
      scoresPpm: () => (scores ??= computeScores(policy, madeTerms(), table)),
      reasonsFor: (index): CandidateReasons => ({
        rules: applied.resultsFor(index),
        terms: madeTerms().map(({ statement, values }) => {
          const value = values[index] ?? UNKNOWN;
          return { term: statement, value: undefinedIfUnknown(value), score: termScore(value, statement) };
        }),
      }),
    };
  }
}

function withNeutralUnknownReputation(policy: Policy): Policy {
  return { ...policy, unknown: { ...policy.unknown, reputation: "neutral" } };
}
