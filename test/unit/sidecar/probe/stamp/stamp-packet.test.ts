import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import * as fc from "fast-check";
import { AUTHENTICATED, UNAUTHENTICATED } from "../../../../../src/sidecar/probe/stamp/stamp-layout.js";
import {
  decodeReflectorPacket,
  decodeSenderPacket,
  encodeReflectorPacket,
  encodeSenderPacket,
  type ReflectorPacket,
  type SenderPacket,
} from "../../../../../src/sidecar/probe/stamp/stamp-packet.js";

interface ErrorEstimate {
  synchronized: boolean;
  format: "ntp" | "ptp";
  scale: number;
  multiplier: number;
}

const wordOf = ({ synchronized, format, scale, multiplier }: ErrorEstimate): number =>
  (synchronized ? 0x8000 : 0) + (format === "ptp" ? 0x4000 : 0) + scale * 256 + multiplier;

interface Vector {
  name: string;
  mode: "unauthenticated" | "authenticated";
  direction: "sender" | "reflector";
  keyHex?: string;
  fields: {
    sequence: number;
    timestampHex: string;
    error: ErrorEstimate;
    ssid: number;
    receiveTimestampHex: string;
    senderSequence: number;
    senderTimestampHex: string;
    senderError: ErrorEstimate;
    senderTtl: number;
  };
  layout: { field: string; offset: number; hex: string }[];
  tailHex?: string;
}

const folder = join(process.cwd(), "test/vectors/stamp");
const vectors = readdirSync(folder)
  .filter((file) => file.endsWith(".json"))
  .map((file) => JSON.parse(readFileSync(join(folder, file), "utf8")) as Vector);

const stamp = (hex: string): bigint => BigInt(`0x${hex}`);

function senderFields({ fields }: Vector): SenderPacket {
  const { sequence, error, ssid } = fields;
  return { sequence, error: wordOf(error), ssid, timestamp: stamp(fields.timestampHex) };
}

function reflectorFields(vector: Vector): ReflectorPacket {
  const { fields } = vector;
  return {
    ...senderFields(vector),
    receiveTimestamp: stamp(fields.receiveTimestampHex),
    senderSequence: fields.senderSequence,
    senderTimestamp: stamp(fields.senderTimestampHex),
    senderError: wordOf(fields.senderError),
    senderTtl: fields.senderTtl,
  };
}

describe.each(vectors.map((vector) => [vector.name, vector] as const))(
  "stamp-packet with the vector %s",
  (_name, vector) => {
    const key = vector.keyHex === undefined ? undefined : Buffer.from(vector.keyHex, "hex");
    const base = Buffer.from(vector.layout.map(({ hex }) => hex).join(""), "hex");
    const octets = Buffer.concat([base, Buffer.from(vector.tailHex ?? "", "hex")]);
    const encoded =
      vector.direction === "sender"
        ? encodeSenderPacket(senderFields(vector), key, octets.length)
        : encodeReflectorPacket(reflectorFields(vector), octets, key);

    test.each(vector.layout)("writes $field at octet $offset", ({ offset, hex }) => {
      expect(encoded.subarray(offset, offset + hex.length / 2).toString("hex")).toBe(hex);
    });

    test("encodes the base length of its mode, and keeps the tail", () => {
      expect(base).toHaveLength(vector.mode === "authenticated" ? 112 : 44);
      expect(encoded.toString("hex")).toBe(octets.toString("hex"));
    });

    test("decodes the same fields", () => {
      const decoded =
        vector.direction === "sender" ? decodeSenderPacket(octets, key) : decodeReflectorPacket(octets, key);
      expect(decoded).toEqual({
        ok: true,
        packet: vector.direction === "sender" ? senderFields(vector) : reflectorFields(vector),
      });
    });

    test("ignores the content of must-be-zero bytes, unless an HMAC covers them", () => {
      const dirty = Buffer.from(octets);
      for (const { field, offset, hex } of vector.layout)
        if (field === "MBZ") dirty.fill(0xff, offset, offset + hex.length / 2);
      const decode = vector.direction === "sender" ? decodeSenderPacket : decodeReflectorPacket;
      expect(decode(dirty, key)).toEqual(key === undefined ? decode(octets) : { ok: false, reason: "bad-hmac" });
    });
  },
);

