/** Detects delays in the newest regular probes of one link, and when they ended. Pure. */
import { median, percentile, type ReceivedProbe } from "../../quality/statistics.js";
import type { LinkFault } from "../../records/record.js";
import { isSlow } from "../link-issue.js";
import { type CountedProbe, findChangePoint, hasRtt, isLost, MIN_PROBES, recentReplies } from "./probes.js";

/** A slow link has recovered if at most this share of its recent replies is slow. */
const MAX_SLOW_SHARE_AT_RECOVERY = 1 / 4;
/** Slow replies count as scattered if their upper quartile exceeds the lower one by this factor. */
const SCATTERED_QUARTILE_RATIO = 1.25;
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

/** Returns true if no probe is lost and few are delayed. The caller can then skip the more expensive detectors. */
export function isClearlyHealthy(probes: readonly CountedProbe[], usualUs: number): boolean {
  let delayed = 0;
  for (const probe of probes) {
    if (probe.outcome === "lost") return false;
    if (probe.outcome === "received" && probe.rttUs >= usualUs + MIN_SLIGHT_DELAY_US) delayed += 1;
  }
  return delayed < MIN_LATE_RUNS_FOR_FAULT;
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

/** Returns the round-trip time from which a single reply counts as late. */
export function lateReplyLimitUs(usualUs: number): number {
  return usualUs + Math.max(MIN_LATE_TAIL_DELAY_US, usualUs / 2);
}

/** Detects replies that are repeatedly much later than the rest. An active fault needs fewer of them (hysteresis). */
export function detectLateTail(
  probes: readonly CountedProbe[],
  usualUs: number,
  isActive: boolean,
): LinkFault | undefined {
  const replies = probes.filter(hasRtt).slice(-LATE_TAIL_WINDOW_REPLIES);
  const isLate = (reply: ReceivedProbe | undefined): boolean =>
    reply !== undefined && reply.rttUs >= lateReplyLimitUs(usualUs);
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
