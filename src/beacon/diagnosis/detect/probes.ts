/** Defines the regular probes as the detectors see them, and the windows and the search that they share. Pure. */
import type { DiscardedProbe, LostProbe, ReceivedProbe } from "../../quality/statistics.js";

/**
 * The detectors see one entry per probe, without duplicate replies. A lost probe has `isLate` if its reply came after
 * the timeout.
 */
export type CountedProbe = ReceivedProbe | DiscardedProbe | (LostProbe & { isLate?: true });

/** With fewer probes, one odd probe is more than 5 % of the sample, so the detectors wait. */
export const MIN_PROBES = 20;
/**
 * The detectors judge a link by the probes of this window. It is short enough that a slow link is reported within half
 * a minute, including the time to publish and read the record.
 */
const RECENT_WINDOW_MS = 24_000;

export function isLost({ outcome }: CountedProbe): boolean {
  return outcome === "lost";
}

export function hasRtt(probe: CountedProbe): probe is ReceivedProbe {
  return probe.outcome === "received";
}

/** Returns whether most of the newest round-trip times are exact. A single one of the other kind changes nothing. */
export function areTimesExact(probes: readonly CountedProbe[]): boolean {
  const newest = recentReplies(probes);
  return newest.filter(({ isExact }) => isExact).length * 2 > newest.length;
}

/** Leaves out the times that are not of the link's present kind, because exact and inexact ones are not comparable. */
export function withOneKindOfTime(probes: readonly CountedProbe[]): readonly CountedProbe[] {
  const isExact = areTimesExact(probes) || undefined;
  const isComparable = (probe: CountedProbe): boolean => !hasRtt(probe) || probe.isExact === isExact;
  return probes.every(isComparable) ? probes : probes.filter(isComparable);
}

/** Returns the number of probes in the recent window, but at least MIN_PROBES. */
export function recentProbeCount(probes: readonly CountedProbe[]): number {
  const fromMs = (probes.at(-1)?.sentAtMs ?? 0) - RECENT_WINDOW_MS;
  return Math.max(MIN_PROBES, probes.length - 1 - probes.findLastIndex(({ sentAtMs }) => sentAtMs <= fromMs));
}

export function recentReplies(probes: readonly CountedProbe[]): ReceivedProbe[] {
  const count = recentProbeCount(probes);
  const newest = probes.slice(-count).filter(hasRtt);
  return newest.length === count ? newest : probes.filter(hasRtt).slice(-count);
}

/**
 * Runs a CUSUM backwards from the newest probe. Returns the probes since the likeliest change point and their total
 * weight.
 */
export function findChangePoint<P>(
  probes: readonly P[],
  weightOf: (probe: P, i: number) => number,
): { since: readonly P[]; sum: number } {
  let sum = 0;
  let maxSum = 0;
  let start = probes.length;
  for (let i = probes.length - 1; i >= 0; i -= 1) {
    sum += weightOf(probes[i] as P, i);
    if (sum > maxSum) {
      maxSum = sum;
      start = i;
    }
  }
  return { since: probes.slice(start), sum: maxSum };
}
