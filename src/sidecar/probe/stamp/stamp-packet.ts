/**
 * STAMP test packets (RFC 8762, session identifier of RFC 8972), both modes and both directions.
 * A key means authenticated mode, no key unauthenticated: the mode is agreed beforehand and is not
 * on the wire. Decoders take any bytes and never throw. What follows the base packet (padding or
 * TLVs) is not interpreted: a reflected packet carries it back, which makes it as long as the one
 * received. Timestamps are the raw 64 bits; ntp-time.ts gives them meaning. An Error Estimate is its raw 16 bits: S (the
 * clock follows UTC), Z (timestamps are PTP's, RFC 8186), Scale and Multiplier. The error in seconds is
 * Multiplier × 2^(Scale − 32).
 */
import { isScanPacket, MAX_SCAN_MTU } from "./scan-packet.js";
import { isSealed, seal } from "./stamp-hmac.js";
import {
  AUTHENTICATED,
  MAX_PACKET_BYTES,
  UNAUTHENTICATED,
  type ModeLayout,
  type SenderLayout,
} from "./stamp-layout.js";

/** Reading a clock in JavaScript and handing a packet to the kernel: 0.1 ms. The clock makes no claim on UTC. */
export const CLOCK_ERROR = 0x0bd2;

export interface SenderPacket {
  /** 0..2^32−1, from 0 in each session. */
  sequence: number;
  /** T1, 64 bits. */
  timestamp: bigint;
  error: number;
  /** 1..65535, or 0 for a peer that does not use session identifiers. */
  ssid: number;
}

export interface ReflectorPacket extends SenderPacket {
  /** T2; `timestamp` of a reflected packet is T3. */
  receiveTimestamp: bigint;
  senderSequence: number;
  senderTimestamp: bigint;
  senderError: number;
  /** TTL or hop limit of the packet as it arrived; 0 where the reflector could not see it. */
  senderTtl: number;
}

export type PacketFault = "short" | "long" | "bad-hmac" | "malformed";
export type Decoded<T> = { ok: true; packet: T } | { ok: false; reason: PacketFault };
export type HmacKey = Uint8Array;

/** A sender packet of `lengthBytes` (at least the base length), padded with zeros. */
export function encodeSenderPacket(packet: SenderPacket, key?: HmacKey, lengthBytes = 0): Buffer {
  const layout = layoutOf(key);
  const maxBytes = key !== undefined && packet.ssid === 0 ? MAX_SCAN_MTU : MAX_PACKET_BYTES;
  const bytes = zeros(Math.min(maxBytes, Math.max(layout.baseBytes, lengthBytes)));
  writeHead(viewOf(bytes), layout.sender, packet);
  return seal(bytes, key);
}

/** The answer to `received`: its length, and its content beyond the base packet. */
export function encodeReflectorPacket(packet: ReflectorPacket, received: Uint8Array, key?: HmacKey): Buffer {
  const { baseBytes, reflector: at } = layoutOf(key);
  const bytes = zeros(Math.max(baseBytes, received.length));
  if (received.length > baseBytes) bytes.set(received.subarray(baseBytes), baseBytes);
  const view = viewOf(bytes);
  writeHead(view, at, packet);
  view.setBigUint64(at.receiveTimestamp, packet.receiveTimestamp);
  view.setUint32(at.senderSequence, packet.senderSequence);
  view.setBigUint64(at.senderTimestamp, packet.senderTimestamp);
  view.setUint16(at.senderError, packet.senderError);
  view.setUint8(at.senderTtl, packet.senderTtl);
  return seal(bytes, key);
}

export function decodeSenderPacket(bytes: Uint8Array, key?: HmacKey): Decoded<SenderPacket> {
  return decode(bytes, key, (view, { sender }) => readHead(view, sender));
}

export function decodeReflectorPacket(bytes: Uint8Array, key?: HmacKey): Decoded<ReflectorPacket> {
  return decode(key === undefined ? withTail(bytes) : bytes, key, (view, { reflector: at }) => {
    const { sequence, timestamp, error, ssid } = readHead(view, at);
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
 * A TWAMP Light reflector ends its reply after the TTL, with 41 octets, and twampy before it, with 38. The missing octets
 * count as zeros.
 */
function withTail(reply: Uint8Array): Uint8Array {
  const { baseBytes, reflector } = UNAUTHENTICATED;
  const isCut = reply.length >= reflector.senderError + 2 && reply.length < baseBytes;
  return isCut ? Buffer.concat([reply], baseBytes) : reply;
}

function layoutOf(key: HmacKey | undefined): ModeLayout {
  return key === undefined ? UNAUTHENTICATED : AUTHENTICATED;
}

/** From Node's pool: Buffer.alloc asks the system for memory each time. */
function zeros(length: number): Buffer {
  return Buffer.allocUnsafe(length).fill(0);
}

/** Its methods are part of V8. Those of Buffer are JavaScript, which is slow in a thread that wakes once a second. */
function viewOf({ buffer, byteOffset, byteLength }: Uint8Array): DataView {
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
  if (key !== undefined && !isSealed(bytes, key)) return { ok: false, reason: "bad-hmac" };
  const packet = read(viewOf(bytes), layout);
  // RFC 4656 (4.1.2) calls a packet with a Multiplier of 0 corrupt.
  return (packet.error & 0xff) === 0 ? { ok: false, reason: "malformed" } : { ok: true, packet };
}

function writeHead(view: DataView, at: SenderLayout, packet: SenderPacket): void {
  view.setUint32(at.sequence, packet.sequence);
  view.setBigUint64(at.timestamp, packet.timestamp);
  view.setUint16(at.error, packet.error);
  view.setUint16(at.ssid, packet.ssid);
}

function readHead(view: DataView, at: SenderLayout): SenderPacket {
  return {
    sequence: view.getUint32(at.sequence),
    timestamp: view.getBigUint64(at.timestamp),
    error: view.getUint16(at.error),
    ssid: view.getUint16(at.ssid),
  };
}
