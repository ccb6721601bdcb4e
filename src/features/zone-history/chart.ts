/** Picks from the stored days what the web UI charts: the steps of one pair of zones. Pure. */
import { groupBy } from "../../base/group-by.js";
import type { Period } from "../../base/period.js";
import { median } from "../../beacon/quality/statistics.js";
import { compareZonePairs, type ZoneLinks, type ZonePair } from "../../beacon/quality/zones/zone-links.js";
import { cutTo, type Day, stepsOf } from "./day.js";
import { measuredPeriodsOf } from "./step.js";

/** In JSON, an absent zone stands for the nodes without a zone. */
interface ZoneChart {
  /** The pairs that were measured in the period, or else on the newest day. */
  pairs: ZonePair[];
  /** The pair whose steps these are. Absent if there is no history. */
  pair?: ZonePair;
  /** All stored steps, oldest first. */
  steps: (Period & Pick<ZoneLinks, "latencyUs" | "lossRatio">)[];
}

export interface ServedZoneChart extends ZoneChart {
  /** The dates of the days that fail verification. */
  invalidDates: string[];
  /** Why Consul cannot be read. The steps are then those that were read last. */
  problem?: string | undefined;
}

/** A few lost probes do not make a pair stand out. */
const NOTABLE_LOSS_RATIO = 0.02;

/** `days` has the oldest first. Without `chosen`, the chart is of the pair that stands out in the period. */
export function zoneChartOf(days: readonly Day[], period: Period, chosen?: ZonePair): ZoneChart {
  const inPeriod = days.flatMap((day) => stepsOf(cutTo(day, period)));
  const ranked = groupBy(
    (inPeriod.length > 0 ? inPeriod : days.slice(-1).flatMap((day) => stepsOf(day))).flatMap(({ pairs }) => pairs),
    ({ zone, peerZone }) => `${zone ?? ""}\n${peerZone ?? ""}`,
  )
    .map((steps) => ({ pair: { zone: steps[0].zone, peerZone: steps[0].peerZone }, ...prominenceOf(steps) }))
    .sort((a, b) => b.lossRatio - a.lossRatio || b.latencyUs - a.latencyUs);
  const pair = chosen ?? ranked[0]?.pair;
  if (pair === undefined) return { pairs: [], steps: [] };
  const isPair = (other: ZonePair): boolean => compareZonePairs(other, pair) === 0;
  const steps = days
    .flatMap((day) => stepsOf(day, isPair))
    .flatMap((step) =>
      step.pairs.flatMap(({ latencyUs, lossRatio }) =>
        measuredPeriodsOf(step).map((measured) => ({ ...measured, latencyUs, lossRatio })),
      ),
    );
  const others = ranked.map((one) => one.pair).filter((other) => !isPair(other));
  return { pairs: [pair, ...others].sort(compareZonePairs), pair, steps };
}

/** Returns the worst notable loss, and how far the latency rose. A tenth of the usual latency breaks ties at rest. */
function prominenceOf(steps: readonly ZoneLinks[]): { lossRatio: number; latencyUs: number } {
  const worstOf = (figure: "latencyUs" | "lossRatio") => Math.max(...steps.map((step) => step[figure]?.worst ?? 0));
  const usualUs = median(steps.map(({ latencyUs }) => latencyUs?.median)) ?? 0;
  const lossRatio = worstOf("lossRatio");
  return { lossRatio: lossRatio < NOTABLE_LOSS_RATIO ? 0 : lossRatio, latencyUs: worstOf("latencyUs") - 0.9 * usualUs };
}
