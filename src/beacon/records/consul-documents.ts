/**
 * Defines how signed records are stored in Consul: KV keys, service metadata, tags and JSON documents. Each form has
 * the signed bytes for programs and a readable copy for people. A reader derives the copy again from the verified
 * record, and so detects if somebody edited it.
 */
import { knownPrice } from "./prices.js";
import { beaconFields } from "./codecs/beacon-codec.js";
import {
  type Purpose,
  type Signed,
  type Verified,
  type VerifiedStatement,
  type VerifyResult,
  verifyStatement,
} from "./envelope.js";
import { readableCopiesOf, type Field } from "../../base/fields.js";
import { readJson, decodeText } from "../../base/json/read-json.js";
import { bandwidthKbit, type Beacon, freeBandwidthKbit, type NodeState, type Workload } from "./record.js";
import { reject } from "./rejection.js";
import type { KeyRotation } from "./rotation.js";
import { BATCH_SIZE, batchHash, decodeBatches } from "./codecs/workload-codec.js";
import * as json from "../../base/json/json-fields.js";

export const SERVICE_NAME = "ibrl-beacon";
/** Like port 0, this port (RFC 863) means that the sidecar takes no calls. Unlike 0, it is valid in a proxy's configuration. */
export const DISCARD_PORT = 9;
/** The sidecar renews this TTL check at each measurement. */
export const CHECK_ID = `service:${SERVICE_NAME}`;
/**
 * The Consul check "Network" warns while the diagnosis blames this node for a serious network fault. It does not show
 * whether the sidecar runs.
 */
export const NETWORK_CHECK_ID = "ibrl-network";
export const EVENT_NAME = "ibrl";
/** The Consul sessions of all controllers belong to this entry of the catalog, which has no agent and is no host. */
export const CONTROLLER_NODE = "hypercore-ibrl-controller";
/** Programs that read the catalog expect an IP address. This one is reserved for documentation (RFC 5737). */
export const CONTROLLER_ADDRESS = "192.0.2.254";
export const KV_ROOT = "ibrl/v1";
export const NODES_PREFIX = `${KV_ROOT}/nodes/`;
export const STATE_SUFFIX = "/state";

export const DECISIONS_PREFIX = `${KV_ROOT}/decisions/`;
/** KV stores a signed record under each policy's name, and the policy's content under its hash. */
export const POLICY_NAMES_PREFIX = `${KV_ROOT}/policies/names/`;
export const POLICY_BYTES_PREFIX = `${KV_ROOT}/policies/bytes/`;

/** If this cluster hosts a federation, the federation's registered nodes are stored under this prefix. */
export const FEDERATION_NODES_PREFIX = `${KV_ROOT}/network/nodes/`;
export function federationNodeKey({ datacenter, node }: { datacenter: string; node: string }): string {
  return `${FEDERATION_NODES_PREFIX}${datacenter}/${node}`;
}

/** The sidecars that place workloads keep their locks under this prefix. */
export function placementPrefix(datacenter: string): string {
  return `${KV_ROOT}/placement/${datacenter}/`;
}

/** `hypercore install` lists under this key the nodes that it left without a sidecar. */
export function skippedNodesKey(datacenter: string): string {
  return `${KV_ROOT}/install/${datacenter}/skipped-nodes`;
}
/** An install that serves new clients unattended stores its rules for selecting clients under this key. */
export function unattendedScopeKey(datacenter: string): string {
  return `${KV_ROOT}/install/${datacenter}/unattended-scope`;
}

export function stateKey(node: string): string {
  return `${NODES_PREFIX}${node}${STATE_SUFFIX}`;
}
/**
 * An operator acknowledges a node's fault by writing an end date to this key: `2026-01-05`, optionally with a UTC time.
 * The value is not signed, so only Consul's ACLs protect it.
 */
export function acknowledgementKey(node: string): string {
  return `${NODES_PREFIX}${node}/known`;
}
export function workloadBatchesPrefix(node: string): string {
  return `${NODES_PREFIX}${node}/workloads/`;
}
export function workloadBatchKey(node: string, hash: string): string {
  return `${workloadBatchesPrefix(node)}${hash.slice(0, 16)}`;
}
/** The key that holds the Merkle root over the node's newest run records. */
export function proofRootKey(node: string): string {
  return `${NODES_PREFIX}${node}/proofs`;
}
/** Traffic reports have their own prefix, because readers fetch everything under NODES_PREFIX at once. */
export const USAGE_PREFIX = `${KV_ROOT}/usage/`;
export function usagePrefix(datacenter: string, node?: string): string {
  return node === undefined ? `${USAGE_PREFIX}${datacenter}/` : `${USAGE_PREFIX}${datacenter}/${node}/`;
}
export function pinsPrefix(datacenter: string): string {
  return `${KV_ROOT}/pins/${datacenter}/`;
}
export function pinKey(datacenter: string, node: string): string {
  return `${pinsPrefix(datacenter)}${node}`;
}

