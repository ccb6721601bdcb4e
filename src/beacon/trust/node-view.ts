/**
 * One node as it is shown: what Consul has of it, and what this reader verified. The API, the commands and the page all
 * show NodeViews.
 */
import { createHash } from "node:crypto";
import type { Verified } from "../records/envelope.js";
import type { Beacon, NodeState } from "../records/record.js";
import type { TrustState } from "./registry.js";
import type { Rotation } from "../records/rotation.js";
import { omitUndefined } from "../omit-undefined.js";

export interface Reputation {
  /** 0..1. */
  score: number;
  observers: number;
}

/** What a node can send, by the tests of others (quality/capacity.ts). */
export interface Capacity {
  kbit: number;
  /** The tests do not show where its limit is. */
  isAtLeast: boolean;
  testers: number;
}

/** What a reader learns about its cluster from. `this-host`: others do not see it, or cannot measure it. */
export const SOURCE_NAMES = ["consul-agent", "consul-servers", "consul-catalog", "this-host"] as const;
export type SourceName = (typeof SOURCE_NAMES)[number];
/** `no-leader`: the Consul server that answers has no contact with a leader. `refused`: an operator must act. */
export const SILENCE_REASONS = ["no-answer", "no-leader", "refused"] as const;
export type SilenceReason = (typeof SILENCE_REASONS)[number];

/** A source from which nothing new can be known at this moment. */
export interface DependencyOutage {
  source: SourceName;
  reason: SilenceReason;
  /** For people: the last failure. */
  detail?: string;
  /** Unix milliseconds of its last good answer, and how long ago that was. */
  sinceMs: number;
  forMs: number;
}

/** `knownUntilMs` of a key whose value is not a date. It is in the past, so it hides no trouble from any reader. */
export const NO_DATE = -1;

/** What is wrong with a node or its sidecar. */
export const NODE_FAULTS = [
  "node-down", // Consul lost contact with the node
  "agent-down", // Consul lost contact with the node's agent, but the node answers this reader's probes
  "sidecar-down", // the node is up, its sidecar is not
  "unhealthy", // another check of the node fails, or it is in maintenance
  "no-answer", // it does not answer this reader's own probes
  "removed", // Consul's catalog no longer has it
] as const;
export interface NodeFault {
  what: (typeof NODE_FAULTS)[number];
  /** Unix milliseconds: when the reader first saw it. Absent if that was at the reader's start. */
  sinceMs?: number;
  /** The node or its sidecar is in Consul's maintenance mode, whatever else is wrong with it. */
  isMaintenance?: true;
  /** It does not answer this reader's own probes either. */
  isSilent?: true;
}

/** How others measure a node's network (quality/judged.ts). Unknown is absent. */
export interface NetworkValues {
  latencyUs?: number;
  jitterUs?: number;
  /** 0..1. */
  lossRatio?: number;
}

export interface NodeView {
  /** Consul node name, node ID (UUID), bare address. */
  name: string;
  id: string;
  address: string;
  datacenter: string;
  trust: TrustState;
  /** For people: why it is not trusted, or what is wrong with a trusted one. */
  detail?: string;
  /** By Consul, or by its answers to this reader's probes; absent if unknown. */
  alive?: boolean;
  fault?: NodeFault;
  /**
   * Unix milliseconds: until then an operator knows what is wrong with it (`consul kv put ibrl/v1/nodes/NODE/known
   * DATE`). NO_DATE if that key has another value.
   */
  knownUntilMs?: number;
  /** Absent if the node has no sidecar or is not trusted. In open mode an `unverified` node has one. */
  beacon?: Verified<Beacon>;
  /** Signed by the same key as the beacon; absent if it was not read or not accepted. */
  state?: Verified<NodeState>;
  reputation?: Reputation;
  /** By its links. Absent until a peer has measured it: then there is only its own word. */
  network?: NetworkValues;
  /** Absent if too few nodes have tested it. */
  capacity?: Capacity;
  /** From the node's first key to this one, oldest first; absent if this is its first. */
  rotations?: readonly Rotation[];
  /**
   * Only the node of the sidecar that made the views has them: the faults and links of other hosts' last states, which
   * that sidecar verified before they expired or were deleted. They count for past faults only.
   */
  formerStates?: readonly NodeState[];
}

