/**
 * Encodes and decodes workloads and batches of them. A node with more than ten workloads signs only the hash of each
 * batch in its state (consul-documents.ts).
 */
import { createHash } from "node:crypto";
import { ibrl } from "../../../proto/messages.js";
import {
  type Field,
  nonEmpty,
  flag,
  hex,
  int,
  list,
  MAX_U32,
  message,
  type RecordOf,
  optional,
  payload,
  RecordError,
  text,
  time,
  allOrNone,
} from "../../../base/fields.js";
import { HASH_BYTES } from "../../../base/merkle.js";

/** A node with more workloads than this stores them outside its state, in batches of this size. */
export const BATCH_SIZE = 10;
/** The limit bounds the time to decode a state. It is far more than Nomad runs on one client. */
export const MAX_WORKLOADS = 10_000;
const MAX_PORTS = 64;
const uint32Field = int(MAX_U32);
const portField = int(65_535);

const trafficFields = { bytesIn: int(), bytesOut: int(), meteredMs: int() };
/** An allocation's IP bytes in and out, including headers, and how long they were metered. */
export interface Traffic extends RecordOf<typeof trafficFields> {}
export const trafficField = allOrNone(trafficFields);

const proofTotalsFields = {
  watchedMs: int(),
  gapMs: int(),
  /** The count comes from Nomad, which keeps only the last ten events of a task. */
  restarts: uint32Field,
  /** Absent if traffic was not metered. */
  traffic: trafficField,
};
/** The totals of all of a workload's run records since it started. */
export interface ProofTotals extends RecordOf<typeof proofTotalsFields> {}
export const proofTotalsField = message(proofTotalsFields);

const proofReferenceFields = {
  /** The SHA-256 of the signed run record in lower-case hex. */
  hash: hex(HASH_BYTES),
  signature: hex(64),
  issuedAtMs: time,
  driver: text,
  totals: proofTotalsField,
  /** CPU and memory use are from the newest sample. They are absent if Nomad does not report them. */
  cpuPpm: optional(int()),
  memoryBytes: optional(int()),
};
/** A reference to a signed run record (proofs/proof-record.ts), with its totals for readers that lack the record. */
export interface ProofReference extends RecordOf<typeof proofReferenceFields> {}

const workloadSourceFields = {
  requestId: text,
  /**
   * `decisionId` names the placement decision that started the workload. `generation` begins at 1 and rises each time
   * that the workload moves to another node.
   */
  decisionId: text,
  generation: uint32Field,
  imageRef: text,
  cores: uint32Field,
  memoryMb: uint32Field,
  ports: list(message({ host: portField, workload: portField }), MAX_PORTS),
  allowOverlap: flag,
  /** A display name, which need not be unique. */
  name: nonEmpty(text),
};
/**
 * The request that started a workload, as read from its Nomad job. It has no environment variables, because anybody can
 * read a signed state.
 */
export interface WorkloadSource extends RecordOf<typeof workloadSourceFields> {}

const endpointFields = { address: text, port: portField };
/** Clients reach a workload at this address and port. */
export interface Endpoint extends RecordOf<typeof endpointFields> {}

const workloadFields = {
  id: text,
  job: text,
  namespace: text,
  taskGroup: text,
  status: text,
  createdAtMs: time,
  /** The original request is present only if a sidecar placed the workload. */
  source: optional(message(workloadSourceFields)),
  /** A reference to the workload's newest run record. Absent until the first one is signed. */
  proof: optional(message(proofReferenceFields)),
  /** The workload's host ports. It is absent if there are none. */
  endpoints: nonEmpty(list(message(endpointFields), MAX_PORTS)),
};
/** A workload is one Nomad allocation on the node. */
export interface Workload extends RecordOf<typeof workloadFields> {}
export const workloadField = message(workloadFields);
const batchFields = {
  /** The total number of workloads in all batches. */
  count: { ...int(MAX_WORKLOADS, BATCH_SIZE + 1), wire: "batched_workloads" },
  /** The SHA-256 of each batch in lower-case hex, in the batches' order. */
  hashes: { ...list(hex(HASH_BYTES), MAX_WORKLOADS / BATCH_SIZE), wire: "workload_batches" },
};
/** If a node has more than ten workloads, they are stored outside the state in batches of ten. */
export interface WorkloadBatches extends RecordOf<typeof batchFields> {
  /** The encoded batches. Absent until they were fetched and added to the state. */
  bytes?: readonly Uint8Array[];
}
export const workloadBatchesField: Field<WorkloadBatches | undefined> = allOrNone(batchFields, "", (named) => {
  const { size } = new Set(named.hashes);
  if (size !== named.hashes.length || size !== Math.ceil(named.count / BATCH_SIZE))
    throw new RecordError(
      "workload_batches",
      `must have one unique hash per batch, but has ${size} for ${named.count} workloads`,
    );
});

const workloadBatchCodec = payload(
  () => ibrl.v1.WorkloadBatch,
  message({ workloads: list(workloadField, BATCH_SIZE) }),
);

/**
 * Encodes the workloads in batches. Returns no batch if they fit into the state. Throws RecordError if a field is out
 * of range or the workloads are not sorted by ID.
 */
export function encodeBatches(workloads: readonly Workload[]): Uint8Array[] {
  if (workloads.length <= BATCH_SIZE) return [];
  requireSortedById(workloads);
  return Array.from({ length: Math.ceil(workloads.length / BATCH_SIZE) }, (_, i) =>
    workloadBatchCodec.encode({ workloads: workloads.slice(i * BATCH_SIZE, (i + 1) * BATCH_SIZE) }),
  );
}

/** Decodes the batches, which must contain `count` workloads in total. Throws only RecordError. */
export function decodeBatches(batches: readonly Uint8Array[], count: number): Workload[] {
  const read = batches.map((bytes, i) => {
    const { workloads } = workloadBatchCodec.decode(bytes);
    const expected = Math.min(BATCH_SIZE, count - i * BATCH_SIZE);
    if (workloads.length !== expected)
      throw new RecordError(
        "workload_batches",
        `batch ${i + 1} has ${workloads.length} workloads; it must have ${expected}`,
      );
    return workloads;
  });
  return requireSortedById(read.flat());
}

/** Returns the SHA-256 in lower-case hex by which a state refers to a batch. */
export function batchHash(bytes: Uint8Array): string {
  return createHash("sha256").update(bytes).digest("hex");
}

/** Returns the count and hashes that a state signs for its batches, or undefined if there is no batch. */
export function batchReferences(batches: readonly Uint8Array[], count: number): WorkloadBatches | undefined {
  return batches.length === 0 ? undefined : { count, hashes: batches.map(batchHash) };
}

function requireSortedById<W extends readonly Workload[]>(workloads: W): W {
  if (workloads.some(({ id }, i) => i > 0 && id <= (workloads[i - 1]?.id ?? "")))
    throw new RecordError("workloads", "must be sorted by ID and have no duplicates");
  return workloads;
}
