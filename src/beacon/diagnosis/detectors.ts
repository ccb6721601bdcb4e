/**
 * Detects outages, loss, interruptions and delays in the newest regular probes of one link, and when each of them
 * ended. fault-log.ts keeps the results, and docs/explain/faults.md lists the thresholds. Pure.
 */
import { type DiscardedProbe, type LostProbe, median, percentile, type ReceivedProbe } from "../quality/statistics.js";
import type { LinkFault } from "../records/record.js";
import { isSlow } from "./link-issue.js";

/**
 * The detectors see one entry per probe, without duplicate replies. A lost probe has `isLate` if its reply came after
 * the timeout.
 */
export type CountedProbe = ReceivedProbe | DiscardedProbe | (LostProbe & { isLate?: true });

/** The detectors need at least this many probes. */
export const MIN_PROBES = 20;
/**
 * The detectors judge a link by the probes of this window. It is short enough that a slow link is reported within half
 * a minute, including the time to publish and read the record.
 */
const RECENT_WINDOW_MS = 24_000;
/** An outage needs both this time and this many probes without a reply. A sidecar restarts faster than that. */
const MIN_OUTAGE_MS = 12_000;
const MIN_OUTAGE_PROBES = 5;
/** In the CUSUM for loss, each lost probe adds 1 and each reply subtracts this drift. */
const LOSS_CUSUM_DRIFT = 0.01;
/** The CUSUM reaches this threshold if 3 of 30 probes are lost, or 6 of 300. */
const LOSS_CUSUM_THRESHOLD = 2.7;
/**
 * A link that also gets scans (bursts of extra probes) has twice the CUSUM threshold, because the scans detect smaller
 * losses. A background loss of 0.3 % never reaches this threshold.
 */
const SCANNED_LOSS_CUSUM_THRESHOLD = 5.5;
/**
 * A packet-loss fault has ended if, at the fault's loss rate, the current run of replies would be less likely than
 * this.
 */
const LOSS_END_P_VALUE = 0.05;
/** A slow link has recovered if at most this share of its recent replies is slow. */
const MAX_SLOW_SHARE_AT_RECOVERY = 1 / 4;
/** Slow replies count as scattered if their upper quartile exceeds the lower one by this factor. */
const SCATTERED_QUARTILE_RATIO = 1.25;
/**
 * An interruption is a run of at least this many lost probes, after at least MIN_REPLIES_BEFORE_INTERRUPTION replies.
 */
const MIN_INTERRUPTION_PROBES = 3;
const MIN_REPLIES_BEFORE_INTERRUPTION = 10;
/**
 * A run of lost probes counts as a stall of the peer if its first probe, or this many of its probes, got a late reply.
 * A dead link causes fewer late replies, because ARP queues only the last few probes.
 */
const MIN_STALL_LATE_REPLIES = 5;
/**
 * A link has a slight delay if three quarters of this many replies take SLIGHT_DELAY_RTT_FACTOR times as long as the
 * fastest one, and MIN_SLIGHT_DELAY_US longer than usual.
 */
const SLIGHT_DELAY_WINDOW_REPLIES = 48;
const SLIGHT_DELAY_RTT_FACTOR = 3;
const MIN_SLIGHT_DELAY_US = 2_000;
/**
 * A link has a `late-tail` fault (tail latency) if its last LATE_TAIL_WINDOW_REPLIES replies include
 * MIN_LATE_RUNS_FOR_FAULT separate runs of replies that are MIN_LATE_TAIL_DELAY_US late.
 */
const LATE_TAIL_WINDOW_REPLIES = 100;
const MIN_LATE_TAIL_DELAY_US = 20_000;
const MIN_LATE_RUNS_FOR_FAULT = 8;
const MAX_LATE_RUNS_AT_RECOVERY = 2;

export interface Interruption {
  sinceMs: number;
  untilMs: number;
  /** The field is true if the probes arrived but the peer was stalled, so that their replies came late. */
  isStall: boolean;
}

/** Returns true if no probe is lost and few are delayed. The caller can then skip the more expensive detectors. */
export function isClearlyHealthy(probes: readonly CountedProbe[], usualUs: number): boolean {
  let delayed = 0;
  for (const probe of probes) {
    if (probe.outcome === "lost") return false;
    if (probe.outcome === "received" && probe.rttUs >= usualUs + MIN_SLIGHT_DELAY_US) delayed += 1;
  }
  return delayed < MIN_LATE_RUNS_FOR_FAULT;
}

export function detectOutage(probes: readonly CountedProbe[]): LinkFault | undefined {
  const run = probes.slice(1 + probes.findLastIndex((probe) => !isLost(probe)));
  const [first, last] = [run[0], run.at(-1)];
  if (first === undefined || last === undefined || run.length < MIN_OUTAGE_PROBES) return undefined;
  const { sentAtMs: sinceMs } = first;
  return last.sentAtMs - sinceMs < MIN_OUTAGE_MS ? undefined : { what: "no-answer", sinceMs, lossRatio: 1 };
}

