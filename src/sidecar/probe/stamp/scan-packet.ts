/**
 * Defines how scan probes differ from steady ones. They are authenticated STAMP packets with the session identifier 0,
 * which no session has, so they affect neither a link's values nor reputation. Their sequence numbers, which the HMAC
 * covers, carry what the two ends tell each other:
 *
 *   probe   10 bits: rounds to scan back with, or 0          22 bits: the probe's number
 *   reply    1 bit: set, which no session's reply has        31 bits: how many probes the reflector dropped itself
 */
import { AUTHENTICATED } from "./stamp-layout.js";

export const SCAN_NUMBER_MODULUS = 2 ** 22;
/** The largest MTU that is scanned. Only loopback has a larger one. */
export const MAX_SCAN_MTU = 9_216;
const SCAN_REPLY_BIT = 2 ** 31;

/** Tests only the session identifier, so it can run before the HMAC is checked. */
export function isScanPacket(bytes: Uint8Array): boolean {
  const at = AUTHENTICATED.sender.ssid;
  return bytes.length >= AUTHENTICATED.baseBytes && bytes[at] === 0 && bytes[at + 1] === 0;
}

export function encodeScanSequence(number: number, askRounds: number): number {
  return askRounds * SCAN_NUMBER_MODULUS + number;
}

export function decodeScanProbeNumber(sequence: number): number {
  return sequence % SCAN_NUMBER_MODULUS;
}

export function decodeRequestedRounds(sequence: number): number {
  return Math.floor(sequence / SCAN_NUMBER_MODULUS);
}

export function encodeScanReplySequence(dropped: number): number {
  return SCAN_REPLY_BIT + (dropped % SCAN_REPLY_BIT);
}

/**
 * Returns the drop count in a scan reply's sequence number. It is undefined if the reflector does not accept scans, as
 * after a downgrade.
 */
export function decodeDropCount(sequence: number): number | undefined {
  return sequence < SCAN_REPLY_BIT ? undefined : sequence - SCAN_REPLY_BIT;
}
