/**
 * Tracks which nodes violate a policy, and for how long without interruption. Only known values count: a node with an
 * unknown value or without a verified record gets no new work, but keeps what it runs. Rules that apply only to new
 * workloads do not count either. move-rules.ts decides whether a workload moves.
 */
import { isRejected } from "../../../beacon/trust/node-view.js";
import { type Candidate, isVerifiedAndUp } from "../../../policy/evaluate/candidate.js";
import type { Decision, PolicyRole } from "../../../policy/decide.js";
import { POLICY_ROLES, type RuleResult, STATUS_CODES } from "../../../policy/evaluate/evaluator.js";
import { DEFAULT_GRACE_MS } from "../../../policy/file/policy.js";
import { ruleKindOf, NEW_WORKLOAD_RULES, type RuleKind } from "../../../policy/evaluate/rules.js";
import { failureText } from "../../../policy/wording.js";

export interface PolicyViolation {
  /** Each sentence describes one rule that the node violates. */
  broken: readonly string[];
  brokenForMs: number;
}

const TRUST_RULES: ReadonlySet<RuleKind> = new Set<RuleKind>(["verified_only", "not_rejected"]);

/** Tracks the violations of one pair of policies: the cluster's and a request's. */
export class PolicyViolations {
  readonly #violations = new Map<string, { sinceMs: number; graceMs: number; broken: readonly string[] }>();
  /** The monotonic time at which a policy last excluded each node, by name. */
  readonly #excludedAtMs = new Map<string, number>();
  #updatedAtMs = -Infinity;
  #longestGraceMs = 0;

  /**
   * Records a new ranking of the nodes. If the last update is more than `maxGapMs` ago, every violation is timed from 0
   * again, because nothing is known about the time in between.
   */
  update(decision: Decision, { monoMs, maxGapMs }: { monoMs: number; maxGapMs: number }): void {
    if (monoMs - this.#updatedAtMs > maxGapMs) this.#violations.clear();
    this.#updatedAtMs = monoMs;
    this.#longestGraceMs = Math.max(...decision.applied.map(gracePeriodMs));
    const seen = new Set<string>();
    for (const [index, { node }] of decision.table.candidates.entries()) {
      if (decision.ranking.statuses[index] === STATUS_CODES.excluded) this.#excludedAtMs.set(node, monoMs);
      for (const { role, broken, graceMs } of findCandidateViolations(decision, index)) {
        const key = `${role} ${node}`;
        seen.add(key);
        this.#violations.set(key, { sinceMs: this.#violations.get(key)?.sinceMs ?? monoMs, graceMs, broken });
      }
    }
    for (const key of this.#violations.keys()) if (!seen.has(key)) this.#violations.delete(key);
  }

  /** Returns the node's violation, or undefined if it has none that has outlasted the grace period. */
  violationOf(node: string): PolicyViolation | undefined {
    for (const role of POLICY_ROLES) {
      const found = this.#violations.get(`${role} ${node}`);
      if (found === undefined) continue;
      const brokenForMs = this.#updatedAtMs - found.sinceMs;
      if (brokenForMs > found.graceMs) return { broken: found.broken, brokenForMs };
    }
    return undefined;
  }

  /**
   * Returns true if no policy has excluded the node for a whole grace period. Workloads do not move to a flapping node.
   */
  isStableTarget(node: string): boolean {
    return this.#updatedAtMs - (this.#excludedAtMs.get(node) ?? -Infinity) > this.#longestGraceMs;
  }
}

function gracePeriodMs({ evaluator }: Decision["applied"][number]): number {
  return evaluator.policy?.graceMs ?? DEFAULT_GRACE_MS;
}

function findCandidateViolations(
  decision: Decision,
  index: number,
): { role: PolicyRole; graceMs: number; broken: string[] }[] {
  const candidate = decision.table.candidates[index] as Candidate;
  const isKnown = isVerifiedAndUp(candidate); // An unresponsive sidecar must not cause a move.
  const hasRejectedKey = isRejected(candidate.trust) && candidate.trust !== "unverified";
  if (!isKnown && !hasRejectedKey) return [];
  return decision.applied.flatMap((applied) => {
    const { role, evaluator, evaluation } = applied;
    if (evaluator.identity.mode !== "enforce" || evaluation.statuses[index] !== STATUS_CODES.excluded) return [];
    const results = evaluation.resultsFor(index).filter((result) => isReasonToMove(result, isKnown));
    const broken = results.map(failureText);
    return broken.length === 0 ? [] : [{ role, graceMs: gracePeriodMs(applied), broken }];
  });
}

/**
 * Returns true if this failed rule is a reason to move. For a node with a rejected key, only the trust rules are known.
 */
function isReasonToMove({ rule, verdict }: RuleResult, isKnown: boolean): boolean {
  const kind = ruleKindOf(rule.name);
  return verdict === "fail" && !NEW_WORKLOAD_RULES.has(kind) && (isKnown || TRUST_RULES.has(kind));
}