/** Returns the first probe that got a reply after the outage, or undefined if the outage continues. */
export function firstProbeAfterOutage(probes: readonly CountedProbe[]): CountedProbe | undefined {
  return findChangePoint(probes, (probe) => (isLost(probe) ? -1 : 1)).since[0];
}

/**
 * Detects packet loss with a CUSUM. A long run of lost probes is an interruption rather than loss, so only its first
 * two probes count. On a link that is also scanned, none of the run counts, because repeated interruptions are reported
 * as flapping.
 */
export function detectLoss(probes: readonly CountedProbe[], isScanned: boolean): LinkFault | undefined {
  const isThird = (i: number): boolean => i >= 2 && probes.slice(i - 2, i + 1).filter(isLost).length === 3;
  const isLeftOut = (i: number): boolean => isThird(i) || (isScanned && (isThird(i + 1) || isThird(i + 2)));
  const { since, sum } = findChangePoint(probes, (probe, i) =>
    !isLost(probe) ? -LOSS_CUSUM_DRIFT : isLeftOut(i) ? 0 : 1,
  );
  const [first] = since;
  if (first === undefined || sum < (isScanned ? SCANNED_LOSS_CUSUM_THRESHOLD : LOSS_CUSUM_THRESHOLD)) return undefined;
  if (firstProbeAfterLoss(since) !== undefined) return undefined;
  const lossRatio = since.filter(isLost).length / Math.max(since.length, recentProbeCount(probes));
  return { what: "loss", sinceMs: first.sentAtMs, lossRatio };
}

export function firstProbeAfterLoss(probes: readonly CountedProbe[]): CountedProbe | undefined {
  const good = probes.slice(1 + probes.findLastIndex(isLost));
  const lossRatio = (probes.filter(isLost).length + 1) / (probes.length - good.length + 1);
  return good.length >= recentProbeCount(probes) && (1 - lossRatio) ** good.length < LOSS_END_P_VALUE
    ? good[0]
    : undefined;
}

/**
 * Returns the interruptions (runs of lost probes) that have ended, oldest first. A run that closely follows another
 * lost probe does not count, because the link is then lossy.
 */
export function detectInterruptions(probes: readonly CountedProbe[]): Interruption[] {
  const found: Interruption[] = [];
  let replies = 0;
  let run: CountedProbe[] = [];
  for (const probe of probes) {
    if (isLost(probe)) {
      run.push(probe);
      continue;
    }
    const [first] = run;
    if (first !== undefined) {
      const late = run.filter((lost) => "isLate" in lost).length;
      if (run.length >= MIN_INTERRUPTION_PROBES && replies >= MIN_REPLIES_BEFORE_INTERRUPTION)
        found.push({
          sinceMs: first.sentAtMs,
          untilMs: probe.sentAtMs,
          isStall: "isLate" in first || late >= MIN_STALL_LATE_REPLIES,
        });
      replies = 0;
      run = [];
    }
    replies += 1;
  }
  return found;
}

/** Returns a `slow` fault if the median of the recent replies is slow and the delay is uniform. */
export function detectSlowness(probes: readonly CountedProbe[], usualUs: number): LinkFault | undefined {
  const rttUs = recentMedianRttUs(probes);
  if (rttUs === undefined || !isSlow(rttUs, usualUs)) return undefined;
  if (hasScatteredDelays(recentReplies(probes), usualUs, 2) || hasScatteredDelaysInLongWindow(probes, usualUs))
    return undefined;
  const [first] = findChangePoint(probes.filter(hasRtt), (reply) => (isSlow(reply.rttUs, usualUs) ? 1 : -1)).since;
  return first && { what: "slow", sinceMs: first.sentAtMs, rttUs, usualUs };
}

/**
 * Returns whether the slow replies come in at least `runs` separate runs and vary widely. Such replies waited in a
 * queue or for a busy node, whereas a longer path would delay all replies equally.
 */
function hasScatteredDelays(replies: readonly ReceivedProbe[], usualUs: number, runs: number): boolean {
  const isLate = (reply: ReceivedProbe | undefined): boolean => reply !== undefined && isSlow(reply.rttUs, usualUs);
  if (replies.filter((reply, i) => isLate(reply) && !isLate(replies[i - 1])).length < runs) return false;
  const lateUs = replies
    .filter(isLate)
    .map(({ rttUs }) => rttUs)
    .sort((a, b) => a - b);
  return percentile(lateUs, 0.75) > SCATTERED_QUARTILE_RATIO * percentile(lateUs, 0.25);
}

/** Applies `hasScatteredDelays` to a longer window of replies, because a short one can look uniform by chance. */
function hasScatteredDelaysInLongWindow(probes: readonly CountedProbe[], usualUs: number): boolean {
  return hasScatteredDelays(
    probes.filter(hasRtt).slice(-SLIGHT_DELAY_WINDOW_REPLIES),
    usualUs,
    MIN_LATE_RUNS_FOR_FAULT / 2,
  );
}

