/**
 * Validates Ed25519 public keys and signatures. On top of node:crypto it applies libsodium's checks
 * (crypto_sign/ed25519/ref10/open.c), because with a key of small order one constant signature is valid for every
 * message. Keys that a person enters get a full check in beacon/trust/named-key.ts.
 * That check takes 15 times as long, so the keys of records do not get it.
 */
import { createPublicKey, type KeyObject, verify } from "node:crypto";

export const KEY_BYTES = 32;

export type InvalidKeyReason = "not-32-bytes" | "not-canonical" | "small-order";

/** The SubjectPublicKeyInfo of an Ed25519 key is this prefix followed by the 32 key bytes (RFC 8410). */
const SPKI_PREFIX_HEX = "302a300506032b6570032100";

/**
 * Returns the short key ID for display: the key's first 8 bytes in hex. Never index data by it, because 2^32 tries
 * produce two keys with the same ID.
 */
export function beaconId(publicKey: Uint8Array): string {
  return Buffer.from(publicKey.subarray(0, 8)).toString("hex");
}

/** Works like beaconId() for a key in hex. */
export function keyIdOf(publicKeyHex: string): string {
  return publicKeyHex.slice(0, 16);
}

/** Returns the key as SubjectPublicKeyInfo in PEM, which OpenSSL reads. Throws if the bytes are not an Ed25519 key. */
export function publicKeyPem(publicKey: Uint8Array): string {
  const der = Buffer.concat([Buffer.from(SPKI_PREFIX_HEX, "hex"), publicKey]);
  return createPublicKey({ key: der, format: "der", type: "spki" }).export({ format: "pem", type: "spki" }).toString();
}

/** The field prime 2^255 - 19. A point is encoded as its y coordinate, with the sign of x in the highest bit. */
const PRIME = "7fffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffed";
/** The y coordinate of every point of small order, including the non-canonical encodings. */
const SMALL_ORDER_Y_COORDINATES: ReadonlySet<string> = new Set([
  "0".repeat(64),
  "1".padStart(64, "0"),
  "05fc536d880238b13933c6d305acdfd5f098eff289f4c345b027b2c28f95e826",
  "7a03ac9277fdc74ec6cc392cfa53202a0f67100d760b3cba4fd84d3d706a17c7",
  `${PRIME.slice(0, -2)}ec`,
  PRIME,
  `${PRIME.slice(0, -2)}ee`,
]);

/** Returns the y coordinate of an encoded point in big-endian hex. */
function yCoordinateOf(point: Uint8Array): string {
  const y = Buffer.from(point.subarray(0, KEY_BYTES)).reverse();
  if (y[0] !== undefined) y[0] &= 0x7f;
  return y.toString("hex");
}

/**
 * Returns why the Ed25519 key is invalid, or null if it is valid. It does not check that the key is on the curve, which
 * signature verification does later.
 */
export function invalidKeyReason(key: Uint8Array): InvalidKeyReason | null {
  if (key.length !== KEY_BYTES) return "not-32-bytes";
  const y = yCoordinateOf(key);
  if (SMALL_ORDER_Y_COORDINATES.has(y)) return "small-order";
  return y < PRIME ? null : "not-canonical";
}

/** Parsed public keys are cached, because parsing one takes a tenth of the time of a verification. */
const parsedKeys = new Map<string, KeyObject>();
/** The cache of parsed public keys can hold one key for each node of the largest supported cluster. */
const MAX_PARSED_KEYS = 10_000;

/**
 * Verifies a signature by a key that was already validated. A signature whose point R has small order is rejected,
 * because no honest signer produces one.
 */
export function verifySignature(message: Uint8Array, publicKey: Uint8Array, signature: Uint8Array): boolean {
  if (SMALL_ORDER_Y_COORDINATES.has(yCoordinateOf(signature))) return false;
  return verify(null, message, parsedKey(publicKey), signature);
}

/** Works like verifySignature(), in the thread pool of Node.js. */
export async function verifySignatureInPool(
  message: Uint8Array,
  publicKey: Uint8Array,
  signature: Uint8Array,
): Promise<boolean> {
  if (SMALL_ORDER_Y_COORDINATES.has(yCoordinateOf(signature))) return false;
  const key = parsedKey(publicKey);
  return new Promise((resolve) =>
    verify(null, message, key, signature, (error, isValid) => resolve(!error && isValid)),
  );
}

function parsedKey(publicKey: Uint8Array): KeyObject {
  const x = Buffer.from(publicKey).toString("base64url");
  const verifier = parsedKeys.get(x) ?? createPublicKey({ key: { kty: "OKP", crv: "Ed25519", x }, format: "jwk" });
  if (parsedKeys.size >= MAX_PARSED_KEYS) parsedKeys.clear();
  parsedKeys.set(x, verifier);
  return verifier;
}
