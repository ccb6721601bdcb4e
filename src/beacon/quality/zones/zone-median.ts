/**
 * Computes a node's latency or jitter in a cluster with zones: the weighted median of the zones' medians. A plain
 * median over the peers would be the time within the zone or the time between zones, by the luck of the draw. A mean
 * would let one far node raise everyone's figure. Beacons, listings and ranks all use this rule. Pure.
 */
import { omitUndefined } from "../../../base/omit-undefined.js";
import type { NetworkValues } from "../../trust/node-view.js";
import { median } from "../statistics.js";

/** A zone weighs as much as the largest if it has this share of its nodes, or only one node fewer. */
const EQUAL_SIZE_SHARE = 0.75;
/** A zone is minor unless it has more than this share of the largest zone's nodes. */
const MINOR_ZONE_SHARE = 1 / 3;

/** The number of live nodes in each zone. The key undefined stands for the nodes without a zone. */
export type ZoneSizes = ReadonlyMap<string | undefined, number>;

/** The times of one link, and the zone at its other end. */
export interface PeerTimes {
  zone: string | undefined;
  latencyUs: number | undefined;
  jitterUs: number | undefined;
}

export function countZones(zoneOfEachNode: readonly (string | undefined)[]): ZoneSizes {
  const sizes = new Map<string | undefined, number>();
  for (const zone of zoneOfEachNode) sizes.set(zone, (sizes.get(zone) ?? 0) + 1);
  return sizes;
}

/** Zones of nearly equal size weigh the same, so that a node that comes or goes makes none of them the majority. */
export function zoneWeight(nodes: number, largest: number): number {
  return nodes >= Math.min(largest - 1, EQUAL_SIZE_SHARE * largest) ? largest : nodes;
}

/** A tie goes to the lower value. Returns undefined if there is no value. */
export function weightedMedianUs(values: readonly { us: number; weight: number }[]): number | undefined {
  let remaining = values.reduce((sum, { weight }) => sum + weight, 0) / 2;
  return values.toSorted((a, b) => a.us - b.us).find(({ weight }) => (remaining -= weight) <= 0)?.us;
}

/**
 * Returns the weight of each zone that counts for a node's own figures. A minor zone does not, because only some nodes
 * have a peer there. Neither do the nodes without a zone, which can be anywhere.
 */
export function majorZoneWeights(sizes: ZoneSizes): Map<string, number> {
  const largest = Math.max(...sizes.values());
  const weights = new Map<string, number>();
  for (const [zone, nodes] of sizes)
    if (zone !== undefined && nodes > MINOR_ZONE_SHARE * largest) weights.set(zone, zoneWeight(nodes, largest));
  return weights;
}

/** Returns a node's figures from its links. Without a link to a major zone, they are the plain medians. */
export function nodeTimes(
  peers: readonly PeerTimes[],
  ownZone: string | undefined,
  weights: ReadonlyMap<string, number>,
): Pick<NetworkValues, "latencyUs" | "jitterUs" | "zoneLatencyUs"> {
  const byZone = Map.groupBy(peers, ({ zone }) => zone);
  const timesTo = (zone: string, field: "latencyUs" | "jitterUs") =>
    (byZone.get(zone) ?? []).flatMap((peer) => peer[field] ?? []);
  const overZones = (field: "latencyUs" | "jitterUs"): number | undefined => {
    const zones = [...weights].map(([zone, weight]) => ({ zone, weight, times: timesTo(zone, field) }));
    const nearestUs = Math.min(...zones.flatMap(({ times }) => median(times) ?? []));
    if (nearestUs === Infinity) return median(peers.map((peer) => peer[field]));
    return weightedMedianUs(
      zones.flatMap(({ zone, weight, times }) => {
        // The own zone stays the nearest if the node's only neighbour there is slow or has left.
        const us = zone === ownZone && times.length < 2 ? nearestUs : median(times);
        return us === undefined ? [] : { us, weight };
      }),
    );
  };
  return omitUndefined({
    latencyUs: overZones("latencyUs"),
    jitterUs: overZones("jitterUs"),
    zoneLatencyUs: ownZone === undefined ? undefined : median(timesTo(ownZone, "latencyUs")),
  });
}
