/**
 * A key rotation says: from this epoch on, this node signs with that key. The old key and the new one both sign the
 * same payload, so no key can be named without its owner. rotation-chain.ts decides which rotations are followed. Wire
 * format: KeyRotation in proto/ibrl.proto.
 */
import type { KeyObject } from "node:crypto";
import { ibrl } from "../../proto/messages.js";
import { hex, int, message, name, type Of, payload, RecordError, time } from "./fields.js";
import { verifyStatement, type Purpose, signRecord } from "./envelope.js";
import { KEY_BYTES } from "./keys.js";
import { reject, type Rejection } from "./rejection.js";

const wire = ibrl.v1;

const fields = {
  node: name,
  datacenter: name,
  /** Lower-case hex of the whole keys. */
  oldKey: hex(KEY_BYTES),
  newKey: hex(KEY_BYTES),
  /** The first epoch of the new key. The old one signed in one before. */
  epoch: int(Number.MAX_SAFE_INTEGER, 2),
  issuedAtMs: time,
};
export interface KeyRotation extends Of<typeof fields> {}

export const ROTATION: Purpose<KeyRotation> = {
  domain: "ibrl/v1/key-rotation",
  type: wire.PayloadType.KEY_ROTATION,
  maxBytes: 512,
  ...payload(
    () => wire.KeyRotation,
    message(fields, ({ oldKey, newKey, epoch, issuedAtMs }) => {
      if (oldKey === newKey) throw new RecordError("new_key", "is the old one");
      if (epoch > issuedAtMs / 1_000) throw new RecordError("epoch", `${epoch}; at most the second of its issue`); // as in verifyRecord()
    }),
  ),
};

/** The two envelopes, as they were signed. */
export interface SealedRotation {
  byOld: Uint8Array;
  byNew: Uint8Array;
}

/** Both signatures were verified. Only `verifyRotation` makes one. */
export interface Rotation extends KeyRotation {
  readonly [verified]: true;
  readonly sealed: SealedRotation;
}
declare const verified: unique symbol;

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
  const rotation = {
    ...statement,
    oldKey: Buffer.from(old.publicKey).toString("hex"),
    newKey: Buffer.from(next.publicKey).toString("hex"),
  };
  return { byOld: signRecord(ROTATION, rotation, old), byNew: signRecord(ROTATION, rotation, next) };
}

/** `place`: the node whose rotation it must be, if that is known. Never throws. */
export function verifyRotation(
  sealed: SealedRotation,
  place?: { node: string; datacenter: string },
): { ok: true; rotation: Rotation } | Rejection {
  const byOld = verifyStatement(ROTATION, sealed.byOld);
  if (!byOld.ok) return byOld;
  const byNew = verifyStatement(ROTATION, sealed.byNew);
  if (!byNew.ok) return byNew;
  const { record } = byOld.signed;
  if (place !== undefined && (record.node !== place.node || record.datacenter !== place.datacenter)) {
    return reject(
      "wrong-node",
      `a rotation of ${record.datacenter}/${record.node}, in the place of ${place.datacenter}/${place.node}`,
    );
  }
  // Each rotation has one encoding, so equal payloads are equal statements.
  if (Buffer.compare(ROTATION.encode(record), ROTATION.encode(byNew.signed.record)) !== 0) {
    return reject("malformed-payload", "the two keys signed different statements");
  }
  if (byOld.signed.key.hex !== record.oldKey || byNew.signed.key.hex !== record.newKey) {
    return reject("bad-signature", "the old and the new key must both sign a rotation");
  }
  const rotation: Omit<Rotation, typeof verified> = {
    ...record,
    sealed: { byOld: byOld.signed.sealed, byNew: byNew.signed.sealed },
  };
  return { ok: true, rotation: rotation as Rotation };
}

/** For KV and disk: `rotation` for people, the signed bytes for programs. */
export function rotationDocument({ sealed, ...readable }: Rotation): Record<string, unknown> {
  const { node, datacenter, oldKey, newKey, epoch, issuedAtMs } = readable;
  return {
    v: 1,
    rotation: { node, datacenter, oldKey, newKey, epoch, issuedAt: new Date(issuedAtMs).toISOString() },
    byOld: Buffer.from(sealed.byOld).toString("base64"),
    byNew: Buffer.from(sealed.byNew).toString("base64"),
  };
}

/** Null if it is not a rotation document. verifyRotation checks it. */
export function readRotationDocument(document: unknown): SealedRotation | null {
  if (typeof document !== "object" || document === null) return null;
  const { v, byOld, byNew } = document as Record<string, unknown>;
  if (v !== 1 || typeof byOld !== "string" || typeof byNew !== "string") return null;
  return { byOld: Buffer.from(byOld, "base64"), byNew: Buffer.from(byNew, "base64") };
}
