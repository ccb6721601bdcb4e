/**
 * Places the figures of one link report in time. A report counts the probes of five minutes, which seldom coincide with
 * a step. Its signed faults say when within those minutes the probes were lost. Pure.
 */
import { overlapMs, type Period } from "../../../base/period.js";
import type { FaultCode, LinkFault, NodeState, SignedLinkReport } from "../../records/record.js";

const LOSS_FAULTS: readonly FaultCode[] = ["no-answer", "loss", "slight-loss", "flapping", "interruption"];
const DELAY_FAULTS: readonly FaultCode[] = ["slow", "slight-delay"];
const PATH_FAULTS: readonly FaultCode[] = ["dead-paths", "lossy-paths"];
/** A stalled host's late replies are not the network's loss, and the regular probes see only one of several paths. */
const MISLEADING_FAULTS: readonly FaultCode[] = ["host-stalled", ...PATH_FAULTS];
/** The present round-trip time is the median of the last 24 s, so it belongs to their middle. */
const PRESENT_AGE_MS = 12_000;

export interface ReportTimeline {
  /** The time in which the report's probes were sent. */
  window: Period;
  /** Returns the round-trip loss of a period that overlaps the window. */
  lossRatioIn: (period: Period) => number;
  /** The present round-trip time, and that of each delay that began and ended within the window. */
  latencies: { atMs: number; us: number }[];
}

type Fault = Omit<LinkFault, "untilMs"> & Period;

interface ReportContext {
  /** The record that contains the report. */
  state?: Pick<NodeState, "issuedAtMs" | "otherFaults"> | undefined;
  /** The report of the link's other end. */
  peerReport?: SignedLinkReport | undefined;
  probeIntervalMs?: number;
}

export function timelineOf(
  report: SignedLinkReport,
  { state, peerReport, probeIntervalMs }: ReportContext,
): ReportTimeline {
  const { startMs, endMs, sent, received, present, watchedSinceMs = startMs } = report;
  // A young link signs the full window too. Only the count of its probes shows a restart.
  const firstProbeMs = probeIntervalMs === undefined ? watchedSinceMs : endMs - sent * probeIntervalMs;
  const window = { sinceMs: Math.max(startMs, firstProbeMs), untilMs: endMs };
  const otherFaults = (state?.otherFaults ?? []).filter(({ peer }) => peer === report.peer).map(({ fault }) => fault);
  const inWindow = (all: readonly LinkFault[]): Fault[] =>
    all
      .map((fault) => ({ ...fault, untilMs: fault.untilMs ?? Infinity }))
      .filter((fault) => overlapMs(fault, window) > 0);
  const isPath = ({ what }: Fault): boolean => PATH_FAULTS.includes(what);
  const own = inWindow([...(report.faults ?? []), ...otherFaults]);
  // One end can find a bad path long before the other, whose regular probes take a good one.
  const faults = own.some(isPath) ? own : [...own, ...inWindow(peerReport?.faults ?? []).filter(isPath)];
  const ofKinds = (codes: readonly FaultCode[]) => faults.filter(({ what }) => codes.includes(what));

  const lossy = ofKinds(LOSS_FAULTS);
  const lossRatioOf =
    present !== undefined && ofKinds(MISLEADING_FAULTS).length > 0
      ? lossBySignedFigures(ofKinds(PATH_FAULTS), lossy, present.lossRatio)
      : lossByCount((sent - received) / sent, withoutOverlaps(lossy), window);
  const lossRatioIn = ({ sinceMs, untilMs }: Period): number =>
    lossRatioOf({ sinceMs: Math.max(sinceMs, window.sinceMs), untilMs: Math.min(untilMs, endMs) });

  const latencies = ofKinds(DELAY_FAULTS).flatMap(({ sinceMs, untilMs, rttUs }) =>
    rttUs === undefined || sinceMs < window.sinceMs || untilMs > endMs
      ? []
      : { atMs: (sinceMs + untilMs) / 2, us: rttUs },
  );
  // The present values are newer than the window, which a node summarizes less often.
  const presentAtMs = (state?.issuedAtMs ?? endMs) - PRESENT_AGE_MS;
  if (present?.rtt !== undefined) latencies.push({ atMs: presentAtMs, us: present.rtt.p50Us });
  return { window, lossRatioIn, latencies };
}

/** Puts the window's lost probes into the times of its faults. Without a fault, they are spread evenly. */
function lossByCount(lossRatio: number, lossy: readonly Period[], window: Period): (period: Period) => number {
  if (lossy.length === 0) return () => lossRatio;
  return (period) => Math.min(1, (lossRatio * shareOf(period, lossy)) / shareOf(window, lossy));
}

/** Gives each fault the loss that was signed with it. The present loss is that of the other times, unless a fault is active. */
function lossBySignedFigures(paths: readonly Fault[], lossy: readonly Fault[], presentRatio: number) {
  // The regular probes report a bad path as a loss or an outage, until a scan has found the path.
  const ofWholeLink = lossy.filter((fault) => paths.every((path) => overlapMs(fault, path) === 0));
  const faults = withoutOverlaps([...paths, ...ofWholeLink]);
  const usualRatio = faults.some(({ untilMs }) => untilMs === Infinity) ? 0 : presentRatio;
  const ratioOf = ({ what, shareRatio = 1, lossRatio }: Fault): number =>
    shareRatio * (lossRatio ?? (what === "no-answer" || what === "dead-paths" ? 1 : usualRatio));
  return (period: Period): number =>
    faults.reduce((sum, fault) => sum + (ratioOf(fault) - usualRatio) * shareOf(period, [fault]), usualRatio);
}

/** Returns the share of the period that the others cover. They must not overlap. */
function shareOf(period: Period, others: readonly Period[]): number {
  return others.reduce((ms, other) => ms + overlapMs(other, period), 0) / (period.untilMs - period.sinceMs);
}

/** A link can lose packets and flap at the same time, which must not count twice. */
function withoutOverlaps<T extends Period>(periods: readonly T[]): T[] {
  let coveredUntilMs = Number.NEGATIVE_INFINITY;
  return periods
    .toSorted((a, b) => a.sinceMs - b.sinceMs)
    .map((period) => {
      const uncovered = { ...period, sinceMs: Math.max(period.sinceMs, coveredUntilMs) };
      coveredUntilMs = Math.max(coveredUntilMs, period.untilMs);
      return uncovered;
    });
}
