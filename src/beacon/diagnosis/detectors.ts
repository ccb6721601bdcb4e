/**
 * What the newest steady probes of one link show: silence, loss, interruptions and delays, and when each of them ended.
 * Pure. fault-log.ts keeps the results, and docs/explain/faults.md has the thresholds.
 */
import { type DiscardedProbe, type LostProbe, median, percentile, type ReceivedProbe } from "../quality/statistics.js";
import type { LinkFault } from "../records/record.js";
import { isSlow } from "./link-issue.js";

/** Each probe once. `isLate`: its reply came after the timeout. */
export type CountedProbe = ReceivedProbe | DiscardedProbe | (LostProbe & { isLate?: true });

/** Fewer probes say nothing. */
export const MIN_PROBES = 20;
/** A slow link is then named within half a minute, with all that it takes to publish and read it. */
const RECENT_MS = 24_000;
/** A link is silent after this time and so many probes without a reply. A restart takes less. */
const SILENT_MS = 12_000;
const SILENT_PROBES = 5;
/** In the CUSUM of loss, a lost probe adds 1 and a reply takes this much away. */
const LOSS_DRIFT = 0.01;
/** Three of 30 probes are loss, or six of 300. */
const LOSS_THRESHOLD = 2.7;
/** If scans confirm loss, the steady probes alone must lose twice as many. A usual loss of 0.3 % never gets there. */
const SCANNED_LOSS_THRESHOLD = 5.5;
/** A loss is over if the replies since would be less likely than this with the same loss. */
const STILL_LOSSY = 0.05;
/** A slow link is good again if at most this share of the recent replies is late. */
const STILL_LATE = 1 / 4;
/** Slow replies differ widely if their quartiles are so far apart. */
const SCATTER_FACTOR = 1.25;
/** An interruption has at least so many lost probes in a row, and so many replies before it. */
const INTERRUPTION_PROBES = 3;
const REPLIES_BEFORE_INTERRUPTION = 10;
/**
 * A host stood still if the first probe of an interruption got its reply late, or so many of them did. A dead link loses
 * the first one, and ARP holds back only the last few.
 */
const STALLED_PROBES = 5;
/** A slight delay takes three quarters of so many replies to this multiple of the fastest one, and this much above usual. */
const DELAY_PROBES = 48;
const DELAY_FACTOR = 3;
const DELAY_US = 2_000;
/** A link has a late tail if this many of its last replies were this much late, each apart from the others. */
const TAIL_PROBES = 100;
const TAIL_US = 20_000;
const TAIL_EPISODES = 8;
const TAIL_EPISODES_AT_END = 2;

export interface Interruption {
  sinceMs: number;
  untilMs: number;
  /** The probes arrived, and waited for a host that stood still. */
  isStall: boolean;
}

/** Whether no detector can find anything: none of the probes is lost, and few are delayed. It is much cheaper than they. */
export function isCalm(probes: readonly CountedProbe[], usualUs: number): boolean {
  let delayed = 0;
  for (const probe of probes) {
    if (probe.outcome === "lost") return false;
    if (probe.outcome === "received" && probe.rttUs >= usualUs + DELAY_US) delayed += 1;
  }
  return delayed < TAIL_EPISODES;
}

export function silenceIn(probes: readonly CountedProbe[]): LinkFault | undefined {
  const run = probes.slice(1 + probes.findLastIndex((probe) => !isLost(probe)));
  const [first, last] = [run[0], run.at(-1)];
  if (first === undefined || last === undefined || run.length < SILENT_PROBES) return undefined;
  const { sentAtMs: sinceMs } = first;
  return last.sentAtMs - sinceMs < SILENT_MS ? undefined : { what: "no-answer", sinceMs, lossRatio: 1 };
}

/** The first probe that got a reply after the silence. */
export function silenceEnd(probes: readonly CountedProbe[]): CountedProbe | undefined {
  return changePoint(probes, (probe) => (isLost(probe) ? -1 : 1)).since[0];
}

/**
 * An interruption by itself is no loss, however long it is: two of its probes count. On a link that is scanned, none
 * does, because interruptions that come back are named as flapping.
 */
