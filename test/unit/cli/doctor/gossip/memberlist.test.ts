import { createCipheriv } from "node:crypto";
import { decode, decodeMulti, encode } from "@msgpack/msgpack";
import * as fc from "fast-check";
import { decompressLzw } from "../../../../../src/cli/doctor/gossip/lzw.js";
import {
  decodeAck,
  decodeStreamAck,
  encodeIndirectPing,
  encodePing,
} from "../../../../../src/cli/doctor/gossip/memberlist.js";

const SEEDED = { seed: 32, numRuns: 100 };
const bytes = (...parts: (number | Uint8Array)[]): Buffer =>
  Buffer.concat(parts.map((part) => (typeof part === "number" ? Uint8Array.of(part) : part)));

/** Compresses with a dictionary of strings, so that it shares no idea with the decoder. */
function compress(input: Uint8Array): Uint8Array {
  const table = new Map(Array.from({ length: 256 }, (_, byte) => [String.fromCharCode(byte), byte]));
  let bits = "100000000";
  let emitted = 0;
  const emit = (code = 0): void => {
    bits = code.toString(2).padStart((257 + emitted++).toString(2).length, "0") + bits;
  };
  let word = "";
  for (const letter of Buffer.from(input).toString("latin1")) {
    if (!table.has(word + letter)) {
      emit(table.get(word));
      table.set(word + letter, table.size + 2);
      word = "";
    }
    word += letter;
  }
  emit(table.get(word));
  emit(257);
  const groups = bits.padStart(8 * Math.ceil(bits.length / 8), "0").match(/.{8}/g) ?? [];
  return Uint8Array.from(groups.toReversed(), (group) => parseInt(group, 2));
}

const key = fc.constantFrom(16, 24, 32).chain((length) => fc.uint8Array({ minLength: length, maxLength: length }));
const replies = fc.record({
  sequence: fc.nat(2 ** 32 - 1),
  coordinate: fc.uint8Array({ maxLength: 200 }),
  gossip: fc.array(fc.uint8Array({ minLength: 1, maxLength: 300, size: "max" }), { maxLength: 4 }),
  isCompressed: fc.boolean(),
  hasChecksum: fc.boolean(),
  encryption: fc.option(fc.record({ key, version: fc.constantFrom(0, 1) })),
  label: fc.string({ maxLength: 8 }),
});
type Reply = typeof replies extends fc.Arbitrary<infer T> ? T : never;

/** Builds a datagram as memberlist's sendMsg does. */
function datagramOf({ sequence, coordinate, gossip, isCompressed, hasChecksum, encryption, label }: Reply): Buffer {
  let message = bytes(2, encode({ Payload: coordinate, SeqNo: sequence }));
  const parts = [message, ...gossip];
  if (gossip.length > 0)
    message = bytes(7, parts.length, ...parts.flatMap(({ length }) => [length >> 8, length]), ...parts);
  if (isCompressed) {
    // Go's encoder writes the bytes as a string with a length of 16 bits.
    const buffer = compress(message);
    message = bytes(9, 0x82, encode("Algo"), 0, encode("Buf"), 0xda, buffer.length >> 8, buffer.length, buffer);
  }
  if (hasChecksum) message = bytes(12, 1, 2, 3, 4, message);
  if (encryption !== null) {
    const padding = encryption.version === 0 ? 16 - (message.length % 16) : 0;
    const nonce = Buffer.alloc(12, sequence % 256);
    const cipher = createCipheriv(`aes-${encryption.key.length * 8}-gcm` as "aes-128-gcm", encryption.key, nonce);
    const sealed = cipher.setAAD(Buffer.from(label)).update(bytes(message, Buffer.alloc(padding, padding)));
    message = bytes(encryption.version, nonce, sealed, cipher.final(), cipher.getAuthTag());
  }
  return label === "" ? message : bytes(244, label.length, Buffer.from(label), message);
}

