/**
 * Defines the records of a federation. A member's statement is its signed beacon plus an attestation that proves it is
 * fresh. The server signs the Merkle root over all statements. A leaf is the SHA-256 of the signed beacon's hash
 * followed by the signed attestation's hash.
 */
import { type KeyObject, hash } from "node:crypto";
import { ibrl } from "../../proto/messages.js";
import { ATTESTATION, type Attestation } from "../../beacon/trust/attestation.js";
import { bytes, int, MAX_U32, message, type RecordOf, payload, time } from "../../base/fields.js";
import {
  BEACON,
  verifyRecord,
  type VerifyContext,
  verifyStatement,
  type Purpose,
  type Signed,
  type Verified,
} from "../../beacon/records/envelope.js";
import { HASH_BYTES } from "../../base/merkle.js";
import { type Beacon, compareRecordOrder } from "../../beacon/records/record.js";
import { federatedName, type NodeView } from "../../beacon/trust/node-view.js";
import { reject, type Rejection } from "../../beacon/records/rejection.js";

const wire = ibrl.v1;

const rootFields = { issuedAtMs: time, count: int(MAX_U32), root: bytes(HASH_BYTES) };
export interface FederationRoot extends RecordOf<typeof rootFields> {}

export const FEDERATION_ROOT: Purpose<FederationRoot> = {
  domain: "ibrl/v1/network-root",
  type: wire.PayloadType.NETWORK_ROOT,
  maxBytes: 256,
  ...payload(() => wire.NetworkRoot, message(rootFields)),
};

/** The federation server signs Merkle roots and decisions with this key pair. */
export interface KeyPair {
  publicKey: Uint8Array;
  privateKey: KeyObject;
}

export interface MemberStatement {
  sealedBeacon: Uint8Array;
  sealedAttestation: Uint8Array;
}

/**
 * A verified member has a beacon and an attestation with valid signatures and the same key, node, epoch and sequence.
 */
export interface VerifiedMember {
  beacon: Verified<Beacon>;
  attestation: Signed<Attestation>;
}

/** Verifies both signatures and the beacon's age. The nonce is left to the server that issued it. Never throws. */
export function verifyMember(
  { sealedBeacon, sealedAttestation }: MemberStatement,
  context: VerifyContext,
): { ok: true; member: VerifiedMember } | Rejection {
  const beacon = verifyRecord(BEACON, sealedBeacon, context);
  if (!beacon.ok) return beacon;
  const attestation = verifyStatement(ATTESTATION, sealedAttestation);
  if (!attestation.ok) return reject(attestation.reason, `attestation: ${attestation.detail}`);
  const [own, signed] = [beacon.verified, attestation.signed];
  if (own.key.hex !== signed.key.hex)
    return reject("wrong-node", `the attestation is signed by ${signed.key.hex}, the beacon by ${own.key.hex}`);
  const { node, datacenter } = signed.record;
  if (node !== own.record.node || datacenter !== own.record.datacenter)
    return reject("wrong-node", `the attestation is for ${node} in ${datacenter}`);
  if (compareRecordOrder(signed.record, own.record) !== 0)
    return reject("wrong-node", "the attestation has another sequence than the beacon");
  return { ok: true, member: { beacon: own, attestation: signed } };
}

export function merkleLeafOf({ beacon, attestation }: VerifiedMember): Uint8Array {
  return hash("sha256", Buffer.from(beacon.hash + attestation.hash, "hex"), "buffer");
}

/** Returns the view of a remote node, of which only the beacon is known. */
export function remoteNodeView(beacon: Verified<Beacon>, trust: "federated" | "pinned"): NodeView {
  const { datacenter } = beacon.record;
  return { name: federatedName(beacon.record), id: "", address: "", datacenter, trust, beacon };
}