export function lossIn(probes: readonly CountedProbe[], isScanned: boolean): LinkFault | undefined {
  const isThird = (i: number): boolean => i >= 2 && probes.slice(i - 2, i + 1).filter(isLost).length === 3;
  const isLeftOut = (i: number): boolean => isThird(i) || (isScanned && (isThird(i + 1) || isThird(i + 2)));
  const { since, sum } = changePoint(probes, (probe, i) => (!isLost(probe) ? -LOSS_DRIFT : isLeftOut(i) ? 0 : 1));
  const [first] = since;
  if (first === undefined || sum < (isScanned ? SCANNED_LOSS_THRESHOLD : LOSS_THRESHOLD)) return undefined;
  if (lossEnd(since) !== undefined) return undefined;
  const lossRatio = since.filter(isLost).length / Math.max(since.length, recentCount(probes));
  return { what: "loss", sinceMs: first.sentAtMs, lossRatio };
}

export function lossEnd(probes: readonly CountedProbe[]): CountedProbe | undefined {
  const good = probes.slice(1 + probes.findLastIndex(isLost));
  const lossRatio = (probes.filter(isLost).length + 1) / (probes.length - good.length + 1);
  return good.length >= recentCount(probes) && (1 - lossRatio) ** good.length < STILL_LOSSY ? good[0] : undefined;
}

/** Those that are over, the oldest first. A run of lost probes on a lossy link is none. */
export function interruptionsIn(probes: readonly CountedProbe[]): Interruption[] {
  const found: Interruption[] = [];
  let [replies, run] = [0, [] as CountedProbe[]];
  for (const probe of probes) {
    if (isLost(probe)) {
      run.push(probe);
      continue;
    }
    const [first] = run;
    if (first !== undefined) {
      const late = run.filter((lost) => "isLate" in lost).length;
      if (run.length >= INTERRUPTION_PROBES && replies >= REPLIES_BEFORE_INTERRUPTION)
        found.push({
          sinceMs: first.sentAtMs,
          untilMs: probe.sentAtMs,
          isStall: "isLate" in first || late >= STALLED_PROBES,
        });
      [replies, run] = [0, []];
    }
    replies += 1;
  }
  return found;
}

/** Half of the recent replies are slow. */
export function slownessIn(probes: readonly CountedProbe[], usualUs: number): LinkFault | undefined {
  const rttUs = recentMedianUs(probes);
  if (rttUs === undefined || !isSlow(rttUs, usualUs)) return undefined;
  if (isScattered(recentReplies(probes), usualUs, 2) || hasBeenScattered(probes, usualUs)) return undefined;
  const [first] = changePoint(probes.filter(isTimed), (reply) => (isSlow(reply.rttUs, usualUs) ? 1 : -1)).since;
  return first && { what: "slow", sinceMs: first.sentAtMs, rttUs, usualUs };
}

/**
 * A longer path delays all replies alike. If so many runs of slow replies have fast ones between them, and the slow ones
 * differ widely, they waited for a busy host or a queue. That is a late tail.
 */
function isScattered(replies: readonly ReceivedProbe[], usualUs: number, runs: number): boolean {
  const isLate = (reply: ReceivedProbe | undefined): boolean => reply !== undefined && isSlow(reply.rttUs, usualUs);
  if (replies.filter((reply, i) => isLate(reply) && !isLate(replies[i - 1])).length < runs) return false;
  const lateUs = replies
    .filter(isLate)
    .map(({ rttUs }) => rttUs)
    .sort((a, b) => a - b);
  return percentile(lateUs, 0.75) > SCATTER_FACTOR * percentile(lateUs, 0.25);
}

/** The same over a longer time, in which chance cannot hide it. */
function hasBeenScattered(probes: readonly CountedProbe[], usualUs: number): boolean {
  return isScattered(probes.filter(isTimed).slice(-DELAY_PROBES), usualUs, TAIL_EPISODES / 2);
}

export function slownessEnd(probes: readonly CountedProbe[], usualUs = 0): CountedProbe | undefined {
  if (hasBeenScattered(probes, usualUs)) return probes.at(-1);
  const replies = recentReplies(probes);
  const late = replies.filter(({ rttUs }) => isSlow(rttUs, usualUs));
  if (replies.length < MIN_PROBES || late.length > replies.length * STILL_LATE) return undefined;
  return changePoint(replies, ({ rttUs }) => (isSlow(rttUs, usualUs) ? -1 : 1)).since[0];
}