export function firstProbeAfterSlowness(probes: readonly CountedProbe[], usualUs = 0): CountedProbe | undefined {
  if (hasScatteredDelaysInLongWindow(probes, usualUs)) return probes.at(-1);
  const replies = recentReplies(probes);
  const late = replies.filter(({ rttUs }) => isSlow(rttUs, usualUs));
  if (replies.length < MIN_PROBES || late.length > replies.length * MAX_SLOW_SHARE_AT_RECOVERY) return undefined;
  return findChangePoint(replies, ({ rttUs }) => (isSlow(rttUs, usualUs) ? -1 : 1)).since[0];
}

/** Detects a delay that is too small for the fault `slow`. An active fault is kept at lower thresholds (hysteresis). */
export function detectSlightDelay(
  probes: readonly CountedProbe[],
  usualUs: number,
  isActive: boolean,
): LinkFault | undefined {
  const replies = probes.filter(hasRtt);
  // The fastest reply shows the path's own delay, even on a busy node.
  const fastestUs = Math.min(usualUs, ...replies.map(({ rttUs }) => rttUs));
  const limitUs = Math.max(SLIGHT_DELAY_RTT_FACTOR * fastestUs, usualUs + MIN_SLIGHT_DELAY_US);
  const isDelayed = ({ rttUs }: ReceivedProbe): boolean => rttUs >= (isActive ? (usualUs + limitUs) / 2 : limitUs);
  const recent = replies.slice(isActive ? -SLIGHT_DELAY_WINDOW_REPLIES / 2 : -SLIGHT_DELAY_WINDOW_REPLIES);
  const needed = isActive ? recent.length / 4 : SLIGHT_DELAY_WINDOW_REPLIES * (3 / 4);
  if (recent.filter(isDelayed).length < needed) return undefined;
  // One fast reply outweighs nine delayed ones, because it shows that the delay comes from a busy node rather than a
  // longer path.
  const { since } = findChangePoint(replies, (reply) => (isDelayed(reply) ? 1 : -9));
  const first = (isActive ? recent : since.length >= needed ? since : [])[0];
  const rttUs = median(recent.filter(isDelayed).map((reply) => reply.rttUs));
  return first && rttUs !== undefined ? { what: "slight-delay", sinceMs: first.sentAtMs, rttUs, usualUs } : undefined;
}

/** Detects replies that are repeatedly much later than the rest. An active fault needs fewer of them (hysteresis). */
export function detectLateTail(
  probes: readonly CountedProbe[],
  usualUs: number,
  isActive: boolean,
): LinkFault | undefined {
  const replies = probes.filter(hasRtt).slice(-LATE_TAIL_WINDOW_REPLIES);
  const isLate = (reply: ReceivedProbe | undefined): boolean =>
    reply !== undefined && reply.rttUs - usualUs >= Math.max(MIN_LATE_TAIL_DELAY_US, usualUs / 2);
  const episodes = replies.filter((reply, i) => isLate(reply) && !isLate(replies[i - 1]));
  const [first] = episodes;
  if (first === undefined || episodes.length <= (isActive ? MAX_LATE_RUNS_AT_RECOVERY : MIN_LATE_RUNS_FOR_FAULT - 1))
    return undefined;
  const since = replies.slice(replies.indexOf(first));
  const late = since.filter(isLate).map(({ rttUs }) => rttUs);
  const shareRatio = late.length / since.length;
  return { what: "late-tail", sinceMs: first.sentAtMs, rttUs: median(late) ?? 0, usualUs, shareRatio };
}

/** Returns when the newest lost or slow probe was sent, or 0 if there is none. */
export function lastBadProbeMs(probes: readonly CountedProbe[], usualUs: number): number {
  return probes.findLast((probe) => isLost(probe) || (hasRtt(probe) && isSlow(probe.rttUs, usualUs)))?.sentAtMs ?? 0;
}

export function recentMedianRttUs(probes: readonly CountedProbe[]): number | undefined {
  const replies = recentReplies(probes);
  return replies.length < MIN_PROBES ? undefined : median(replies.map(({ rttUs }) => rttUs));
}

export function isLost({ outcome }: CountedProbe): boolean {
  return outcome === "lost";
}

function hasRtt(probe: CountedProbe): probe is ReceivedProbe {
  return probe.outcome === "received";
}

/** Returns the number of probes in the recent window, but at least MIN_PROBES. */
function recentProbeCount(probes: readonly CountedProbe[]): number {
  const fromMs = (probes.at(-1)?.sentAtMs ?? 0) - RECENT_WINDOW_MS;
  return Math.max(MIN_PROBES, probes.length - 1 - probes.findLastIndex(({ sentAtMs }) => sentAtMs <= fromMs));
}

function recentReplies(probes: readonly CountedProbe[]): ReceivedProbe[] {
  const count = recentProbeCount(probes);
  const newest = probes.slice(-count).filter(hasRtt);
  return newest.length === count ? newest : probes.filter(hasRtt).slice(-count);
}

/**
 * Runs a CUSUM backwards from the newest probe. Returns the probes since the likeliest change point and their total
 * weight.
 */
function findChangePoint<P>(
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
