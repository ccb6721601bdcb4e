/**
 * How often a node writes and reads, from the number of sidecars. Pure. docs/explain/load-on-consul.md says what Consul
 * can carry. The values in effect are metrics.
 */

/** Raft writes a second that all sidecars of a cluster may cause together: half of what Consul allows coordinates. */
export const CLUSTER_WRITES_PER_S = 32;
/** Writes a second of a node whose values do not change: its service and its state together. */
export const IDLE_WRITES_PER_S = 0.02;
/** Of a signed beacon, before there is one. */
export const TYPICAL_BEACON_BYTES = 180;
/** Bytes that Consul and Serf add to a user event's payload: IDs, names, msgpack framing (measured on 1.20). */
const EVENT_OVERHEAD_BYTES = 130;

export interface CadenceLimits {
  /** TTL pass and, in a small cluster, event period. */
  measureIntervalMs: number;
  /** Shortest interval between two writes of an unchanged record. */
  publishIntervalMinMs: number;
  /** Shortest signed validity. */
  validityMinMs: number;
}

export const DEFAULT_LIMITS: CadenceLimits = {
  measureIntervalMs: 5_000,
  publishIntervalMinMs: 2_000 / IDLE_WRITES_PER_S,
  validityMinMs: 300_000,
};

export interface Cadence {
  /** Between two writes of an unchanged record, each for the service and for KV. */
  publishIntervalMs: number;
  /** Signed validity, and the maximum age. */
  validityMs: number;
  /** Null: events are stopped, because KV brings news sooner. */
  eventMs: number | null;
  /** This node's share of the cluster's write budget, and what it may save up. */
  writesPerS: number;
  writeBurst: number;
  /** Periods of what it carried that this node keeps in KV: all nodes' together stay a few megabytes. */
  usagePeriods: number;
  /** Least time between two reads of the whole catalog. The local agent has a copy, of 12 MB with 5,000 nodes. */
  catalogReadMs: number;
}

/**
 * `members`: of the gossip pool, each of which repeats an event to some others. Whoever has the gossip key can invent
 * them, so they lengthen the events' period alone, and by no more than their logarithm.
 */
export function cadenceFor(
  sidecars: number,
  sealedBytes: number,
  limits: CadenceLimits = DEFAULT_LIMITS,
  members = sidecars,
): Cadence {
  const n = Math.max(1, sidecars);
  // Unchanged records take half of the limit, so that a node has saved up a write when a value changes.
  const publishIntervalMs = Math.max(limits.publishIntervalMinMs, (n / CLUSTER_WRITES_PER_S) * 4_000);
  const eventMs = Math.max(
    limits.measureIntervalMs,
    n * (4_000 / gossipCapacityPerS(Math.max(n, members), sealedBytes)),
  );
  return {
    publishIntervalMs,
    validityMs: Math.ceil(Math.max(limits.validityMinMs, 3 * publishIntervalMs) / 1_000) * 1_000,
    eventMs: eventMs > publishIntervalMs ? null : eventMs,
    writesPerS: Math.min(1, CLUSTER_WRITES_PER_S / n),
    writeBurst: 3,
    usagePeriods: Math.max(2, Math.min(24, Math.floor(20_000 / n))),
    catalogReadMs: Math.max(1_000, n * 0.7),
  };
}

/**
 * User events a second that the whole cluster can gossip: memberlist sends 1400-byte packets every 200 ms to 3 nodes
 * and repeats each broadcast 4·ceil(log10(N+1)) times.
 */
function gossipCapacityPerS(members: number, sealedBytes: number): number {
  const eventsPerPacket = Math.max(1, Math.floor(1398 / (sealedBytes + EVENT_OVERHEAD_BYTES + 3)));
  const retransmits = 4 * Math.ceil(Math.log10(members + 1));
  return (15 * eventsPerPacket) / retransmits;
}
