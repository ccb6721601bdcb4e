/**
 * What a series of probes says about a link. Pure. Round-trip times are microseconds with the
 * reflector's residence already subtracted, ratios 0..1, wall times Unix milliseconds. Absent means
 * unmeasured: a lost probe never enters a round-trip time, and with no answer there is none.
 *
 * Percentiles are nearest-rank (RFC 2330, 11.3): the smallest sample that at least the given share
 * of samples does not exceed. Delay variation is PDV of RFC 5481: a percentile of (RTT − smallest
 * RTT of the window). Loss bursts are runs of lost probes that follow each other by sequence.
 */
import {
  type DirectionAnchor,
  type DirectionEvidence,
  lossDirection,
  type LossDirection,
  type ReflectorMode,
} from "./direction.js";

interface ProbeHead {
  /** The sender's sequence number, from 0 in a session. */
  sequence: number;
  sentAtMs: number;
}

/** Counts once in `sent`. */
export interface ReceivedProbe extends ProbeHead {
  outcome: "received";
  rttUs: number;
  /** The number that the reflector gave its answer. */
  reflectorSequence: number;
  /** A later probe was answered before it (RFC 4737). */
  reordered: boolean;
}

/**
 * Answered, but the prober's own event loop stalled when it should have read the answer. Counts once
 * in `sent`, as an answer, and gives no round trip.
 */
export interface DiscardedProbe extends Omit<ReceivedProbe, "outcome" | "rttUs"> {
  outcome: "discarded";
}

/** No answer within the timeout. Counts once in `sent`. */
export interface LostProbe extends ProbeHead {
  outcome: "lost";
}

/**
 * Says something more of a probe that was counted already. `duplicate`: answered once more; `late`:
 * answered after its timeout, it stays lost.
 */
export interface ProbeNote extends ProbeHead {
  outcome: "duplicate" | "late";
  reordered: boolean;
  reflectorSequence: number;
}

export type ProbeSample = ReceivedProbe | DiscardedProbe | LostProbe | ProbeNote;

export interface LossBursts {
  count: number;
  longest: number;
  /** Lost since the last answer: nobody knows yet what they are a part of. */
  open: number;
  /** Absent without bursts. */
  meanLength?: number;
}

export interface RttSummary {
  minUs: number;
  p50Us: number;
  p95Us: number;
  p99Us: number;
}

export interface LinkSummary {
  startMs: number;
  endMs: number;
  /** Received and lost together. */
  sent: number;
  /** Answered in time. */
  received: number;
  lost: number;
  /** Of those received: without a round trip, because this end could not read it in time. */
  discarded: number;
  late: number;
  duplicates: number;
  reordered: number;
  /** Absent when nothing was sent; 1 when nothing came back. */
  lossRatio?: number;
  bursts: LossBursts;
  /** Absent where the reflector keeps no sequence of its own. */
  direction?: LossDirection;
  rtt?: RttSummary;
  /** RFC 3550 smoothed jitter at the end of the window; needs two answers. */
  jitterUs?: number;
  pdv?: { p95Us: number; p99Us: number };
}

/** What the window before leaves for this one, so that nothing falls between two windows. */
export interface WindowCarry {
  jitter?: JitterState | undefined;
  direction?: DirectionAnchor;
}

export interface WindowBounds {
  startMs: number;
  endMs: number;
  /** Whether the reflector counts its answers itself; `detect` believes so once the numbers differ. */
  reflector?: ReflectorMode;
}

