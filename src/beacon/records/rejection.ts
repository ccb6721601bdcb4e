/**
 * Lists the reasons for rejecting a record. Each reason is a label value of the counter
 * `hypercore_ibrl_records_rejected_total` and has a test vector in test/vectors/.
 */

export const REJECT_REASONS = [
  "oversized", // The record exceeds the size limit of its type.
  "malformed-envelope", // The bytes are not an envelope in the canonical encoding.
  "wrong-purpose", // The envelope has another payload type.
  "bad-key", // The public key is not canonical or has small order.
  "bad-signature",
  "malformed-payload", // The signature is valid, but a field is not.
  "incomplete", // The state refers to a separately stored batch of workloads, which is missing.
  "wrong-node", // The record names another node or datacenter than the one it was read for.
  "issued-in-future", // The time of issue is further ahead than the allowed clock skew.
  "expired", // The record is older than its validity.
  "readable-mismatch", // The human-readable copy in Consul differs from the signed record.
  "unknown-node", // An event names a node that has no pin and no sidecar in Consul's catalog.
  "superseded", // The reader already has a newer record.
  "equivocation", // The reader has a different record with the same epoch and sequence.
  "unpinned", // The node has no pin, or the pins were not read yet.
  "pin-conflict", // Another key is pinned for the node.
  "superseded-key", // The node has rotated this key to another one.
  "id-collision", // Another key has the same 8-byte ID.
] as const;

export type RejectReason = (typeof REJECT_REASONS)[number];

export interface Rejection<Reason extends string = RejectReason> {
  ok: false;
  reason: Reason;
  /** A description of what was found and what was expected. */
  detail: string;
}

export function reject<Reason extends string>(reason: Reason, detail: string): Rejection<Reason> {
  return { ok: false, reason, detail };
}

/** Returns whether the record was rejected only for its time, which depends on the reader's clock. */
export function isUntimely({ reason }: Rejection): boolean {
  return reason === "issued-in-future" || reason === "expired";
}
