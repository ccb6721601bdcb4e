/**
 * The present round trip, jitter and loss of a link, as one end signs them. Pure. They agree with the faults that the
 * end signs beside them: while a fault lasts they show it, and when it has ended they do not.
 *
 *   round trip, jitter   the replies of the last 24 s, without those from before a change
 *   loss                 the probes since the last change, those of scans too, because a small loss needs thousands
 */
import { type CountedProbe, isLost, MIN_PROBES } from "../diagnosis/detectors.js";
import type { ScanResult } from "../diagnosis/fault-log.js";
import { isSlow } from "../diagnosis/link-issue.js";
import type { FaultCode, LinkFault, LinkPresent, SignedLinkHalf } from "../records/record.js";
import { omitUndefined } from "../omit-undefined.js";
import { lossDirection } from "./direction.js";
import { median, percentile } from "./statistics.js";

/** The detector of slow links has the same window. */
const RECENT_MS = 24_000;
/** So many lost probes in a row are an interruption, and so many replies with another round trip are a change. */
const RUN_PROBES = 3;
/** A lasting loss has changed if the newest probes contradict it with this log-likelihood ratio. */
const CHANGE_EVIDENCE = 8;
/** A lasting fault is published again if it gets so many times worse or better. */
const MOVED_FACTOR = 2;
const LOSSES: ReadonlySet<FaultCode> = new Set(["no-answer", "loss", "slight-loss", "flapping"]);
const PATH_LOSSES: ReadonlySet<FaultCode> = new Set(["dead-paths", "lossy-paths"]);

/** `probes`: the steady ones, in their order. `faults`: as this end signs them. Undefined without a probe. */
export function presentOf(
  probes: readonly CountedProbe[],
  faults: readonly LinkFault[],
  scan?: Pick<ScanResult, "faults" | "counts">,
): LinkPresent | undefined {
  if (probes.length === 0) return undefined;
  const isSilent = lasting(faults, "no-answer") !== undefined;
  const paths = lasting(faults, ...PATH_LOSSES);
  if (isSilent && paths === undefined) return { lossRatio: 1 };
  const times = roundTrips(probes, faults);
  // The steady probes are one flow, which a bad path hits or misses.
  if (paths !== undefined) return { lossRatio: (paths.shareRatio ?? 1) * (paths.lossRatio ?? 1), ...times };
  const fault = lasting(faults, "loss", "slight-loss", "flapping");
  if (fault === undefined) return { lossRatio: usualLoss(probes, faults, scan?.counts), ...times };
  const { lossRatio, since } = lastingLoss(probes, fault, scan?.faults ?? []);
  return omitUndefined({ lossRatio, direction: directionOf(probes, since.length), ...times });
}

/** Whether a fault that lasts has become much worse or much better than it was published. */
export function hasPresentMoved(before: readonly SignedLinkHalf[] = [], now: readonly SignedLinkHalf[] = []): boolean {
  const areApart = (a = 0, b = 0): boolean => Math.max(a, b) > MOVED_FACTOR * Math.min(a, b);
  return now.some(({ peerKey, faults = [], present }) => {
    const [isDelayed, isLossy] = [lasting(faults, "slow"), lasting(faults, "loss")];
    if (present === undefined || (isDelayed ?? isLossy) === undefined) return false;
    const published = before.find((half) => half.peerKey === peerKey)?.present;
    if (published === undefined) return false;
    return (
      (isDelayed !== undefined && areApart(published.rtt?.p50Us, present.rtt?.p50Us)) ||
      (isLossy !== undefined && areApart(published.lossRatio, present.lossRatio))
    );
  });
}

function lasting(faults: readonly LinkFault[], ...codes: FaultCode[]): LinkFault | undefined {
  return faults.find(({ what, untilMs }) => untilMs === undefined && codes.includes(what));
}

function roundTrips(
  probes: readonly CountedProbe[],
  faults: readonly LinkFault[],
): Pick<LinkPresent, "rtt" | "jitterUs"> {
  const replies = probes.filter((probe) => probe.outcome === "received");
  const fromMs = (probes.at(-1)?.sentAtMs ?? 0) - RECENT_MS;
  const recent = replies
    .filter(({ sentAtMs }, i) => sentAtMs > fromMs || i >= replies.length - MIN_PROBES)
    .map(({ rttUs }) => rttUs);
  const timesUs = sinceChange(recent, faults);
  if (timesUs.length === 0) return {};
  const sorted = timesUs.toSorted((a, b) => a - b);
  // The jitter of RFC 3550 estimates this mean with a filter that needs a minute to forget a step.
  const stepsUs = timesUs.slice(1).map((us, i) => Math.abs(us - (timesUs[i] ?? us)));
  return omitUndefined({
    rtt: { p50Us: percentile(sorted, 0.5), p95Us: percentile(sorted, 0.95) },
    jitterUs: stepsUs.length === 0 ? undefined : stepsUs.reduce((sum, us) => sum + us) / stepsUs.length,
  });
}