describe("decodeAck", () => {
  const otherKey = Buffer.alloc(32, 7);

  test("finds the ack and its gossip below any layers, with any key of the keyring", async () => {
    await fc.assert(
      fc.property(replies, (reply) => {
        const keys = [otherKey, ...(reply.encryption === null ? [] : [reply.encryption.key])];
        const ack = { sequence: reply.sequence, hasGossip: reply.gossip.length > 0 };
        expect(decodeAck(datagramOf(reply), keys)).toEqual(ack);
        expect(decodeAck(datagramOf(reply), [otherKey])).toEqual(reply.encryption === null ? ack : undefined);
      }),
      SEEDED,
    );
  });

  test("never throws for a damaged or truncated reply, and accepts no damaged encrypted one", async () => {
    await fc.assert(
      fc.property(replies, fc.nat(), fc.integer({ min: 1, max: 255 }), (reply, at, flipped) => {
        const keys = reply.encryption === null ? [] : [reply.encryption.key];
        const whole = datagramOf(reply);
        const damaged = whole.map((byte, i) => (i === at % whole.length ? byte ^ flipped : byte));
        const acks = [damaged, whole.subarray(0, at % whole.length)].flatMap((datagram) => [
          decodeAck(datagram, keys),
          decodeStreamAck(datagram, keys),
        ]);
        // GCM does not cover the version byte.
        const isVersion = at % whole.length === (reply.label === "" ? 0 : 2 + reply.label.length);
        expect(reply.encryption === null || isVersion ? [] : acks.filter(Boolean)).toEqual([]);
      }),
      SEEDED,
    );
  });
});

describe("decompressLzw", () => {
  /** Go's compress/lzw wrote this. Its codes grow from 9 to 10 bits. */
  const fromGo = Buffer.from(
    "AAEIDCBgQIEDCRY4iEAhQIEEDSQAKLAgAgADDSgQYEChQAMLCCIQcBBggQUFFRRYWACgwQAIByowGCBBgQAJCwhQcIBAAIUHCgoEoAChgYID" +
      "BAQAqEBhgoQIUCNImEChAgABBA4oaAChYQEFDygIQOBA4wIJAhRIGMCgwgEIAxoAMIlS5YIADghEQGChQQEKDHQ2MAAgwoICACQ0SCCUQgQH" +
      "CxIcKDBAQACBmAkaRKiQoUOIEilaxKiRo0eQIknSTbmy5cuYM2vezLmz58+gQ4seTbq06dOoU6tezbq1q0OwYsmaRauWrVu4clfbxauXr1/A" +
      "ggkbRqyY8dDHkSdXvowZgOaDCRd6BT2x4sWMGzt+DDmy5EnWLF3ClEnTJk6dPPkEVGO6IaUUU05FJRVVVmGlFVdeITdWWQScldZabb0V11z3" +
      "TZfXXn39FRgFgxV2WGKLNQaeZJRZVp55BaHX2XoRtTcafKbNl5p9dbWmH2z9zQagbQPmZpSBvSUIHIPDPWjcV2FNuNyFzmkYXYcrUQfidSOW" +
      "uB2K3jkGGYvjvXgeZ+p9VqNo75UmH2r1Sefja/zJ9l9tAuJG1JG8IfgbVME1SByEx0WpXIXMYfjchnLe9aF1ImZnIncpfjemeC6Wd2Z6nj20" +
      "pnukxXcafaphmR+dsflHW4C3Ecjngb4pGGiTxVHw4q245qrrrrz26uuvLwYE",
    "base64",
  );
  const plain = Uint8Array.from({ length: 1_000 }, (_, i) => (i < 900 ? Math.floor((i * i) / 7) % 23 : 0));

  test("reads what Go has written", () => {
    expect(decompressLzw(fromGo, 1_000)).toEqual(plain);
  });

  test("refuses a longer output than allowed, and an input without its end", () => {
    expect(decompressLzw(fromGo, 999)).toBeUndefined();
    expect(decompressLzw(fromGo.subarray(0, -2), 1_000)).toBeUndefined();
  });
});

describe("encodePing", () => {
  test("pads to the exact size, with and without a key", () => {
    for (const keys of [[], [Buffer.alloc(16)]])
      for (const size of [112, 255, 256, 1_472]) expect(encodePing(2 ** 30, keys, size)).toHaveLength(size);
    const [message] = decodeMulti(encodePing(5, [], 200).subarray(1));
    expect(message).toEqual({ SeqNo: 5, SourceNode: "hypercore-doctor" });
  });
});

describe("encodeIndirectPing", () => {
  test.each([
    ["10.77.0.200", "0a4d00c8"],
    ["fd77::1", "fd770000000000000000000000000001"],
    ["::1", "00000000000000000000000000000001"],
    ["2001:db8:0:1:2:3:4:abc", "20010db8000000010002000300040abc"],
  ])("names the target %s by its bytes", (address, hex) => {
    const { Target } = decode(encodeIndirectPing(1, [], { address, port: 8301 }).subarray(1)) as { Target: Uint8Array };
    expect(Buffer.from(Target).toString("hex")).toBe(hex);
  });
});
