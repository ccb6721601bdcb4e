/**
 * Judges the round-trip times of one link against its baseline. A link has at most one delay fault: `slow`,
 * `late-tail` or `slight-delay`, in this order. Each level asks only how many replies exceed a limit, so a worse delay
 * cannot get a milder level. Pure.
 */
import { median, percentile, type ReceivedProbe } from "../../quality/statistics.js";
import type { LinkFault } from "../../records/record.js";
import { type CountedProbe, findChangePoint, hasRtt, isLost, MIN_PROBES, recentReplies } from "./probes.js";

export interface Baseline {
  /** The link's usual median round-trip time. */
  usualUs: number;
  /** The link's 95th percentile usually exceeds its median by this much. */
  spreadUs: number;
  /** True if the baseline comes from exact times. */
  isExact?: true;
}

/** A rule holds if more than `share` of the replies take at least `limitUs`. */
interface DelayRule {
  limitUs: number;
  share: number;
  /** The threshold of the rule's CUSUM: the number of replies that it takes if all of them are delayed. */
  evidence: number;
}

/** Users notice a delay of this length. */
const NOTICEABLE_US = 10_000;
/** A shorter delay can come from the hosts' own scheduling. */
const MIN_SLIGHT_DELAY_US = 2_000;
/** Single replies vary more than a median does, so they need twice the noticeable delay. */
const MIN_LATE_REPLY_US = 20_000;
/** A sudden, even delay is certain after this many replies. */
const STEP_REPLIES = 13;
/** The upper quartile of an even delay exceeds the lower one by at most this factor. */
const EVEN_QUARTILE_RATIO = 1.25;
/** Shares and spikes are counted over this many replies. */
const WINDOW_REPLIES = 100;
/** An active fault continues while its rule's share is still reached to this part (hysteresis). */
const KEPT_SHARE_RATIO = 0.85;
/** If this share of the replies is late, the whole link has risen. The rest allows for jitter around the limit. */
const NEARLY_ALL = 0.9;
/** Up to this share, late replies are the exception. A fault begins at twice as many, so that it does not flap. */
const RARE_SHARE = 1 / 4;
/** Healthy links have a few spikes per window. A fault ends at far fewer than it needs, so that it does not flap. */
const MIN_SPIKES_FOR_FAULT = 8;
const MAX_SPIKES_AT_RECOVERY = 2;

/**
 * The fewer replies are delayed, the longer their delay must be. A sidecar that runs for a fifth of each 125 ms stays
 * below all three rules.
 */
function slowRules({ usualUs }: Baseline): DelayRule[] {
  return [
    { limitUs: slowLimitUs(usualUs), share: 0.9, evidence: 40 },
    { limitUs: usualUs + Math.max(40_000, usualUs), share: 2 / 3, evidence: 26 },
    { limitUs: usualUs + Math.max(80_000, usualUs / 4), share: 1 / 2, evidence: STEP_REPLIES },
  ];
}

function slowLimitUs(usualUs: number): number {
  return usualUs + Math.max(NOTICEABLE_US, usualUs);
}

function slightRules(riseUs: number, { usualUs }: Baseline): DelayRule[] {
  return [
    { limitUs: riseUs, share: 0.9, evidence: 36 },
    { limitUs: slowLimitUs(usualUs), share: 1 / 2, evidence: 36 },
  ];
}

/**
 * Returns the round-trip time from which a reply counts as risen. A short link must take three times as long as its
 * fastest reply, which shows the path's own delay even on a busy node. A long link must leave its own spread.
 */
function riseLimitUs(replies: readonly ReceivedProbe[], { usualUs, spreadUs }: Baseline): number {
  const fastestUs = Math.min(usualUs, ...replies.map(({ rttUs }) => rttUs));
  return Math.min(
    Math.max(3 * fastestUs, usualUs + MIN_SLIGHT_DELAY_US),
    usualUs + Math.max(NOTICEABLE_US, usualUs / 10, spreadUs),
  );
}

/** Returns the round-trip time from which a single reply counts as late. Jitter allows at most a doubling. */
export function lateReplyLimitUs(usualUs: number, spreadUs = 0): number {
  return usualUs + Math.max(MIN_LATE_REPLY_US, usualUs / 2, Math.min(usualUs, 3 * spreadUs));
}