/** A delay that is too small for `slow`. `isOpen`: it was found before, so that less keeps it. */
export function slightDelayIn(
  probes: readonly CountedProbe[],
  usualUs: number,
  isOpen: boolean,
): LinkFault | undefined {
  const replies = probes.filter(isTimed);
  // The fastest reply is the path's own time, also on a busy host.
  const fastestUs = Math.min(usualUs, ...replies.map(({ rttUs }) => rttUs));
  const limitUs = Math.max(DELAY_FACTOR * fastestUs, usualUs + DELAY_US);
  const isDelayed = ({ rttUs }: ReceivedProbe): boolean => rttUs >= (isOpen ? (usualUs + limitUs) / 2 : limitUs);
  const recent = replies.slice(isOpen ? -DELAY_PROBES / 2 : -DELAY_PROBES);
  const needed = isOpen ? recent.length / 4 : DELAY_PROBES * (3 / 4);
  if (recent.filter(isDelayed).length < needed) return undefined;
  // Replies that are as fast as ever show a busy host, not a longer path.
  const { since } = changePoint(replies, (reply) => (isDelayed(reply) ? 1 : -9));
  const first = (isOpen ? recent : since.length >= needed ? since : [])[0];
  const rttUs = median(recent.filter(isDelayed).map((reply) => reply.rttUs));
  return first && rttUs !== undefined ? { what: "slight-delay", sinceMs: first.sentAtMs, rttUs, usualUs } : undefined;
}

/** Again and again a reply is much later than the others. `isOpen`: it was found before, so that less keeps it. */
export function lateTailIn(probes: readonly CountedProbe[], usualUs: number, isOpen: boolean): LinkFault | undefined {
  const replies = probes.filter(isTimed).slice(-TAIL_PROBES);
  const isLate = (reply: ReceivedProbe | undefined): boolean =>
    reply !== undefined && reply.rttUs - usualUs >= Math.max(TAIL_US, usualUs / 2);
  const episodes = replies.filter((reply, i) => isLate(reply) && !isLate(replies[i - 1]));
  const [first] = episodes;
  if (first === undefined || episodes.length <= (isOpen ? TAIL_EPISODES_AT_END : TAIL_EPISODES - 1)) return undefined;
  const since = replies.slice(replies.indexOf(first));
  const late = since.filter(isLate).map(({ rttUs }) => rttUs);
  const shareRatio = late.length / since.length;
  return { what: "late-tail", sinceMs: first.sentAtMs, rttUs: median(late) ?? 0, usualUs, shareRatio };
}

/** When the newest probe left that was lost or slow. */
export function lastBadMs(probes: readonly CountedProbe[], usualUs: number): number {
  return probes.findLast((probe) => isLost(probe) || (isTimed(probe) && isSlow(probe.rttUs, usualUs)))?.sentAtMs ?? 0;
}

export function recentMedianUs(probes: readonly CountedProbe[]): number | undefined {
  const replies = recentReplies(probes);
  return replies.length < MIN_PROBES ? undefined : median(replies.map(({ rttUs }) => rttUs));
}

export function isLost({ outcome }: CountedProbe): boolean {
  return outcome === "lost";
}

function isTimed(probe: CountedProbe): probe is ReceivedProbe {
  return probe.outcome === "received";
}

/** How many probes were sent in the last `RECENT_MS`, but at least `MIN_PROBES`. */
function recentCount(probes: readonly CountedProbe[]): number {
  const fromMs = (probes.at(-1)?.sentAtMs ?? 0) - RECENT_MS;
  return Math.max(MIN_PROBES, probes.length - 1 - probes.findLastIndex(({ sentAtMs }) => sentAtMs <= fromMs));
}

function recentReplies(probes: readonly CountedProbe[]): ReceivedProbe[] {
  const count = recentCount(probes);
  const newest = probes.slice(-count).filter(isTimed);
  return newest.length === count ? newest : probes.filter(isTimed).slice(-count);
}

/** A CUSUM from the newest probe backwards: the probes since the likeliest change point, and the sum of their weights. */
function changePoint<P>(
  probes: readonly P[],
  weightOf: (probe: P, i: number) => number,
): { since: readonly P[]; sum: number } {
  let [sum, maxSum, start] = [0, 0, probes.length];
  for (let i = probes.length - 1; i >= 0; i -= 1) {
    sum += weightOf(probes[i] as P, i);
    if (sum > maxSum) [maxSum, start] = [sum, i];
  }
  return { since: probes.slice(start), sum: maxSum };
}
