/**
 * Feeds mutated records to the decoders and to `verifyRecord()`. A decoder may throw only RecordError, which
 * `verifyRecord` turns into a rejection. Any other exception is a finding, and so is a mutated record that passes
 * verification.
 */
import { decodeBeacon, encodeBeacon } from "../../src/beacon/records/codecs/beacon-codec.js";
import { RecordError } from "../../src/base/fields.js";
import {
  BEACON,
  readUnverifiedKey,
  verifyRecord,
  type VerifyResult,
  type Purpose,
  signRecord,
  STATE,
} from "../../src/beacon/records/envelope.js";
import type { RecordHeader } from "../../src/beacon/records/record.js";
import { decodeState, encodeState } from "../../src/beacon/records/codecs/state-codec.js";
import { encodeBatches, decodeBatches } from "../../src/beacon/records/codecs/workload-codec.js";
import { mutated, seededIntegers } from "./mutations.js";
import { beacon, context, identity, placedWorkloads, state, workload } from "./records.js";

export interface FuzzResult {
  /** The counts are keyed by outcome: "decoded", "opened", a rejection reason or an error name. */
  outcomes: Record<string, number>;
  findings: string[];
}

const richState = state({
  workloads: [workload(1), workload(2)],
  probe: { address: "192.0.2.17", port: 8862, publicKey: "ab".repeat(32) },
});
/** The list is capped because a broken decoder would produce millions of findings. */
const MAX_FINDINGS = 100;

/**
 * Feeds `count` mutated inputs round-robin to the decoders for an envelope, a beacon, a state, a state with batches,
 * and a batch.
 */
export function fuzzDecoders(count: number, seed: number): FuzzResult {
  const workloads = placedWorkloads(11);
  const payloads = [
    signRecord(BEACON, beacon(), identity(1)),
    encodeBeacon(beacon()),
    encodeState(richState),
    encodeState(state({ workloads })),
    encodeBatches(workloads)[0] as Uint8Array,
  ];
  const decoders = [
    (bytes: Uint8Array) => readUnverifiedKey(BEACON, bytes) ?? "no envelope",
    decodeBeacon,
    decodeState,
    decodeState,
    (bytes: Uint8Array) => decodeBatches([bytes], 10),
  ];
  const integer = seededIntegers(seed);
  const result: FuzzResult = { outcomes: {}, findings: [] };
  for (let i = 0; i < count; i++) {
    const bytes = mutated(payloads[i % payloads.length] as Uint8Array, payloads, integer);
    try {
      const decoded = (decoders[i % decoders.length] as (bytes: Uint8Array) => unknown)(bytes);
      countOutcome(result, typeof decoded === "string" ? decoded : "decoded");
    } catch (error) {
      if (error instanceof RecordError) countOutcome(result, "RecordError");
      else addFinding(result, `decoder ${String(i % decoders.length)} threw ${String(error)} on ${hex(bytes)}`);
    }
  }
  return result;
}

/** Feeds `count` mutated records to `verifyRecord`, alternating between beacons and states. */
export function fuzzVerify(count: number, seed: number): FuzzResult {
  const sealed = [signRecord(BEACON, beacon(), identity(1)), signRecord(STATE, richState, identity(1))];
  const purposes = [BEACON, STATE] as unknown as readonly Purpose<RecordHeader>[];
  const integer = seededIntegers(seed);
  const at = context();
  const result: FuzzResult = { outcomes: {}, findings: [] };
  for (let i = 0; i < count; i++) {
    const original = sealed[i % 2] as Uint8Array;
    const bytes = mutated(original, sealed, integer);
    let opened: VerifyResult<RecordHeader>;
    try {
      opened = verifyRecord(purposes[i % 2] as Purpose<RecordHeader>, bytes, at);
    } catch (error) {
      addFinding(result, `open threw ${String(error)} on ${hex(bytes)}`);
      continue;
    }
    countOutcome(result, opened.ok ? "opened" : opened.reason);
    if (opened.ok && Buffer.compare(bytes, original) !== 0)
      addFinding(result, `a record that was never sealed opened: ${hex(bytes)}`);
  }
  return result;
}

function countOutcome({ outcomes }: FuzzResult, outcome: string): void {
  outcomes[outcome] = (outcomes[outcome] ?? 0) + 1;
}

function addFinding({ findings }: FuzzResult, finding: string): void {
  if (findings.length < MAX_FINDINGS) findings.push(finding);
}

function hex(bytes: Uint8Array): string {
  return Buffer.from(bytes).toString("hex");
}
