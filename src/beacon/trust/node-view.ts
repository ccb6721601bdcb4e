/**
 * A NodeView combines what Consul knows about a node with the records that this reader verified. The API, the commands
 * and the web page all show NodeViews.
 */
import { createHash } from "node:crypto";
import type { Verified } from "../records/envelope.js";
import type { Beacon, ClockClaim, NodeState } from "../records/record.js";
import type { TrustState } from "./trust-state.js";
import type { Rotation } from "../records/rotation.js";
import type { Silence } from "../silence.js";
import { omitUndefined } from "../../base/omit-undefined.js";

export interface Reputation {
  /** The score is between 0 and 1. */
  score: number;
  observers: number;
}

/** Other nodes have observed a node for `observedMs` of the last 30 days, and it was up for `ratio` of that time. */
export interface Uptime {
  ratio: number;
  observedMs: number;
  observers: number;
}

/** A node's outgoing bandwidth as other nodes measured it (quality/capacity.ts). */
export interface Capacity {
  kbit: number;
  /** True if the tests did not reach the node's limit, so that `kbit` is only a lower bound. */
  isAtLeast: boolean;
  testers: number;
}

/**
 * A reader's view of the cluster depends on these sources, each of which can have an outage. `this-host` is the
 * reader's own node, which has an outage while its peers cannot see or measure it.
 */
export const DEPENDENCY_NAMES = ["consul-agent", "consul-servers", "consul-catalog", "this-host"] as const;
export type DependencyName = (typeof DEPENDENCY_NAMES)[number];
/**
 * `no-leader` means that the responding Consul server has lost its leader, and `no-writes` that it has one which
 * commits none of the reader's writes. `refused` needs action by an operator.
 */
export const OUTAGE_REASONS = ["no-answer", "no-leader", "no-writes", "refused"] as const;
export type OutageReason = (typeof OUTAGE_REASONS)[number];

/** During an outage, the reader gets no new information from this source. */
export interface DependencyOutage {
  source: DependencyName;
  reason: OutageReason;
  /** The message of the last failure. */
  detail?: string;
  /** The last good response came at `sinceMs` (Unix milliseconds), which was `forMs` ago. */
  sinceMs: number;
  forMs: number;
  /** Gossip reports these servers as failed, and the others are too few for a quorum. */
  downServers?: readonly string[];
  /** The name or else the address of Consul's leader, while writes fail. Slow followers can be the cause too. */
  leader?: string;
}

/**
 * An operator acknowledges a fault by writing an end date to KV. This value stands for an entry that is not a date. It
 * lies in the past, so it acknowledges nothing.
 */
export const INVALID_ACKNOWLEDGEMENT_DATE = -1;

/** A node or its sidecar can have these faults. */
export const NODE_FAULTS = [
  "node-down", // Consul lost contact with the node.
  "agent-down", // Consul lost contact with the node's agent, but the node replies to this reader's probes.
  "sidecar-down", // The node is up, but its sidecar is not.
  "unhealthy", // Another check of the node fails, or the node is in maintenance.
  "no-answer", // The node does not reply to this reader's probes.
  "removed", // The node was removed from Consul's catalog.
] as const;
export interface NodeFault {
  what: (typeof NODE_FAULTS)[number];
  /**
   * The reader first saw the fault at this time (Unix milliseconds). It is absent if the fault predates the reader's
   * start.
   */
  sinceMs?: number;
  /** True if the fault is planned: the node or its sidecar is in Consul's maintenance mode, or drained. */
  isMaintenance?: true;
  /** The node's last state says that its Nomad client was drained. */
  isDrained?: true;
  /** True if the node also does not reply to this reader's probes. */
  isSilent?: true;
  /** True if the fault is `agent-down`, but the agent answers this reader on its gossip port. */
  agentAnswers?: true;
  /** The test of the gossip port has found this cause. */
  agentCause?: "frozen" | "local-address";
  /** Present if the node is a Consul server. Consul survives the failure of this many more. */
  failureTolerance?: number;
  /** The node ran before an outage of the whole cluster, and Consul has forgotten it since. */
  hasNotReturned?: true;
}

/**
 * The values that summarize a node's links, using the reports of both the node and its peers
 * (quality/peer-measurements.ts). An unknown value is absent.
 */
export interface NetworkValues {
  latencyUs?: number;
  /** The median latency to the other nodes of the node's own zone. */
  zoneLatencyUs?: number;
  jitterUs?: number;
  /** The ratio is between 0 and 1. */
  lossRatio?: number;
}