/** The summary of all `samples`, given in order of arrival; the caller has cut them to the window. */
export function summarizeProbes(
  samples: readonly ProbeSample[],
  bounds: WindowBounds,
  carry: WindowCarry = {},
): LinkSummary {
  const counts = { discarded: 0, lost: 0, late: 0, duplicate: 0 };
  const rttsUs: number[] = [];
  let reordered = 0;
  for (const sample of samples) {
    if (sample.outcome === "received") rttsUs.push(sample.rttUs);
    else counts[sample.outcome] += 1;
    if (sample.outcome !== "lost" && sample.reordered) reordered += 1;
  }
  const { discarded, lost } = counts;
  const received = rttsUs.length + discarded;
  const sent = received + lost;
  const sorted = new Float64Array(rttsUs).sort();
  const jitter = jitterAfter(carry.jitter, rttsUs);
  const { reflector = "detect" } = bounds;
  // Of a stateful reflector, answers alone tell nothing.
  const evidence = lost === 0 && reflector === "stateful" ? [] : samples.flatMap(directionEvidence);
  const direction = lossDirection(evidence, reflector, carry.direction);

  const summary: LinkSummary = {
    startMs: bounds.startMs,
    endMs: bounds.endMs,
    sent,
    received,
    lost,
    discarded,
    late: counts.late,
    duplicates: counts.duplicate,
    reordered,
    bursts: lost === 0 ? { count: 0, longest: 0, open: 0 } : lossBursts(samples, lost),
  };
  if (sent > 0) summary.lossRatio = lost / sent;
  if (direction !== undefined) summary.direction = direction;
  if (jitter?.jitterUs !== undefined && rttsUs.length > 0) summary.jitterUs = jitter.jitterUs;
  const minUs = sorted[0];
  if (minUs !== undefined) {
    const [p50Us, p95Us, p99Us] = [percentile(sorted, 0.5), percentile(sorted, 0.95), percentile(sorted, 0.99)];
    summary.rtt = { minUs, p50Us, p95Us, p99Us };
    summary.pdv = { p95Us: p95Us - minUs, p99Us: p99Us - minUs };
  }
  return summary;
}

/** Nearest rank over ascending `sorted`, which must not be empty; `share` in 0..1. */
export function percentile(sorted: ArrayLike<number>, share: number): number {
  const rank = Math.min(sorted.length, Math.max(1, Math.ceil(share * sorted.length)));
  const value = sorted[rank - 1];
  if (value === undefined) throw new RangeError("percentile of no samples");
  return value;
}

/** The lower one of what is known; undefined if nothing is. */
export function median(values: readonly (number | undefined)[]): number | undefined {
  const known = values.filter((value) => value !== undefined).sort((a, b) => a - b);
  return known.length === 0 ? undefined : percentile(known, 0.5);
}

/** A duplicate says nothing new: its number is one that the reflector gave beyond the probes. */
function directionEvidence(sample: ProbeSample): DirectionEvidence[] {
  const { sequence } = sample;
  if (sample.outcome === "duplicate") return [];
  if (sample.outcome === "lost") return [{ sequence, lost: true }];
  return [{ sequence, lost: false, reflectorSequence: sample.reflectorSequence }];
}

function lossBursts(samples: readonly ProbeSample[], lost: number): LossBursts {
  const counted = samples.filter(({ outcome }) => outcome !== "late" && outcome !== "duplicate");
  let [count, longest, open] = [0, 0, 0];
  for (const { outcome } of counted.sort((a, b) => a.sequence - b.sequence)) {
    open = outcome === "lost" ? open + 1 : 0;
    if (open === 1) count += 1;
    longest = Math.max(longest, open);
  }
  return { count, longest, open, meanLength: lost / count };
}

/**
 * Interarrival jitter of RFC 3550 (6.4.1 and A.8), applied to round trips: the relative transit time
 * of a probe is its RTT without the reflector's residence, D is the difference of the transit times
 * of two consecutively answered probes in order of arrival, and J += (|D| − J) / 16, with J = 0 at
 * the first probe. Both ways of the path add to it, so it is not comparable with the one-way jitter
 * of an RTP receiver. A lost probe contributes nothing and does not reset the state.
 */

export interface JitterState {
  lastTransitUs: number;
  /** Absent until a second probe was answered. */
  jitterUs: number | undefined;
}

const GAIN = 1 / 16;

export function jitterAfter(before: JitterState | undefined, transitsUs: readonly number[]): JitterState | undefined {
  let { lastTransitUs, jitterUs } = before ?? {};
  for (const transitUs of transitsUs) {
    if (lastTransitUs !== undefined) {
      jitterUs ??= 0;
      jitterUs += (Math.abs(transitUs - lastTransitUs) - jitterUs) * GAIN;
    }
    lastTransitUs = transitUs;
  }
  return lastTransitUs === undefined ? undefined : { lastTransitUs, jitterUs };
}