/** Leaves out the round trips from the other side of a change. Single late replies stay, because they are jitter. */
function sinceChange(timesUs: readonly number[], faults: readonly LinkFault[]): readonly number[] {
  const delay = lasting(faults, "slow") ?? lasting(faults, "slight-delay");
  if (delay !== undefined) {
    const { what, usualUs = 0, rttUs = 0 } = delay;
    const delayed = timesUs.filter((us) => (what === "slow" ? isSlow(us, usualUs) : us > (usualUs + rttUs) / 2));
    return delayed.length === 0 ? [rttUs] : withoutOtherLevels(delayed);
  }
  return lasting(faults, "late-tail") === undefined ? withoutOtherLevels(timesUs) : timesUs;
}

function withoutOtherLevels(timesUs: readonly number[]): number[] {
  const medianUs = median(timesUs) ?? 0;
  return withoutRuns(timesUs, (us) => isSlow(us, medianUs) || isSlow(medianUs, us));
}

function withoutRuns<T>(all: readonly T[], isOdd: (one: T) => boolean): T[] {
  const kept: T[] = [];
  // A run at the beginning may have been longer before the window.
  let run = RUN_PROBES;
  for (const one of all) {
    run = isOdd(one) ? run + 1 : 0;
    if (run < RUN_PROBES) kept.push(one);
    else if (run === RUN_PROBES) kept.length -= RUN_PROBES - 1;
  }
  return kept;
}

/** The loss of a link without a fault. An interruption is an event, and no rate of loss. */
function usualLoss(
  probes: readonly CountedProbe[],
  faults: readonly LinkFault[],
  counts: ScanResult["counts"],
): number {
  const ends = faults.map(({ what, untilMs = 0 }) => (LOSSES.has(what) || PATH_LOSSES.has(what) ? untilMs : 0));
  const changedMs = Math.max(0, ...ends);
  const since = withoutRuns(
    probes.filter(({ sentAtMs }) => sentAtMs >= changedMs),
    isLost,
  );
  // The scans' counts can reach back before the change, so they count only if the probes since then have loss too.
  if (!since.some(isLost) && changedMs > (probes[0]?.sentAtMs ?? 0)) return 0;
  return counts !== undefined && counts.sent > since.length ? counts.events / counts.sent : lossOf(since);
}

/** The longest window that the newest probes do not contradict, and the steady probes in it. */
function lastingLoss(
  probes: readonly CountedProbe[],
  fault: LinkFault,
  scanned: readonly LinkFault[],
): { lossRatio: number; since: readonly CountedProbe[] } {
  const since = probes.filter(({ sentAtMs }) => sentAtMs >= fault.sinceMs);
  if (fault.what === "flapping") return { lossRatio: fault.lossRatio ?? lossOf(since), since };
  // The signed fault keeps its worst value, and the scan has the one of all its probes.
  let lossRatio = scanned.find(({ what }) => what === fault.what)?.lossRatio;
  // The probes after the last lost one may be of a repair that is not proven yet.
  const lossy = since.slice(0, 1 + since.findLastIndex(isLost));
  lossRatio ??= lossy.length > MIN_PROBES ? lossOf(lossy) : (fault.lossRatio ?? 0);
  const changed = sinceChangeOfLoss(lossy, lossRatio);
  if (changed.length === 0) return { lossRatio, since };
  return { lossRatio: lossOf(changed), since: since.slice(lossy.length - changed.length) };
}

/** The probes since the likeliest change point, by a generalized likelihood ratio. Empty if `ratio` explains all. */
function sinceChangeOfLoss(probes: readonly CountedProbe[], ratio: number): readonly CountedProbe[] {
  const term = (count: number, expected: number): number => (count === 0 ? 0 : count * Math.log(count / expected));
  let best = { evidence: CHANGE_EVIDENCE, size: 0 };
  let lost = 0;
  for (const [i, probe] of probes.toReversed().entries()) {
    const size = i + 1;
    if (isLost(probe)) lost += 1;
    const evidence = term(lost, size * ratio) + term(size - lost, size * (1 - ratio));
    if (size >= MIN_PROBES && evidence > best.evidence) best = { evidence, size };
  }
  return probes.slice(probes.length - best.size);
}

function lossOf(probes: readonly CountedProbe[]): number {
  return probes.filter(isLost).length / Math.max(1, probes.length);
}

/** Which way the newest `count` probes were lost. The reply before them is the anchor. */
function directionOf(probes: readonly CountedProbe[], count: number): LinkPresent["direction"] {
  const anchor = probes.findLastIndex((probe, i) => i < probes.length - count && !isLost(probe));
  const evidence = probes.slice(Math.max(0, anchor)).map((probe) => ({ lost: isLost(probe), ...probe }));
  const { forwardLost = 0, backwardLost = 0 } = lossDirection(evidence, "stateful") ?? {};
  return forwardLost + backwardLost === 0 ? undefined : { forwardLost, backwardLost };
}