export interface NodeView {
  /** `name`, `id` (a UUID) and `address` (without a port) come from Consul. */
  name: string;
  id: string;
  address: string;
  datacenter: string;
  trust: TrustState;
  /** Why the node is not trusted, or what is wrong with a trusted node's records. */
  detail?: string;
  /** Consul or this reader's probes tell whether the node is up. Absent if neither does. */
  alive?: boolean;
  fault?: NodeFault;
  /**
   * An operator has acknowledged the node's faults until this time (Unix milliseconds), with `consul kv put
   * ibrl/v1/nodes/NODE/known DATE`. It is INVALID_ACKNOWLEDGEMENT_DATE if that value is not a date.
   */
  knownUntilMs?: number;
  /**
   * The silences that name the node, one of its links, its metadata or the cluster. Some may have ended. The view
   * carries them, so that every reader of the list applies the same ones.
   */
  silences?: readonly Silence[];
  /**
   * The beacon is absent if the node has no sidecar or is not trusted. In open mode an `unverified` node has one too.
   */
  beacon?: Verified<Beacon>;
  /** The state is signed by the same key as the beacon. It is absent if it was not read or was rejected. */
  state?: Verified<NodeState>;
  /** If the node's records were rejected only for their time, these claims are still taken from its state. */
  untimelyClaims?: readonly ClockClaim[];
  /** The zone in an expired state or in Consul's node metadata. It only names a lost zone, and the API omits it. */
  presumedZone?: string;
  reputation?: Reputation;
  uptime?: Uptime;
  /**
   * The node's latency, jitter and loss as computed from its links. It is absent until a peer has measured the node.
   */
  network?: NetworkValues;
  /** Absent if too few nodes have tested the node's bandwidth. */
  capacity?: Capacity;
  /** The rotations lead from the node's first key to its current one. Absent if it never rotated. */
  rotations?: readonly Rotation[];
  /**
   * These states of other nodes have expired or were deleted, and are kept only to list their past faults. Only the
   * view of the local sidecar's own node has them.
   */
  formerStates?: readonly NodeState[];
  /**
   * Consul last accepted a write of this node at this Unix time. Only the view of the local sidecar's own node has it,
   * because that state comes from memory, and so does not prove that Consul takes writes.
   */
  wroteAtMs?: number;
}

/**
 * Returns the beacon's values, but `bandwidthMeasuredKbit` is what this reader computed from the peers' tests, not what
 * the node reports.
 */
export function beaconWithMeasuredBandwidth({
  beacon,
  capacity,
}: Pick<NodeView, "beacon" | "capacity">): Partial<Beacon> {
  const { bandwidthMeasuredKbit: _, ...record } = beacon?.record ?? {};
  return capacity === undefined ? record : { ...record, bandwidthMeasuredKbit: capacity.kbit };
}

/** Returns the node's latency, jitter and loss from its links, or else the self-reported values from its beacon. */
export function effectiveNetworkValues({
  beacon,
  network,
}: Pick<NodeView, "beacon" | "network">): NetworkValues & { source?: "links" | "own" | "estimated" } {
  if (network !== undefined) return { source: "links", ...network };
  const { latency, zoneLatencyUs, jitterUs, lossRatio } = beacon?.record ?? {};
  const own = beacon === undefined ? undefined : ("own" as const);
  const source = latency?.source === "estimated" ? latency.source : own;
  return omitUndefined({ latencyUs: latency?.us, zoneLatencyUs, jitterUs, lossRatio, source });
}

/** Returns the zone that the node has signed, or else its presumed one. */
export function zoneOf({ state, presumedZone }: Pick<NodeView, "state" | "presumedZone">): string | undefined {
  return state?.record.zone ?? presumedZone;
}

/** Returns whether the node's values are current, rather than the last ones from before it failed. */
export function isCurrent({ alive, fault, trust, beacon }: NodeView): boolean {
  if (trust === "federated") return true;
  // A node that signed a record after it stopped replying is up, and only the probes do not reach it.
  const hasSignedSince =
    fault?.what === "no-answer" && beacon !== undefined && beacon.record.issuedAtMs > (fault.sinceMs ?? Infinity);
  return alive === true && (fault === undefined || fault.what === "unhealthy" || hasSignedSince);
}

/** Returns whether the node is up and can be given work, or undefined if that is unknown. */
export function isInService({ alive, fault }: NodeView): boolean | undefined {
  // A node that only this reader's probes cannot reach is still up for the others.
  return fault === undefined || (fault.what === "no-answer" && alive === true) ? alive : false;
}

export function isTrusted(trust: TrustState): boolean {
  return trust === "pinned" || trust === "first-use";
}

/**
 * Returns whether a node's measurements are displayed in this trust state. Those of other clusters' nodes, and those
 * read with `--trust-mode open`, are displayed with a label although they are not trusted.
 */
export function hasVisibleValues(trust: TrustState): boolean {
  return isTrusted(trust) || trust === "unverified" || trust === "federated";
}

/** Returns whether the node is rejected for a reason other than expiry. `--strict` then exits with code 3. */
export function isRejected(trust: TrustState): boolean {
  return (
    trust === "pin-conflict" ||
    trust === "id-collision" ||
    trust === "equivocation" ||
    trust === "unlisted" ||
    trust === "unverified"
  );
}

/**
 * Returns the name for a node of another cluster. It includes the datacenter, because node names are unique only within
 * one.
 */
export function federatedName({ node, datacenter }: { node: string; datacenter: string }): string {
  return `${node}.${datacenter}`;
}

/**
 * Returns a hash that is equal for all readers that trust the same nodes and keys. It is the SHA-256 of one line
 * "DATACENTER/NODE PUBLICKEY" per trusted node, with the key in lower-case hex, sorted by bytes, each with a newline.
 */
export function registryHash(views: readonly NodeView[]): string {
  const lines = views.flatMap(({ name, datacenter, trust, beacon }) =>
    isTrusted(trust) && beacon !== undefined ? [Buffer.from(`${datacenter}/${name} ${beacon.key.hex}\n`)] : [],
  );
  const hash = createHash("sha256");
  for (const line of lines.sort((a, b) => Buffer.compare(a, b))) hash.update(line);
  return hash.digest("hex");
}
