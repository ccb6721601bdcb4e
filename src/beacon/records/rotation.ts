/**
 * Signs and verifies key rotations. A rotation states that a node signs with a new key from a given epoch on. The old
 * and the new key both sign it, so nobody can name a key that they do not own. trust/rotation-chain.ts decides which
 * rotations are followed. The wire format is KeyRotation in proto/ibrl.proto.
 */
import type { KeyObject } from "node:crypto";
import { ibrl } from "../../proto/messages.js";
import {
  hex,
  int,
  message,
  name,
  type RecordOf,
  payload,
  RecordError,
  time,
  toHex,
  type Field,
} from "../../base/fields.js";
import { verifyStatement, type Purpose, signRecord } from "./envelope.js";
import { KEY_BYTES } from "./keys.js";
import { reject, type Rejection } from "./rejection.js";
import * as json from "../../base/json/json-fields.js";

const keyRotationFields = {
  node: name,
  datacenter: name,
  /** Both keys are whole public keys in lower-case hex. */
  oldKey: hex(KEY_BYTES),
  newKey: hex(KEY_BYTES),
  /** The first epoch of the new key. It is at least 2, because the old key signed in an earlier epoch. */
  epoch: int(Number.MAX_SAFE_INTEGER, 2),
  issuedAtMs: time,
};
export interface KeyRotation extends RecordOf<typeof keyRotationFields> {}

export const ROTATION: Purpose<KeyRotation> = {
  domain: "ibrl/v1/key-rotation",
  type: ibrl.v1.PayloadType.KEY_ROTATION,
  maxBytes: 512,
  ...payload(
    () => ibrl.v1.KeyRotation,
    message(keyRotationFields, ({ oldKey, newKey, epoch, issuedAtMs }) => {
      if (oldKey === newKey) throw new RecordError("new_key", "must differ from old_key");
      // An epoch counts the sidecar's starts, so it cannot exceed the seconds since 1970. `verifyRecord` checks the
      // same.
      if (epoch > issuedAtMs / 1_000)
        throw new RecordError("epoch", `${epoch} is greater than the record's Unix time in seconds`);
    }),
  ),
};

/** The old and the new key each sign the rotation in an envelope of their own. */
export interface SealedRotation {
  byOld: Uint8Array;
  byNew: Uint8Array;
}

/** Both signatures of this rotation were verified. Only `verifyRotation` creates this type. */
export interface Rotation extends KeyRotation {
  readonly [verifiedBrand]: true;
  readonly sealed: SealedRotation;
}
declare const verifiedBrand: unique symbol;

interface Signer {
  publicKey: Uint8Array;
  privateKey: KeyObject;
}

/** Throws RecordError if a field is out of range. */
export function signRotation(
  statement: Omit<KeyRotation, "oldKey" | "newKey">,
  old: Signer,
  next: Signer,
): SealedRotation {
  const rotation = { ...statement, oldKey: toHex(old.publicKey), newKey: toHex(next.publicKey) };
  return { byOld: signRecord(ROTATION, rotation, old), byNew: signRecord(ROTATION, rotation, next) };
}

/** Verifies both signatures. If a node and datacenter are given, the rotation must name them. Never throws. */
export function verifyRotation(
  sealed: SealedRotation,
  expected?: { node: string; datacenter: string },
): { ok: true; rotation: Rotation } | Rejection {
  const byOld = verifyStatement(ROTATION, sealed.byOld);
  if (!byOld.ok) return byOld;
  const byNew = verifyStatement(ROTATION, sealed.byNew);
  if (!byNew.ok) return byNew;
  const { record } = byOld.signed;
  if (expected !== undefined && (record.node !== expected.node || record.datacenter !== expected.datacenter)) {
    return reject(
      "wrong-node",
      `the key rotation is for ${record.datacenter}/${record.node}; expected ${expected.datacenter}/${expected.node}`,
    );
  }
  // Each rotation has one encoding, so equal payloads are equal statements.
  if (Buffer.compare(ROTATION.encode(record), ROTATION.encode(byNew.signed.record)) !== 0) {
    return reject("malformed-payload", "the two keys signed different statements");
  }
  if (byOld.signed.key.hex !== record.oldKey || byNew.signed.key.hex !== record.newKey) {
    return reject("bad-signature", "the old and the new key must both sign a rotation");
  }
  const rotation: Omit<Rotation, typeof verifiedBrand> = {
    ...record,
    sealed: { byOld: byOld.signed.sealed, byNew: byNew.signed.sealed },
  };
  return { ok: true, rotation: rotation as Rotation };
}

/** Returns the JSON document for KV and disk, with both signed envelopes and a readable copy in `rotation`. */
export function rotationDocument({ sealed, ...readable }: Rotation): Record<string, unknown> {
  const { node, datacenter, oldKey, newKey, epoch, issuedAtMs } = readable;
  return {
    v: 1,
    rotation: { node, datacenter, oldKey, newKey, epoch, issuedAt: new Date(issuedAtMs).toISOString() },
    byOld: Buffer.from(sealed.byOld).toString("base64"),
    byNew: Buffer.from(sealed.byNew).toString("base64"),
  };
}

/** Reads a rotation document's envelopes without verifying them. */
export const storedRotation: Field<SealedRotation> = json.versioned(
  json.object({ byOld: json.bytes, byNew: json.bytes }),
);
