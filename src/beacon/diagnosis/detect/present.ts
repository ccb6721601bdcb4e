/**
 * Computes the current round-trip time, jitter and loss that one end signs for a link. The values match the faults that
 * the end signs: they show a fault while it is active, and stop showing it when it has ended. Pure.
 *
 * Round-trip time and jitter use the replies of the last 24 s, without those from before a level shift. Loss uses all
 * probes since the last change, including those of scans, because measuring a small loss takes thousands of probes.
 */
import { type CountedProbe, hasRtt, isLost, MIN_PROBES, recentProbeCount, withOneKindOfTime } from "./probes.js";
import { lossWindowOf, type ScanResult } from "./loss.js";
import { lossRatioOf } from "./loss-window.js";
import { isLossy, isSlow } from "../link-issue.js";
import type { FaultCode, LinkFault, CurrentLinkValues, SignedLinkReport } from "../../records/record.js";
import { omitUndefined } from "../../../base/omit-undefined.js";
import { lossDirection } from "../../quality/direction.js";
import { median, percentile } from "../../quality/statistics.js";

/**
 * This many lost probes in a row are an interruption, and this many unusual round-trip times in a row are a level
 * shift.
 */
const MIN_OUTLIER_RUN_LENGTH = 3;
/** An active fault is published again if its value rises or falls by more than this factor. */
const REPUBLISH_FACTOR = 2;
const LOSS_FAULTS: ReadonlySet<FaultCode> = new Set(["no-answer", "loss", "slight-loss", "flapping"]);
const PATH_LOSS_FAULTS: ReadonlySet<FaultCode> = new Set(["dead-paths", "lossy-paths"]);

/**
 * Computes a link's current values from its regular probes, oldest first, and its signed faults. Returns undefined
 * without probes.
 */
export function currentValuesOf(
  probes: readonly CountedProbe[],
  faults: readonly LinkFault[],
  scan?: Pick<ScanResult, "faults" | "counts">,
): CurrentLinkValues | undefined {
  if (probes.length === 0) return undefined;
  const isOutage = findActiveFault(faults, "no-answer") !== undefined;
  const paths = findActiveFault(faults, ...PATH_LOSS_FAULTS);
  if (isOutage && paths === undefined) return { lossRatio: 1 };
  const times = currentRttAndJitter(withOneKindOfTime(probes), faults);
  // With a faulty ECMP path the loss comes from the scan, because the regular probes are one flow and see only one
  // path.
  if (paths !== undefined) return { lossRatio: (paths.shareRatio ?? 1) * (paths.lossRatio ?? 1), ...times };
  const fault = findActiveFault(faults, "loss", "slight-loss", "flapping");
  if (fault === undefined) return { lossRatio: backgroundLoss(probes, faults, scan?.counts), ...times };
  const { lossRatio, count } = lossDuringFault(probes, fault, scan?.faults ?? []);
  return omitUndefined({ lossRatio, direction: recentLossByDirection(probes, count), ...times });
}

/** Returns whether an active loss or delay has become much worse or much better than is published. */
export function hasFaultSeverityChanged(
  before: readonly SignedLinkReport[] = [],
  now: readonly SignedLinkReport[] = [],
): boolean {
  const areApart = (a = 0, b = 0): boolean => Math.max(a, b) > REPUBLISH_FACTOR * Math.min(a, b);
  return now.some(({ peerKey, faults = [], present }) => {
    const [delay, loss] = [findActiveFault(faults, "slow"), findActiveFault(faults, "loss")];
    const published = before.find((report) => report.peerKey === peerKey)?.present;
    if (present === undefined || published === undefined) return false;
    // A short loss can end before its link has had its turn to be examined, so that no fault's end is published.
    const hasEndedUnnamed =
      faults.every(({ untilMs }) => untilMs !== undefined) &&
      isLossy(published.lossRatio) &&
      !isLossy(REPUBLISH_FACTOR * present.lossRatio);
    return (
      hasEndedUnnamed ||
      (delay !== undefined && areApart(published.rtt?.p50Us, present.rtt?.p50Us)) ||
      (loss !== undefined && areApart(published.lossRatio, present.lossRatio))
    );
  });
}

function findActiveFault(faults: readonly LinkFault[], ...codes: FaultCode[]): LinkFault | undefined {
  return faults.find(({ what, untilMs }) => untilMs === undefined && codes.includes(what));
}

function currentRttAndJitter(
  probes: readonly CountedProbe[],
  faults: readonly LinkFault[],
): Pick<CurrentLinkValues, "rtt" | "jitterUs" | "isExact"> {
  const count = recentProbeCount(probes);
  const newest = probes.slice(-count).filter(hasRtt);
  const replies = newest.length >= MIN_PROBES ? newest : probes.filter(hasRtt).slice(-MIN_PROBES);
  const recent = replies.map(({ rttUs }) => rttUs);
  const timesUs = rttsAtCurrentLatency(recent, faults);
  if (timesUs.length === 0) return {};
  const sorted = timesUs.toSorted((a, b) => a - b);
  // The slowest reply counts as the second slowest, because one spike would otherwise outweigh all other replies.
  const capUs = sorted.at(sorted.length < MIN_PROBES ? -1 : -2) ?? Infinity;
  const cappedUs = timesUs.map((us) => Math.min(us, capUs));
  // The jitter is the plain mean of the differences, because the RFC 3550 filter needs a minute to forget a jump in
  // latency.
  const stepsUs = cappedUs.slice(1).map((us, i) => Math.abs(us - (cappedUs[i] ?? us)));
  return omitUndefined({
    rtt: { p50Us: percentile(sorted, 0.5), p95Us: percentile(sorted, 0.95) },
    jitterUs: stepsUs.length === 0 ? undefined : stepsUs.reduce((sum, us) => sum + us) / stepsUs.length,
    isExact: replies[0]?.isExact,
  });
}

