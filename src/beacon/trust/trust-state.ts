/** Defines the trust states in which a reader shows a node. registry.ts assigns them. */
import type { RejectReason } from "../records/rejection.js";

/** Only `pinned` and `first-use` count as trusted. */
export const TRUST_STATES = [
  "pinned", // The record is signed by the pinned key, or by the key on the allow-list.
  "first-use", // The record is signed by a new key that has no pin in the cluster.
  "expired", // The record was valid, but is older than its validity.
  "pin-conflict", // The key is not the pinned one, or the pin in KV was changed or deleted.
  "id-collision", // Another key has the same 8-byte ID.
  "equivocation", // The node signed two different records with the same sequence.
  "unlisted", // The trust mode is allow-list, and the node is not on the list.
  "unverified", // None of the sidecar's records was accepted, or the trust mode is open.
  "no-sidecar",
  "federated", // The node is in another cluster, and the federation confirms its key.
] as const; // Only append, because placement decisions store the index.
export type TrustState = (typeof TRUST_STATES)[number];

/**
 * Returns the trust state of a node whose record was rejected: the state with the reason's name, or else `unverified`.
 */
export function trustStateForRejection(reason: RejectReason): TrustState {
  return TRUST_STATES.find((trust) => trust === reason) ?? "unverified";
}

export interface TrustDecision {
  trust: TrustState;
  /** Why the node is not trusted, or what is wrong with a trusted node's records. */
  detail?: string;
}
