/**
 * Workloads, and batches of ten of them. A node with more than ten signs the hash of each batch in its state
 * (consul-documents.ts).
 */
import { createHash } from "node:crypto";
import { ibrl } from "../../proto/messages.js";
import {
  filled,
  flag,
  hex,
  int,
  list,
  MAX_U32,
  message,
  type Of,
  optional,
  payload,
  RecordError,
  text,
  time,
  together,
} from "./fields.js";
import { HASH_BYTES } from "../merkle.js";
import type { WorkloadBatches } from "./record.js";

/** Workloads in a batch. A state itself contains at most as many. */
export const BATCH_SIZE = 10;
const MAX_PORTS = 64;
const count = int(MAX_U32);
const port = int(65_535);

const trafficFields = { bytesIn: int(), bytesOut: int(), meteredMs: int() };
/** Bytes of IP packets to and from an allocation, headers included, and how long they were counted. */
export interface Traffic extends Of<typeof trafficFields> {}
export const traffic = together(trafficFields);

const totalsFields = {
  watchedMs: int(),
  gapMs: int(),
  /** By Nomad, which keeps only the last ten events of a task. */
  restarts: count,
  /** Absent if traffic was not counted. */
  traffic,
};
/** Over a workload's run log, from its beginning. */
export interface ProofTotals extends Of<typeof totalsFields> {}
export const totals = message(totalsFields);

const reference = {
  /** Lower-case hex SHA-256 of the signed entry. */
  hash: hex(HASH_BYTES),
  signature: hex(64),
  issuedAtMs: time,
  driver: text,
  totals,
  /** In the newest sample; absent if Nomad does not have it. */
  cpuPpm: optional(int()),
  memoryBytes: optional(int()),
};
/** Names a signed entry of a run log (proof-record.ts), with what a reader without the log can use. */
export interface ProofReference extends Of<typeof reference> {}

const source = {
  requestId: text,
  /** The decision that placed it. `generation` is 1, and one more after each move. */
  decisionId: text,
  generation: count,
  imageRef: text,
  cores: count,
  memoryMb: count,
  ports: list(message({ host: port, workload: port }), MAX_PORTS),
  allowOverlap: flag,
  /** For people. Several workloads can have the same one. */
  name: filled(text),
};
/**
 * A request to start a workload, from its job. Without environment variables, because everybody can read a signed
 * state.
 */
export interface WorkloadSource extends Of<typeof source> {}

const endpoint = { address: text, port };
/** Where a workload can be reached. */
export interface Endpoint extends Of<typeof endpoint> {}

const fields = {
  id: text,
  job: text,
  namespace: text,
  taskGroup: text,
  status: text,
  createdAtMs: time,
  /** What was ordered, if a sidecar placed it. */
  source: optional(message(source)),
  /** The newest entry of its run log; absent before the first. */
  proof: optional(message(reference)),
  /** Its host ports; absent if it has none. */
  endpoints: filled(list(message(endpoint), MAX_PORTS)),
};
/** One Nomad allocation on the node. */
export interface Workload extends Of<typeof fields> {}
export const workload = message(fields);
const batch = payload(() => ibrl.v1.WorkloadBatch, message({ workloads: list(workload, BATCH_SIZE) }));

/**
 * The bytes of each batch; none if the workloads fit into the state. Throws RecordError if a field is out of range, or
 * they are not in the order of their IDs.
 */
export function batchesOf(workloads: readonly Workload[]): Uint8Array[] {
  if (workloads.length <= BATCH_SIZE) return [];
  inOrder(workloads);
  return Array.from({ length: Math.ceil(workloads.length / BATCH_SIZE) }, (_, i) =>
    batch.encode({ workloads: workloads.slice(i * BATCH_SIZE, (i + 1) * BATCH_SIZE) }),
  );
}

/** The workloads of all batches of a state that says how many there are. Throws RecordError, and nothing else. */
export function readBatches(batches: readonly Uint8Array[], count: number): Workload[] {
  const read = batches.map((bytes, i) => {
    const { workloads } = batch.decode(bytes);
    const expected = Math.min(BATCH_SIZE, count - i * BATCH_SIZE);
    if (workloads.length !== expected)
      throw new RecordError(
        "workload_batches",
        `batch ${i + 1} has ${workloads.length} workloads; it must have ${expected}`,
      );
    return workloads;
  });
  return inOrder(read.flat());
}

/** Lower-case hex SHA-256, which a state contains for each batch. */
export function batchHash(bytes: Uint8Array): string {
  return createHash("sha256").update(bytes).digest("hex");
}

/** What a state contains about its batches; undefined if its workloads are in the state itself. */
export function batchNames(batches: readonly Uint8Array[], count: number): WorkloadBatches | undefined {
  return batches.length === 0 ? undefined : { count, hashes: batches.map(batchHash) };
}

function inOrder<W extends readonly Workload[]>(workloads: W): W {
  if (workloads.some(({ id }, i) => i > 0 && id <= (workloads[i - 1]?.id ?? "")))
    throw new RecordError("workloads", "must be in the order of their IDs, each once");
  return workloads;
}
