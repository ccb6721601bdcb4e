/**
 * For each node, a better one by the policy's `rebalance`, and for how long without interruption: it scores higher by
 * `min_gain` or more, and if `min_saving_usd` is set, it costs less by that much. A better node stays the one to move
 * to as long as it is better, also if a third one is better still. An unknown value is never a reason to move. Whether
 * a workload moves is decided in move-rules.ts.
 */
import { type Candidate, isVerifiedAndUp } from "../../../policy/evaluate/candidate.js";
import type { Decision } from "../../../policy/decide.js";
import { STATUS } from "../../../policy/evaluate/evaluator.js";
import type { Rebalance } from "../../../policy/file/policy.js";

export interface PolicyGain {
  to: string;
  /** Difference of the scores, 0 to 1. */
  gain: number;
  /** For the policy's expected traffic; absent if the policy asks for no saving. */
  savingUsd?: number;
  heldForMs: number;
  rebalance: Rebalance;
}

type Better = Pick<PolicyGain, "gain" | "savingUsd">;

/** For one set of policies. The one that gives the score decides. */
export class PolicyGains {
  readonly #held = new Map<string, PolicyGain & { sinceMs: number }>();
  #updatedAtMs = -Infinity;

  /**
   * If the last update is longer ago than `maxGapMs`, nothing is known of the time in between, and every time begins
   * anew. `warned`: hosts that the page warns of. None of them is better.
   */
  update(
    decision: Decision,
    { monoMs, maxGapMs, warned }: { monoMs: number; maxGapMs: number; warned?: ReadonlyMap<string, string> },
  ): void {
    if (monoMs - this.#updatedAtMs > maxGapMs) this.#held.clear();
    this.#updatedAtMs = monoMs;
    const rebalance = decision.applied.at(-1)?.evaluator.policy?.rebalance;
    if (rebalance === undefined) return;
    const { candidates } = decision.table;
    const isGood = (index: number) => warned?.has((candidates[index] as Candidate).node) !== true;
    const first = decision.ranking.best(1 + (warned?.size ?? 0)).find(isGood);
    for (const [from, { node }] of candidates.entries()) {
      const held = this.#held.get(node);
      const still = held === undefined ? undefined : decision.indexOf(held.to);
      const kept = still === undefined || !isGood(still) ? undefined : better(decision, rebalance, from, still);
      const to = kept === undefined ? first : still;
      const found = kept ?? (first === undefined ? undefined : better(decision, rebalance, from, first));
      if (found === undefined || to === undefined) this.#held.delete(node);
      else {
        const sinceMs = kept === undefined ? monoMs : (held?.sinceMs ?? monoMs);
        this.#held.set(node, {
          ...found,
          to: (candidates[to] as Candidate).node,
          sinceMs,
          heldForMs: monoMs - sinceMs,
          rebalance,
        });
      }
    }
  }

  /** Undefined: no node has been better for `hold_s`. */
  of(node: string): PolicyGain | undefined {
    const held = this.#held.get(node);
    return held === undefined || held.heldForMs < held.rebalance.holdMs ? undefined : held;
  }
}

function better(
  { table, ranking, applied }: Decision,
  { minGainPpm, minSaving }: Rebalance,
  from: number,
  to: number,
): Better | undefined {
  const [a, b] = [table.candidates[from] as Candidate, table.candidates[to] as Candidate];
  const statuses = [ranking.statuses[from] as number, ranking.statuses[to] as number] as const;
  if (from === to || statuses[0] === STATUS.excluded || statuses[1] > statuses[0]) return undefined;
  const gainPpm = ranking.scorePpm(to) - ranking.scorePpm(from);
  if (gainPpm <= 0 || gainPpm < minGainPpm || ![a, b].every(isVerifiedAndUp)) return undefined;
  if (
    [from, to].some((index) =>
      applied
        .at(-1)
        ?.evaluation.reasonsFor(index)
        .terms.some(({ value }) => value === undefined),
    )
  )
    return undefined;
  if (minSaving === undefined) return { gain: gainPpm / 1_000_000 };
  if (a.priceMicroUsdPerGb === undefined || b.priceMicroUsdPerGb === undefined) return undefined;
  const savingMicroUsd = (a.priceMicroUsdPerGb - b.priceMicroUsdPerGb) * minSaving.expectedGb;
  return savingMicroUsd < minSaving.microUsd
    ? undefined
    : { gain: gainPpm / 1_000_000, savingUsd: savingMicroUsd / 1_000_000 };
}
