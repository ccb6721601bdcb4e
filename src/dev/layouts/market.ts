/** Gives the sidecars of `hypercore dev --market` different prices and distances, so that policies have a choice. */
import { DISTANCE_VARIABLE } from "../faults/packet-faults.js";

/** Each node has one of these prices, in US dollars per GB. The last node is the cheapest, and is far away. */
const PRICES = [0.09, 0.05, 0.08, 0.01];
const FAR_NODE_RTT_MS = 40;

/** Reputation needs at least four nodes. */
export const MARKET_NODES = PRICES.length;

/** The policy near-db needs this service in the first node's Consul agent. It has no port, because nothing runs. */
export const EXAMPLE_DATABASE = { services: [{ name: "db" }] };

/** A sidecar that runs as a Nomad job does not load packet-hook.ts, so the last node is then as near as the others. */
export function marketNotice(hasJobNode: boolean): string {
  const delay = hasJobNode ? "" : `, and a simulated delay puts node-${MARKET_NODES} ${FAR_NODE_RTT_MS} ms away`;
  return `The prices are examples${delay}.\nReputation appears in about a minute, when the nodes have rated each other.`;
}

/** Returns the environment variables for the sidecar of the node with this zero-based index. */
export function marketEnvironment(index: number): Record<string, string> {
  return {
    IBRL_BEACON_PRICE: String(PRICES[index]),
    ...(index === MARKET_NODES - 1 && { [DISTANCE_VARIABLE]: String(FAR_NODE_RTT_MS) }),
  };
}
