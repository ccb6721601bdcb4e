/**
 * Which nodes break a policy, and for how long without interruption. Only known values count. If a value is unknown, or
 * the node has no verified record at the moment, the node may not be chosen, but what runs there stays. Rules about
 * further copies do not count either. Whether a workload moves is decided in move-rules.ts.
 */
import { isRejected } from "../../../beacon/trust/node-view.js";
import { type Candidate, isVerifiedAndUp } from "../../../policy/evaluate/candidate.js";
import type { Decision, Role } from "../../../policy/decide.js";
import { ROLES, type RuleResult, STATUS } from "../../../policy/evaluate/evaluator.js";
import { DEFAULT_GRACE_MS } from "../../../policy/file/policy.js";
import { kindOf, ONLY_FOR_NEW, type RuleKind } from "../../../policy/evaluate/rules.js";
import { failureText } from "../../../policy/wording.js";

export interface PolicyBreak {
  broken: readonly string[];
  brokenForMs: number;
}

const TRUST_RULES: ReadonlySet<RuleKind> = new Set<RuleKind>(["verified_only", "not_rejected"]);

/** For one set of policies: the cluster's and that of a request. */
export class PolicyBreaks {
  readonly #breaks = new Map<string, { sinceMs: number; graceMs: number; broken: readonly string[] }>();
  /** By node: when it was last excluded. */
  readonly #excludedAtMs = new Map<string, number>();
  #updatedAtMs = -Infinity;
  #longestGraceMs = 0;

  /**
   * If the last update is longer ago than `maxGapMs`, nothing is known of the time in between, and every grace begins
   * anew.
   */
  update(decision: Decision, { monoMs, maxGapMs }: { monoMs: number; maxGapMs: number }): void {
    if (monoMs - this.#updatedAtMs > maxGapMs) this.#breaks.clear();
    this.#updatedAtMs = monoMs;
    this.#longestGraceMs = Math.max(...decision.applied.map(graceOf));
    const seen = new Set<string>();
    for (const [index, { node }] of decision.table.candidates.entries()) {
      if (decision.ranking.statuses[index] === STATUS.excluded) this.#excludedAtMs.set(node, monoMs);
      for (const { role, broken, graceMs } of brokenAt(decision, index)) {
        const key = `${role} ${node}`;
        seen.add(key);
        this.#breaks.set(key, { sinceMs: this.#breaks.get(key)?.sinceMs ?? monoMs, graceMs, broken });
      }
    }
    for (const key of this.#breaks.keys()) if (!seen.has(key)) this.#breaks.delete(key);
  }

  /** Undefined: the node satisfies the policies, or has not broken one for longer than the grace. */
  of(node: string): PolicyBreak | undefined {
    for (const role of ROLES) {
      const found = this.#breaks.get(`${role} ${node}`);
      if (found === undefined) continue;
      const brokenForMs = this.#updatedAtMs - found.sinceMs;
      if (brokenForMs > found.graceMs) return { broken: found.broken, brokenForMs };
    }
    return undefined;
  }

  /**
   * Whether it could have been chosen during the whole grace. A workload does not move to a node that comes and goes.
   */
  isSteady(node: string): boolean {
    return this.#updatedAtMs - (this.#excludedAtMs.get(node) ?? -Infinity) > this.#longestGraceMs;
  }
}

function graceOf({ evaluator }: Decision["applied"][number]): number {
  return evaluator.policy?.graceMs ?? DEFAULT_GRACE_MS;
}

function brokenAt(decision: Decision, index: number): { role: Role; graceMs: number; broken: string[] }[] {
  const candidate = decision.table.candidates[index] as Candidate;
  const isKnown = isVerifiedAndUp(candidate); // a sidecar that does not answer moves nothing
  const hasRejectedKey = isRejected(candidate.trust) && candidate.trust !== "unverified";
  if (!isKnown && !hasRejectedKey) return [];
  return decision.applied.flatMap((applied) => {
    const { role, evaluator, evaluation } = applied;
    if (evaluator.identity.mode !== "enforce" || evaluation.statuses[index] !== STATUS.excluded) return [];
    const results = evaluation.resultsFor(index).filter((result) => counts(result, isKnown));
    const broken = results.map(failureText);
    return broken.length === 0 ? [] : [{ role, graceMs: graceOf(applied), broken }];
  });
}

/** If the node's key is rejected, none of its other values is known. */
function counts({ rule, verdict }: RuleResult, isKnown: boolean): boolean {
  const kind = kindOf(rule.name);
  return verdict === "fail" && !ONLY_FOR_NEW.has(kind) && (isKnown || TRUST_RULES.has(kind));
}