export function isDelay({ what }: LinkFault): boolean {
  return what === "slow" || what === "late-tail" || what === "slight-delay";
}

/**
 * Returns the link's current delay fault, if it has one. If the `active` fault has ended or given way to another, it
 * comes first, with its end.
 */
export function judgeDelay(
  probes: readonly CountedProbe[],
  baseline: Baseline,
  active: LinkFault | undefined,
  nowMs: number,
): LinkFault[] {
  const replies = probes.filter(hasRtt);
  if (active !== undefined && replies.length < MIN_PROBES) return [active];
  const found = findDelay(replies, baseline, active);
  if (active === undefined || found?.what === active.what) return found === undefined ? [] : [found];
  if (found !== undefined && active.what !== "slow") {
    const sinceMs = Math.max(found.sinceMs, active.sinceMs);
    return [
      { ...active, untilMs: sinceMs },
      { ...found, sinceMs },
    ];
  }
  if (active.what === "late-tail") return [{ ...active, untilMs: nowMs }];
  const riseUs = riseLimitUs(replies, baseline);
  const rules = active.what === "slow" ? slowRules(baseline) : slightRules(riseUs, baseline);
  const limitUs = Math.min(...rules.map((rule) => rule.limitUs));
  const { since } = findChangePoint(recentReplies(replies), ({ rttUs }) => (rttUs < limitUs ? 1 : -1));
  const ended = { ...active, untilMs: Math.max(active.sinceMs, since[0]?.sentAtMs ?? nowMs) };
  // A slow link that has only partly recovered has been delayed all along, and must not look good in between.
  const restUs = median(since.map(({ rttUs }) => rttUs)) ?? 0;
  if (active.what !== "slow" || since.length < STEP_REPLIES || shareAbove(riseUs, since) < NEARLY_ALL) return [ended];
  return [ended, { what: "slight-delay", sinceMs: active.sinceMs, rttUs: restUs, usualUs: baseline.usualUs }];
}

function findDelay(
  replies: readonly ReceivedProbe[],
  baseline: Baseline,
  active: LinkFault | undefined,
): LinkFault | undefined {
  const { usualUs } = baseline;
  // This shortcut spares a healthy link the work below.
  const delayed = replies.filter(({ rttUs }) => rttUs >= usualUs + MIN_SLIGHT_DELAY_US).length;
  if (active === undefined && (replies.length < MIN_PROBES || delayed < MIN_SPIKES_FOR_FAULT)) return undefined;
  const byRules = (what: "slow" | "slight-delay", rules: readonly DelayRule[]): LinkFault | undefined => {
    for (const rule of rules) {
      const sinceMs = active?.what === what ? continuedSinceMs(rule, replies, active) : begunSinceMs(rule, replies);
      if (sinceMs === undefined) continue;
      const rttUs = median(recentReplies(replies).map(({ rttUs: us }) => (us >= rule.limitUs ? us : undefined)));
      return { what, sinceMs, rttUs: rttUs ?? rule.limitUs, usualUs };
    }
    return undefined;
  };
  const slow = slowRules(baseline);
  if (isEvenStep(replies, slowLimitUs(usualUs)))
    slow.push({ limitUs: slowLimitUs(usualUs), share: 0.9, evidence: STEP_REPLIES });
  const riseUs = riseLimitUs(replies, baseline);
  // An active slight delay continues down to half of its limit (hysteresis).
  const slightUs = active?.what === "slight-delay" ? (usualUs + riseUs) / 2 : riseUs;
  return (
    byRules("slow", slow) ??
    findLateTail(replies, baseline, active) ??
    byRules("slight-delay", slightRules(slightUs, baseline))
  );
}

/** Returns when the rule began to hold, or undefined if the replies do not prove that it does. */
function begunSinceMs({ limitUs, share, evidence }: DelayRule, replies: readonly ReceivedProbe[]): number | undefined {
  if (shareAbove(limitUs, recentReplies(replies)) <= 1 / 2) return undefined;
  const { since, sum } = findChangePoint(replies, ({ rttUs }) => (rttUs >= limitUs ? 1 : share / (share - 1)));
  return sum >= evidence ? since[0]?.sentAtMs : undefined;
}

