/**
 * Stores policies in Consul KV. A policy's bytes are stored under their hash. A record under its name contains that
 * hash and says who stored it. The sidecar or the command that stored the policy signs the record.
 */
import { createHash, type KeyObject } from "node:crypto";
import { hex, int, matching, message, numericEnum, type RecordOf, payload, text, time } from "../base/fields.js";
import {
  signedDocument,
  verifyDocument,
  POLICY_BYTES_PREFIX,
  POLICY_NAMES_PREFIX,
} from "../beacon/records/consul-documents.js";
import { type Purpose, signRecord, type Signed } from "../beacon/records/envelope.js";
import { reject, type Rejection } from "../beacon/records/rejection.js";
import { HASH_BYTES } from "../base/merkle.js";
import { ibrl } from "../proto/messages.js";

/** Consul's limit for a KV value. */
export const MAX_STORED_POLICY_BYTES = 512 * 1024;
export const POLICY_NAME_RULE = /^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$/;
export const POLICY_HASH_RULE = /^[0-9a-f]{64}$/;

/** A command that writes to Consul itself gives this as `putBy`, and signs with a temporary key. */
export const PUT_BY_COMMAND = "consul-token";

const storedPolicyFields = {
  name: matching(POLICY_NAME_RULE),
  kind: numericEnum(["file", "module"]),
  hash: hex(HASH_BYTES),
  sizeBytes: int(MAX_STORED_POLICY_BYTES),
  /** The policy was stored at this time, in Unix milliseconds by the signing sidecar's clock. */
  putAtMs: time,
  /** The API caller that stored the policy: a certificate's name, a Nomad token's accessor, or `bearer`. */
  putBy: text,
};
export interface StoredPolicy extends RecordOf<typeof storedPolicyFields> {}

export const POLICY: Purpose<StoredPolicy> = {
  domain: "ibrl/v1/policy",
  type: ibrl.v1.PayloadType.POLICY,
  maxBytes: 4 * 1024,
  ...payload(() => ibrl.v1.Policy, message(storedPolicyFields)),
};

export function policyNameKey(name: string): string {
  return `${POLICY_NAMES_PREFIX}${name}`;
}
export function policyBytesKey(hash: string): string {
  return `${POLICY_BYTES_PREFIX}${hash}`;
}
export function policyHash(bytes: Uint8Array): string {
  return createHash("sha256").update(bytes).digest("hex");
}

/** Returns the signed document to store under the policy's name. Throws RecordError if a field is invalid. */
export function signStoredPolicy(
  record: StoredPolicy,
  identity: { publicKey: Uint8Array; privateKey: KeyObject },
): string {
  return signedDocument("policy", readableCopy(record), signRecord(POLICY, record, identity));
}

/**
 * Verifies the KV value that is stored under `name`: its signature, payload, name and readable copy. The function never
 * throws.
 */
export function verifyStoredPolicy(
  name: string,
  value: Uint8Array,
): { ok: true; signed: Signed<StoredPolicy> } | Rejection {
  const result = verifyDocument(POLICY, value, "policy", ({ record }) => readableCopy(record));
  if (!result.ok || result.signed.record.name === name) return result;
  return reject("wrong-node", `it is the record of policy ${result.signed.record.name}, stored under the name ${name}`);
}

function readableCopy({ putAtMs, ...record }: StoredPolicy) {
  return { ...record, putAt: new Date(putAtMs).toISOString() };
}
