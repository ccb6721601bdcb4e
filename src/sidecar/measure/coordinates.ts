/**
 * This node's latency as an estimate from Consul's network coordinates. Only members that are alive count, because
 * coordinates also exist for nodes that cannot reach each other. The arithmetic is in beacon/quality/coordinate.ts.
 */
import { distance, durationUs, isInitial, isUsable } from "../../beacon/quality/coordinate.js";
import type { CallOptions, ConsulApi, NodeCoordinate } from "../../agents/consul/api.js";
import { measured, type Reading, readingOf, unmeasured } from "./reading.js";

type Coordinate = Omit<NodeCoordinate, "node">;

/** How many members an estimate is made from. */
const SAMPLE = 8;
/** Serf takes no round trip above 10 s, but a member's wrong coordinate pulls the others beyond what a record can have. */
const FARTHEST_S = 100;

export interface LatencyEstimate {
  /** Median over the peers, whole microseconds. */
  rttUs: number;
  /** How many peers it is the median of; at least 1. */
  peers: number;
}

/**
 * Microseconds, in steps of a nanosecond as Serf truncates. Undefined where there is no estimate
 * (beacon/quality/coordinate.ts).
 */
export function estimateRttUs(a: Coordinate, b: Coordinate): number | undefined {
  const seconds = distance(a, b);
  return seconds === undefined ? undefined : durationUs(seconds * 1e9);
}

/** The node's own coordinate, if it says something about distance. */
export function usableCoordinate(own: NodeCoordinate | null): Reading<NodeCoordinate> {
  if (own === null) return unmeasured("own-coordinate-missing");
  if (isInitial(own)) return unmeasured("own-coordinate-initial");
  const isNear = [...own.vector, own.height, own.adjustment].every((seconds) => Math.abs(seconds) <= FARTHEST_S);
  return isUsable(own) && isNear ? measured(own) : unmeasured("own-coordinate-invalid");
}

/** The median estimate from `own` to the peers. */
export function estimateLatency(own: NodeCoordinate, peers: readonly NodeCoordinate[]): Reading<LatencyEstimate> {
  const estimatesUs = peers.flatMap((peer) => estimateRttUs(own, peer) ?? []);
  const rttUs = median(estimatesUs);
  return rttUs === undefined
    ? unmeasured("no-peer-coordinate")
    : measured({ rttUs: Math.round(rttUs), peers: estimatesUs.length });
}

function median(values: readonly number[]): number | undefined {
  const sorted = [...values].sort((a, b) => a - b);
  const upper = sorted[Math.floor(sorted.length / 2)];
  const lower = sorted[Math.floor((sorted.length - 1) / 2)];
  return upper === undefined || lower === undefined ? undefined : (lower + upper) / 2;
}

/**
 * `node` is the Consul node name. Reads `stale`, because any server has the same coordinates. Rejects only if aborted.
 */
export async function readCoordinate(
  consul: Pick<ConsulApi, "coordinate">,
  node: string,
  options: CallOptions = {},
): Promise<Reading<NodeCoordinate>> {
  const read = await readingOf(consul.coordinate(node, { ...options, consistency: "stale" }));
  return read.value === undefined ? read : usableCoordinate(read.value);
}

/**
 * From the node to a few members that are alive, at random: all coordinates of a large cluster are megabytes. Rejects
 * only if aborted.
 */
export async function readLatencyEstimate(
  consul: Pick<ConsulApi, "coordinate" | "members">,
  own: NodeCoordinate,
  random: () => number,
  options: CallOptions = {},
): Promise<Reading<LatencyEstimate>> {
  const members = await readingOf(consul.members(options));
  if (members.value === undefined) return members;
  const asked = members.value
    .filter(({ name, status }) => status === "alive" && name !== own.node)
    .map(({ name }) => ({ name, at: random() }))
    .sort((a, b) => a.at - b.at)
    .slice(0, SAMPLE);
  const peers = await Promise.all(asked.map(({ name }) => readCoordinate(consul, name, options)));
  return estimateLatency(
    own,
    peers.flatMap(({ value }) => value ?? []),
  );
}
