/**
 * The HMAC of an authenticated STAMP packet: RFC 2104 with SHA-256, as two calls of `hash`. In a thread that has just
 * woken, `createHmac` with its objects and buffers takes more than twice as long.
 */
import { hash } from "node:crypto";
import { HMAC_BYTES, HMAC_OFFSET } from "./stamp-layout.js";

const BLOCK_BYTES = 64;
const DIGEST_BYTES = 32;
/** What is hashed: the padded key, then the packet or the first digest. Each call writes all of both. */
const INNER = new Uint8Array(BLOCK_BYTES + HMAC_OFFSET);
const OUTER = new Uint8Array(BLOCK_BYTES + DIGEST_BYTES);

/** Writes it into the packet, if there is a key. */
export function seal<P extends Uint8Array>(packet: P, key?: Uint8Array): P {
  if (key === undefined) return packet;
  const hmac = hmacOf(packet, key);
  for (let i = 0; i < HMAC_BYTES; i += 1) packet[HMAC_OFFSET + i] = hmac.charCodeAt(i);
  return packet;
}

/** Takes as long wherever it differs. */
export function isSealed(packet: Uint8Array, key: Uint8Array): boolean {
  const hmac = hmacOf(packet, key);
  let difference = 0;
  for (let i = 0; i < HMAC_BYTES; i += 1) difference |= (packet[HMAC_OFFSET + i] ?? 0) ^ hmac.charCodeAt(i);
  return difference === 0;
}

/** A character for each octet. */
function hmacOf(packet: Uint8Array, key: Uint8Array): string {
  const short = key.length > BLOCK_BYTES ? hash("sha256", key, "buffer") : key;
  for (let i = 0; i < BLOCK_BYTES; i += 1) {
    const octet = i < short.length ? (short[i] as number) : 0;
    INNER[i] = octet ^ 0x36;
    OUTER[i] = octet ^ 0x5c;
  }
  for (let i = 0; i < HMAC_OFFSET; i += 1) INNER[BLOCK_BYTES + i] = packet[i] ?? 0;
  const digest = hash("sha256", INNER, "binary");
  for (let i = 0; i < DIGEST_BYTES; i += 1) OUTER[BLOCK_BYTES + i] = digest.charCodeAt(i);
  return hash("sha256", OUTER, "binary");
}