const error = fc.integer({ min: 0, max: 0xffff }).filter((estimate) => estimate % 256 > 0);
const word = fc.integer({ min: 0, max: 0xffff_ffff });
const timestamp = fc.bigInt({ min: 0n, max: (1n << 64n) - 1n });
const ssid = fc.integer({ min: 0, max: 0xffff });
const senderPacket = fc.record({ sequence: word, timestamp, error, ssid });
const reflectorPacket = fc.record({
  sequence: word,
  timestamp,
  error,
  ssid,
  receiveTimestamp: timestamp,
  senderSequence: word,
  senderTimestamp: timestamp,
  senderError: error,
  senderTtl: fc.integer({ min: 0, max: 255 }),
});
const optionalKey = fc.option(fc.uint8Array({ minLength: 16, maxLength: 64 }), { nil: undefined });

describe("stamp-packet", () => {
  test("decodes every encoded packet to the same fields", async () => {
    await fc.assert(
      fc.property(
        senderPacket,
        reflectorPacket,
        optionalKey,
        fc.uint8Array({ maxLength: 200 }),
        (probe, answer, key, tail) => {
          const { baseBytes } = key === undefined ? UNAUTHENTICATED : AUTHENTICATED;
          const sent = encodeSenderPacket(probe, key, baseBytes + tail.length);
          expect(decodeSenderPacket(sent, key)).toEqual({ ok: true, packet: probe });
          const received = Buffer.concat([sent.subarray(0, baseBytes), tail]);
          const reflected = encodeReflectorPacket(answer, received, key);
          expect(reflected).toHaveLength(received.length);
          expect(reflected.subarray(baseBytes)).toEqual(Buffer.from(tail));
          expect(decodeReflectorPacket(reflected, key)).toEqual({ ok: true, packet: answer });
        },
      ),
    );
  });

  test("returns a packet or a reason for any bytes, and never throws", async () => {
    const reasons = ["short", "long", "bad-hmac", "malformed"];
    await fc.assert(
      fc.property(fc.uint8Array({ maxLength: 1600, size: "max" }), optionalKey, (bytes, key) => {
        for (const decoded of [decodeSenderPacket(bytes, key), decodeReflectorPacket(bytes, key)]) {
          expect(decoded.ok || reasons.includes(decoded.reason)).toBe(true);
        }
      }),
      { numRuns: 2000 },
    );
  });

  test("detects every flipped bit in an authenticated packet", () => {
    const key = Buffer.alloc(32, 7);
    const packet = encodeSenderPacket({ sequence: 1, timestamp: 5n, error: 1, ssid: 9 }, key);
    for (let bit = 0; bit < packet.length * 8; bit += 1) {
      const changed = Buffer.from(packet);
      changed.writeUInt8(changed.readUInt8(bit >> 3) ^ (1 << (bit & 7)), bit >> 3);
      expect(decodeSenderPacket(changed, key)).toEqual({ ok: false, reason: "bad-hmac" });
    }
    expect(decodeSenderPacket(packet, Buffer.alloc(32, 8))).toEqual({ ok: false, reason: "bad-hmac" });
  });

  test("reports short packets, long packets and a multiplier of 0, each with its reason", () => {
    const zero = Buffer.alloc(44);
    expect(decodeSenderPacket(zero)).toEqual({ ok: false, reason: "malformed" });
    expect(decodeSenderPacket(Buffer.alloc(43))).toEqual({ ok: false, reason: "short" });
    expect(decodeSenderPacket(Buffer.alloc(1473))).toEqual({ ok: false, reason: "long" });
    expect(decodeSenderPacket(Buffer.alloc(111), Buffer.alloc(32))).toEqual({ ok: false, reason: "short" });
  });

  test("accepts the shorter replies of TWAMP Light, but no shorter probe", () => {
    const head = { sequence: 1, timestamp: 2n, error: 3, ssid: 0 };
    const packet = {
      ...head,
      receiveTimestamp: 4n,
      senderSequence: 5,
      senderTimestamp: 6n,
      senderError: 7,
      senderTtl: 8,
    };
    const reply = encodeReflectorPacket(packet, new Uint8Array());
    expect(decodeReflectorPacket(reply.subarray(0, 41))).toEqual({ ok: true, packet });
    expect(decodeReflectorPacket(reply.subarray(0, 38))).toEqual({ ok: true, packet: { ...packet, senderTtl: 0 } });
    expect(decodeReflectorPacket(reply.subarray(0, 37))).toEqual({ ok: false, reason: "short" });
    expect(decodeSenderPacket(reply.subarray(0, 41))).toEqual({ ok: false, reason: "short" });
  });
});
