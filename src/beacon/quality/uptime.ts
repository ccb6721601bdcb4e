/** Combines what the observers have signed about one node's last 30 days, and rates the result for policies. Pure. */
import { PPM } from "../../base/fields.js";
import type { UptimeReport } from "../records/record.js";
import type { Uptime } from "../trust/node-view.js";
import { median } from "./statistics.js";

/** Each node is rated as if its history began with an outage of this length, so that a short history proves little. */
const ASSUMED_OUTAGE_MS = 1_800_000;
/** A node with no more than this share of downtime is fully dependable. Without an outage, that takes ten days. */
const DEPENDABLE_DOWN_RATIO = 0.002;
/** The plain uptime has this weight. Among short histories, the assumed outage would otherwise hide the real ones. */
const UPTIME_WEIGHT = 0.25;

/**
 * Returns the lower medians of the `count` reports that cover the longest time, so that young observers do not outvote
 * those that remember. There must be at least one report.
 */
export function medianUptime(reports: readonly UptimeReport[], count: number): Uptime {
  const counted = reports.toSorted((a, b) => b.observedS - a.observedS).slice(0, count);
  return {
    ratio: (median(counted.map(({ downPpm }) => PPM - downPpm)) ?? 0) / PPM,
    observedMs: (median(counted.map(({ observedS }) => observedS)) ?? 0) * 1_000,
    observers: counted.length,
  };
}

/**
 * Rates a history from 0 to 1, in steps of 0.001. Most of the scale is logarithmic, like a count of nines. It has
 * no thresholds, because nodes of almost the same age would cross one at different times, and work would move meanwhile.
 */
export function dependabilityOf({ ratio, observedMs }: Pick<Uptime, "ratio" | "observedMs">): number {
  const downRatio = ((1 - ratio) * observedMs + ASSUMED_OUTAGE_MS) / (observedMs + ASSUMED_OUTAGE_MS);
  const proven = Math.min(1, Math.log(downRatio) / Math.log(DEPENDABLE_DOWN_RATIO));
  return Math.round(1_000 * (UPTIME_WEIGHT * ratio + (1 - UPTIME_WEIGHT) * proven)) / 1_000;
}
