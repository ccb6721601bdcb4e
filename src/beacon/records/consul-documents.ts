/**
 * Signed records as Consul stores them: KV keys, service metadata, tags, and JSON documents. Each has the signed bytes
 * for programs, and readable copies for people. A reader derives the copies again from what it verified. If they
 * differ, somebody changed them.
 */
import { beaconFields } from "./beacon-codec.js";
import {
  type Purpose,
  type Signed,
  type Verified,
  type VerifiedStatement,
  type VerifyResult,
  verifyStatement,
} from "./envelope.js";
import { copiesOf } from "./fields.js";
import { readJson, textOf } from "../read-json.js";
import { bandwidthKbit, type Beacon, freeBandwidthKbit, type NodeState, type Workload } from "./record.js";
import { reject } from "./rejection.js";
import type { KeyRotation } from "./rotation.js";
import { BATCH_SIZE, batchHash, readBatches } from "./workload-codec.js";

export const SERVICE_NAME = "ibrl-beacon";
/** The TTL check, which the sidecar renews at each measurement. */
export const CHECK_ID = `service:${SERVICE_NAME}`;
/** The check "Network". It warns while a bad finding names the host, and says nothing of whether the sidecar runs. */
export const NETWORK_CHECK_ID = "ibrl-network";
export const EVENT_NAME = "ibrl";
const KV_ROOT = "ibrl/v1";
export const NODES_PREFIX = `${KV_ROOT}/nodes/`;
export const STATE_SUFFIX = "/state";

export const DECISIONS_PREFIX = `${KV_ROOT}/decisions/`;
/** The signed records by name, and the policies' bytes by their hash. */
export const POLICY_NAMES_PREFIX = `${KV_ROOT}/policies/names/`;
export const POLICY_BYTES_PREFIX = `${KV_ROOT}/policies/bytes/`;

/** The nodes of a federation that runs on this cluster. */
export const NETWORK_PREFIX = `${KV_ROOT}/network/nodes/`;
export function networkKey({ datacenter, node }: { datacenter: string; node: string }): string {
  return `${NETWORK_PREFIX}${datacenter}/${node}`;
}

/** Locks of the sidecars that place work. */
export function placementPrefix(datacenter: string): string {
  return `${KV_ROOT}/placement/${datacenter}/`;
}

export function stateKey(node: string): string {
  return `${NODES_PREFIX}${node}${STATE_SUFFIX}`;
}
/**
 * A date until which an operator knows what is wrong with the node: `2026-01-05`, or with a time in UTC. Anybody who
 * may write it counts.
 */
export function knownKey(node: string): string {
  return `${NODES_PREFIX}${node}/known`;
}
export function batchesPrefix(node: string): string {
  return `${NODES_PREFIX}${node}/workloads/`;
}
export function batchKey(node: string, hash: string): string {
  return `${batchesPrefix(node)}${hash.slice(0, 16)}`;
}
/** The Merkle root over the newest run records of a node. */
export function proofRootKey(node: string): string {
  return `${NODES_PREFIX}${node}/proofs`;
}
/** Traffic reports, one for each period. Not below the nodes, because everything there is read at once. */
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
/** If a key is rotated twice, both documents have their own place, so that every reader finds both. */
export function rotationKey({ datacenter, node, epoch, newKey }: KeyRotation): string {
  return `${rotationsPrefix(datacenter)}${node}/${epoch}-${newKey.slice(0, 16)}`;
}

/** Consul allows 512 characters for a value in metadata. In base64, the largest beacon has 468. */
export const META_SEALED = "ibrl-beacon";
const META_VERSION = "1";

/** How a host's network is, by the host's own diagnosis. */
export type NetworkState = "good" | "degraded" | "bad";

/** Upper limits in µs. Consul's filters only know equality, so ranges need a class. */
const LATENCY_CLASSES: readonly (readonly [string, number])[] = [
  ["latency-1ms", 1_000],
  ["latency-5ms", 5_000],
  ["latency-20ms", 20_000],
  ["latency-50ms", 50_000],
  ["latency-100ms", 100_000],
  ["latency-200ms", 200_000],
];

/** The smallest class for the host's latency: `latency-over` above 200 ms, `latency-unknown` if unknown. */
export function latencyClass(beacon: Beacon): string {
  const { latency } = beacon;
  if (latency === undefined) return "latency-unknown";
  return LATENCY_CLASSES.find(([, boundUs]) => latency.us <= boundUs)?.[0] ?? "latency-over";
}

/** Every limit that the host's latency is within: `under-5ms`, `under-20ms`, … */
function cumulativeClasses({ latency }: Beacon): string[] {
  return LATENCY_CLASSES.flatMap(([, boundUs]) =>
    latency !== undefined && latency.us <= boundUs ? [`under-${boundUs / 1_000}ms`] : [],
  );
}

