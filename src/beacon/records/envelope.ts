/**
 * Everything signed is an envelope: {public key, payload type, payload, signature}. `signRecord` signs once, and the
 * same bytes are published everywhere. Only `verifyRecord` makes a Verified record of bytes: it verifies, then decodes,
 * then checks the record against the place where it was read. `verifyStatement` is its first part, for what is not a
 * node's record.
 *
 * As in libp2p's RFC 0002, domain, type, key and payload are signed with their lengths, so that a signature is valid
 * for one purpose only.
 */
import { hash, type KeyObject, sign } from "node:crypto";
import { ibrl } from "../../proto/messages.js";
import { decodeBeacon, encodeBeacon } from "./beacon-codec.js";
import { decodeState, encodeState } from "./state-codec.js";
import { beaconId, isSigned, keyFault } from "./keys.js";
import { type Beacon, compareOrder, DEFAULT_SKEW_MS, type NodeState, type RecordHeader } from "./record.js";
import { reject, type Rejection } from "./rejection.js";

const wire = ibrl.v1;

export interface Purpose<R> {
  readonly domain: string;
  readonly type: number;
  /** Of the whole envelope. */
  readonly maxBytes: number;
  readonly encode: (record: R) => Uint8Array;
  readonly decode: (payload: Uint8Array) => R;
}

type Kind = Pick<Purpose<unknown>, "domain" | "type" | "maxBytes">;

/** Above 300 bytes it is not sent as a user event (sidecar/publish/record-writes.ts), and arrives through the catalog. */
export const BEACON: Purpose<Beacon> = {
  domain: "ibrl/v1/beacon",
  type: wire.PayloadType.BEACON,
  maxBytes: 350,
  encode: encodeBeacon,
  decode: decodeBeacon,
};

/** In base64 inside a JSON document it stays under Consul's 512 KiB for a KV value. */
export const STATE: Purpose<NodeState> = {
  domain: "ibrl/v1/state",
  type: wire.PayloadType.STATE,
  maxBytes: 320 * 1024,
  encode: encodeState,
  decode: decodeState,
};

declare const signed: unique symbol;
declare const verified: unique symbol;

/** Only the signature, the key and the payload's fields were checked, not place and age. */
export interface Signed<S> {
  readonly [signed]: true;
  readonly record: S;
  /** `hex`: lower-case, of the whole key. Data of a node is kept by it. */
  readonly key: { bytes: Uint8Array; hex: string };
  readonly beaconId: string;
  readonly signature: Uint8Array;
  /** The envelope, as it is stored and forwarded. A copy, safe to keep. */
  readonly sealed: Uint8Array;
  /** Lower-case hex SHA-256 of `sealed`. */
  readonly hash: string;
}

/** A node's record whose place and age were checked too. Only `verifyRecord` makes one. */
export interface Verified<R extends RecordHeader> extends Signed<R> {
  readonly [verified]: true;
  /** By the reader's clock when it was verified. Can be negative, within the skew. */
  readonly ageMs: number;
}

export type VerifiedStatement<S> = { ok: true; signed: Signed<S> } | Rejection;
export type VerifyResult<R extends RecordHeader> = { ok: true; verified: Verified<R> } | Rejection;

export interface VerifyContext {
  nowMs: number;
  /** How far a clock can be ahead of ours; DEFAULT_SKEW_MS unless it is set. */
  skewMs?: number;
  /** Where the record was read; undefined: in a list of several datacenters. */
  datacenter: string | undefined;
  /** The node whose place it is; absent if it has none, as a user event. */
  node?: string;
}

/** A record of this node is too large. */
export class RecordSizeError extends Error {
  override readonly name = "RecordSizeError";
  constructor(
    readonly sizeBytes: number,
    { domain, maxBytes }: Kind,
  ) {
    const advice: Record<string, string> = {
      [BEACON.domain]: ". Shorten the node name or remove capability names",
      [STATE.domain]: ". Probe fewer peers",
    };
    super(`the record ${domain} is too large: ${sizeBytes} bytes, limit ${maxBytes}${advice[domain] ?? ""}`);
  }
}

/** Throws RecordSizeError if the envelope is too large, and RecordError if a field is out of range. */
export function signRecord<R>(
  purpose: Purpose<R>,
  record: R,
  identity: { publicKey: Uint8Array; privateKey: KeyObject },
): Uint8Array {
  const payload = purpose.encode(record);
  const signature = sign(null, signedBytes(purpose, identity.publicKey, payload), identity.privateKey);
  const sealed = wire.Envelope.encode({
    public_key: identity.publicKey,
    payload_type: purpose.type,
    payload,
    signature,
  }).finish();
  if (sealed.length > purpose.maxBytes) throw new RecordSizeError(sealed.length, purpose);
  return sealed;
}

/**
 * For what does not expire, or whose caller checks that (a key rotation, an allow-list, a decision). Checks size,
 * encoding, purpose, key, signature and payload. Never throws. For nodes' records use `verifyRecord`.
 */