export function allowListKey(datacenter: string): string {
  return `${KV_ROOT}/trust/${datacenter}/allow-list`;
}
export function rotationsPrefix(datacenter: string): string {
  return `${KV_ROOT}/rotations/${datacenter}/`;
}
/** The KV key includes the new public key, so that two conflicting rotations do not overwrite each other. */
export function rotationKey({ datacenter, node, epoch, newKey }: KeyRotation): string {
  return `${rotationsPrefix(datacenter)}${node}/${epoch}-${newKey.slice(0, 16)}`;
}

/** The metadata key that holds the signed beacon in base64: at most 468 of the 512 characters that Consul allows. */
export const SIGNED_BEACON_META_KEY = "ibrl-beacon";
const META_VERSION = "1";
/** Consul refuses a service with a longer value. */
const MAX_META_VALUE_BYTES = 512;

/** A node publishes this rating of its own network, which comes from its own diagnosis. */
export type NetworkState = "good" | "degraded" | "bad";

/**
 * Each latency class is a Consul tag with its upper limit in µs. Classes are needed because Consul's filters cannot
 * compare numbers.
 */
const LATENCY_CLASSES: readonly (readonly [string, number])[] = [
  ["latency-1ms", 1_000],
  ["latency-5ms", 5_000],
  ["latency-20ms", 20_000],
  ["latency-50ms", 50_000],
  ["latency-100ms", 100_000],
  ["latency-200ms", 200_000],
];

/** Returns the smallest class that fits: `latency-over` above 200 ms, and `latency-unknown` without a latency. */
export function latencyClass(beacon: Beacon): string {
  const { latency } = beacon;
  if (latency === undefined) return "latency-unknown";
  return LATENCY_CLASSES.find(([, boundUs]) => latency.us <= boundUs)?.[0] ?? "latency-over";
}

/** Returns a tag for every limit that the node's latency is within: `under-5ms`, `under-20ms` and so on. */
function latencyLimitTags({ latency }: Beacon): string[] {
  return LATENCY_CLASSES.flatMap(([, boundUs]) =>
    latency !== undefined && latency.us <= boundUs ? [`under-${boundUs / 1_000}ms`] : [],
  );
}

/** A node gets each tag whose threshold (in kbit/s) its free outgoing bandwidth reaches. */
const FREE_BANDWIDTH_TAGS: readonly (readonly [string, number])[] = [
  ["free-10mbit", 10_000],
  ["free-100mbit", 100_000],
  ["free-1gbit", 1_000_000],
  ["free-10gbit", 10_000_000],
];

/** Returns the Consul service metadata for this beacon. Unknown values are left out. */
export function serviceMeta(verified: Verified<Beacon>): Record<string, string> {
  return Object.fromEntries(
    Object.entries(readableMeta(verified)).flatMap(([key, value]) => (value === undefined ? [] : [[key, value]])),
  );
}

/**
 * Returns additional metadata with which catalog filters find good nodes. Readers do not compare it with the beacon,
 * which has neither the network state nor the zone.
 */
export function labelMeta(beacon: Beacon, network?: NetworkState, zone?: string): Record<string, string> {
  const meta = Object.fromEntries(latencyLimitTags(beacon).map((name) => [`ibrl-${name}`, "true"]));
  if (knownPrice(beacon) !== undefined) meta["ibrl-price-set"] = "true";
  if (network !== undefined) meta["ibrl-network"] = network;
  if (zone !== undefined && Buffer.byteLength(zone) <= MAX_META_VALUE_BYTES) meta["ibrl-zone"] = zone;
  return meta;
}

function readableMeta({ record, sealed }: Verified<Beacon>): Record<string, string | undefined> {
  const text = (value: number | undefined): string | undefined => (value === undefined ? undefined : String(value));
  return {
    "ibrl-v": META_VERSION,
    [SIGNED_BEACON_META_KEY]: Buffer.from(sealed).toString("base64"),
    "ibrl-class": latencyClass(record),
    "ibrl-latency-us": text(record.latency?.us),
    ...readableCopiesOf(beaconFields, record),
    "ibrl-bandwidth-kbit": text(bandwidthKbit(record)),
    "ibrl-bandwidth-free-kbit": text(freeBandwidthKbit(record)),
  };
}

/**
 * The tags can be queried through DNS. The verdict comes first, because the list in Consul's UI cuts the tags off. The
 * tag `signed` proves nothing: readers must still verify the beacon.
 */