/** Outgoing bandwidth that is free, in kbit/s. A node has the tag of each that it reaches. */
const FREE_CLASSES: readonly (readonly [string, number])[] = [
  ["free-10mbit", 10_000],
  ["free-100mbit", 100_000],
  ["free-1gbit", 1_000_000],
  ["free-10gbit", 10_000_000],
];

/** The service's metadata for this beacon. Unknown values have no key. */
export function serviceMeta(verified: Verified<Beacon>): Record<string, string> {
  return Object.fromEntries(
    Object.entries(readableMeta(verified)).flatMap(([key, value]) => (value === undefined ? [] : [[key, value]])),
  );
}

/**
 * Further tags and metadata by which DNS and catalog filters find good hosts. Readers do not compare them with the
 * beacon: the state is not signed, and sidecars of release 0.2 write none of them.
 */
export function networkLabels(
  beacon: Beacon,
  state: NetworkState | undefined,
): { tags: string[]; meta: Record<string, string> } {
  const classes = cumulativeClasses(beacon);
  const meta = Object.fromEntries(classes.map((name) => [`ibrl-${name}`, "true"]));
  if (state === undefined) return { tags: classes, meta };
  return { tags: [`network-${state}`, ...classes], meta: { "ibrl-network": state, ...meta } };
}

function readableMeta({ record, sealed }: Verified<Beacon>): Record<string, string | undefined> {
  const text = (value: number | undefined): string | undefined => (value === undefined ? undefined : String(value));
  return {
    "ibrl-v": META_VERSION,
    [META_SEALED]: Buffer.from(sealed).toString("base64"),
    "ibrl-class": latencyClass(record),
    "ibrl-latency-us": text(record.latency?.us),
    ...copiesOf(beaconFields, record),
    "ibrl-bandwidth-kbit": text(bandwidthKbit(record)),
    "ibrl-bandwidth-free-kbit": text(freeBandwidthKbit(record)),
  };
}

/** They are DNS names too. `signed` only says that there is a signed beacon: readers must verify it. */
export function serviceTags(beacon: Beacon): string[] {
  const freeKbit = freeBandwidthKbit(beacon) ?? 0;
  return [
    "signed",
    latencyClass(beacon),
    ...FREE_CLASSES.flatMap(([tag, kbit]) => (freeKbit >= kbit ? [tag] : [])),
    ...beacon.capabilities,
  ];
}

/** The first of our metadata keys that differs from the verified record; undefined if all agree. */
export function metaMismatch(meta: Readonly<Record<string, string>>, verified: Verified<Beacon>): string | undefined {
  const [key, value] = Object.entries(readableMeta(verified)).find(([name, derived]) => meta[name] !== derived) ?? [];
  return key === undefined
    ? undefined
    : `meta ${key} is ${meta[key] ?? "absent"}; the signed record has ${value ?? "nothing"}`;
}

export function stateDocument(verified: Verified<NodeState>): string {
  return signedDocument("state", readableState(verified), verified.sealed);
}

/** A JSON document: `sealed` has the signed bytes for programs, and `field` a readable copy for people. */
export function signedDocument(field: string, readable: object, sealed: Uint8Array): string {
  return JSON.stringify({ v: 1, [field]: readable, sealed: Buffer.from(sealed).toString("base64") }, null, 1);
}

/** Verifies such a document of what is not a node's record. The caller checks if it is in its place. Never throws. */
export function verifyDocument<S>(
  purpose: Purpose<S>,
  value: Uint8Array,
  field: string,
  readable: (signed: Signed<S>) => object,
): VerifiedStatement<S> {
  const document = parseSignedDocument(value);
  if (document === null) return reject("malformed-envelope", `not a signed document${faultIn(value)}`);
  const result = verifyStatement(purpose, document.sealed);
  if (!result.ok || isCopyOf(document.fields[field], readable(result.signed))) return result;
  return reject("readable-mismatch", `the readable ${field} differs from the signed one`);
}

/** Where it stops being JSON: somebody can have saved it in an editor. Empty if it is JSON. */
function faultIn(value: Uint8Array): string {
  try {
    readJson(value);
    return "";
  } catch (error) {
    return `: ${error instanceof Error ? error.message : String(error)}`;
  }
}

/** The fields of a JSON document; none if it is not one, or has another version. */
export function documentFields(value: Uint8Array): Record<string, unknown> {
  try {
    const fields = JSON.parse(textOf(value)) as Record<string, unknown>;
    return fields["v"] === 1 ? fields : {};
  } catch {
    return {};
  }
}

export interface SignedDocument {
  sealed: Uint8Array;
  fields: Readonly<Record<string, unknown>>;
}

/** Null if there are no signed bytes in it. */
export function parseSignedDocument(value: Uint8Array): SignedDocument | null {
  const fields = documentFields(value);
  return typeof fields["sealed"] === "string" ? { sealed: Buffer.from(fields["sealed"], "base64"), fields } : null;
}