/** What is known of its bandwidth. Its own word on what others measured does not count. */
export function bandwidthOf({ beacon, capacity }: Pick<NodeView, "beacon" | "capacity">): Partial<Beacon> {
  const { bandwidthMeasuredKbit: _, ...record } = beacon?.record ?? {};
  return capacity === undefined ? record : { ...record, bandwidthMeasuredKbit: capacity.kbit };
}

/** Latency, jitter and loss of the node: by its links, else by its own word. */
export function networkOf({
  beacon,
  network,
}: Pick<NodeView, "beacon" | "network">): NetworkValues & { source?: "links" | "own" | "estimated" } {
  if (network !== undefined) return { ...network, source: "links" };
  const { latency, jitterUs, lossRatio } = beacon?.record ?? {};
  const own = beacon === undefined ? undefined : ("own" as const);
  const source = latency?.source === "estimated" ? latency.source : own;
  return omitUndefined({ latencyUs: latency?.us, jitterUs, lossRatio, source });
}

/** Whether the node's values are current. Otherwise they are its last. */
export function isCurrent({ alive, fault, trust, beacon }: NodeView): boolean {
  if (trust === "federated") return true;
  // If the node has signed a record since it stopped answering, it is up: only the probes do not reach it.
  const hasSignedSince =
    fault?.what === "no-answer" && beacon !== undefined && beacon.record.issuedAtMs > (fault.sinceMs ?? Infinity);
  return alive === true && (fault === undefined || fault.what === "unhealthy" || hasSignedSince);
}

/** Whether the node is up, so that it can be given work; undefined if unknown. */
export function isInService({ alive, fault }: NodeView): boolean | undefined {
  // A node that does not answer only this reader's probes is up for others.
  return fault === undefined || (fault.what === "no-answer" && alive === true) ? alive : false;
}

export function isTrusted(trust: TrustState): boolean {
  return trust === "pinned" || trust === "first-use";
}

/**
 * Whether a verified record's values are shown: those of trusted nodes, and with a label those of open mode and of
 * other clusters.
 */
export function isShown(trust: TrustState): boolean {
  return isTrusted(trust) || trust === "unverified" || trust === "federated";
}

/** Trust states of a node that is rejected for another reason than age: `--strict` exits with 3 for them. */
export function isRejected(trust: TrustState): boolean {
  return (
    trust === "pin-conflict" ||
    trust === "id-collision" ||
    trust === "equivocation" ||
    trust === "unlisted" ||
    trust === "unverified"
  );
}

/** The name of a node of another cluster. Consul's names are unique only within a datacenter. */
export function federatedName({ node, datacenter }: { node: string; datacenter: string }): string {
  return `${node}.${datacenter}`;
}

/**
 * One hash over which key signs for which trusted node: SHA-256 over a line for each, "DATACENTER/NODE PUBLICKEY\n"
 * with the key in lower-case hex, in the order of the lines' bytes. Readers that trust the same nodes have the same
 * hash. docs/reference/api.md computes it in a shell.
 */
export function registryHash(views: readonly NodeView[]): string {
  const lines = views.flatMap(({ name, datacenter, trust, beacon }) =>
    isTrusted(trust) && beacon !== undefined ? [Buffer.from(`${datacenter}/${name} ${beacon.key.hex}\n`)] : [],
  );
  const hash = createHash("sha256");
  for (const line of lines.sort((a, b) => Buffer.compare(a, b))) hash.update(line);
  return hash.digest("hex");
}
