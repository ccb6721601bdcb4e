/**
 * Computes a link's statistics from a series of probes. Round-trip times are in microseconds and exclude the
 * reflector's processing time. Ratios are between 0 and 1, and wall times are Unix milliseconds. An unmeasured value is
 * absent, and a lost probe never counts towards a round-trip time. Pure.
 *
 * Percentiles use the nearest rank (RFC 2330, 11.3). Delay variation is the PDV of RFC 5481: a percentile of the
 * round-trip time minus the window's minimum. A loss burst is a run of lost probes with consecutive sequence numbers.
 */
import { type DirectionEvidence, lossDirection, type LossDirection, type ReflectorMode } from "./direction.js";

interface ProbeBase {
  /** The sender numbers the probes of a session from 0. */
  sequence: number;
  sentAtMs: number;
}

/** A probe that got its reply in time. */
export interface ReceivedProbe extends ProbeBase {
  outcome: "received";
  rttUs: number;
  /** True if the time comes from four timestamps of the two kernels, so that it includes no wait for a CPU. */
  isExact?: true;
  /** The reflector gave its reply this sequence number. */
  reflectorSequence: number;
  /** True if the reply to a later probe arrived first (RFC 4737). */
  reordered: boolean;
}

/** A probe whose reply came in time, but gave no usable round-trip time. It counts as received. */
export interface DiscardedProbe extends Omit<ReceivedProbe, "outcome" | "rttUs" | "isExact"> {
  outcome: "discarded";
}

/** A probe that got no reply within the timeout. */
export interface LostProbe extends ProbeBase {
  outcome: "lost";
}

/**
 * An extra reply to a probe that was already counted: a `duplicate`, or a `late` reply after the timeout. A probe with
 * a late reply still counts as lost.
 */
export interface LateOrDuplicateReply extends Omit<DiscardedProbe, "outcome"> {
  outcome: "duplicate" | "late";
}

export type ProbeSample = ReceivedProbe | DiscardedProbe | LostProbe | LateOrDuplicateReply;

export interface LossBursts {
  count: number;
  longest: number;
  /** The number of probes lost since the last reply, which form a burst that has not ended yet. */
  open: number;
  /** Absent if there is no burst. */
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
  /** The sum of `received` and `lost`. */
  sent: number;
  /** The number of probes that got a reply in time. */
  received: number;
  lost: number;
  /** The number of received probes that have no round-trip time. */
  discarded: number;
  late: number;
  duplicates: number;
  reordered: number;
  /** The ratio is absent if nothing was sent, and 1 if no reply arrived. */
  lossRatio?: number;
  bursts: LossBursts;
  /** Absent if the reflector does not number its replies itself. */
  direction?: LossDirection;
  rtt?: RttSummary;
  /** True if `rtt`, `jitterUs` and `pdv` come from exact times. They cover only times of the same kind as the newest. */
  isExact?: true;
  /** The smoothed jitter of RFC 3550 at the end of the window. It is absent with fewer than two replies. */
  jitterUs?: number;
  pdv?: { p95Us: number; p99Us: number };
}

/** The state that is carried over from the samples before the window, so that jitter and loss direction have no gap. */
export interface StateBeforeWindow {
  jitter?: JitterState | undefined;
  /** True if `jitter` comes from exact times. */
  isExact?: true | undefined;
  /** From the last reply before the window. The first lost probes in the window are counted from it. */
  reflectorSequence?: number;
}

export interface WindowBounds {
  startMs: number;
  endMs: number;
  /**
   * A `stateful` reflector numbers its replies itself. In mode `detect`, a reflector counts as stateful once its
   * numbers differ from the sender's.
   */
  reflector?: ReflectorMode;
}