export function serviceTags(beacon: Beacon, network?: NetworkState): string[] {
  const freeKbit = freeBandwidthKbit(beacon) ?? 0;
  return [
    ...(network === undefined ? [] : [`network-${network}`]),
    latencyClass(beacon),
    "signed",
    ...FREE_BANDWIDTH_TAGS.flatMap(([tag, kbit]) => (freeKbit >= kbit ? [tag] : [])),
    ...beacon.capabilities,
    ...latencyLimitTags(beacon),
  ];
}

/** Describes the first metadata value that differs from the verified beacon. Returns undefined if all match. */
export function describeMetaMismatch(
  meta: Readonly<Record<string, string>>,
  verified: Verified<Beacon>,
): string | undefined {
  const [key, value] = Object.entries(readableMeta(verified)).find(([name, derived]) => meta[name] !== derived) ?? [];
  return key === undefined
    ? undefined
    : `meta ${key} is ${meta[key] ?? "absent"}; the signed record has ${value ?? "nothing"}`;
}

export function stateDocument(verified: Verified<NodeState>): string {
  return signedDocument("state", readableState(verified), verified.sealed);
}

/** Returns a JSON document with the signed bytes in `sealed` and a readable copy under the name `field`. */
export function signedDocument(field: string, readable: object, sealed: Uint8Array): string {
  return JSON.stringify({ v: 1, [field]: readable, sealed: Buffer.from(sealed).toString("base64") }, null, 1);
}

/**
 * Verifies the signature and the readable copy of a `signedDocument`, such as an allow-list. The caller must check that
 * the document belongs under the KV key where it was read. Never throws.
 */
export function verifyDocument<S>(
  purpose: Purpose<S>,
  value: Uint8Array,
  field: string,
  readable: (signed: Signed<S>) => object,
): VerifiedStatement<S> {
  const document = parseSignedDocument(value);
  if (document === null) return reject("malformed-envelope", `not a signed document${describeJsonError(value)}`);
  const result = verifyStatement(purpose, document.sealed);
  if (!result.ok || matchesReadableCopy(document.fields[field], readable(result.signed))) return result;
  return reject("readable-mismatch", `the readable ${field} differs from the signed one`);
}

/** Describes the JSON syntax error, which an edit by hand can cause. Returns "" if the value is valid JSON. */
function describeJsonError(value: Uint8Array): string {
  try {
    readJson(value);
    return "";
  } catch (error) {
    return `: ${error instanceof Error ? error.message : String(error)}`;
  }
}

/** Returns null unless the table accepts the document. A person's editor may have saved it as UTF-16. */
export function parseDocument<T>(value: Uint8Array, table: Field<T>): T | null {
  try {
    return json.versioned(table).read(JSON.parse(decodeText(value)));
  } catch {
    return null;
  }
}

export type SignedDocument = ReturnType<typeof sealedDocument.read>;
const sealedDocument = json.object({ sealed: json.bytes, fields: json.at("", json.anyObject) });
const batchDocument = json.object({ readable: json.at("workloads", json.anyValue), bytes: json.bytes });

/** Returns null if the value is not a document with signed bytes. Does not verify the signature. */
export function parseSignedDocument(value: Uint8Array): SignedDocument | null {
  return parseDocument(value, sealedDocument);
}

export function stateMatchesReadableCopy({ fields }: SignedDocument, verified: Verified<NodeState>): boolean {
  return matchesReadableCopy(fields["state"], readableState(verified));
}

function readableState({ record, beaconId }: Verified<NodeState>) {
  return {
    node: record.node,
    datacenter: record.datacenter,
    nodeId: record.nodeId,
    address: record.address,
    beaconId,
    epoch: record.epoch,
    sequence: record.sequence,
    issuedAt: new Date(record.issuedAtMs).toISOString(),
    validitySeconds: record.validityMs / 1_000,
    // If the workloads are stored in batches, each batch has its own readable copy.
    workloads: record.batches === undefined ? (record.workloads?.map(readableWorkload) ?? null) : null,
    policy: record.policy,
    version: record.version,
    links: (record.links ?? []).map(({ peer, sent, received, rtt }) => ({
      peer,
      sent,
      received,
      rttP50Us: rtt?.p50Us ?? null,
    })),
  };
}

function readableWorkload({ id, job, namespace, taskGroup, status, createdAtMs, source }: Workload) {
  return { id, job, namespace, taskGroup, status, createdAtMs, source };
}

/** A full batch of ten workloads with 64 ports each takes about 60 KiB. */
const MAX_BATCH_BYTES = 128 * 1024;

/** A value that was read from KV is `oversized` if it exceeds Consul's size limit. */
export type StoredValue = Uint8Array | "oversized";

