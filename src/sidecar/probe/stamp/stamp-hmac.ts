/** Computes and verifies the HMAC of an authenticated STAMP packet (RFC 8762, 4.4). */
import { createHmac, timingSafeEqual } from "node:crypto";
import { HMAC_BYTES, HMAC_OFFSET } from "./stamp-layout.js";

/** Writes the HMAC into the packet if there is a key, and returns the packet. */
export function writeHmac<P extends Uint8Array>(packet: P, key?: Uint8Array): P {
  if (key !== undefined) packet.set(computeHmac(packet, key), HMAC_OFFSET);
  return packet;
}

export function verifyHmac(packet: Uint8Array, key: Uint8Array): boolean {
  return timingSafeEqual(computeHmac(packet, key), packet.subarray(HMAC_OFFSET, HMAC_OFFSET + HMAC_BYTES));
}

function computeHmac(packet: Uint8Array, key: Uint8Array): Uint8Array {
  return createHmac("sha256", key).update(packet.subarray(0, HMAC_OFFSET)).digest().subarray(0, HMAC_BYTES);
}
