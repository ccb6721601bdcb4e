/**
 * Defines run records, which a node signs for each allocation that it runs. The code calls one record a segment: it
 * covers a continuous period. An allocation's segments form a hash chain, and a file of chains is a proof
 * (proof-file.ts). src/features/run-records creates them. A record proves only what the node's key stated at the time;
 * `proof verify` lists the limits. Times are Unix milliseconds.
 */
import { ibrl } from "../../proto/messages.js";
import { omitUndefined } from "../../base/omit-undefined.js";
import type { Purpose, Signed } from "../records/envelope.js";
import {
  nonEmpty,
  hex,
  int,
  list,
  MAX_U32,
  message,
  name,
  type RecordOf,
  optional,
  payload,
  RecordError,
  text,
  time,
  trueOrAbsent,
} from "../../base/fields.js";
import { HASH_BYTES } from "../../base/merkle.js";
import type { ProofReference, ProofTotals, Traffic } from "../records/record.js";
import { proofTotalsField, trafficField } from "../records/codecs/workload-codec.js";

/**
 * A run record has about ten spans (intervals between two resource samples). Nomad keeps ten events per task, so
 * MAX_EVENTS_PER_SEGMENT allows a group of fifty tasks.
 */
const MAX_SPANS_PER_SEGMENT = 64;
const MAX_EVENTS_PER_SEGMENT = 512;
const sha256Field = hex(HASH_BYTES);

const spanFields = {
  endMs: time,
  /**
   * If the allocation's resource use was not sampled during this time span, this gives the reason. It is absent if the
   * span ends with a regular sample.
   */
  gap: nonEmpty(text),
  /**
   * The CPU use of all the allocation's tasks at `endMs`, in millionths of a core. It is absent if Nomad does not
   * report it.
   */
  cpuPpm: optional(int()),
  memoryBytes: optional(int()),
  /**
   * The allocation's traffic during the time span. Absent if it was not metered. A span without a resource sample (a
   * gap) can still have traffic, because the kernel keeps counting.
   */
  traffic: trafficField,
};
/** A span is one sampling interval in a run record. It lasts from the end of the previous span to `endMs`. */
export interface ProofSpan extends RecordOf<typeof spanFields> {}

const taskEventFields = {
  task: text,
  type: text,
  atMs: time,
  exitCode: optional(int(2 ** 31 - 1, -(2 ** 31))),
  signal: optional(int(MAX_U32)),
};
/** A task event as Nomad reports it. */
export interface ProofEvent extends RecordOf<typeof taskEventFields> {}

const subjectFields = {
  node: name,
  datacenter: name,
  allocation: text,
  job: text,
  namespace: text,
  taskGroup: text,
  jobVersion: int(),
  /** The job's SHA-256 in lower-case hex. src/features/run-records/allocation-run.ts says which parts it covers. */
  jobHash: sha256Field,
  driver: text,
  /** The ID of the placement decision that started the job. It is absent if no sidecar placed the job. */
  decisionId: { ...nonEmpty(text), wire: "decision" },
};
/**
 * The subject identifies the allocation that a chain of run records describes. Only the job's version and hash can
 * change, when Nomad updates the job in place.
 */
export interface ProofSubject extends RecordOf<typeof subjectFields> {}

const trafficMarkFields = { portsOnly: trueOrAbsent, partial: trueOrAbsent };
/** The marks say what an allocation's total traffic lacks. They mean the same as in a traffic report. */
export interface TrafficMarks extends RecordOf<typeof trafficMarkFields> {}
export interface MarkedTraffic extends Traffic, TrafficMarks {}

const segmentFields = {
  ...subjectFields,
  ...trafficMarkFields,
  epoch: int(),
  issuedAtMs: time,
  /** The hash of the node's current signed beacon at the time of signing. */
  beaconHash: { ...sha256Field, wire: "beacon" },
  index: int(MAX_U32),
  /** The hash of the allocation's previous signed run record. It is absent at index 0. */
  previousHash: { ...nonEmpty(sha256Field), wire: "previous" },
  fromMs: time,
  spans: list(
    message(spanFields, ({ gap, cpuPpm, memoryBytes }) => {
      if (gap !== undefined && (cpuPpm ?? memoryBytes) !== undefined)
        throw new RecordError("gap", "a span that is marked as a gap must not have CPU or memory values");
    }),
    MAX_SPANS_PER_SEGMENT,
  ),
  events: list(message(taskEventFields), MAX_EVENTS_PER_SEGMENT),
  totals: proofTotalsField,
  /** Nomad's final status of the allocation. It is empty while the allocation runs. */
  ended: text,
  /** The index of the allocation's oldest run record that the node still stored when it signed this one. */
  keptFrom: int(MAX_U32),
};
export interface ProofSegment extends RecordOf<typeof segmentFields> {}

