/**
 * Signs and verifies envelopes: {public key, payload type, payload, signature}. `signRecord` signs once, and the same
 * bytes are published everywhere. `verifyStatement` checks the signature and decodes the payload. `verifyRecord` also
 * checks a node's record against its age and against the node and datacenter for which it was read.
 *
 * As in libp2p's RFC 0002, the signature covers the domain, type, key and payload with their lengths, so that it is
 * valid for one purpose only.
 */
import { hash, type KeyObject, sign } from "node:crypto";
import { formatTimeSpan } from "../../base/text/time-text.js";
import { ibrl } from "../../proto/messages.js";
import { decodeBeacon, encodeBeacon } from "./codecs/beacon-codec.js";
import { decodeState, encodeState } from "./codecs/state-codec.js";
import { beaconId, verifySignature, invalidKeyReason, verifySignatureInPool } from "./keys.js";
import { type Beacon, compareRecordOrder, DEFAULT_SKEW_MS, type NodeState, type RecordHeader } from "./record.js";
import { reject, type Rejection } from "./rejection.js";

const protobufTypes = ibrl.v1;

/** A purpose describes one type of signed record: its signature domain, payload type, size limit and codec. */
export interface Purpose<R> {
  readonly domain: string;
  readonly type: number;
  /** The limit applies to the whole envelope. */
  readonly maxBytes: number;
  readonly encode: (record: R) => Uint8Array;
  readonly decode: (payload: Uint8Array) => R;
}

type PurposeWithoutCodec = Pick<Purpose<unknown>, "domain" | "type" | "maxBytes">;

/**
 * A beacon above 300 bytes is only published in the catalog, not as a user event (sidecar/publish/record-writes.ts).
 */
export const BEACON: Purpose<Beacon> = {
  domain: "ibrl/v1/beacon",
  type: protobufTypes.PayloadType.BEACON,
  maxBytes: 350,
  encode: encodeBeacon,
  decode: decodeBeacon,
};

/** The size limit keeps a state, in base64 inside a JSON document, below Consul's 512 KiB for a KV value. */
export const STATE: Purpose<NodeState> = {
  domain: "ibrl/v1/state",
  type: protobufTypes.PayloadType.STATE,
  maxBytes: 320 * 1024,
  encode: encodeState,
  decode: decodeState,
};

declare const signedBrand: unique symbol;
declare const verifiedBrand: unique symbol;

/** The record's key, signature and fields are valid. Its age and its node name were not checked. */
export interface Signed<S> {
  readonly [signedBrand]: true;
  readonly record: S;
  /** `hex` is the signer's whole public key in lower-case hex. It identifies the node in maps and files. */
  readonly key: { bytes: Uint8Array; hex: string };
  readonly beaconId: string;
  readonly signature: Uint8Array;
  /** The envelope's bytes as they are stored and forwarded. They are a copy, so they are safe to keep. */
  readonly sealed: Uint8Array;
  /** The SHA-256 of `sealed` in lower-case hex. */
  readonly hash: string;
}

/** The record's signature, age, node name and datacenter were all checked. Only `verifyRecord` creates this type. */
export interface Verified<R extends RecordHeader> extends Signed<R> {
  readonly [verifiedBrand]: true;
  /** The record's age at verification. It is negative if the signer's clock is ahead of the reader's. */
  readonly ageMs: number;
}

export type VerifiedStatement<S> = { ok: true; signed: Signed<S> } | Rejection;
export type VerifyResult<R extends RecordHeader> = { ok: true; verified: Verified<R> } | Rejection;

export interface VerifyContext {
  nowMs: number;
  /** The signer's clock can be this far ahead of the reader's. The default is DEFAULT_SKEW_MS. */
  skewMs?: number;
  /** The record must name this datacenter. If it is undefined, any datacenter is accepted. */
  datacenter: string | undefined;
  /** The record must name this node. Absent if the source belongs to no node, as with a user event. */
  node?: string;
}

