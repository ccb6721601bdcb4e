/**
 * Encodes what the host and a policy module exchange. In profile `ibrl`, version 1, the module gets a batch of
 * candidates and returns one verdict for each. Integers are little-endian and in the units of the signed records, and
 * -1 means unknown. C and AssemblyScript can read them in place. nomad/policies/wasm/README.md describes this for
 * module authors.
 *
 *   in    u32 version, u32 count, u32 recordBytes (112), u32 0; count records; texts
 *   out   u32 version, u32 count; count of { u32 pass (0 or 1), u32 reason offset, u32 reason bytes, u32 0,
 *         i64 score (0 to 1,000,000) }
 */
import { encodeCapabilities } from "../../beacon/records/capabilities.js";
import type { LatencySource } from "../../beacon/records/record.js";
import type { Candidate } from "../evaluate/candidate.js";

/** Each candidate's record in a module's input starts with these values, in this order. */
export const NUMERIC_FIELDS = [
  "latencyUs",
  "jitterUs",
  "lossPpm",
  "queueDepth",
  "priceMicroUsdPerGb",
  "reputationPpm",
  "declaredReputationPpm",
  "workloads",
] as const;

/**
 * A node as a module sees it, in the units of the signed records. An unknown value is undefined, and absent in Rego's
 * input.
 */
export interface WasmCandidate extends Partial<Pick<Candidate, (typeof NUMERIC_FIELDS)[number] | "alive">> {
  node: string;
  datacenter: string;
  /** True if the node has a record that is signed with a trusted key. */
  verified: boolean;
  latencySource?: LatencySource | undefined;
  /** True if the operator has set no price. `priceMicroUsdPerGb` then has the default. */
  priceIsDefault?: true | undefined;
  capabilities: readonly string[];
}

export interface WasmVerdict {
  pass: boolean;
  /** The score is from 0 to 1,000,000, and higher is better. */
  scorePpm: number;
  reason: string;
}

export const ABI_VERSION = 1;
/** A score of 1, the maximum in a policy file too. */
export const MAX_SCORE_PPM = 1_000_000;
const HEADER_BYTES = 16;
const RECORD_BYTES = 112;
const RESULT_HEADER_BYTES = 8;
const RESULT_BYTES = 24;
const MAX_REASON_BYTES = 256;

const CANDIDATE_FLAG_BITS = { verified: 1, alive: 2, latencyMeasured: 4 } as const;

export function encodeBatch(candidates: readonly WasmCandidate[]): Uint8Array {
  const texts = candidates.map(({ node, datacenter, capabilities }) =>
    [node, datacenter, capabilities.join("\n")].map((text) => Buffer.from(text)),
  );
  const textBytes = texts.flat().reduce((sum, text) => sum + text.length, 0);
  const batch = Buffer.alloc(HEADER_BYTES + candidates.length * RECORD_BYTES + textBytes);
  batch.writeUInt32LE(ABI_VERSION, 0);
  batch.writeUInt32LE(candidates.length, 4);
  batch.writeUInt32LE(RECORD_BYTES, 8);
  let textAt = HEADER_BYTES + candidates.length * RECORD_BYTES;
  candidates.forEach((candidate, index) => {
    let at = HEADER_BYTES + index * RECORD_BYTES;
    for (const value of numericValuesOf(candidate)) at = batch.writeBigInt64LE(value, at);
    for (const text of texts[index] ?? []) {
      at = batch.writeUInt32LE(textAt, at);
      at = batch.writeUInt32LE(text.length, at);
      textAt += text.copy(batch, textAt);
    }
  });
  return batch;
}

function numericValuesOf(candidate: WasmCandidate): bigint[] {
  const flags =
    (candidate.verified ? CANDIDATE_FLAG_BITS.verified : 0) |
    (candidate.alive === true ? CANDIDATE_FLAG_BITS.alive : 0) |
    (candidate.latencySource === "measured" ? CANDIDATE_FLAG_BITS.latencyMeasured : 0);
  return [
    ...NUMERIC_FIELDS.map((name) => BigInt(candidate[name] ?? -1)),
    BigInt(encodeCapabilities(candidate.capabilities).bits),
    BigInt(flags),
    // A new flag could change a module that compares the whole word of flags.
    candidate.priceIsDefault === true ? 1n : 0n,
  ];
}

/** Reports that a module violated the ABI of its profile, or aborted. */
export class AbiError extends Error {
  override readonly name = "AbiError";
  /** The index of the candidate whose verdict is wrong, if that is known. */
  candidate?: number;
}

/** Reads one verdict for each candidate, and notes in an AbiError which one is wrong. */
export function readEachVerdict(count: number, read: (index: number) => WasmVerdict): WasmVerdict[] {
  return Array.from({ length: count }, (_, index) => {
    try {
      return read(index);
    } catch (error) {
      if (error instanceof AbiError) error.candidate = index;
      throw error;
    }
  });
}

/** Decodes a module's result. `pointer` and `length` come from the module, so they are checked too. Throws AbiError. */
export function decodeVerdicts(memory: Uint8Array, pointer: number, length: number, count: number): WasmVerdict[] {
  const expected = RESULT_HEADER_BYTES + count * RESULT_BYTES;
  if (length < expected || pointer + length > memory.length) {
    throw new AbiError(
      `evaluate returned ${length} bytes at ${pointer} in a memory of ${memory.length}; ${count} verdicts need ${expected}`,
    );
  }
  const result = Buffer.from(memory.slice(pointer, pointer + length));
  const [version, given] = [result.readUInt32LE(0), result.readUInt32LE(4)];
  if (version !== ABI_VERSION)
    throw new AbiError(`evaluate returned ABI version ${version}, but version ${ABI_VERSION} is required`);
  if (given !== count) throw new AbiError(`evaluate returned ${given} verdicts for ${count} candidates`);
  return readEachVerdict(count, (index) => readVerdict(result, RESULT_HEADER_BYTES + index * RESULT_BYTES));
}

function readVerdict(result: Buffer, at: number): WasmVerdict {
  const [pass, reasonAt, reasonBytes] = [
    result.readUInt32LE(at),
    result.readUInt32LE(at + 4),
    result.readUInt32LE(at + 8),
  ];
  if (pass > 1) throw new AbiError(`a verdict is ${pass}, but must be 0 or 1`);
  if (reasonAt + reasonBytes > result.length) throw new AbiError("a reason is outside of the result");
  const score = result.readBigInt64LE(at + 16);
  if (score < 0n || score > BigInt(MAX_SCORE_PPM))
    throw new AbiError(`a score is ${score} millionths, but must be 0 to ${MAX_SCORE_PPM}`);
  return {
    pass: pass === 1,
    scorePpm: Number(score),
    reason: result.toString("utf8", reasonAt, reasonAt + Math.min(reasonBytes, MAX_REASON_BYTES)),
  };
}

/** Defines what wasm-worker.ts sends back to wasm-host.ts for each batch of candidates. */
export type WasmFault =
  | "refused" // The module is not allowed, and was never compiled.
  | "no-start" // The module did not compile, lacks an export, or trapped in its start function.
  | "deadline"
  | "trap" // The module crashed: unreachable, out of memory or stack overflow.
  | "bad-answer"; // The module returned an invalid pointer, count or verdict, or called opa_abort.

export type WasmWorkerResponse =
  | { ok: true; verdicts: WasmVerdict[] }
  | { ok: false; fault: WasmFault; detail: string };
