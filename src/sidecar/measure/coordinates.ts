/**
 * Estimates this node's latency from Consul's network coordinates. Only live members count, because coordinates also
 * exist for unreachable nodes. The arithmetic is in beacon/quality/coordinate.ts.
 */
import { distance, durationUs, isInitialCoordinate, isUsable } from "../../beacon/quality/coordinate.js";
import type { CallOptions, ConsulApi, NodeCoordinate } from "../../agents/consul/api.js";
import { measured, type Reading, awaitReading, unmeasured } from "./reading.js";

type Coordinate = Omit<NodeCoordinate, "node">;

/** The latency estimate uses the coordinates of at most this many cluster members. */
const SAMPLE_SIZE = 8;
/**
 * A network coordinate is invalid if one of its components exceeds this many seconds. Serf ignores round trips above 10
 * s, but one faulty member can pull the others' coordinates beyond what a record can hold.
 */
const MAX_COMPONENT_S = 100;

export interface LatencyEstimate {
  /** The median of the estimated round-trip times to the peers, in whole microseconds. */
  rttUs: number;
  /** The median is taken over this many peers, at least 1. */
  peers: number;
}

/**
 * Returns the round-trip time between two coordinates, truncated to nanoseconds as in Serf, or undefined if they cannot
 * be compared.
 */
export function estimateRttUs(a: Coordinate, b: Coordinate): number | undefined {
  const seconds = distance(a, b);
  return seconds === undefined ? undefined : durationUs(seconds * 1e9);
}

/** Returns the coordinate, or the reason why it is unusable: it is missing, still initial, or invalid. */
export function usableCoordinate(own: NodeCoordinate | null): Reading<NodeCoordinate> {
  if (own === null) return unmeasured("own-coordinate-missing");
  if (isInitialCoordinate(own)) return unmeasured("own-coordinate-initial");
  const isNear = [...own.vector, own.height, own.adjustment].every((seconds) => Math.abs(seconds) <= MAX_COMPONENT_S);
  return isUsable(own) && isNear ? measured(own) : unmeasured("own-coordinate-invalid");
}

/** Returns the median of the estimated round-trip times from `own` to the peers. */
export function estimateLatency(own: NodeCoordinate, peers: readonly NodeCoordinate[]): Reading<LatencyEstimate> {
  const estimatesUs = peers.flatMap((peer) => estimateRttUs(own, peer) ?? []);
  const rttUs = median(estimatesUs);
  return rttUs === undefined
    ? unmeasured("no-peer-coordinate")
    : measured({ rttUs: Math.round(rttUs), peers: estimatesUs.length });
}

export function median(values: readonly number[]): number | undefined {
  const sorted = [...values].sort((a, b) => a - b);
  const upper = sorted[Math.floor(sorted.length / 2)];
  const lower = sorted[Math.floor((sorted.length - 1) / 2)];
  return upper === undefined || lower === undefined ? undefined : (lower + upper) / 2;
}

/** Reads the coordinate of a Consul node. A stale read is enough, as all servers have it. Rejects only if aborted. */
export async function readCoordinate(
  consul: Pick<ConsulApi, "coordinate">,
  node: string,
  options: CallOptions = {},
): Promise<Reading<NodeCoordinate>> {
  const read = await awaitReading(consul.coordinate(node, { ...options, consistency: "stale" }));
  return read.value === undefined ? read : usableCoordinate(read.value);
}

/**
 * Estimates the latency to a random sample of live members, because all coordinates of a large cluster would be
 * megabytes. Rejects only if aborted.
 */
export async function readLatencyEstimate(
  consul: Pick<ConsulApi, "coordinate" | "members">,
  own: NodeCoordinate,
  random: () => number,
  options: CallOptions = {},
): Promise<Reading<LatencyEstimate>> {
  const members = await awaitReading(consul.members(options));
  if (members.value === undefined) return members;
  const sample = members.value
    .filter(({ name, status }) => status === "alive" && name !== own.node)
    .map(({ name }) => ({ name, at: random() }))
    .sort((a, b) => a.at - b.at)
    .slice(0, SAMPLE_SIZE);
  const peers = await Promise.all(sample.map(({ name }) => readCoordinate(consul, name, options)));
  return estimateLatency(
    own,
    peers.flatMap(({ value }) => value ?? []),
  );
}
