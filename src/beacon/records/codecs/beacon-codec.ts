/** Encodes and decodes a beacon: the small signed record with a node's latency, loss, price and capabilities. */
import { ibrl } from "../../../proto/messages.js";
import { CAPABILITY_NAME_RULE, decodeCapabilities, encodeCapabilities } from "../capabilities.js";
import {
  converted,
  int,
  list,
  trueOrAbsent,
  matching,
  MAX_U32,
  message,
  name,
  type RecordOf,
  numericEnum,
  optional,
  payload,
  PPM,
  ratio,
  seconds,
  time,
  allOrNone,
} from "../../../base/fields.js";

/**
 * A record is valid for at most a day. The publish interval grows with the cluster, and a day covers three intervals
 * even with 100,000 nodes (9,375 s).
 */
export const MAX_VALIDITY_MS = 86_400_000;
export const MAX_RTT_US = 3_600_000_000; // No round trip takes longer than an hour.
export const MAX_PRICE_MICRO_USD_PER_GB = 1_000_000 * PPM; // This is a million US dollars per GB, in millionths.
export const MAX_CAPABILITIES = 64;

/** Rounds a time to whole microseconds, but not down to 0, which would look like a missing measurement. */
export function wholeUs(us: number): number {
  return us > 0 ? Math.max(1, Math.round(us)) : us;
}

export const recordHeaderFields = {
  /** `node` and `datacenter` are the names that Consul uses. */
  node: name,
  datacenter: name,
  /**
   * The epoch rises at each start of the sidecar, and the sequence number then starts again. Records are ordered by
   * (epoch, sequence).
   */
  epoch: int(Number.MAX_SAFE_INTEGER, 1),
  /** 32 bits last for seven weeks at one record per millisecond, which is more than any process signs. */
  sequence: int(MAX_U32),
  /** The time is in Unix milliseconds on the node's clock. It gives a record's age, but never the order of records. */
  issuedAtMs: time,
  /** The record expires this long after `issuedAtMs`. */
  validityMs: seconds("validity_s", MAX_VALIDITY_MS),
};
/** Every record that a node signs begins with these fields. */
export interface RecordHeader extends RecordOf<typeof recordHeaderFields> {}

const optionalKbitField = optional(int(MAX_U32));
/** On the wire, the capabilities in KNOWN_CAPABILITIES are a bit mask, and all others are strings. */
const capabilitiesField = converted(
  message({
    capabilityBits: int(MAX_U32),
    capabilityNames: list(matching(CAPABILITY_NAME_RULE), MAX_CAPABILITIES),
  }),
  ({ capabilityBits, capabilityNames }): readonly string[] => decodeCapabilities(capabilityBits, capabilityNames),
  (names) => {
    const { bits, others } = encodeCapabilities(names);
    return { capabilityBits: bits, capabilityNames: others };
  },
);

export const beaconFields = {
  ...recordHeaderFields,
  capabilities: { ...capabilitiesField, wire: "" },
  /** The round-trip time is either measured by the node's probes or estimated from Consul's network coordinates. */
  latency: allOrNone({ us: int(MAX_RTT_US), source: numericEnum(["measured", "estimated"]) }, "latency_"),
  /** The measured latency to the other nodes of the node's own zone. */
  zoneLatencyUs: { ...optional(int(MAX_RTT_US)), copy: "ibrl-zone-latency-us" },
  jitterUs: { ...optional(int(MAX_RTT_US)), copy: "ibrl-jitter-us" },
  /** The ratio is between 0 and 1, in steps of 1e-6. */
  lossRatio: { ...optional(ratio("loss_ppm")), copy: "ibrl-loss-ppm" },
  queueDepth: { ...optional(int(MAX_U32)), copy: "ibrl-queue" },
  /** The price is in millionths of a US dollar per 10^9 bytes. */
  priceMicroUsdPerGb: {
    ...optional(int(MAX_PRICE_MICRO_USD_PER_GB)),
    wire: "price_microusd_per_gb",
    copy: "ibrl-price-microusd",
  },
  /** True if the operator set no price. Policies and JSON use the default price, but tables do not show it. */
  isDefaultPrice: { ...trueOrAbsent, wire: "default_price" },
  /** The node reports this reputation itself. It is between 0 and 1. */
  declaredReputation: optional(ratio("declared_reputation_ppm")),
  /** The outgoing bandwidth: the declared limit, the use, and the workloads' reservations. */
  bandwidthLimitKbit: optionalKbitField,
  bandwidthUsedKbit: optionalKbitField,
  bandwidthPromisedKbit: optionalKbitField,
  /**
   * The node's outgoing bandwidth as its peers measured it, but as the node itself reports it. Readers replace it with
   * their own result from the peers' tests (quality/capacity.ts).
   */
  bandwidthMeasuredKbit: optionalKbitField,
};
export interface Beacon extends RecordOf<typeof beaconFields> {}

export const { encode: encodeBeacon, decode: decodeBeacon } = payload(() => ibrl.v1.Beacon, message(beaconFields));

/** Returns the beacon without its header fields. */
export function withoutHeader(beacon: Beacon): Omit<Beacon, keyof RecordHeader> {
  return Object.fromEntries(Object.entries(beacon).filter(([key]) => !(key in recordHeaderFields))) as Omit<
    Beacon,
    keyof RecordHeader
  >;
}
