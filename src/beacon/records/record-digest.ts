/**
 * Builds and parses digest keys. A node's digest key is an empty KV entry whose name identifies the version of the
 * node's state. Consul can list keys without values, so for about 120 bytes per node a reader learns which nodes run a
 * sidecar and which states (about 10 kB each) it must fetch again. The name is not signed: it decides what is read,
 * never what is trusted.
 *
 * While a node reports active faults, a second key lists the affected peers. From it a node learns of a fault that only
 * its peers can see, such as a closed port. A third key names the node's zone, so that every sidecar knows the zones' sizes.
 */
import { createHash } from "node:crypto";
import { NODES_PREFIX } from "./consul-documents.js";
import type { Verified } from "./envelope.js";
import type { NodeState } from "./record.js";

/**
 * A digest is a few short hashes of a node's signed state, in lower-case hex. A reader compares them to decide whether
 * to fetch the state again.
 */
export interface RecordDigest {
  /** The key ID is the first 8 bytes of the node's public key. */
  keyId: string;
  /** A hash that changes if the node's addresses, probe port, probe key or scan MTU change. */
  contact: string;
  /** A hash that changes if the host ports of the node's workloads, its offer or the results of its calls change. */
  ports: string;
  /** The node publishes these random seeds, which select the peers that rate its reputation (quality/draw.ts). */
  draws: readonly string[];
  /** The hashed name of each peer with which the node reports an active fault. It is absent if there is none. */
  faults?: readonly string[];
  /** The hashed name of the node's zone. */
  zone?: string;
}

/**
 * A node's digest keys (empty KV entries that name its state's version) have their own prefix, so that listing them
 * does not list the node's many other keys.
 */
export const DIGEST_SUBPREFIX = "/digest/";
const DIGEST_NAME_PATTERN = /^([0-9a-f]{16})\.([0-9a-f]{16})\.([0-9a-f]{8})((?:\.[0-9a-f]{16}){0,2})$/;
const ZONE_NAME_PATTERN = /^zone\.([0-9a-f]{8})$/;
const FAULTS_NAME_PATTERN = /^faults((?:\.[0-9a-f]{8})+)$/;
/**
 * The peers with faults are listed in the name of a KV key. This limit keeps that name within the size that readers
 * accept.
 */
const MAX_FAULTY_PEERS = 32;

export function digestPrefix(node: string): string {
  return `${NODES_PREFIX}${node}${DIGEST_SUBPREFIX}`;
}

function shortHash(value: unknown, length: number): string {
  return createHash("sha256").update(JSON.stringify(value)).digest("hex").slice(0, length);
}

export function hashPeerName(node: string): string {
  return shortHash(node, 8);
}

/** Returns the names of the peers with which the state reports an active fault. */
export function faultyPeers({ links = [], portTests = [] }: NodeState): string[] {
  const faultyLinks = links.filter(({ faults = [] }) => faults.some(({ untilMs }) => untilMs === undefined));
  const closedPorts = portTests.filter(({ isUnexpected }) => isUnexpected);
  return [...new Set([...faultyLinks, ...closedPorts].map(({ peer }) => peer))];
}

/** Returns the KV key that lists the peers with active faults, or undefined if there are none. */
export function faultyPeersKey(record: NodeState): string | undefined {
  const ids = faultyPeers(record).map(hashPeerName).sort().slice(0, MAX_FAULTY_PEERS);
  return ids.length === 0 ? undefined : `${digestPrefix(record.node)}faults.${ids.join(".")}`;
}

export function hashZoneName(zone: string): string {
  return shortHash(zone, 8);
}

/** Returns the KV key that names the node's zone, or undefined if it has none. */
export function zoneKey({ node, zone }: NodeState): string | undefined {
  return zone === undefined ? undefined : `${digestPrefix(node)}zone.${hashZoneName(zone)}`;
}

export function digestKey({ record, beaconId }: Verified<NodeState>): string {
  const { node, address, probe, scanMtu, workloads = [], draws = [] } = record;
  const ports = [
    ...workloads.flatMap(({ id, endpoints = [] }) => (endpoints.length === 0 ? [] : [[id, endpoints]])),
    ...(record.portOffer === undefined ? [] : [record.portOffer]),
    ...(record.portTests ?? []),
  ];
  const scans = scanMtu === undefined ? [] : [scanMtu];
  const contact = [address, probe?.address, probe?.port, probe?.publicKey, ...scans];
  return digestPrefix(node) + [beaconId, shortHash(contact, 16), shortHash(ports, 8), ...draws].join(".");
}

/**
 * Parses the KV keys under NODES_PREFIX into a digest for each node name. If a crash left a node with several digest
 * keys, the last one wins. If only a node's digest prefix was listed, its digest has empty fields.
 */
export function parseDigests(keys: readonly string[]): Map<string, RecordDigest> {
  const digests = new Map<string, RecordDigest>();
  const further = new Map<string, Pick<RecordDigest, "faults" | "zone">>();
  for (const key of keys) {
    const at = key.indexOf(DIGEST_SUBPREFIX, NODES_PREFIX.length);
    if (at < 0) continue;
    const [name, node] = [key.slice(at + DIGEST_SUBPREFIX.length), key.slice(NODES_PREFIX.length, at)];
    const [, keyId, contact, ports, draws] = DIGEST_NAME_PATTERN.exec(name) ?? [];
    if (keyId !== undefined && contact !== undefined && ports !== undefined)
      digests.set(node, { keyId, contact, ports, draws: (draws ?? "").split(".").slice(1) });
    else if (name === "") digests.set(node, { keyId: "", contact: "", ports: "", draws: [] });
    const [, ids] = FAULTS_NAME_PATTERN.exec(name) ?? [];
    if (ids !== undefined) further.getOrInsert(node, {}).faults = ids.split(".").slice(1);
    const [, zone] = ZONE_NAME_PATTERN.exec(name) ?? [];
    if (zone !== undefined) further.getOrInsert(node, {}).zone = zone;
  }
  for (const [node, digest] of digests) Object.assign(digest, further.get(node));
  return digests;
}
