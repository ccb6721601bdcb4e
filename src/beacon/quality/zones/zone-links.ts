/** Summarizes links by pair of zones. The nodes without a zone form one group, whose zone is undefined. Pure. */
import { groupBy } from "../../../base/group-by.js";
import { compareNames } from "../../../base/text/natural-order.js";
import { type NodeView, zoneOf } from "../../trust/node-view.js";
import type { LinkValues, LinkView } from "../links.js";
import { hasEnoughProbesToJudge } from "../peer-measurements.js";
import { median } from "../statistics.js";

export interface ZonePair {
  zone: string | undefined;
  peerZone: string | undefined;
}

/** One link, with the zones of its two ends. */
export interface ZonedLink extends ZonePair, Pick<LinkValues, "isExact"> {
  /** The median round-trip time. It is undefined if no reply was timed. */
  latencyUs: number | undefined;
  /** The highest round-trip time, if the link stands for a period. */
  peakLatencyUs?: number | undefined;
  /** The round-trip loss, from 0 to 1. */
  lossRatio: number | undefined;
}

export interface MedianAndWorst {
  median: number;
  worst: number;
}

/** The links within one zone, or between two. A figure is undefined if none of the links has it. */
export interface ZoneLinks extends ZonePair {
  links: number;
  latencyUs: MedianAndWorst | undefined;
  lossRatio: MedianAndWorst | undefined;
  /** False if a link's time can include a host's wait for a CPU. */
  isExact: boolean;
}

/** Returns one entry for each pair of zones that has a link, in the order of `compareZones`. */
export function summarizeByZone(links: readonly ZonedLink[]): ZoneLinks[] {
  return groupBy(links, ({ zone, peerZone }) => JSON.stringify([zone, peerZone]))
    .map((group) => ({
      zone: group[0].zone,
      peerZone: group[0].peerZone,
      links: group.length,
      latencyUs: medianAndWorst(
        group.map(({ latencyUs }) => latencyUs),
        group.map(({ peakLatencyUs }) => peakLatencyUs),
      ),
      lossRatio: medianAndWorst(group.map(({ lossRatio }) => lossRatio)),
      isExact: group.every(({ latencyUs, isExact }) => latencyUs === undefined || isExact),
    }))
    .sort(compareZonePairs);
}

/**
 * Summarizes the present values of the links between these nodes. Each pair of zones appears once, whichever end
 * probes. A new link is left out, because one lost probe of its first few would be the worst loss.
 */
export function linksByZone(links: readonly LinkView[], nodes: readonly NodeView[]): ZoneLinks[] {
  const zones = new Map(nodes.map((node) => [node.name, zoneOf(node)]));
  return summarizeByZone(
    links
      .filter((link) => link.isUnanswered === true || hasEnoughProbesToJudge(link))
      .map(({ a, b, rtt, lossRatio, isExact }) => {
        const { zone, peerZone } = zonePairOf(zones.get(a.name), zones.get(b.name));
        return { zone, peerZone, latencyUs: rtt?.p50Us, lossRatio, ...(isExact && { isExact }) };
      }),
  );
}

/** Returns the same pair for both orders of the zones. */
export function zonePairOf(a: string | undefined, b: string | undefined): ZonePair {
  return compareZones(a, b) <= 0 ? { zone: a, peerZone: b } : { zone: b, peerZone: a };
}

export function compareZonePairs(a: ZonePair, b: ZonePair): number {
  return compareZones(a.zone, b.zone) || compareZones(a.peerZone, b.peerZone);
}

/** Orders zones by name, with the nodes without a zone last. */
function compareZones(a: string | undefined, b: string | undefined): number {
  if (a === undefined || b === undefined) return Number(a === undefined) - Number(b === undefined);
  // The natural order alone takes `az-1` and `az-01` as equal.
  return compareNames(a, b) || Number(a > b) - Number(a < b);
}

function medianAndWorst(
  values: readonly (number | undefined)[],
  peaks: readonly (number | undefined)[] = [],
): MedianAndWorst | undefined {
  const middle = median(values);
  if (middle === undefined) return undefined;
  return {
    median: middle,
    worst: [...values, ...peaks].reduce<number>((worst, value) => Math.max(worst, value ?? worst), middle),
  };
}
