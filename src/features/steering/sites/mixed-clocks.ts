/**
 * Makes exact and inexact times comparable, in a cluster that has both. An inexact time includes the hosts' own work
 * and their wait for a CPU, so its nodes would seem to be in a farther zone. It is pure.
 */
import { groupByKey } from "../../../base/group-by.js";
import { median } from "../../../beacon/quality/statistics.js";

export interface TimedLink {
  a: string;
  b: string;
  rttUs: number;
  /** The minimum round trip, which busy CPUs hardly disturb. It is undefined while the link has few samples. */
  minUs: number | undefined;
  /** The lower of the two ends' minimums, while `minUs` is the higher one. */
  lowerMinUs?: number | undefined;
  jitterUs?: number | undefined;
  isExact?: boolean;
}

/** The hosts' own work adds about this much to an inexact minimum, and is never taken for more than `max`. */
const OVERHEAD_US = { typical: 100, max: 500 };
/** Busy CPUs explain at most this much of an inexact median or jitter. The rest is the network's. */
const MAX_WAIT_US = 10_000;
const MAX_JITTER_OF_WAITS_US = 1_500;

/**
 * Returns the links with an estimate of the exact values in place of each inexact one, or undefined if all are of one
 * kind. `zones` has each node's zone.
 */
export function withEstimatedExactTimes(
  links: readonly TimedLink[],
  zones: ReadonlyMap<string, string | undefined>,
): TimedLink[] | undefined {
  const exact = links.filter(({ isExact }) => isExact);
  if (exact.length === 0 || exact.length === links.length) return undefined;
  const overheadUs = overheadOf(links, zones);
  const floorUs = fastestUs(exact);
  const spreadUs = median(exact.map((link) => link.rttUs - lowestUs(link))) ?? 0;
  const exactJitterUs = median(exact.map(({ jitterUs }) => jitterUs)) ?? 0;
  return links.map((link) => {
    if (link.isExact) return link;
    const { rttUs, jitterUs } = link;
    const minUs = Math.min(lowestUs(link), Math.max(floorUs, lowestUs(link) - overheadUs));
    return {
      ...link,
      minUs: link.minUs && minUs,
      rttUs: Math.min(rttUs, Math.max(minUs + spreadUs, rttUs - MAX_WAIT_US)),
      jitterUs: jitterUs && Math.min(jitterUs, Math.max(exactJitterUs, jitterUs - MAX_JITTER_OF_WAITS_US)),
    };
  });
}

/** Compares the two kinds on equally long links: those within any zone, and those between the same two zones. */
function overheadOf(links: readonly TimedLink[], zones: ReadonlyMap<string, string | undefined>): number {
  const pathOf = ({ a, b }: TimedLink): string =>
    zones.get(a) === zones.get(b) ? "" : JSON.stringify([a, b].map((node) => zones.get(node) ?? "").sort());
  const differencesUs = [...groupByKey(links, pathOf).values()]
    .map(
      (alike) => fastestUs(alike.filter(({ isExact }) => !isExact)) - fastestUs(alike.filter(({ isExact }) => isExact)),
    )
    .filter(Number.isFinite);
  return Math.min(OVERHEAD_US.max, Math.max(0, median(differencesUs) ?? OVERHEAD_US.typical));
}

/** If only one end has timestamps, the ends' minimums differ, and the lower one has less overhead. */
function lowestUs({ rttUs, minUs = rttUs, lowerMinUs = minUs, isExact }: TimedLink): number {
  return Math.min(rttUs, isExact ? minUs : Math.max(lowerMinUs, minUs - OVERHEAD_US.max));
}

function fastestUs(links: readonly TimedLink[]): number {
  return links.reduce((us, link) => Math.min(us, lowestUs(link)), Infinity);
}
