/** Defines one step of the zones' history, and joins steps into hours. Times are Unix milliseconds. Pure. */
import { groupBy } from "../../base/group-by.js";
import type { Period } from "../../base/period.js";
import { HOUR_MS } from "../../base/text/time-text.js";
import { median } from "../../beacon/quality/statistics.js";
import type { MedianAndWorst, ZoneLinks } from "../../beacon/quality/zones/zone-links.js";

export const STEP_MS = 300_000;
/** A step records which of its parts were measured, so that it claims nothing about an outage that began in it. */
export const PARTS_PER_STEP = 12;

export interface ZoneStep extends Period {
  /** One bit for each part of the step, the lowest for the first. */
  measuredParts: number;
  pairs: readonly ZoneLinks[];
}

/** Returns the runs of measured parts. That is usually one, which is the whole step. */
export function measuredPeriodsOf({ sinceMs, untilMs, measuredParts }: Omit<ZoneStep, "pairs">): Period[] {
  const partMs = (untilMs - sinceMs) / PARTS_PER_STEP;
  const periods: Period[] = [];
  for (let part = 0; part < PARTS_PER_STEP; part += 1) {
    if ((measuredParts & (1 << part)) === 0) continue;
    const [last, atMs] = [periods.at(-1), sinceMs + part * partMs];
    if (last?.untilMs === atMs) last.untilMs += partMs;
    else periods.push({ sinceMs: atMs, untilMs: atMs + partMs });
  }
  return periods;
}

/** An hour keeps the worst values of its steps. Its loss is their mean, because a median would hide a short outage. */
export function joinIntoHours(steps: readonly ZoneStep[]): ZoneStep[] {
  return groupBy(steps, ({ sinceMs }) => Math.floor(sinceMs / HOUR_MS)).map((ofHour) => {
    const sinceMs = Math.floor(ofHour[0].sinceMs / HOUR_MS) * HOUR_MS;
    const byPair = groupBy(
      ofHour.flatMap(({ pairs }) => pairs),
      ({ zone, peerZone }) => JSON.stringify([zone, peerZone]),
    );
    return {
      sinceMs,
      untilMs: sinceMs + HOUR_MS,
      measuredParts: ofHour.reduce((parts, step) => parts | (1 << ((step.sinceMs - sinceMs) / STEP_MS)), 0),
      pairs: byPair.map((ofPair) => ({
        ...ofPair[0],
        links: Math.max(...ofPair.map(({ links }) => links)),
        latencyUs: join(ofPair, "latencyUs", median),
        lossRatio: join(ofPair, "lossRatio", mean),
        isExact: ofPair.every(({ isExact }) => isExact),
      })),
    };
  });
}

function join(
  steps: readonly ZoneLinks[],
  figure: "latencyUs" | "lossRatio",
  typicalOf: (values: readonly number[]) => number | undefined,
): MedianAndWorst | undefined {
  const known = steps.flatMap((step) => step[figure] ?? []);
  const typical = typicalOf(known.map((one) => one.median));
  return typical === undefined ? undefined : { median: typical, worst: Math.max(...known.map(({ worst }) => worst)) };
}

/** Returns the mean of the defined values, or undefined if there are none. */
export function mean(values: readonly (number | undefined)[]): number | undefined {
  const known = values.filter((value) => value !== undefined);
  return known.length === 0 ? undefined : known.reduce((sum, value) => sum + value) / known.length;
}
