/**
 * A run record: what a node signs of an allocation that it ran. In the code one is a segment, over a stretch of time
 * without a hole, all of an allocation are a chain by their hashes, and a file of them is a proof (proof-file.ts).
 * src/features/run-records makes them. One proves that the node's key said so at the time; what it does not prove is in
 * docs/how-to/report-traffic.md. Times are Unix milliseconds.
 */
import { ibrl } from "../../proto/messages.js";
import { omitUndefined } from "../omit-undefined.js";
import type { Purpose, Signed } from "../records/envelope.js";
import {
  filled,
  hex,
  int,
  list,
  MAX_U32,
  message,
  name,
  type Of,
  optional,
  payload,
  RecordError,
  text,
  time,
} from "../records/fields.js";
import { HASH_BYTES } from "../merkle.js";
import type { ProofReference, ProofTotals, Traffic } from "../records/record.js";
import { totals, traffic } from "../records/workload-codec.js";

const wire = ibrl.v1;
/** Nomad keeps ten events of a task, and a segment has some ten spans: room for a group of fifty tasks. */
const MAX_SPANS = 64;
const MAX_EVENTS = 512;
const hash = hex(HASH_BYTES);

const span = {
  endMs: time,
  /** Why nobody looked for more than a period; absent where the node did, at its end. */
  gap: filled(text),
  /** At the span's end, over the allocation's tasks, in millionths of a core; absent where Nomad does not tell. */
  cpuPpm: optional(int()),
  memoryBytes: optional(int()),
  /** Within the span; absent where nothing counted. A gap may have it: it is the kernel that counts. */
  traffic,
};
/** From the end of the span before to `endMs`. */
export interface ProofSpan extends Of<typeof span> {}

const event = {
  task: text,
  type: text,
  atMs: time,
  exitCode: optional(int(2 ** 31 - 1, -(2 ** 31))),
  signal: optional(int(MAX_U32)),
};
/** A task's event in Nomad's words. */
export interface ProofEvent extends Of<typeof event> {}

const subject = {
  node: name,
  datacenter: name,
  allocation: text,
  job: text,
  namespace: text,
  taskGroup: text,
  jobVersion: int(),
  /** Lower-case hex SHA-256 of the job (src/features/run-records/allocation-run.ts says of what in it). */
  jobHash: hash,
  driver: text,
  /** Of the decision that placed the job; absent where none of ours did. */
  decisionId: { ...filled(text), wire: "decision" },
};
/** The allocation that a chain is about; Nomad may change its job in place, with a new version. */
export interface ProofSubject extends Of<typeof subject> {}

const segment = {
  ...subject,
  epoch: int(),
  issuedAtMs: time,
  /** Hash of the node's sealed beacon when it signed. */
  beaconHash: { ...hash, wire: "beacon" },
  index: int(MAX_U32),
  /** Hash of the sealed segment before; absent at index 0. */
  previousHash: { ...filled(hash), wire: "previous" },
  fromMs: time,
  spans: list(
    message(span, ({ gap, cpuPpm, memoryBytes }) => {
      if (gap !== undefined && (cpuPpm ?? memoryBytes) !== undefined)
        throw new RecordError("gap", "figures stand in a span at which nobody looked");
    }),
    MAX_SPANS,
  ),
  events: list(message(event), MAX_EVENTS),
  totals,
  /** Nomad's word on how the allocation ended; empty while it has not. */
  ended: text,
  /** Index of the oldest segment that the node still kept. */
  keptFrom: int(MAX_U32),
};
export interface ProofSegment extends Of<typeof segment> {}

export const PROOF: Purpose<ProofSegment> = {
  domain: "ibrl/v1/proof",
  type: wire.PayloadType.PROOF,
  maxBytes: 64 * 1024,
  ...payload(() => wire.ProofSegment, message(segment, checkSegment)),
};

function checkSegment({ index, previousHash, keptFrom, fromMs, spans }: ProofSegment): void {
  if (keptFrom > index) throw new RecordError("kept_from", "is after the segment itself");
  if ((previousHash === undefined) !== (index === 0))
    throw new RecordError("previous", "stands in every segment but the first");
  let atMs = fromMs;
  for (const { endMs, traffic: carried } of spans) {
    if (endMs <= atMs) throw new RecordError("spans.end_ms", `${endMs} is not after ${atMs}`);
    if ((carried?.meteredMs ?? 0) > endMs - atMs) throw new RecordError("spans.metered_ms", "is more than the span");
    atMs = endMs;
  }
}

const aggregate = {
  node: name,
  datacenter: name,
  epoch: int(),
  issuedAtMs: time,
  count: int(MAX_U32),
  /** Lower-case hex: merkleRoot over the hashes of the newest segments. */
  root: hash,
};
export interface ProofAggregate extends Of<typeof aggregate> {}

export const PROOF_AGGREGATE: Purpose<ProofAggregate> = {
  domain: "ibrl/v1/proof-aggregate",
  type: wire.PayloadType.PROOF_AGGREGATE,
  maxBytes: 512,
  ...payload(() => wire.ProofAggregate, message(aggregate)),
};

/** What a signed state says of the chain. */
export function referenceTo({ record, hash, signature }: Signed<ProofSegment>): ProofReference {
  const { issuedAtMs, driver, totals, spans } = record;
  const { cpuPpm, memoryBytes } = spans.at(-1) ?? {};
  const known = { hash, issuedAtMs, driver, totals, signature: Buffer.from(signature).toString("hex") };
  return { ...known, ...omitUndefined({ cpuPpm, memoryBytes }) };
}

export function endOf(segment: { fromMs: number; spans: readonly ProofSpan[] }): number {
  return segment.spans.at(-1)?.endMs ?? segment.fromMs;
}

/** `before` and a segment's own spans. */
export function addSpans(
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
