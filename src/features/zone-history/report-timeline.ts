/**
 * Places the figures of one link report in time. A report counts the probes of five minutes, which seldom coincide with
 * a step. Its signed faults say when within those minutes the probes were lost. Pure.
 */
import type { FaultCode, NodeState, SignedLinkReport } from "../../beacon/records/record.js";
import { overlapMs, type Period } from "./step.js";

const LOSS_FAULTS: readonly FaultCode[] = ["no-answer", "loss", "slight-loss", "flapping", "interruption"];
const DELAY_FAULTS: readonly FaultCode[] = ["slow", "slight-delay"];
/** A stalled host's late replies are not the network's loss, and the regular probes see only one of several paths. */
const MISLEADING_FAULTS: readonly FaultCode[] = ["host-stalled", "dead-paths", "lossy-paths"];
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

/** `state` is the record that contains the report. */
export function timelineOf(
  report: SignedLinkReport,
  state: Pick<NodeState, "issuedAtMs" | "otherFaults"> | undefined,
  probeIntervalMs: number,
): ReportTimeline {
  const { startMs, endMs, sent, received, present } = report;
  // A young link signs the full window too.
  const window = { sinceMs: Math.max(startMs, endMs - sent * probeIntervalMs), untilMs: endMs };
  const otherFaults = (state?.otherFaults ?? []).filter(({ peer }) => peer === report.peer).map(({ fault }) => fault);
  const faults = [...(report.faults ?? []), ...otherFaults]
    .map((fault) => ({ ...fault, untilMs: fault.untilMs ?? Infinity }))
    .filter((fault) => overlapMs(fault, window) > 0);
  const ofKinds = (codes: readonly FaultCode[]) => faults.filter(({ what }) => codes.includes(what));

  const isCountMisleading = present !== undefined && ofKinds(MISLEADING_FAULTS).length > 0;
  const lossRatio = isCountMisleading ? present.lossRatio : (sent - received) / sent;
  const lossy = isCountMisleading ? [] : withoutOverlaps(ofKinds(LOSS_FAULTS));
  const lossyShareOf = (period: Period): number =>
    lossy.reduce((ms, fault) => ms + overlapMs(fault, period), 0) / (period.untilMs - period.sinceMs);
  const lossRatioIn = ({ sinceMs, untilMs }: Period): number => {
    if (lossy.length === 0) return lossRatio;
    const known = { sinceMs: Math.max(sinceMs, window.sinceMs), untilMs: Math.min(untilMs, endMs) };
    return Math.min(1, (lossRatio * lossyShareOf(known)) / lossyShareOf(window));
  };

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

/** A link can lose packets and flap at the same time, which must not count twice. */
function withoutOverlaps(periods: readonly Period[]): Period[] {
  let coveredUntilMs = Number.NEGATIVE_INFINITY;
  return periods
    .toSorted((a, b) => a.sinceMs - b.sinceMs)
    .map(({ sinceMs, untilMs }) => {
      const rest = { sinceMs: Math.max(sinceMs, coveredUntilMs), untilMs };
      coveredUntilMs = Math.max(coveredUntilMs, untilMs);
      return rest;
    });
}
