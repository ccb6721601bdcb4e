/**
 * Encodes the ping of Consul's gossip protocol, and decodes its ack. The format is that of hashicorp/memberlist up to
 * v0.7.0 (net.go, security.go, label.go and util.go). Pure, except for the random nonce.
 *
 * A message is a type byte and a MessagePack map. A datagram wraps it in these layers, each of which is optional:
 *
 *   label ( encryption ( checksum ( compression ( compound ( ack, gossip … )))))
 */
import { type CipherGCMTypes, createCipheriv, createDecipheriv, randomBytes } from "node:crypto";
import { decode, encode } from "@msgpack/msgpack";
import type { ProbeEndpoint } from "../../../sidecar/probe/probe-settings.js";
import { decompressLzw } from "./lzw.js";

/** The first key encrypts, and any key decrypts. The list is empty if gossip is not encrypted. */
export type Keyring = readonly Uint8Array[];

/** With a name, no other agent answers, even if it has the same address. */
export type NamedEndpoint = ProbeEndpoint & { name?: string };

export interface Ack {
  sequence: number;
  /** True if the agent has added queued gossip, which the other members then get once less. */
  hasGossip: boolean;
}

const TYPE = { ping: 0, indirectPing: 1, ack: 2, compound: 7, compressed: 9, encrypted: 10, checksum: 12, label: 244 };
const SOURCE_NODE = "hypercore-doctor";
const CHECKSUM_BYTES = 4;
const NONCE_BYTES = 12;
const TAG_BYTES = 16;
/** An encrypted payload has a version byte, a nonce and a tag. Version 0 also has PKCS #7 padding. */
const ENCRYPTION_OVERHEAD_BYTES = 1 + NONCE_BYTES + TAG_BYTES;
/** An encrypted stream begins with a type byte and a length. */
const STREAM_HEADER_BYTES = 5;
/** An agent fills at most 1,400 bytes, so this limit only stops a decompression bomb. */
const MAX_MESSAGE_BYTES = 16_384;
/** Go's encoder writes byte arrays as strings, so strings must not be decoded as text. */
const MESSAGEPACK_OPTIONS = { rawStrings: true, maxArrayLength: MAX_MESSAGE_BYTES };

/** Returns a ping, padded to `payloadBytes` with zeros, which an agent's decoder never reads. */
export function encodePing(sequence: number, keys: Keyring, payloadBytes = 0): Uint8Array {
  const [key] = keys;
  const message = pingMessage(sequence);
  const padding = payloadBytes - message.length - (key === undefined ? 0 : ENCRYPTION_OVERHEAD_BYTES);
  const padded = Buffer.concat([message, Buffer.alloc(Math.max(0, padding))]);
  return key === undefined ? padded : encrypt(padded, key, new Uint8Array());
}

/** Returns a request to ping `target`, and to pass its ack on. Agents send it to each other after a lost ping. */
export function encodeIndirectPing(sequence: number, keys: Keyring, target: NamedEndpoint): Uint8Array {
  const [key] = keys;
  const fields = {
    SeqNo: sequence,
    Target: addressBytes(target.address),
    Port: target.port,
    ...(target.name !== undefined && { Node: target.name }),
    SourceNode: SOURCE_NODE,
  };
  const message = Buffer.concat([Uint8Array.of(TYPE.indirectPing), encode(fields)]);
  return key === undefined ? message : encrypt(message, key, new Uint8Array());
}

/** Returns the ack in a datagram, or undefined if there is none or no key fits. It never throws. */
export function decodeAck(datagram: Uint8Array, keys: Keyring): Ack | undefined {
  const labelEnd = datagram[0] === TYPE.label ? 2 + (datagram[1] ?? 0) : 0;
  const [label, payload] = [datagram.subarray(2, labelEnd), datagram.subarray(labelEnd)];
  // An agent with `encrypt_verify_outgoing = false` replies in plain text.
  return ackIn(decrypt(payload, keys, label) ?? payload);
}

/** Returns a ping for the TCP gossip port. */
export function encodeStreamPing(sequence: number, key: Uint8Array | undefined): Uint8Array {
  const message = pingMessage(sequence);
  if (key === undefined) return message;
  const header = Buffer.alloc(STREAM_HEADER_BYTES, TYPE.encrypted);
  header.writeUInt32BE(message.length + ENCRYPTION_OVERHEAD_BYTES, 1);
  return Buffer.concat([header, encrypt(message, key, header)]);
}