export function stateAgrees({ fields }: SignedDocument, verified: Verified<NodeState>): boolean {
  return isCopyOf(fields["state"], readableState(verified));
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
    // Batches have readable copies of their own.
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

/** Ten workloads with 64 ports each have about 60 KiB. */
const MAX_BATCH_BYTES = 128 * 1024;

/** What is stored at a KV key; `oversized` if it is larger than Consul's own limit. */
export type Stored = Uint8Array | "oversized";

/**
 * The state with its workloads, from the batches that came with it. The state's signature covers their hashes: a reader
 * has all workloads that were signed, or rejects the state.
 */
export function withBatches(state: Verified<NodeState>, came: readonly Uint8Array[]): VerifyResult<NodeState> {
  const { batches } = state.record;
  if (batches === undefined)
    return came.length === 0
      ? { ok: true, verified: state }
      : reject("readable-mismatch", "batches of workloads came with a state that names none");
  if (came.length !== batches.hashes.length)
    return reject("incomplete", `${came.length} batches of workloads; the state names ${batches.hashes.length}`);
  const bytes = came.map((each) => Uint8Array.from(each)); // the caller may reuse its buffer
  for (const [i, each] of bytes.entries()) {
    const name = `batch ${i + 1} of the workloads`;
    if (each.length > MAX_BATCH_BYTES)
      return reject("oversized", `${name}: ${each.length} bytes; at most ${MAX_BATCH_BYTES}`);
    if (batchHash(each) !== batches.hashes[i])
      return reject("incomplete", `${name} has other bytes than those that were signed`);
  }
  try {
    const workloads = readBatches(bytes, batches.count);
    return { ok: true, verified: { ...state, record: { ...state.record, workloads, batches: { ...batches, bytes } } } };
  } catch (error) {
    return reject("malformed-payload", error instanceof Error ? error.message : String(error));
  }
}

/** The same from batches in KV, whose readable copies are checked too. */
export function withStoredBatches(
  state: Verified<NodeState>,
  at: (key: string) => Stored | undefined,
): VerifyResult<NodeState> {
  const documents: { key: string; readable: unknown; bytes: Uint8Array }[] = [];
  for (const key of batchKeys(state.record)) {
    const value = at(key);
    if (value === undefined) return reject("incomplete", `${key} is missing`);
    if (value === "oversized") return reject("oversized", `${key} is larger than a value in Consul can be`);
    const { workloads: readable, bytes } = documentFields(value);
    if (typeof bytes !== "string") return reject("incomplete", `${key} is not a batch of workloads`);
    documents.push({ key, readable, bytes: Buffer.from(bytes, "base64") });
  }
  const whole = withBatches(
    state,
    documents.map(({ bytes }) => bytes),
  );
  if (!whole.ok) return whole;
  const { workloads = [] } = whole.verified.record;
  const edited = documents.find(({ readable }, i) => !isCopyOf(readable, inBatch(workloads, i).map(readableWorkload)));
  return edited === undefined
    ? whole
    : reject("readable-mismatch", `the readable workloads in ${edited.key} differ from the signed ones`);
}

/**
 * Where the state's batches are stored. Their names are their hashes, so a new set never replaces one that a state in
 * KV still names.
 */
export function batchKeys({ node, batches }: NodeState): string[] {
  return (batches?.hashes ?? []).map((hash) => batchKey(node, hash));
}

/** The KV documents of the batches, by key: `workloads` for people, `bytes` for programs. */
export function batchDocuments({ record }: Verified<NodeState>): Map<string, string> {
  const { batches, workloads = [] } = record;
  return new Map(
    (batches?.bytes ?? []).map((bytes, i) => {
      const readable = inBatch(workloads, i).map(readableWorkload);
      return [
        batchKey(record.node, batches?.hashes[i] ?? ""),
        JSON.stringify({ v: 1, workloads: readable, bytes: Buffer.from(bytes).toString("base64") }, null, 1),
      ];
    }),
  );
}

function inBatch(workloads: readonly Workload[], i: number): readonly Workload[] {
  return workloads.slice(i * BATCH_SIZE, (i + 1) * BATCH_SIZE);
}

/**
 * Whether a readable copy, parsed from JSON, is what this release would have written. Other fields are ignored, so that
 * later releases can add some. A known field without a value is `undefined` in `derived`, and must be absent in the
 * copy.
 */
export function isCopyOf(shown: unknown, derived: unknown): boolean {
  if (typeof derived !== "object" || derived === null) return shown === derived;
  if (typeof shown !== "object" || shown === null || Array.isArray(shown) !== Array.isArray(derived)) return false;
  if (Array.isArray(derived) && (shown as unknown[]).length !== derived.length) return false;
  return Object.entries(derived).every(([key, value]) =>
    isCopyOf(Object.hasOwn(shown, key) ? (shown as Record<string, unknown>)[key] : undefined, value),
  );
}