export const PROOF: Purpose<ProofSegment> = {
  domain: "ibrl/v1/proof",
  type: ibrl.v1.PayloadType.PROOF,
  maxBytes: 64 * 1024,
  ...payload(() => ibrl.v1.ProofSegment, message(segmentFields, checkSegment)),
};

function checkSegment({ index, previousHash, keptFrom, fromMs, spans }: ProofSegment): void {
  if (keptFrom > index) throw new RecordError("kept_from", "must not be greater than the segment's index");
  if ((previousHash === undefined) !== (index === 0))
    throw new RecordError("previous", "must be absent in the first segment, and set in all others");
  let atMs = fromMs;
  for (const { endMs, traffic: carried } of spans) {
    if (endMs <= atMs) throw new RecordError("spans.end_ms", `${endMs} is not after ${atMs}`);
    if ((carried?.meteredMs ?? 0) > endMs - atMs) throw new RecordError("spans.metered_ms", "is longer than the span");
    atMs = endMs;
  }
}

const aggregateFields = {
  node: name,
  datacenter: name,
  epoch: int(),
  issuedAtMs: time,
  count: int(MAX_U32),
  /** The Merkle root over the hashes of each allocation's newest run record, in lower-case hex. */
  root: sha256Field,
};
export interface ProofAggregate extends RecordOf<typeof aggregateFields> {}

export const PROOF_AGGREGATE: Purpose<ProofAggregate> = {
  domain: "ibrl/v1/proof-aggregate",
  type: ibrl.v1.PayloadType.PROOF_AGGREGATE,
  maxBytes: 512,
  ...payload(() => ibrl.v1.ProofAggregate, message(aggregateFields)),
};

/** Returns the summary of a run record (its hash, signature and totals) that the node includes in its signed state. */
export function toProofReference({ record, hash, signature }: Signed<ProofSegment>): ProofReference {
  const { issuedAtMs, driver, totals, spans } = record;
  const { cpuPpm, memoryBytes } = spans.at(-1) ?? {};
  const known = { hash, issuedAtMs, driver, totals, signature: Buffer.from(signature).toString("hex") };
  return { ...known, ...omitUndefined({ cpuPpm, memoryBytes }) };
}

export function segmentEndMs(segment: { fromMs: number; spans: readonly ProofSpan[] }): number {
  return segment.spans.at(-1)?.endMs ?? segment.fromMs;
}

/** Returns the totals `before` plus a run record's sampled time, its time without samples (gaps) and its traffic. */
export function addSpansToTotals(
  before: Omit<ProofTotals, "restarts">,
  segment: Pick<ProofSegment, "fromMs" | "spans">,
): Omit<ProofTotals, "restarts"> {
  let { watchedMs, gapMs, traffic } = before;
  let atMs = segment.fromMs;
  for (const { endMs, gap, traffic: carried } of segment.spans) {
    if (gap === undefined) watchedMs += endMs - atMs;
    else gapMs += endMs - atMs;
    traffic = addTraffic(traffic, carried);
    atMs = endMs;
  }
  return omitUndefined({ watchedMs, gapMs, traffic });
}

export function addTraffic(a: Traffic | undefined, b: Traffic | undefined): Traffic | undefined {
  if (a === undefined || b === undefined) return a ?? b;
  return { bytesIn: a.bytesIn + b.bytesIn, bytesOut: a.bytesOut + b.bytesOut, meteredMs: a.meteredMs + b.meteredMs };
}

export function joinTrafficMarks(a: TrafficMarks | undefined, b: TrafficMarks | undefined): TrafficMarks {
  return omitUndefined({ portsOnly: a?.portsOnly ?? b?.portsOnly, partial: a?.partial ?? b?.partial });
}
