/**
 * Selects a node's traffic price by destination. Traffic between zones and to the internet often costs the most. Pure.
 */

export const DESTINATIONS = ["same-zone", "other-zone", "other-datacenter", "internet"] as const;
export type Destination = (typeof DESTINATIONS)[number];

/**
 * Prices are in millionths of a US dollar per 10^9 bytes. A destination that is not listed has the node's general price
 * from its beacon.
 */
export type Prices = Readonly<Partial<Record<Destination, number>>>;

export interface Location {
  datacenter: string;
  /** The field is absent if the zone is unknown. */
  zone?: string;
}

/** Returns undefined if both are in one datacenter and the zone of either is unknown. */
export function classifyDestination(from: Location, to: Location): Destination | undefined {
  if (from.datacenter !== to.datacenter) return "other-datacenter";
  if (from.zone === undefined || to.zone === undefined) return undefined;
  return from.zone === to.zone ? "same-zone" : "other-zone";
}

/**
 * Returns the destination's price, or else the price in the beacon. Returns undefined if the node has neither. Traffic
 * that stays on the node is free. Placement and traffic reports both take their prices from here.
 */
export function priceForDestination(
  to: Destination | "same-node" | "other-node" | "unknown" | undefined,
  prices: Prices = {},
  beaconPrice: number | undefined,
): number | undefined {
  if (to === "same-node") return 0;
  return to === undefined || to === "other-node" || to === "unknown" ? beaconPrice : (prices[to] ?? beaconPrice);
}
