/**
 * The records of a node, and what can be said of any of them. Their fields are in the tables of beacon-codec.ts and
 * state-codec.ts. envelope.ts signs them.
 */
import type { Beacon, RecordHeader } from "./beacon-codec.js";

export type { Beacon, RecordHeader };
export type {
  Coordinate,
  LinkFault,
  LinkPresent,
  PeerFault,
  ProbeContact,
  ScanCoverage,
  SignedLinkHalf,
} from "./link-codec.js";
export type {
  BandwidthTest,
  NodeState,
  Observation,
  PolicyContext,
  WorkloadBatches,
  WorkOutcome,
} from "./state-codec.js";
export type { Endpoint, ProofReference, ProofTotals, Traffic, Workload, WorkloadSource } from "./workload-codec.js";
export { NAME_RULE } from "./fields.js";

/**
 * How far the clocks of two hosts can be apart. NTP keeps them within milliseconds, and within a second at a leap
 * second.
 */
export const DEFAULT_SKEW_MS = 10_000;

/**
 * Whether a wall-clock time that was stored or received can be right. If not, what has it is left out. It is not
 * deleted, because this host's clock can be the one that is wrong.
 */
export function isPast(atMs: number, nowMs: number): boolean {
  return atMs <= nowMs + DEFAULT_SKEW_MS;
}

export type LatencySource = NonNullable<Beacon["latency"]>["source"];

/** What the node can send: the lower of what its operator declared and what other nodes measured. */
export function bandwidthKbit({
  bandwidthLimitKbit: declared = Infinity,
  bandwidthMeasuredKbit: measured = Infinity,
}: Partial<Beacon>): number | undefined {
  const kbit = Math.min(declared, measured);
  return kbit === Infinity ? undefined : kbit;
}

/** What is left for workloads. A node without Nomad has promised nothing. */
export function freeBandwidthKbit(record: Partial<Beacon>): number | undefined {
  const { bandwidthUsedKbit: used, bandwidthPromisedKbit: promised = 0 } = record;
  const kbit = bandwidthKbit(record);
  return kbit === undefined || used === undefined ? undefined : Math.max(0, kbit - used - promised);
}

/** The faults that release 0.2 knows, the worst first. It calls a link with one of them bad. */
export const LINK_FAULTS = ["no-answer", "loss", "slow"] as const;
/** All faults that an end can sign, in the order of their numbers on the wire. diagnosis/kinds.ts says what they mean. */
export const FAULT_CODES = [
  ...LINK_FAULTS,
  "flapping",
  "late-tail",
  "large-packets",
  "dead-paths",
  "lossy-paths",
  "new-flows",
  "tcp",
  "host-stalled",
  "slight-loss",
  "slight-delay",
  "interruption",
] as const;
export type FaultCode = (typeof FAULT_CODES)[number];

/** In one state. */
export const MAX_WORK_OUTCOMES = 512;
/** Of links, and of observations, in a node's state. Readers reject a state with more. */
export const MAX_LINKS = 512;
/** About as many as a node has in a week, five times. */
export const MAX_BANDWIDTH_TESTS = 256;

/** By (epoch, sequence): negative if `a` is older than `b`. */
export function compareOrder(a: RecordHeader, b: RecordHeader): number {
  return a.epoch - b.epoch || a.sequence - b.sequence;
}
