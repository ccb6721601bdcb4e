/**
 * Counts a link's interruptions in series, and derives the faults `flapping` and `host-stalled` from them. Each cause
 * has its own series. Otherwise one interruption at each end of a link would add up to flapping. Pure.
 * In a cluster of two nodes they do add up, because the causes cannot be told apart.
 */
import { MAX_RTT_US } from "../../records/codecs/beacon-codec.js";
import type { LinkFault } from "../../records/record.js";
import type { Interruption } from "./outages.js";
import { MAX_INTERRUPTION_MS } from "./loss-window.js";

export interface InterruptionSeries {
  cause: Interruption["cause"];
  count: number;
  /** The first interruption began at `sinceMs`. The last one lasted from `lastSinceMs` to `untilMs`. */
  sinceMs: number;
  lastSinceMs: number;
  untilMs: number;
  /** The last interruption began this long after the start of the one before it. */
  lastPeriodMs: number;
  /** The total length of the interruptions. */
  downMs: number;
}

/** A link flaps if its interruptions begin within this time of each other. */
const MAX_PERIOD_MS = 1_800_000;
/** Flapping has ended if the link has been stable for this many times its mean or last period. */
const STABLE_PERIODS_TO_END = 2.5;
/** Flapping and stalls are known only afterwards, so they stay active for at least this long. */
const MIN_HOLD_MS = 120_000;

/** Continues the series of the interruption's cause, or replaces it with a new one. */
export function addInterruption(all: readonly InterruptionSeries[], next: Interruption): InterruptionSeries[] {
  const { cause, sinceMs, untilMs } = next;
  const downMs = untilMs - sinceMs;
  const single = { cause, count: 1, sinceMs, lastSinceMs: sinceMs, untilMs, lastPeriodMs: 0, downMs };
  const last = all.find((series) => series.cause === cause);
  const others = all.filter((series) => series !== last);
  if (last === undefined || cause === "stall") return [single, ...others];
  const periodMs = sinceMs - last.lastSinceMs;
  if (periodMs > MAX_PERIOD_MS || Math.max(downMs, last.untilMs - last.lastSinceMs) > MAX_INTERRUPTION_MS)
    return [single, ...others];
  const sums = { count: last.count + 1, downMs: last.downMs + downMs };
  return [{ ...single, ...sums, sinceMs: last.sinceMs, lastPeriodMs: periodMs }, ...others];
}

/** Returns the fault of each series that shows one. It has an end once the link has been stable for long enough. */
export function faultsOfSeries(all: readonly InterruptionSeries[], nowMs: number): LinkFault[] {
  return all.flatMap(({ cause, count, sinceMs, lastSinceMs, untilMs, lastPeriodMs, downMs }): LinkFault[] => {
    const periodMs = Math.max(lastPeriodMs, (lastSinceMs - sinceMs) / Math.max(1, count - 1));
    const end = nowMs - untilMs > Math.max(MIN_HOLD_MS, STABLE_PERIODS_TO_END * Math.min(periodMs, MAX_PERIOD_MS)) && {
      untilMs,
    };
    if (cause === "stall")
      return [{ what: "host-stalled", sinceMs, rttUs: Math.min(downMs * 1_000, MAX_RTT_US), ...end }];
    const lossRatio = Math.min(1, downMs / Math.max(1, untilMs - sinceMs));
    return count < 2 ? [] : [{ what: "flapping", sinceMs, interruptions: count, lossRatio, ...end }];
  });
}

/**
 * Estimates the series of a flapping fault that was still active at `atMs`. Release 0.3.1 saves the fault without its
 * series.
 */
export function seriesOfSavedFault(fault: LinkFault, atMs: number): InterruptionSeries {
  const { sinceMs, interruptions: count = 2, lossRatio = 0 } = fault;
  const downMs = Math.round(lossRatio * (atMs - sinceMs));
  return { cause: "link", count, sinceMs, lastSinceMs: atMs, untilMs: atMs, lastPeriodMs: 0, downMs };
}
