/**
 * Distinguishes loss on some of several parallel paths (ECMP, a bond) from loss on all of them. The functions are pure.
 *
 * A switch chooses the path by the ports, so a bad path keeps losing the probes of the same flows. The even rounds
 * select the suspect flows, and the odd rounds test them with a binomial tail. If all flows lose equally, the odd
 * rounds' losses hit the suspects only by chance.
 */
import { binomialTail } from "../../../beacon/quality/binomial.js";

export interface BadPaths {
  /** The share of the flows that is affected. */
  shareRatio: number;
  /** The loss ratio on the affected flows. */
  lossRatio: number;
}

const MAX_P_VALUE = 1e-4;

/**
 * Returns undefined unless the loss is concentrated on some flows (source ports). `rounds[i][flow]` says whether the
 * i-th probe on that flow got a reply.
 */
export function findBadPaths(rounds: readonly (readonly boolean[])[]): BadPaths | undefined {
  const flows = rounds[0]?.length ?? 0;
  const lossesIn = (parity: number): number[] =>
    Array.from({ length: flows }, (_, flow) => rounds.filter((round, i) => i % 2 === parity && !round[flow]).length);
  const [naming, testing] = [lossesIn(0), lossesIn(1)];
  const mean = sum(naming) / flows;
  const onSuspects = testing.filter((_, flow) => (naming[flow] ?? 0) > mean);
  if (binomialTail(sum(onSuspects), sum(testing), onSuspects.length / flows) > MAX_P_VALUE) return undefined;
  const lossRatio = sum(onSuspects) / (onSuspects.length * Math.floor(rounds.length / 2));
  // The suspect flows are only a sample of the bad ones, so the share of bad flows is estimated from the total loss.
  const shareRatio = (sum(naming) + sum(testing)) / (rounds.length * flows * lossRatio);
  return { shareRatio: Math.min(1, shareRatio), lossRatio };
}

function sum(counts: readonly number[]): number {
  return counts.reduce((total, count) => total + count, 0);
}
