/**
 * Tracks, for each node, a better node under the policy's `rebalance` settings, and for how long it has been better
 * without interruption. A node is better if it scores at least `min_gain` higher and, if `min_saving_usd` is set, saves
 * that much. It stays the target for as long as it is better, even if a third node is better still. An unknown value is
 * never a reason to move. move-rules.ts decides whether a workload moves.
 */
import { type Candidate, isVerifiedAndUp, scoredPrice } from "../../../policy/evaluate/candidate.js";
import type { Decision } from "../../../policy/decide.js";
import { STATUS_CODES } from "../../../policy/evaluate/evaluator.js";
import type { Rebalance } from "../../../policy/file/policy.js";

export interface RebalanceTarget {
  to: string;
  /** The gain is the difference between the two nodes' scores, from 0 to 1. */
  gain: number;
  /** The move saves this much on the policy's expected traffic. Absent if the policy requires no saving. */
  savingUsd?: number;
  /** The target has been better for this long without interruption. */
  heldForMs: number;
  rebalance: Rebalance;
}

type Improvement = Pick<RebalanceTarget, "gain" | "savingUsd">;

/**
 * Tracks which nodes are better than others under one combination of cluster policy and spawn policy. The policy that
 * scores the nodes supplies the `rebalance` settings.
 */
export class RebalanceTargets {
  readonly #targets = new Map<string, RebalanceTarget & { sinceMs: number }>();
  #updatedAtMs = -Infinity;

  /**
   * Records a new ranking of the nodes. If the last update is more than `maxGapMs` ago, each better node is timed from
   * 0 again, because nothing is known about the time in between. A node in `warned` has a recent network fault and is
   * never a target.
   */
  update(
    decision: Decision,
    { monoMs, maxGapMs, warned }: { monoMs: number; maxGapMs: number; warned?: ReadonlyMap<string, string> },
  ): void {
    if (monoMs - this.#updatedAtMs > maxGapMs) this.#targets.clear();
    this.#updatedAtMs = monoMs;
    const rebalance = decision.applied.at(-1)?.evaluator.policy?.rebalance;
    if (rebalance === undefined) return;
    const { candidates } = decision.table;
    const isGood = (index: number) => warned?.has((candidates[index] as Candidate).node) !== true;
    const first = decision.ranking.best(1 + (warned?.size ?? 0)).find(isGood);
    for (const [from, { node }] of candidates.entries()) {
      const held = this.#targets.get(node);
      const still = held === undefined ? undefined : decision.indexOf(held.to);
      const kept =
        still === undefined || !isGood(still) ? undefined : computeMoveImprovement(decision, rebalance, from, still);
      const to = kept === undefined ? first : still;
      const found =
        kept ?? (first === undefined ? undefined : computeMoveImprovement(decision, rebalance, from, first));
      if (found === undefined || to === undefined) this.#targets.delete(node);
      else {
        const sinceMs = kept === undefined ? monoMs : (held?.sinceMs ?? monoMs);
        this.#targets.set(node, {
          ...found,
          to: (candidates[to] as Candidate).node,
          sinceMs,
          heldForMs: monoMs - sinceMs,
          rebalance,
        });
      }
    }
  }

  /** Returns the node to move to, or undefined if none has been better for the policy's `hold_s`. */
  targetFor(node: string): RebalanceTarget | undefined {
    const held = this.#targets.get(node);
    return held === undefined || held.heldForMs < held.rebalance.holdMs ? undefined : held;
  }
}

/**
 * A target is found once for all workloads of a policy. This function checks it against the decision for one workload's
 * move, which prices the workload's measured traffic. If `from` was no candidate there, the target must rank first.
 */
export function isBetterForTraffic(decision: Decision, from: string, { to, rebalance }: RebalanceTarget): boolean {
  if (decision.request.traffic === undefined) return true;
  const [fromIndex, toIndex] = [decision.indexOf(from), decision.indexOf(to)];
  if (fromIndex === undefined || toIndex === undefined) return decision.placeOf(to) === 1;
  return computeMoveImprovement(decision, rebalance, fromIndex, toIndex) !== undefined;
}

function computeMoveImprovement(
  { table, ranking, applied }: Decision,
  { minGainPpm, minSaving }: Rebalance,
  from: number,
  to: number,
): Improvement | undefined {
  const [a, b] = [table.candidates[from] as Candidate, table.candidates[to] as Candidate];
  const statuses = [ranking.statuses[from] as number, ranking.statuses[to] as number] as const;
  if (from === to || statuses[0] === STATUS_CODES.excluded || statuses[1] > statuses[0]) return undefined;
  const gainPpm = ranking.scorePpm(to) - ranking.scorePpm(from);
  if (gainPpm <= 0 || gainPpm < minGainPpm || ![a, b].every(isVerifiedAndUp)) return undefined;
  const terms = [from, to].flatMap((index) => applied.at(-1)?.evaluation.reasonsFor(index).terms ?? []);
  if (terms.some(({ value }) => value === undefined)) return undefined;
  if (minSaving === undefined) return { gain: gainPpm / 1_000_000 };
  const [fromPrice, toPrice] = [a, b].map(scoredPrice);
  if (fromPrice === undefined || toPrice === undefined) return undefined;
  const savingMicroUsd = (fromPrice - toPrice) * minSaving.expectedGb;
  return savingMicroUsd < minSaving.microUsd
    ? undefined
    : { gain: gainPpm / 1_000_000, savingUsd: savingMicroUsd / 1_000_000 };
}