/**
 * Returns the node's state with the workloads from the given batches (groups of ten that are stored separately). The
 * state's signature covers the batches' hashes, so the state is rejected if a batch is missing or changed.
 */
export function attachWorkloadBatches(
  state: Verified<NodeState>,
  received: readonly Uint8Array[],
): VerifyResult<NodeState> {
  const { batches } = state.record;
  if (batches === undefined)
    return received.length === 0
      ? { ok: true, verified: state }
      : reject("readable-mismatch", "received workload batches, but the node's state lists none");
  if (received.length !== batches.hashes.length)
    return reject(
      "incomplete",
      `received ${received.length} workload batches, but the node's state lists ${batches.hashes.length}`,
    );
  // The bytes are copied because the caller may reuse its buffer.
  const bytes = received.map((each) => Uint8Array.from(each));
  for (const [i, each] of bytes.entries()) {
    const name = `batch ${i + 1} of the workloads`;
    if (each.length > MAX_BATCH_BYTES)
      return reject("oversized", `${name}: ${each.length} bytes; at most ${MAX_BATCH_BYTES}`);
    if (batchHash(each) !== batches.hashes[i])
      return reject("incomplete", `${name} has other bytes than those that were signed`);
  }
  try {
    const workloads = decodeBatches(bytes, batches.count);
    return { ok: true, verified: { ...state, record: { ...state.record, workloads, batches: { ...batches, bytes } } } };
  } catch (error) {
    return reject("malformed-payload", error instanceof Error ? error.message : String(error));
  }
}

/**
 * Returns the node's state with the workloads from its batches in KV, which `at` looks up. Rejects the state if a
 * batch's human-readable copy differs from its signed bytes.
 */
export function attachWorkloadBatchesFromKv(
  state: Verified<NodeState>,
  at: (key: string) => StoredValue | undefined,
): VerifyResult<NodeState> {
  const documents: { key: string; readable?: unknown; bytes: Uint8Array }[] = [];
  for (const key of batchKeys(state.record)) {
    const value = at(key);
    if (value === undefined) return reject("incomplete", `${key} is missing`);
    if (value === "oversized") return reject("oversized", `${key} is larger than a value in Consul can be`);
    const batch = parseDocument(value, batchDocument);
    if (batch === null) return reject("incomplete", `${key} is not a batch of workloads`);
    documents.push({ key, ...batch });
  }
  const whole = attachWorkloadBatches(
    state,
    documents.map(({ bytes }) => bytes),
  );
  if (!whole.ok) return whole;
  const { workloads = [] } = whole.verified.record;
  const edited = documents.find(
    ({ readable }, i) => !matchesReadableCopy(readable, workloadsInBatch(workloads, i).map(readableWorkload)),
  );
  return edited === undefined
    ? whole
    : reject("readable-mismatch", `the readable workloads in ${edited.key} differ from the signed ones`);
}

/**
 * Returns the KV keys under which the node's workloads are stored in batches. A key contains the batch's hash, so new
 * batches never overwrite those that the state in KV still refers to.
 */
export function batchKeys({ node, batches }: NodeState): string[] {
  return (batches?.hashes ?? []).map((hash) => workloadBatchKey(node, hash));
}

/** Maps each batch's KV key to its document, which has the encoded `bytes` and a readable copy in `workloads`. */
export function batchDocuments({ record }: Verified<NodeState>): Map<string, string> {
  const { batches, workloads = [] } = record;
  return new Map(
    (batches?.bytes ?? []).map((bytes, i) => {
      const readable = workloadsInBatch(workloads, i).map(readableWorkload);
      return [
        workloadBatchKey(record.node, batches?.hashes[i] ?? ""),
        JSON.stringify({ v: 1, workloads: readable, bytes: Buffer.from(bytes).toString("base64") }, null, 1),
      ];
    }),
  );
}

function workloadsInBatch(workloads: readonly Workload[], i: number): readonly Workload[] {
  return workloads.slice(i * BATCH_SIZE, (i + 1) * BATCH_SIZE);
}

/**
 * Returns whether a readable copy, parsed from JSON, matches what this release derives from the signed record. Extra
 * properties are ignored, so that later releases can add some. A property that is undefined in `derived` must be absent
 * in the copy.
 */
export function matchesReadableCopy(copy: unknown, derived: unknown): boolean {
  if (typeof derived !== "object" || derived === null) return copy === derived;
  if (typeof copy !== "object" || copy === null || Array.isArray(copy) !== Array.isArray(derived)) return false;
  if (Array.isArray(derived) && (copy as unknown[]).length !== derived.length) return false;
  return Object.entries(derived).every(([key, value]) =>
    matchesReadableCopy(Object.hasOwn(copy, key) ? (copy as Record<string, unknown>)[key] : undefined, value),
  );
}
