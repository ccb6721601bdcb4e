/**
 * A node's digest key: one KV key below its folder whose name says which version of the node's record is there, and
 * whose value is empty. Consul lists keys without values, so a reader learns for about 120 bytes a node who runs a
 * sidecar and whose record it has to read again. A record with its links has about 10 kB. The name is not signed: it
 * decides what is read, never what is trusted.
 *
 * While a node signs faults, a second key says with which peers. So a host learns of a fault that only its peers can see,
 * such as a closed port, from the list that it reads anyway. Release 0.2 ignores that key.
 */
import { createHash } from "node:crypto";
import { NODES_PREFIX } from "./consul-documents.js";
import type { Verified } from "./envelope.js";
import type { NodeState } from "./record.js";

/** All are lower-case hex. */
export interface RecordDigest {
  /** The node's key ID: the first 8 bytes of its public key. */
  keyId: string;
  /** Another one if the node answers probes elsewhere or with another key, or takes other scans. */
  contact: string;
  /** Another one if other host ports are used by its workloads. */
  ports: string;
  /** As in the record: they draw who observes the node (quality/draw.ts). */
  draws: readonly string[];
  /** The peers with which the node signs a fault, each as peerId(). Absent if there is none. */
  faults?: readonly string[];
}

/** Below a node's folder. Batches of workloads, of which there may be many, have a folder of their own. */
export const DIGEST_FOLDER = "/digest/";
const NAME = /^([0-9a-f]{16})\.([0-9a-f]{16})\.([0-9a-f]{8})((?:\.[0-9a-f]{16}){0,2})$/;
const FAULTS_NAME = /^faults((?:\.[0-9a-f]{8})+)$/;
/** This keeps a node's keys within the size that readers allow for it. */
const MAX_FAULTS = 32;

export function digestPrefix(node: string): string {
  return `${NODES_PREFIX}${node}${DIGEST_FOLDER}`;
}

function short(value: unknown, length: number): string {
  return createHash("sha256").update(JSON.stringify(value)).digest("hex").slice(0, length);
}

export function peerId(node: string): string {
  return short(node, 8);
}

/** The names of the peers with which the record signs a fault that lasts. */
export function faultyPeers({ links = [] }: NodeState): string[] {
  return links.flatMap(({ peer, faults = [] }) => (faults.some(({ untilMs }) => untilMs === undefined) ? [peer] : []));
}

/** Undefined if the record signs no fault that lasts. */
export function faultsKey(record: NodeState): string | undefined {
  const ids = faultyPeers(record).map(peerId).sort().slice(0, MAX_FAULTS);
  return ids.length === 0 ? undefined : `${digestPrefix(record.node)}faults.${ids.join(".")}`;
}

export function digestKey({ record, beaconId }: Verified<NodeState>): string {
  const { node, address, probe, scanMtu, workloads = [], draws = [] } = record;
  const ports = workloads.flatMap(({ id, endpoints = [] }) => (endpoints.length === 0 ? [] : [[id, endpoints]]));
  const contact = [address, probe?.address, probe?.port, probe?.publicKey, ...(scanMtu === undefined ? [] : [scanMtu])];
  return digestPrefix(node) + [beaconId, short(contact, 16), short(ports, 8), ...draws].join(".");
}

/**
 * By node, from the keys below `NODES_PREFIX`. If a node has several, because a crash left the old one, the last
 * counts. If only its folder was listed, nothing is known but that it is there.
 */
export function digestsIn(keys: readonly string[]): Map<string, RecordDigest> {
  const digests = new Map<string, RecordDigest>();
  const faults = new Map<string, string[]>();
  for (const key of keys) {
    const at = key.indexOf(DIGEST_FOLDER, NODES_PREFIX.length);
    if (at < 0) continue;
    const [name, node] = [key.slice(at + DIGEST_FOLDER.length), key.slice(NODES_PREFIX.length, at)];
    const [, keyId, contact, ports, draws] = NAME.exec(name) ?? [];
    if (keyId !== undefined && contact !== undefined && ports !== undefined)
      digests.set(node, { keyId, contact, ports, draws: (draws ?? "").split(".").slice(1) });
    else if (name === "") digests.set(node, { keyId: "", contact: "", ports: "", draws: [] });
    const [, ids] = FAULTS_NAME.exec(name) ?? [];
    if (ids !== undefined) faults.set(node, ids.split(".").slice(1));
  }
  for (const [node, ids] of faults) {
    const digest = digests.get(node);
    if (digest !== undefined) digest.faults = ids;
  }
  return digests;
}
