/**
 * Encodes and decodes STAMP test packets (RFC 8762, with the session identifier of RFC 8972). A key selects
 * authenticated mode; the mode is agreed beforehand and is not on the wire. Decoders accept any bytes and never throw.
 * Padding or TLVs after the base packet are not interpreted: a reply carries them back, so it is as long as its probe.
 *
 * Timestamps are the raw 64 bits, which ntp-time.ts interprets. An Error Estimate is the raw 16 bits: S (the clock
 * follows UTC), Z (timestamps are in PTP format, RFC 8186), Scale and Multiplier. The error in seconds is Multiplier ×
 * 2^(Scale − 32).
 */
import { createHmac, timingSafeEqual } from "node:crypto";
import { isScanPacket, MAX_SCAN_MTU } from "./scan-packet.js";
import {
  AUTHENTICATED,
  FOLLOW_UP,
  MAX_PACKET_BYTES,
  UNAUTHENTICATED,
  type ModeLayout,
  type SenderLayout,
  HMAC_BYTES,
  HMAC_OFFSET,
} from "./stamp-layout.js";

/**
 * This Error Estimate claims 0.1 ms, the time to read a clock in JavaScript and send a packet, and no synchronization
 * to UTC.
 */
export const CLOCK_ERROR_ESTIMATE = 0x0bd2;

/**
 * A reflector learns from its kernel when a reply left only after sending it, so a later packet must tell that. A probe
 * asks for it in the `next-reply`, or in an `extra-packet` right after its reply. A reflector that will comply repeats
 * the request, and marks the extra packet as `only-follow-up`. The index is the value on the wire.
 */
const FOLLOW_UP_MODES = [undefined, "next-reply", "extra-packet", "only-follow-up"] as const;
export type FollowUpMode = NonNullable<(typeof FOLLOW_UP_MODES)[number]>;

/** How long an earlier probe was in the reflector's host, from the kernel's timestamp of its arrival to its reply's. */
export interface FollowUp {
  senderSequence: number;
  residenceNs: bigint;
}

export interface SenderPacket {
  /** The 32-bit sequence number, which starts at 0 in each session. */
  sequence: number;
  /** The 64-bit send time, called T1 in a probe and T3 in a reply. */
  timestamp: bigint;
  /** The raw Error Estimate field, which describes the accuracy and format of the timestamps. */
  error: number;
  /** The session identifier, 1..65535. It is 0 if the peer does not use session identifiers. */
  ssid: number;
  /** Absent in plain RFC 8762, and ignored without a key. */
  followUpMode?: FollowUpMode | undefined;
}

export interface ReflectorPacket extends SenderPacket {
  /** The time at which the reflector received the probe (T2). */
  receiveTimestamp: bigint;
  senderSequence: number;
  senderTimestamp: bigint;
  senderError: number;
  /** The TTL or hop limit with which the probe arrived. It is 0 if the reflector could not read it. */
  senderTtl: number;
  followUp?: FollowUp | undefined;
}

export type PacketFault = "short" | "long" | "bad-hmac" | "malformed";
export type Decoded<T> = { ok: true; packet: T } | { ok: false; reason: PacketFault };
export type HmacKey = Uint8Array;

/** Encodes a probe, padded with zeros to `lengthBytes`. It is never shorter than the base packet. */
export function encodeSenderPacket(packet: SenderPacket, key?: HmacKey, lengthBytes = 0): Buffer {
  const layout = layoutOf(key);
  const maxBytes = key !== undefined && packet.ssid === 0 ? MAX_SCAN_MTU : MAX_PACKET_BYTES;
  const bytes = allocateZeroed(Math.min(maxBytes, Math.max(layout.baseBytes, lengthBytes)));
  const view = toDataView(bytes);
  writeCommonFields(view, layout.sender, packet);
  if (key !== undefined) writeFollowUp(view, packet);
  return writeHmac(bytes, key);
}

/** Encodes the reply to `received`. The reply has the same length, and the same content after the base packet. */
export function encodeReflectorPacket(packet: ReflectorPacket, received: Uint8Array, key?: HmacKey): Buffer {
  const { baseBytes, reflector: at } = layoutOf(key);
  const bytes = allocateZeroed(Math.max(baseBytes, received.length));
  if (received.length > baseBytes) bytes.set(received.subarray(baseBytes), baseBytes);
  const view = toDataView(bytes);
  writeCommonFields(view, at, packet);
  view.setBigUint64(at.receiveTimestamp, packet.receiveTimestamp);
  view.setUint32(at.senderSequence, packet.senderSequence);
  view.setBigUint64(at.senderTimestamp, packet.senderTimestamp);
  view.setUint16(at.senderError, packet.senderError);
  view.setUint8(at.senderTtl, packet.senderTtl);
  if (key !== undefined) writeFollowUp(view, packet);
  return writeHmac(bytes, key);
}

export function decodeSenderPacket(bytes: Uint8Array, key?: HmacKey): Decoded<SenderPacket> {
  return decode(bytes, key, (view, { sender }) => readCommonFields(view, sender));
}