/** Summarizes the samples, which must be in order of arrival and already limited to the window. */
export function summarizeProbes(
  samples: readonly ProbeSample[],
  bounds: WindowBounds,
  carry: StateBeforeWindow = {},
): LinkSummary {
  const counts = { received: 0, discarded: 0, lost: 0, late: 0, duplicate: 0 };
  const isExact = samples.findLast((sample) => sample.outcome === "received")?.isExact;
  const rttsUs: number[] = [];
  let reordered = 0;
  for (const sample of samples) {
    counts[sample.outcome] += 1;
    if (sample.outcome === "received" && sample.isExact === isExact) rttsUs.push(sample.rttUs);
    if (sample.outcome !== "lost" && sample.reordered) reordered += 1;
  }
  const { discarded, lost } = counts;
  const received = counts.received + discarded;
  const sent = received + lost;
  const sorted = new Float64Array(rttsUs).sort();
  const jitter = updateJitter(carry.isExact === isExact ? carry.jitter : undefined, rttsUs);
  const { reflector = "detect" } = bounds;
  // Without loss, a stateful reflector's replies add no evidence, so collecting them is skipped.
  const evidence = lost === 0 && reflector === "stateful" ? [] : samples.flatMap(directionEvidence);
  const direction = lossDirection(evidence, reflector, carry.reflectorSequence);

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
  if (isExact) summary.isExact = true;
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

/** Returns the nearest-rank percentile. `sorted` must be ascending and not empty, and `share` is between 0 and 1. */
export function percentile(sorted: ArrayLike<number>, share: number): number {
  const rank = Math.min(sorted.length, Math.max(1, Math.ceil(share * sorted.length)));
  const value = sorted[rank - 1];
  if (value === undefined) throw new RangeError("percentile of no samples");
  return value;
}

/** Returns the lower median of the defined values, or undefined if there are none. */
export function median(values: readonly (number | undefined)[]): number | undefined {
  const known = values.filter((value) => value !== undefined).sort((a, b) => a - b);
  return known.length === 0 ? undefined : percentile(known, 0.5);
}

/** Duplicate replies are skipped, because their sequence numbers belong to no additional probe. */
function directionEvidence(sample: ProbeSample): DirectionEvidence[] {
  const { sequence } = sample;
  if (sample.outcome === "duplicate") return [];
  if (sample.outcome === "lost") return [{ sequence, lost: true }];
  return [{ sequence, lost: false, reflectorSequence: sample.reflectorSequence }];
}

function lossBursts(samples: readonly ProbeSample[], lost: number): LossBursts {
  const counted = samples.filter(({ outcome }) => outcome !== "late" && outcome !== "duplicate");
  let count = 0;
  let longest = 0;
  let open = 0;
  for (const { outcome } of counted.sort((a, b) => a.sequence - b.sequence)) {
    open = outcome === "lost" ? open + 1 : 0;
    if (open === 1) count += 1;
    longest = Math.max(longest, open);
  }
  return { count, longest, open, meanLength: lost / count };
}

/**
 * The state of RFC 3550's interarrival jitter (6.4.1 and A.8), applied to round-trip times. D is the difference between
 * two consecutive replies' round-trip times, and J += (|D| − J) / 16, beginning at J = 0. Both directions add to it, so
 * it is not comparable with an RTP receiver's one-way jitter. A lost probe does not change the state.
 */

export interface JitterState {
  lastTransitUs: number;
  /** The jitter is undefined until the second reply. */
  jitterUs: number | undefined;
}

const JITTER_GAIN = 1 / 16;

export function updateJitter(before: JitterState | undefined, transitsUs: readonly number[]): JitterState | undefined {
  let { lastTransitUs, jitterUs } = before ?? {};
  for (const transitUs of transitsUs) {
    if (lastTransitUs !== undefined) {
      jitterUs ??= 0;
      jitterUs += (Math.abs(transitUs - lastTransitUs) - jitterUs) * JITTER_GAIN;
    }
    lastTransitUs = transitUs;
  }
  return lastTransitUs === undefined ? undefined : { lastTransitUs, jitterUs };
}
