/**
 * Signs and verifies the JSON documents that store decisions in Consul KV. A document has the signed record in `sealed`
 * and a readable copy in `decision`. A decision's ID is a prefix of the signed record's hash, so no other record can be
 * stored under it.
 */
import type { KeyObject } from "node:crypto";
import { DECISIONS_PREFIX, signedDocument, verifyDocument } from "../../beacon/records/consul-documents.js";
import { verifyStatement, signRecord, type Signed } from "../../beacon/records/envelope.js";
import type { DecisionVerifier } from "../../beacon/proofs/proof-file.js";
import { reject, type Rejection } from "../../beacon/records/rejection.js";
import type { Decision } from "../decide.js";
import { DECISION, shortenRecordToFit } from "./decision-codec.js";
import { chosenCandidate, type Decider, type DecisionRecord, buildDecisionRecord } from "./decision-record.js";
import * as json from "../../base/json/json-fields.js";

/** An ID has 32 hex digits, half of a SHA-256 hash. That makes it impractical to find two decisions with one ID. */
const DECISION_ID_LENGTH = 32;
export const DECISION_ID_RULE = /^[0-9a-f]{32}$/;

export interface SealedDecision {
  id: string;
  key: string;
  document: string;
  signed: Signed<DecisionRecord>;
}

export type VerifiedDecision = { ok: true; id: string; signed: Signed<DecisionRecord> } | Rejection;

/** Throws RecordError if a field is invalid, and RecordSizeError if the record is too large. */
export function signDecision(
  decision: Decision,
  decider: Decider,
  identity: { publicKey: Uint8Array; privateKey: KeyObject },
): SealedDecision {
  const opened = verifyStatement(
    DECISION,
    signRecord(DECISION, shortenRecordToFit(buildDecisionRecord(decision, decider)), identity),
  );
  if (!opened.ok)
    throw new Error(`a decision that this node signed fails verification: ${opened.reason}: ${opened.detail}`);
  const { signed } = opened;
  const id = idOf(signed);
  const document = signedDocument("decision", readableCopy(signed), signed.sealed);
  return { id, key: decisionKey(id), document, signed };
}

export function decisionKey(id: string): string {
  return `${DECISIONS_PREFIX}${id}`;
}

/**
 * Verifies the KV value that is stored for `id`: its signature, payload, ID and readable copy. The caller must still
 * check that it trusts the signing key. The function never throws.
 */
export function verifyDecision(id: string, value: Uint8Array): VerifiedDecision {
  const opened = verifyDocument(DECISION, value, "decision", readableCopy);
  if (!opened.ok) return opened;
  const found = idOf(opened.signed);
  if (found !== id) return reject("wrong-node", `it is decision ${found}, stored under the ID ${id}`);
  return { ok: true, id, signed: opened.signed };
}

/**
 * Verifies and summarizes the placement decision in an exported file of run records: who decided, by which policies,
 * and the rank of the node that ran the work.
 */
export const verifyAndSummarizeDecision: DecisionVerifier = (sealed, node) => {
  const opened = verifyStatement(DECISION, sealed);
  if (!opened.ok) return { ok: false, detail: `${opened.reason}: ${opened.detail}` };
  const { record, key } = opened.signed;
  const id = idOf(opened.signed);
  const at = record.candidates.findIndex(({ facts }) => facts.node === node);
  const status = record.candidates[at]?.status ?? "no candidate";
  if (at === -1 || status === "excluded") return { ok: false, detail: `${node} is ${status} in decision ${id}` };
  const policies = record.policies.map(({ role, name, hash }) => ({ role, name, sha256: hash }));
  return {
    ok: true,
    decision: {
      id,
      deciderKey: key.hex,
      decider: { node: record.node, datacenter: record.datacenter },
      decidedAtMs: record.decidedAtMs,
      place: at + 1,
      candidates: record.candidates.length,
      policies,
    },
  };
};

/**
 * Extracts the plain JSON copy of a decision from its KV document, or returns undefined. The copy is not verified, so
 * use it only for searching.
 */
export function readableDecision(document: Uint8Array): { job: string | null; decidedAt: string } | undefined {
  const job = json.mapped(json.lenient(json.string), (id) => id ?? null);
  return json.parse(document, json.property("decision", json.object({ job, decidedAt: json.string })));
}

function idOf({ hash }: Signed<DecisionRecord>): string {
  return hash.slice(0, DECISION_ID_LENGTH);
}

function readableCopy(signed: Signed<DecisionRecord>) {
  const { record, beaconId } = signed;
  return {
    id: idOf(signed),
    decidedAt: new Date(record.decidedAtMs).toISOString(),
    node: record.node,
    datacenter: record.datacenter,
    beaconId,
    job: record.job ?? null,
    policies: record.policies.map(({ role, name, mode, hash }) => ({ role, name, mode, hash })),
    chosen: chosenCandidate(record)?.facts.node ?? null,
    ...record.counts,
  };
}