export function verifyStatement<S>(purpose: Purpose<S>, bytes: Uint8Array): VerifiedStatement<S> {
  if (bytes.length > purpose.maxBytes) {
    return reject("oversized", `${bytes.length} bytes; at most ${purpose.maxBytes}`);
  }
  const sealed = new Uint8Array(bytes); // decoded fields alias their input; the caller may reuse its buffer
  const envelope = parseEnvelope(sealed);
  if (envelope === null) return reject("malformed-envelope", "not an ibrl.v1.Envelope in its one encoding");
  if (envelope.payload_type !== purpose.type) {
    return reject("wrong-purpose", `payload type ${envelope.payload_type}; expected ${purpose.type}`);
  }
  const { public_key: key, payload, signature } = envelope;
  const fault = keyFault(key);
  if (fault !== null) return reject("bad-key", fault);
  if (!isSigned(signedBytes(purpose, key, payload), key, signature)) {
    return reject("bad-signature", `for ${purpose.domain} by key ${beaconId(key)}`);
  }
  let record: S;
  try {
    record = purpose.decode(payload);
  } catch (error) {
    return reject("malformed-payload", error instanceof Error ? error.message : String(error));
  }
  const result: Omit<Signed<S>, typeof signed> = {
    record,
    key: { bytes: key, hex: Buffer.from(key).toString("hex") },
    beaconId: beaconId(key),
    signature,
    sealed,
    hash: hash("sha256", sealed),
  };
  return { ok: true, signed: result as Signed<S> };
}

/** Verifies a node's record that was read at a place. Never throws. */
export function verifyRecord<R extends RecordHeader>(
  purpose: Purpose<R>,
  bytes: Uint8Array,
  context: VerifyContext,
): VerifyResult<R> {
  const { nowMs, skewMs = DEFAULT_SKEW_MS } = context;
  const statement = verifyStatement(purpose, bytes);
  if (!statement.ok) return statement;
  const { record } = statement.signed;
  if (context.datacenter !== undefined && record.datacenter !== context.datacenter) {
    return reject("wrong-node", `is for datacenter ${record.datacenter}; this is ${context.datacenter}`);
  }
  if (context.node !== undefined && record.node !== context.node) {
    return reject("wrong-node", `is for ${record.node}, in the place of ${context.node}`);
  }
  // Epochs count starts, so none is higher than the seconds since 1970. This stops a thief of a key from signing an
  // epoch so high that the node could never sign a newer record.
  if (record.epoch > record.issuedAtMs / 1_000) {
    return reject(
      "malformed-payload",
      `epoch ${record.epoch}; at most the second of its issue, ${Math.floor(record.issuedAtMs / 1_000)}`,
    );
  }
  const ageMs = nowMs - record.issuedAtMs;
  if (ageMs < -skewMs) return reject("issued-in-future", `${-ageMs} ms ahead of this clock; at most ${skewMs}`);
  const over = expiry(record, nowMs);
  if (over !== undefined) return over;
  const result: Omit<Verified<R>, typeof verified> = { ageMs, ...statement.signed };
  return { ok: true, verified: result as Verified<R> };
}

/** Why the record no longer counts; undefined while it does. */
export function expiry({ issuedAtMs, validityMs }: RecordHeader, nowMs: number): Rejection | undefined {
  const ageMs = nowMs - issuedAtMs;
  return ageMs > validityMs ? reject("expired", `${ageMs} ms old; valid for ${validityMs}`) : undefined;
}

/** Why a record cannot follow the one that is held by the same key; undefined if it is newer, or the same. */
export function orderFault(held: Signed<RecordHeader>, next: Signed<RecordHeader>): Rejection | undefined {
  const order = compareOrder(next.record, held.record);
  if (order < 0)
    return reject("superseded", `${orderText(next)} is older than ${orderText(held)}, which was read before`);
  if (order > 0 || next.hash === held.hash) return undefined;
  return reject(
    "equivocation",
    `two records of ${next.record.node} with ${orderText(next)}: ${held.hash} and ${next.hash}`,
  );
}

function orderText({ record: { epoch, sequence } }: Signed<RecordHeader>): string {
  return `epoch ${epoch} sequence ${sequence}`;
}

/** The key in the bytes, before anything is verified. Null if `verifyRecord` rejects them whatever the key is. */
export function keyIn(purpose: Kind, bytes: Uint8Array): Uint8Array | null {
  const envelope = bytes.length > purpose.maxBytes ? null : parseEnvelope(bytes);
  return envelope?.payload_type === purpose.type ? envelope.public_key : null;
}

/** Null unless the bytes are exactly as `signRecord` encodes these fields. */
function parseEnvelope(bytes: Uint8Array) {
  try {
    const { public_key, payload_type, payload, signature } = wire.Envelope.decode(bytes);
    // A record has one encoding. Otherwise anybody could make "other bytes" of a record without its key. The fields are
    // taken by name, to drop unknown ones that the decoder may keep.
    const envelope = { public_key, payload_type, payload, signature };
    return Buffer.compare(wire.Envelope.encode(envelope).finish(), bytes) === 0 ? envelope : null;
  } catch {
    return null;
  }
}

function signedBytes({ domain, type }: Kind, ...rest: Uint8Array[]): Buffer {
  const typeBytes = Buffer.alloc(4);
  typeBytes.writeUInt32BE(type);
  const fields = [Buffer.from(domain), typeBytes, ...rest];
  const bytes = Buffer.allocUnsafe(fields.reduce((sum, { length }) => sum + 4 + length, 0));
  let at = 0;
  for (const field of fields) {
    bytes.set(field, bytes.writeUInt32BE(field.length, at));
    at += 4 + field.length;
  }
  return bytes;
}
