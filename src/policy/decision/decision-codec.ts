/**
 * Encodes and decodes decision records, and shortens records that are too large. A decoded record encodes to the same
 * bytes again.
 */
import { createHash } from "node:crypto";
import type { Purpose } from "../../beacon/records/envelope.js";
import { bytes, nonEmpty, hex, message, numericEnum, optional, payload, RecordError } from "../../base/fields.js";
import { HASH_BYTES } from "../../base/merkle.js";
import { ibrl } from "../../proto/messages.js";
import { isBroken, STATUS_NAMES } from "../evaluate/evaluator.js";
import {
  type BriefCandidate,
  DECISION_FIELDS,
  type DecisionRecord,
  MAX_DECISION_BYTES,
  RECORDED_CANDIDATE_CODEC,
  type RecordedCandidate,
} from "./decision-record.js";

const wire = ibrl.v1;

/** This margin covers the signature envelope and the few bytes that shortenRecordToFit() does not count. */
const SIZE_MARGIN_BYTES = 4 * 1024;
const MAX_BRIEF_CANDIDATES = 5_000;
const BRIEF_CANDIDATE_BYTES = 10;
const BEACON_ID_BYTES = 8;

const decisionCodec = message({
  ...DECISION_FIELDS,
  rest: optional(bytes(0, MAX_DECISION_BYTES)),
  restHash: nonEmpty(hex(HASH_BYTES)),
});

export const DECISION: Purpose<DecisionRecord> = {
  domain: "ibrl/v1/decision",
  type: wire.PayloadType.DECISION,
  maxBytes: MAX_DECISION_BYTES,
  encode,
  decode,
};

/**
 * Shortens a record that exceeds `maxBytes`. As many of the best candidates as fit keep their full entries. Each of the
 * next 5,000 gets a 10-byte summary. One hash covers the full entries of all candidates that were dropped.
 */
export function shortenRecordToFit(record: DecisionRecord, maxBytes = MAX_DECISION_BYTES): DecisionRecord {
  const entries = record.candidates.map((each) =>
    wire.DecisionCandidate.encode(encodeCandidate(each, record.datacenter)).finish(),
  );
  const sizes = entries.map(({ length }) => length + 4); // Protobuf adds a tag and a length to each entry.
  const budget = maxBytes - SIZE_MARGIN_BYTES - encode({ ...record, candidates: [] }).length;
  if (sum(sizes) <= budget) return record;
  let kept = 0;
  let used = 0;
  const restBytes = (count: number): number =>
    HASH_BYTES + BRIEF_CANDIDATE_BYTES * Math.min(count, MAX_BRIEF_CANDIDATES);
  for (const size of sizes) {
    if (used + size + restBytes(sizes.length - kept) > budget) break;
    used += size;
    kept += 1;
  }
  const hash = createHash("sha256");
  for (const entry of entries.slice(kept)) hash.update(entry);
  const rules = record.policies.flatMap((policy) => policy.rules);
  const brief = record.candidates
    .slice(kept, kept + MAX_BRIEF_CANDIDATES)
    .map(({ facts, status, verdicts }): BriefCandidate => {
      const broken = rules[verdicts.findIndex((verdict) => isBroken({ verdict }))]?.name;
      return { beaconId: (facts.publicKey ?? "0".repeat(16)).slice(0, 16), status, broken };
    });
  return { ...record, candidates: record.candidates.slice(0, kept), rest: { brief, hash: hash.digest("hex") } };
}

function encode({ rest, ...record }: DecisionRecord): Uint8Array {
  const brief =
    rest === undefined ? {} : { rest: encodeBriefCandidates(rest.brief, ruleNames(record)), restHash: rest.hash };
  return wire.Decision.encode({
    ...(decisionCodec.write({ ...record, ...brief, candidates: [] }) as object),
    candidates: record.candidates.map((each) => encodeCandidate(each, record.datacenter)),
  }).finish();
}

/** Encodes a candidate. Its datacenter is omitted if it is the decision's, as it usually is. */
function encodeCandidate(recorded: RecordedCandidate, datacenter: string): ibrl.v1.DecisionCandidate.$Properties {
  const entry = RECORDED_CANDIDATE_CODEC.write(recorded) as ibrl.v1.DecisionCandidate.$Properties;
  if (entry.datacenter === datacenter) entry.datacenter = "";
  return entry;
}

/** Throws RecordError if the bytes are malformed or the record is inconsistent. */
function decode(bytesRead: Uint8Array): DecisionRecord {
  const { rest, restHash, ...record } = payload(() => wire.Decision, decisionCodec).decode(bytesRead);
  const { policies, candidates, counts, inputs: asked } = record;
  if (policies.length === 0) throw new RecordError("policies", "0; a decision has one or two");
  const rules = ruleNames(record);
  const terms = policies.flatMap((each) => each.terms);
  for (const each of candidates) {
    each.facts.datacenter ??= record.datacenter;
    requireSameLength("links", each.facts.links, asked.targets);
    requireSameLength("copies", each.facts.copies, asked.copies);
    requireSameLength("verdicts", each.verdicts, rules);
    requireSameLength("term_scores_ppm", each.termScoresPpm, terms);
  }
  const counted = counts.eligible + counts.violating + counts.excluded;
  if (restHash === undefined ? counted !== candidates.length : counted <= candidates.length)
    throw new RecordError("candidates", `the record has ${candidates.length}, but counts ${counted}`);
  if (restHash === undefined) return record;
  return { ...record, rest: { brief: decodeBriefCandidates(rest ?? new Uint8Array(), rules), hash: restHash } };
}

function ruleNames({ policies }: Pick<DecisionRecord, "policies">): string[] {
  return policies.flatMap((each) => each.rules.map((rule) => rule.name));
}

function encodeBriefCandidates(brief: readonly BriefCandidate[], rules: readonly string[]): Uint8Array {
  return Buffer.concat(
    brief.map(({ beaconId, status, broken }) =>
      Buffer.concat([
        Buffer.from(beaconId, "hex"),
        Buffer.from([STATUS_NAMES.indexOf(status), broken === undefined ? 0 : rules.indexOf(broken) + 1]),
      ]),
    ),
  );
}

function decodeBriefCandidates(bytes: Uint8Array, rules: readonly string[]): BriefCandidate[] {
  if (bytes.length % BRIEF_CANDIDATE_BYTES !== 0)
    throw new RecordError("rest", `${bytes.length} bytes are not a multiple of ${BRIEF_CANDIDATE_BYTES}`);
  return Array.from({ length: bytes.length / BRIEF_CANDIDATE_BYTES }, (_, i) => {
    const entry = Buffer.from(bytes.subarray(i * BRIEF_CANDIDATE_BYTES, (i + 1) * BRIEF_CANDIDATE_BYTES));
    const rule = entry[BEACON_ID_BYTES + 1] ?? 0;
    return {
      beaconId: entry.toString("hex", 0, BEACON_ID_BYTES),
      status: numericEnum(STATUS_NAMES, 0).read(entry[BEACON_ID_BYTES]),
      broken: rule === 0 ? undefined : numericEnum(rules).read(rule),
    };
  });
}

function requireSameLength(field: string, found: readonly unknown[], expected: readonly unknown[]): void {
  if (found.length !== expected.length)
    throw new RecordError(`candidates.${field}`, `${found.length} instead of ${expected.length}`);
}

function sum(values: readonly number[]): number {
  return values.reduce((total, value) => total + value, 0);
}
