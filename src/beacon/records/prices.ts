/**
 * Says what some traffic costs on a node, and whether the operator set that price. Traffic reports, policies, moves and
 * outputs all ask here, so that they agree. Prices are in millionths of a US dollar per 10^9 bytes. Pure.
 */

export const DESTINATIONS = ["same-zone", "other-zone", "other-datacenter", "internet"] as const;
export type Destination = (typeof DESTINATIONS)[number];

/** `other-node` is a node whose zone is unknown and would not change the price. `range` is a priced address range. */
export const TRAFFIC_ENDS = ["same-node", ...DESTINATIONS, "other-node", "range", "unknown"] as const;
/** Incoming bytes have the price of this name, unless their destination has one. */
export const ALL_INCOMING = "all";
/** The limit holds for each list of prices, because the node signs them in its state. */
export const MAX_NAMED_PRICES = 32;

export interface NamedPrice {
  name: string;
  microUsdPerGb: number;
}

/** A destination that is not listed has the node's base price from its beacon. */
export interface Prices extends Readonly<Partial<Record<Destination, number>>> {
  ranges?: readonly NamedPrice[];
  /** Incoming bytes that are not listed are free from the internet, and otherwise cost the same as outgoing ones. */
  incoming?: readonly NamedPrice[];
}

export interface Price {
  /** The price is absent if it is unknown, as after a price script has failed. */
  priceMicroUsdPerGb?: number;
  /** The operator set no price, and the value is only the default. */
  isDefaultPrice?: true;
}

/** A node signs its base price in its beacon, and the others in its state. */
interface PricedNode {
  beacon?: { record: Price } | undefined;
  state?: { record: { prices?: Prices } } | undefined;
}

interface PricedEnd {
  to: (typeof TRAFFIC_ENDS)[number];
  range?: string | undefined;
}

export interface Location {
  datacenter: string;
  zone?: string;
}

/** Returns undefined if both are in one datacenter and the zone of either is unknown. */
export function classifyDestination(from: Location, to: Location): Destination | undefined {
  if (from.datacenter !== to.datacenter) return "other-datacenter";
  if (from.zone === undefined || to.zone === undefined) return undefined;
  return from.zone === to.zone ? "same-zone" : "other-zone";
}

export function destinationName({ to, range }: PricedEnd): string {
  return range ?? to;
}

/** Returns the price of the bytes that the node sends to this end, or receives from it. */
export function trafficPrice(node: PricedNode, end: PricedEnd, direction: "in" | "out"): Price {
  const outgoing = outgoingPrice(node, end);
  if (direction === "out" || end.to === "same-node") return outgoing;
  const { incoming } = node.state?.record.prices ?? {};
  const listed = priceNamed(destinationName(end), incoming) ?? priceNamed(ALL_INCOMING, incoming);
  if (listed !== undefined) return { priceMicroUsdPerGb: listed };
  // A free download keeps the mark of a default price, so that a node without any price still shows no amount.
  return end.to === "internet" ? { ...outgoing, priceMicroUsdPerGb: 0 } : outgoing;
}

function outgoingPrice({ beacon, state }: PricedNode, end: PricedEnd): Price {
  const listed = listedPrice(state?.record.prices ?? {}, end);
  if (listed !== undefined) return { priceMicroUsdPerGb: listed };
  const { priceMicroUsdPerGb, isDefaultPrice } = beacon?.record ?? {};
  return priceMicroUsdPerGb === undefined ? {} : { priceMicroUsdPerGb, ...(isDefaultPrice && { isDefaultPrice }) };
}

/** Returns the price of outgoing bytes, or undefined if they have the base price. Traffic that stays on the node is free. */
export function listedPrice(prices: Prices, end: PricedEnd): number | undefined {
  const { to } = end;
  if (to === "same-node") return 0;
  if (to === "range") return priceNamed(destinationName(end), prices.ranges);
  return to === "other-node" || to === "unknown" ? undefined : prices[to];
}

/** Returns the price only if it is known and the operator has set it. */
export function knownPrice(price: Price | undefined): number | undefined {
  return price?.isDefaultPrice ? undefined : price?.priceMicroUsdPerGb;
}

/** Returns what the internet costs on a node that has prices by destination, and undefined for any other node. */
export function internetPriceByTariff(node: PricedNode): number | undefined {
  return node.state?.record.prices && knownPrice(trafficPrice(node, { to: "internet" }, "out"));
}

function priceNamed(name: string, prices: readonly NamedPrice[] = []): number | undefined {
  return prices.find((price) => price.name === name)?.microUsdPerGb;
}