/**
 * Keeps the round-trip times that belong to the link's current latency, and drops runs from before or after a jump in
 * latency. Single late replies stay, because they are jitter.
 */
function rttsAtCurrentLatency(timesUs: readonly number[], faults: readonly LinkFault[]): readonly number[] {
  const delay = findActiveFault(faults, "slow") ?? findActiveFault(faults, "slight-delay");
  if (delay !== undefined) {
    const { what, usualUs = 0, rttUs = 0 } = delay;
    const delayed = timesUs.filter((us) => (what === "slow" ? isSlow(us, usualUs) : us > (usualUs + rttUs) / 2));
    return delayed.length === 0 ? [rttUs] : withoutLatencyShifts(delayed);
  }
  return findActiveFault(faults, "late-tail") === undefined ? withoutLatencyShifts(timesUs) : timesUs;
}

function withoutLatencyShifts(timesUs: readonly number[]): number[] {
  const medianUs = median(timesUs) ?? 0;
  return withoutOutlierRuns(timesUs, (us) => isSlow(us, medianUs) || isSlow(medianUs, us));
}

function withoutOutlierRuns<T>(all: readonly T[], isOutlier: (one: T) => boolean): T[] {
  const kept: T[] = [];
  // A run of outliers at the start of the list is dropped even if it is short, because it might have begun earlier.
  let run = MIN_OUTLIER_RUN_LENGTH;
  for (const one of all) {
    run = isOutlier(one) ? run + 1 : 0;
    if (run < MIN_OUTLIER_RUN_LENGTH) kept.push(one);
    else if (run === MIN_OUTLIER_RUN_LENGTH) kept.length -= MIN_OUTLIER_RUN_LENGTH - 1;
  }
  return kept;
}

/**
 * Returns the loss of a link without an active fault. Interruptions are left out, because they are events rather than a
 * rate.
 */
function backgroundLoss(
  probes: readonly CountedProbe[],
  faults: readonly LinkFault[],
  counts: ScanResult["counts"],
): number {
  const ends = faults.map(({ what, untilMs = 0 }) =>
    LOSS_FAULTS.has(what) || PATH_LOSS_FAULTS.has(what) ? untilMs : 0,
  );
  const changedMs = Math.max(0, ...ends);
  const hasStalled = faults.some(
    ({ what, untilMs = Infinity }) => what === "host-stalled" && untilMs > (probes[0]?.sentAtMs ?? 0),
  );
  const hasChanged = changedMs > (probes[0]?.sentAtMs ?? 0);
  if (!hasChanged && !hasStalled && counts !== undefined && counts.sent >= MIN_PROBES) return lossRatioOf(counts);
  const since = withoutOutlierRuns(
    probes.filter(({ sentAtMs }) => sentAtMs >= changedMs),
    isLost,
  );
  // A stalled peer replies late to regular probes, and not at all to scans, although the network has lost neither.
  if (hasStalled) return lostShareOf(since.filter((probe) => !("isLate" in probe)));
  // The scan's counts can include a loss fault that has ended, so they are used only if probes were also lost after it.
  if (hasChanged && !since.some(isLost)) return 0;
  return counts !== undefined && counts.sent >= Math.min(since.length + 1, MIN_PROBES)
    ? lossRatioOf(counts)
    : lostShareOf(since);
}

/** Returns the loss since its rate last changed, and the number of regular probes in that time. */
function lossDuringFault(
  probes: readonly CountedProbe[],
  fault: LinkFault,
  scanned: readonly LinkFault[],
): { lossRatio: number; count: number } {
  const since = probes.filter(({ sentAtMs }) => sentAtMs >= fault.sinceMs);
  if (fault.what === "flapping") return { lossRatio: fault.lossRatio ?? lostShareOf(since), count: since.length };
  // The probes after the last lost one are left out, because the link might have been repaired since.
  const lossy = since.slice(0, 2 + since.findLastIndex(isLost));
  const window = lossWindowOf(lossy);
  // The signed fault keeps its worst value, so it is the last choice.
  const lossRatio =
    scanned.find(({ what }) => what === fault.what)?.lossRatio ??
    (window.sent >= MIN_PROBES ? lossRatioOf(window) : (fault.lossRatio ?? 0));
  return { lossRatio, count: since.length - lossy.length + window.sent };
}

function lostShareOf(probes: readonly CountedProbe[]): number {
  return probes.filter(isLost).length / Math.max(1, probes.length);
}

/** Splits the losses among the newest `count` probes by direction, counting from the last reply before them. */
function recentLossByDirection(probes: readonly CountedProbe[], count: number): CurrentLinkValues["direction"] {
  const anchor = probes.findLastIndex((probe, i) => i < probes.length - count && !isLost(probe));
  const evidence = probes.slice(Math.max(0, anchor)).map((probe) => ({ lost: isLost(probe), ...probe }));
  const { forwardLost = 0, backwardLost = 0 } = lossDirection(evidence, "stateful") ?? {};
  return forwardLost + backwardLost === 0 ? undefined : { forwardLost, backwardLost };
}