export function decodeReflectorPacket(bytes: Uint8Array, key?: HmacKey): Decoded<ReflectorPacket> {
  return decode(key === undefined ? padShortReply(bytes) : bytes, key, (view, { reflector: at }) => {
    const { sequence, timestamp, error, ssid } = readCommonFields(view, at);
    return {
      sequence,
      timestamp,
      error,
      ssid,
      receiveTimestamp: view.getBigUint64(at.receiveTimestamp),
      senderSequence: view.getUint32(at.senderSequence),
      senderTimestamp: view.getBigUint64(at.senderTimestamp),
      senderError: view.getUint16(at.senderError),
      senderTtl: view.getUint8(at.senderTtl),
    };
  });
}

/**
 * Pads a short reply with zeros. A TWAMP Light reflector ends its reply after the TTL (41 bytes), and twampy before it
 * (38 bytes).
 */
function padShortReply(reply: Uint8Array): Uint8Array {
  const { baseBytes, reflector } = UNAUTHENTICATED;
  const isCut = reply.length >= reflector.senderError + 2 && reply.length < baseBytes;
  return isCut ? Buffer.concat([reply], baseBytes) : reply;
}

function layoutOf(key: HmacKey | undefined): ModeLayout {
  return key === undefined ? UNAUTHENTICATED : AUTHENTICATED;
}

/** Allocates from Node's buffer pool, because Buffer.alloc asks the system for memory each time. */
function allocateZeroed(length: number): Buffer {
  return Buffer.allocUnsafe(length).fill(0);
}

/**
 * DataView's methods are built into V8. Buffer's are JavaScript, which is slow in a thread that wakes once a second.
 */
function toDataView({ buffer, byteOffset, byteLength }: Uint8Array): DataView {
  return new DataView(buffer, byteOffset, byteLength);
}

/** The HMAC is checked before any field is read, as RFC 8762 (4.4) asks. */
function decode<T extends SenderPacket>(
  bytes: Uint8Array,
  key: HmacKey | undefined,
  read: (view: DataView, layout: ModeLayout) => T,
): Decoded<T> {
  const layout = layoutOf(key);
  if (bytes.length < layout.baseBytes) return { ok: false, reason: "short" };
  const maxBytes = key !== undefined && isScanPacket(bytes) ? MAX_SCAN_MTU : MAX_PACKET_BYTES;
  if (bytes.length > maxBytes) return { ok: false, reason: "long" };
  if (key !== undefined && !verifyHmac(bytes, key)) return { ok: false, reason: "bad-hmac" };
  const view = toDataView(bytes);
  const packet = read(view, layout);
  if (key !== undefined) readFollowUp(view, packet);
  // RFC 4656 (4.1.2) calls a packet with a Multiplier of 0 corrupt.
  return (packet.error & 0xff) === 0 ? { ok: false, reason: "malformed" } : { ok: true, packet };
}

function writeCommonFields(view: DataView, at: SenderLayout, packet: SenderPacket): void {
  view.setUint32(at.sequence, packet.sequence);
  view.setBigUint64(at.timestamp, packet.timestamp);
  view.setUint16(at.error, packet.error);
  view.setUint16(at.ssid, packet.ssid);
}

function readCommonFields(view: DataView, at: SenderLayout): SenderPacket {
  return {
    sequence: view.getUint32(at.sequence),
    timestamp: view.getBigUint64(at.timestamp),
    error: view.getUint16(at.error),
    ssid: view.getUint16(at.ssid),
  };
}

type FollowUpFields = Pick<ReflectorPacket, "followUpMode" | "followUp">;

function writeFollowUp(view: DataView, { followUpMode, followUp }: FollowUpFields): void {
  view.setUint8(FOLLOW_UP.mode, FOLLOW_UP_MODES.indexOf(followUpMode));
  if (followUp === undefined) return;
  view.setUint32(FOLLOW_UP.senderSequence, followUp.senderSequence);
  view.setBigUint64(FOLLOW_UP.residenceNs, followUp.residenceNs);
}

function readFollowUp(view: DataView, into: FollowUpFields): void {
  const mode = FOLLOW_UP_MODES[view.getUint8(FOLLOW_UP.mode)];
  if (mode === undefined) return;
  into.followUpMode = mode;
  const residenceNs = view.getBigUint64(FOLLOW_UP.residenceNs);
  if (residenceNs > 0n) into.followUp = { senderSequence: view.getUint32(FOLLOW_UP.senderSequence), residenceNs };
}

/** Writes the HMAC (RFC 8762, 4.4) into the packet if there is a key, and returns the packet. */
function writeHmac(packet: Buffer, key?: Uint8Array): Buffer {
  if (key !== undefined) packet.write(computeHmac(packet, key), HMAC_OFFSET, HMAC_BYTES, "latin1");
  return packet;
}

function verifyHmac(packet: Uint8Array, key: Uint8Array): boolean {
  const expected = Buffer.from(computeHmac(packet, key).slice(0, HMAC_BYTES), "latin1");
  return timingSafeEqual(expected, packet.subarray(HMAC_OFFSET, HMAC_OFFSET + HMAC_BYTES));
}

/** Returns the bytes as a string, because a digest in a Buffer of its own costs an allocation by the system. */
function computeHmac(packet: Uint8Array, key: Uint8Array): string {
  return createHmac("sha256", key).update(packet.subarray(0, HMAC_OFFSET)).digest("latin1");
}