/** The error for signing a record that exceeds the size limit of its type. */
export class RecordSizeError extends Error {
  override readonly name = "RecordSizeError";
  constructor(
    readonly sizeBytes: number,
    { domain, maxBytes }: PurposeWithoutCodec,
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
  const signature = sign(null, buildBytesToSign(purpose, identity.publicKey, payload), identity.privateKey);
  const sealed = protobufTypes.Envelope.encode({
    public_key: identity.publicKey,
    payload_type: purpose.type,
    payload,
    signature,
  }).finish();
  if (sealed.length > purpose.maxBytes) throw new RecordSizeError(sealed.length, purpose);
  return sealed;
}

/**
 * Checks an envelope's size, encoding, purpose, key, signature and payload, but not its age. Use it for key rotations,
 * allow-lists and decisions, and `verifyRecord` for a node's beacon or state. Never throws.
 */
export function verifyStatement<S>(purpose: Purpose<S>, bytes: Uint8Array): VerifiedStatement<S> {
  const opened = openEnvelope(purpose, bytes);
  if (!opened.ok) return opened;
  return decodeIfSigned(purpose, opened, verifySignature(opened.message, opened.key, opened.signature));
}

/** Works like verifyStatement(), but checks the signature on another thread, while this one decodes other records. */
export async function verifyStatementInPool<S>(purpose: Purpose<S>, bytes: Uint8Array): Promise<VerifiedStatement<S>> {
  const opened = openEnvelope(purpose, bytes);
  if (!opened.ok) return opened;
  return decodeIfSigned(purpose, opened, await verifySignatureInPool(opened.message, opened.key, opened.signature));
}

/** The signature, which should cover `message`, is not checked yet. */
type OpenEnvelope = { ok: true } & Record<"sealed" | "key" | "payload" | "signature" | "message", Uint8Array>;

function openEnvelope(purpose: PurposeWithoutCodec, bytes: Uint8Array): OpenEnvelope | Rejection {
  if (bytes.length > purpose.maxBytes) {
    return reject("oversized", `${bytes.length} bytes; at most ${purpose.maxBytes}`);
  }
  // The bytes are copied because decoded fields share memory with the input, which the caller may reuse.
  const sealed = new Uint8Array(bytes);
  const envelope = parseEnvelope(sealed);
  if (envelope === null) return reject("malformed-envelope", "not a canonically encoded ibrl.v1.Envelope");
  if (envelope.payload_type !== purpose.type) {
    return reject("wrong-purpose", `payload type ${envelope.payload_type}; expected ${purpose.type}`);
  }
  const { public_key: key, payload, signature } = envelope;
  const fault = invalidKeyReason(key);
  if (fault !== null) return reject("bad-key", fault);
  return { ok: true, sealed, key, payload, signature, message: buildBytesToSign(purpose, key, payload) };
}

function decodeIfSigned<S>(purpose: Purpose<S>, opened: OpenEnvelope, isSigned: boolean): VerifiedStatement<S> {
  const { sealed, key, payload, signature } = opened;
  if (!isSigned)
    return reject(
      "bad-signature",
      `the signature of this ${purpose.domain} record does not match key ${beaconId(key)}`,
    );
  let record: S;
  try {
    record = purpose.decode(payload);
  } catch (error) {
    return reject("malformed-payload", error instanceof Error ? error.message : String(error));
  }
  const result: Omit<Signed<S>, typeof signedBrand> = {
    record,
    key: { bytes: key, hex: Buffer.from(key).toString("hex") },
    beaconId: beaconId(key),
    signature,
    sealed,
    hash: hash("sha256", sealed),
  };
  return { ok: true, signed: result as Signed<S> };
}

/**
 * Verifies a node's record: its signature, its age, and that it names the expected node and datacenter. Never throws.
 * `given` is the envelope, or the result of verifyStatementInPool() for it.
 */
export function verifyRecord<R extends RecordHeader>(
  purpose: Purpose<R>,
  given: Uint8Array | VerifiedStatement<R>,
  context: VerifyContext,
): VerifyResult<R> {
  const { nowMs, skewMs = DEFAULT_SKEW_MS } = context;
  const statement = "ok" in given ? given : verifyStatement(purpose, given);
  if (!statement.ok) return statement;
  const { record } = statement.signed;
  if (context.datacenter !== undefined && record.datacenter !== context.datacenter) {
    return reject("wrong-node", `is for datacenter ${record.datacenter}; this is ${context.datacenter}`);
  }
  if (context.node !== undefined && record.node !== context.node) {
    return reject("wrong-node", `is for node ${record.node}; expected ${context.node}`);
  }
  // An epoch counts starts, so it cannot exceed the seconds since 1970. Without this limit, a thief of the key could
  // sign an epoch so high that the node could never sign a newer record.
  if (record.epoch > record.issuedAtMs / 1_000) {
    return reject(
      "malformed-payload",
      `epoch ${record.epoch} is greater than the record's Unix time in seconds, ${Math.floor(record.issuedAtMs / 1_000)}`,
    );
  }
  const ageMs = nowMs - record.issuedAtMs;
  if (ageMs < -skewMs) return reject("issued-in-future", `${-ageMs} ms ahead of this clock; at most ${skewMs}`);
  const expired = rejectIfExpired(record, nowMs);
  if (expired !== undefined) return expired;
  const result: Omit<Verified<R>, typeof verifiedBrand> = { ageMs, ...statement.signed };
  return { ok: true, verified: result as Verified<R> };
}

/** Returns a rejection if the record has expired, and undefined while it is valid. */
export function rejectIfExpired({ issuedAtMs, validityMs }: RecordHeader, nowMs: number): Rejection | undefined {
  const ageMs = nowMs - issuedAtMs;
  if (ageMs <= validityMs) return undefined;
  const [age, validity] = [ageMs, validityMs].map((ms) => formatTimeSpan(ms, { isExact: true }));
  return reject("expired", `${age} old; valid for ${validity}`);
}

/** Returns a rejection if `next` is older than the stored record, or has the same sequence but other bytes. */
export function rejectIfOutOfOrder(stored: Signed<RecordHeader>, next: Signed<RecordHeader>): Rejection | undefined {
  const order = compareRecordOrder(next.record, stored.record);
  if (order < 0)
    return reject(
      "superseded",
      `${formatEpochAndSequence(next)} is older than ${formatEpochAndSequence(stored)}, which was read before`,
    );
  if (order > 0 || next.hash === stored.hash) return undefined;
  return reject(
    "equivocation",
    `two records of ${next.record.node} with ${formatEpochAndSequence(next)}: ${stored.hash} and ${next.hash}`,
  );
}

function formatEpochAndSequence({ record: { epoch, sequence } }: Signed<RecordHeader>): string {
  return `epoch ${epoch} sequence ${sequence}`;
}

/** Returns the envelope's public key without verifying it, or null if its size, encoding or payload type is wrong. */
export function readUnverifiedKey(purpose: PurposeWithoutCodec, bytes: Uint8Array): Uint8Array | null {
  const envelope = bytes.length > purpose.maxBytes ? null : parseEnvelope(bytes);
  return envelope?.payload_type === purpose.type ? envelope.public_key : null;
}

/** Returns null unless the bytes are exactly the encoding that `signRecord` produces. */
function parseEnvelope(bytes: Uint8Array) {
  try {
    const { public_key, payload_type, payload, signature } = protobufTypes.Envelope.decode(bytes);
    // Only the canonical encoding is accepted. Otherwise anybody could change a record's hash without its key. The
    // fields are picked by name to drop unknown ones that the decoder may keep.
    const envelope = { public_key, payload_type, payload, signature };
    return Buffer.compare(protobufTypes.Envelope.encode(envelope).finish(), bytes) === 0 ? envelope : null;
  } catch {
    return null;
  }
}

function buildBytesToSign({ domain, type }: PurposeWithoutCodec, ...rest: Uint8Array[]): Buffer {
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
