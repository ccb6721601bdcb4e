/**
 * Exports the types of a node's records, and helpers that apply to all of them. beacon-codec.ts and state-codec.ts
 * declare their fields, and envelope.ts signs them.
 */
import type { Beacon, RecordHeader } from "./codecs/beacon-codec.js";

export type { Beacon, RecordHeader };
export type * from "./codecs/link-codec.js";
export type * from "./codecs/state-codec.js";
export type * from "./codecs/workload-codec.js";
export type { FaultCode } from "./fault-codes.js";
export { MAX_BANDWIDTH_TESTS, MAX_LINKS, MAX_WORK_OUTCOMES } from "./limits.js";
export { NAME_RULE } from "../../base/fields.js";

/**
 * The clocks of two nodes may differ by this much. NTP keeps them within milliseconds, and within a second around a
 * leap second.
 */
export const DEFAULT_SKEW_MS = 10_000;

/**
 * Returns whether a stored or received wall-clock time is not in the future, allowing for clock skew. Callers ignore
 * data with a future time but do not delete it, because the local clock may be the wrong one.
 */
export function isNotInFuture(atMs: number, nowMs: number): boolean {
  return atMs <= nowMs + DEFAULT_SKEW_MS;
}

export type LatencySource = NonNullable<Beacon["latency"]>["source"];

/** Returns the node's outgoing bandwidth: the lower of the declared limit and the value that its peers measured. */
export function bandwidthKbit({
  bandwidthLimitKbit: declared = Infinity,
  bandwidthMeasuredKbit: measured = Infinity,
}: Partial<Beacon>): number | undefined {
  const kbit = Math.min(declared, measured);
  return kbit === Infinity ? undefined : kbit;
}

/** Returns the outgoing bandwidth that is neither used nor reserved. A node without Nomad has no reservations. */
export function freeBandwidthKbit(record: Partial<Beacon>): number | undefined {
  const { bandwidthUsedKbit: used, bandwidthPromisedKbit: promised = 0 } = record;
  const kbit = bandwidthKbit(record);
  return kbit === undefined || used === undefined ? undefined : Math.max(0, kbit - used - promised);
}

/** Compares records by (epoch, sequence). The result is negative if `a` is older than `b`. */
export function compareRecordOrder(a: RecordHeader, b: RecordHeader): number {
  return a.epoch - b.epoch || a.sequence - b.sequence;
}