/** Returns the fault's start, or undefined if the delay has suddenly stopped or has become too rare for the rule. */
function continuedSinceMs(
  { limitUs, share }: DelayRule,
  replies: readonly ReceivedProbe[],
  { sinceMs }: LinkFault,
): number | undefined {
  const window = replies.slice(-WINDOW_REPLIES).filter(({ sentAtMs }) => sentAtMs >= sinceMs);
  const isRare = window.length >= WINDOW_REPLIES / 2 && shareAbove(limitUs, window) < KEPT_SHARE_RATIO * share;
  return isRare || shareAbove(limitUs, recentReplies(replies)) <= RARE_SHARE ? undefined : sinceMs;
}

/**
 * Returns whether a link that was rarely above the limit is suddenly always above it, by about the same time. A longer
 * path looks like that, whereas a busy node does not.
 */
function isEvenStep(replies: readonly ReceivedProbe[], limitUs: number): boolean {
  const start = 1 + replies.findLastIndex(({ rttUs }) => rttUs < limitUs);
  const before = replies.slice(0, start).slice(-WINDOW_REPLIES / 2);
  if (replies.length - start < STEP_REPLIES || shareAbove(limitUs, before) > RARE_SHARE) return false;
  const sortedUs = replies.slice(start).map(({ rttUs }) => rttUs);
  sortedUs.sort((a, b) => a - b);
  return percentile(sortedUs, 0.75) <= EVEN_QUARTILE_RATIO * percentile(sortedUs, 0.25);
}

/** Finds repeated spikes. A spike is a run of late replies. */
function findLateTail(
  replies: readonly ReceivedProbe[],
  { usualUs, spreadUs }: Baseline,
  active: LinkFault | undefined,
): LinkFault | undefined {
  const window = replies.slice(-WINDOW_REPLIES);
  const limitUs = lateReplyLimitUs(usualUs, spreadUs);
  const spikes = window.filter(({ rttUs }, i) => rttUs >= limitUs && (window[i - 1]?.rttUs ?? 0) < limitUs);
  const isActive = active?.what === "late-tail";
  const [first] = spikes;
  if (first === undefined || spikes.length < (isActive ? MAX_SPIKES_AT_RECOVERY + 1 : MIN_SPIKES_FOR_FAULT))
    return isActive && window.length < WINDOW_REPLIES ? active : undefined;
  const since = window.slice(window.indexOf(first));
  // If hardly any reply is fast, the whole link has risen to about the limit.
  if (shareAbove((usualUs + limitUs) / 2, since) > NEARLY_ALL) return undefined;
  const rttUs = median(since.map(({ rttUs: us }) => (us >= limitUs ? us : undefined))) ?? limitUs;
  return { what: "late-tail", sinceMs: first.sentAtMs, rttUs, usualUs, shareRatio: shareAbove(limitUs, since) };
}

function shareAbove(limitUs: number, replies: readonly ReceivedProbe[]): number {
  return replies.filter(({ rttUs }) => rttUs >= limitUs).length / Math.max(1, replies.length);
}

/** Returns when the newest lost or slow probe was sent, or 0 if there is none. */
export function lastBadProbeMs(probes: readonly CountedProbe[], baseline: Baseline | undefined): number {
  const limitUs = Math.min(...(baseline === undefined ? [] : slowRules(baseline)).map((rule) => rule.limitUs));
  return probes.findLast((probe) => isLost(probe) || (hasRtt(probe) && probe.rttUs >= limitUs))?.sentAtMs ?? 0;
}

/** Returns the baseline that the recent replies would give, or undefined if there are too few. */
export function recentBaseline(probes: readonly CountedProbe[]): Baseline | undefined {
  const replies = recentReplies(probes);
  if (replies.length < MIN_PROBES) return undefined;
  const sortedUs = replies.map(({ rttUs }) => rttUs).sort((a, b) => a - b);
  const usualUs = Math.round(percentile(sortedUs, 0.5));
  const spreadUs = Math.round(percentile(sortedUs, 0.95)) - usualUs;
  return { usualUs, spreadUs, ...(replies.every(({ isExact }) => isExact) && { isExact: true }) };
}
