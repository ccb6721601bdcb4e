/**
 * Computes how often a node writes to Consul and reads from it, given the number of sidecars. The load that Consul can
 * take is explained in docs/explain/load-on-consul.md.
 */

/** All sidecars together may cause this many Raft writes per second: half of Consul's limit for coordinate updates. */
export const CLUSTER_WRITES_PER_S = 32;
/** A node whose values do not change writes at this rate, counting both its service and its state. */
export const IDLE_WRITES_PER_S = 0.02;
/** All sidecars share this budget for traffic data in KV. */
const CLUSTER_USAGE_BYTES = 128_000_000;
/** The assumed size of a signed beacon until the node has sent one. */
export const TYPICAL_BEACON_BYTES = 180;
/** Consul and Serf add this much to a user event's payload for IDs, names and msgpack framing (measured on 1.20). */
const EVENT_OVERHEAD_BYTES = 130;

/**
 * The sidecars change Consul's catalog only in the first `lengthMs` of each `periodMs` on the wall clock. Nomad renders a
 * template after 5 s without a change of its data, or else after four minutes, and a template over all services watches
 * ours too. The gap of 8 s leaves 3 s for slow writes and for clocks that differ.
 */
export const CATALOG_WINDOW = { periodMs: 10_000, lengthMs: 2_000 };
/**
 * This many sidecars leave enough gaps by chance, so a window would only delay their reports. Even if each writes every
 * 20 s, five times as often as at rest, a template waits 10 s on average.
 */
const MAX_SIDECARS_WITHOUT_WINDOW = 5;

export interface CadenceLimits {
  /** The node measures and renews its TTL check at this interval. It is also the shortest interval between events. */
  measureIntervalMs: number;
  /** An unchanged record is never rewritten more often than this. */
  publishIntervalMinMs: number;
  /** A signed record is valid for at least this long. */
  validityMinMs: number;
  /** The node sends no user events if this is false. */
  beaconEvents: boolean;
}

export const DEFAULT_LIMITS: CadenceLimits = {
  measureIntervalMs: 5_000,
  publishIntervalMinMs: 2_000 / IDLE_WRITES_PER_S,
  validityMinMs: 300_000,
  beaconEvents: true,
};

export interface Cadence {
  /** An unchanged record is rewritten at this interval. The service and the KV state each have their own timer. */
  publishIntervalMs: number;
  /** A record is signed as valid for this long. */
  validityMs: number;
  /**
   * The node sends a user event at this interval. It is null if the node sends none: either they are turned off, or the
   * cluster is so large that they would come less often than KV writes.
   */
  eventMs: number | null;
  /** True if the node changes its service and checks only in `CATALOG_WINDOW`. */
  hasCatalogWindow: boolean;
  /** The node's share of the cluster's write budget. It refills a token bucket of size `writeBurst`. */
  writesPerS: number;
  writeBurst: number;
  /** The node keeps the traffic reports of at most this many periods in KV. */
  usagePeriods: number;
  /** The node's traffic reports and monthly totals may take this many bytes in KV. */
  usageBytes: number;
  /** Two reads of the whole catalog are at least this far apart, because it has 12 MB with 5,000 nodes. */
  catalogReadMs: number;
}

/**
 * Returns the cadence for a cluster with this many sidecars. `members` is the size of the gossip pool. Anyone with the
 * gossip key can invent members, so their number affects only the event interval, and only logarithmically.
 */
export function computeCadence(
  sidecars: number,
  sealedBytes: number,
  limits: CadenceLimits = DEFAULT_LIMITS,
  members = sidecars,
): Cadence {
  const n = Math.max(1, sidecars);
  const hasCatalogWindow = n > MAX_SIDECARS_WITHOUT_WINDOW;
  const publishIntervalMs = Math.max(
    limits.publishIntervalMinMs,
    // Unchanged records use only half of the write budget, so that a token is left when a value changes.
    (n / CLUSTER_WRITES_PER_S) * 4_000,
    // A beacon, which is valid for three intervals, must not expire while the next one waits for the window.
    hasCatalogWindow ? 2 * CATALOG_WINDOW.periodMs : 0,
  );
  const eventMs = Math.max(
    limits.measureIntervalMs,
    n * (4_000 / gossipCapacityPerS(Math.max(n, members), sealedBytes)),
  );
  return {
    publishIntervalMs,
    validityMs: Math.ceil(Math.max(limits.validityMinMs, 3 * publishIntervalMs) / 1_000) * 1_000,
    eventMs: limits.beaconEvents && eventMs <= publishIntervalMs ? eventMs : null,
    hasCatalogWindow,
    writesPerS: Math.min(1, CLUSTER_WRITES_PER_S / n),
    writeBurst: 3,
    usagePeriods: Math.max(2, Math.min(24, Math.floor(20_000 / n))),
    usageBytes: Math.floor(CLUSTER_USAGE_BYTES / n),
    catalogReadMs: Math.max(1_000, n * 0.7),
  };
}

/**
 * Returns how many user events per second the whole cluster can gossip. Memberlist sends 1400-byte packets every 200 ms
 * to 3 nodes, and repeats each broadcast 4·ceil(log10(N+1)) times.
 */
function gossipCapacityPerS(members: number, sealedBytes: number): number {
  const eventsPerPacket = Math.max(1, Math.floor(1398 / (sealedBytes + EVENT_OVERHEAD_BYTES + 3)));
  const retransmits = 4 * Math.ceil(Math.log10(members + 1));
  return (15 * eventsPerPacket) / retransmits;
}