/** Returns the ack in all that an agent has sent on a TCP connection. It never throws. */
export function decodeStreamAck(stream: Uint8Array, keys: Keyring): Ack | undefined {
  const [header, payload] = [stream.subarray(0, STREAM_HEADER_BYTES), stream.subarray(STREAM_HEADER_BYTES)];
  return ackIn(decrypt(payload, keys, header) ?? stream);
}

/**
 * The ping names no target, because an agent logs a warning for another name than its own. It names its source, because
 * an agent can be set to refuse a reply without one.
 */
function pingMessage(sequence: number): Buffer {
  return Buffer.concat([Uint8Array.of(TYPE.ping), encode({ SeqNo: sequence, SourceNode: SOURCE_NODE })]);
}

/** Go prints an IPv6 address in hexadecimal groups only, so that is the one form to parse. */
function addressBytes(address: string): Uint8Array {
  if (!address.includes(":")) return Uint8Array.from(address.split("."), Number);
  const [head = "", tail = ""] = address
    .split("::")
    .map((groups) => groups.replace(/(\w+):?/g, (_, group: string) => group.padStart(4, "0")));
  return Buffer.from(head.padEnd(32 - tail.length, "0") + tail, "hex");
}

function ackIn(plain: Uint8Array): Ack | undefined {
  // A reply that UDP's checksum and the sequence number accept has arrived, so its CRC is not checked.
  let message: Uint8Array | undefined = plain[0] === TYPE.checksum ? plain.subarray(1 + CHECKSUM_BYTES) : plain;
  if (message[0] === TYPE.compressed) {
    const compressed = fieldOf(message, "Buf");
    message = compressed instanceof Uint8Array ? decompressLzw(compressed, MAX_MESSAGE_BYTES) : undefined;
  }
  const hasGossip = message?.[0] === TYPE.compound;
  if (message !== undefined && hasGossip) message = firstPartOf(message);
  const sequence = message?.[0] === TYPE.ack ? fieldOf(message, "SeqNo") : undefined;
  return typeof sequence === "number" ? { sequence, hasGossip } : undefined;
}

/** A compound message has a count, a length of two bytes for each part, and then the parts. The ack comes first. */
function firstPartOf(compound: Uint8Array): Uint8Array {
  const [, count = 0, high = 0, low = 0] = compound;
  return compound.subarray(2 + 2 * count).subarray(0, 256 * high + low);
}

function fieldOf(message: Uint8Array, name: string): unknown {
  try {
    return (decode(message.subarray(1), MESSAGEPACK_OPTIONS) as Record<string, unknown> | null)?.[name];
  } catch {
    return undefined;
  }
}

function encrypt(plain: Uint8Array, key: Uint8Array, associated: Uint8Array): Buffer {
  const nonce = randomBytes(NONCE_BYTES);
  const cipher = createCipheriv(cipherOf(key), key, nonce).setAAD(associated);
  return Buffer.concat([Uint8Array.of(1), nonce, cipher.update(plain), cipher.final(), cipher.getAuthTag()]);
}

function decrypt(payload: Uint8Array, keys: Keyring, associated: Uint8Array): Uint8Array | undefined {
  const [version = 0] = payload;
  if (version > 1 || payload.length < ENCRYPTION_OVERHEAD_BYTES) return undefined;
  for (const key of keys) {
    const decipher = createDecipheriv(cipherOf(key), key, payload.subarray(1, 1 + NONCE_BYTES));
    decipher.setAAD(associated).setAuthTag(payload.subarray(-TAG_BYTES));
    try {
      const plain = Buffer.concat([decipher.update(payload.subarray(1 + NONCE_BYTES, -TAG_BYTES)), decipher.final()]);
      return version === 0 ? plain.subarray(0, plain.length - (plain.at(-1) ?? 0)) : plain;
    } catch {
      // The next key may fit.
    }
  }
  return undefined;
}

function cipherOf(key: Uint8Array): CipherGCMTypes {
  return `aes-${key.length * 8}-gcm` as CipherGCMTypes;
}
