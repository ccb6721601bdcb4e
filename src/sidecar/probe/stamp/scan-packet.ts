/**
 * How the probes of a scan differ from steady ones. They are authenticated STAMP packets with the session identifier 0,
 * which no session has. So they count in no session, and thus neither in a link's values nor in reputation. Their
 * sequence numbers, which the HMAC covers, carry what the two ends tell each other:
 *
 *   probe   10 bits: scan back with so many rounds, or 0     22 bits: the probe's number
 *   reply    1 bit: set, which no session's reply has        31 bits: how many probes the reflector dropped itself
 */
import { AUTHENTICATED } from "./stamp-layout.js";

export const SCAN_NUMBERS = 2 ** 22;
/** The largest MTU that is scanned. Loopback has a larger one, and no wire does. */
export const MAX_SCAN_MTU = 9_216;
const REPLY_MARK = 2 ** 31;

/** It looks at the session identifier only, before the HMAC is checked. */
export function isScanPacket(bytes: Uint8Array): boolean {
  const at = AUTHENTICATED.sender.ssid;
  return bytes.length >= AUTHENTICATED.baseBytes && bytes[at] === 0 && bytes[at + 1] === 0;
}

export function scanSequence(number: number, askRounds: number): number {
  return askRounds * SCAN_NUMBERS + number;
}

export function scanNumberOf(sequence: number): number {
  return sequence % SCAN_NUMBERS;
}

export function askedRoundsOf(sequence: number): number {
  return Math.floor(sequence / SCAN_NUMBERS);
}

export function replySequence(dropped: number): number {
  return REPLY_MARK + (dropped % REPLY_MARK);
}

/** Undefined if the reply is from a reflector that does not take scans, such as one that was downgraded. */
export function droppedBy(sequence: number): number | undefined {
  return sequence < REPLY_MARK ? undefined : sequence - REPLY_MARK;
}
