import { sign } from "node:crypto";
import * as fc from "fast-check";
import protobuf from "protobufjs/minimal.js";
import {
  BEACON,
  RecordSizeError,
  signRecord,
  STATE,
  verifyRecord,
  readUnverifiedKey,
  verifyStatement,
  verifyStatementInPool,
} from "../../../../src/beacon/records/envelope.js";
import { encodeBeacon } from "../../../../src/beacon/records/codecs/beacon-codec.js";
import type { Beacon } from "../../../../src/beacon/records/record.js";
import { ibrl } from "../../../../src/proto/messages.js";
import { ROTATION } from "../../../../src/beacon/records/rotation.js";
import { beacon, context, identity, NOW_MS, state, workload } from "../../../harness/records.js";
import { keyHex } from "../../../harness/rotations.js";

const me = identity(1);
const reasonOf = (opened: ReturnType<typeof verifyRecord>) => (opened.ok ? "opened" : opened.reason);

describe("signRecord", () => {
  test("produces at most 180 bytes for a typical beacon with a 23-letter node name", () => {
    expect(beacon().node).toHaveLength(23);
    expect(signRecord(BEACON, beacon(), me).length).toBeLessThanOrEqual(180);
  });

  test("throws RecordSizeError for a beacon above 350 bytes", () => {
    const capabilities = Array.from({ length: 12 }, (_, i) => `a-rather-long-capability-${String(i)}`);
    expect(() => signRecord(BEACON, beacon({ capabilities }), me)).toThrow(RecordSizeError);
    expect(() => signRecord(BEACON, beacon({ capabilities }), me)).toThrow(
      /ibrl\/v1\/beacon is too large: \d+ bytes, limit 350\. Shorten/,
    );
  });

  test("fits the longest node name and the largest values into a beacon", () => {
    const largest = beacon({
      node: "n".repeat(128),
      epoch: Number.MAX_SAFE_INTEGER,
      sequence: 0xffffffff,
      queueDepth: 0xffffffff,
      zoneLatencyUs: 5_000_000,
    });
    expect(signRecord(BEACON, largest, me).length).toBeLessThanOrEqual(350);
  });
});

describe("verifyRecord", () => {
  test("rejects an unknown envelope field, even if the decoder keeps unknown fields", () => {
    const sealed = signRecord(BEACON, beacon(), me);
    const more = Buffer.concat([sealed, Buffer.from([15 << 3, 1])]); // These bytes add field 15 as a varint.
    for (const discards of [true, false]) {
      protobuf.Reader.discardUnknown = discards;
      try {
        expect(reasonOf(verifyRecord(BEACON, more, context()))).toBe("malformed-envelope");
        expect(reasonOf(verifyRecord(BEACON, sealed, context()))).toBe("opened");
      } finally {
        protobuf.Reader.discardUnknown = true;
      }
    }
  });

  test("returns the record with its signature, bytes, age and key ID", () => {
    const sealed = signRecord(BEACON, beacon(), me);
    const opened = verifyRecord(BEACON, sealed, context({ nowMs: NOW_MS + 1_500, node: beacon().node }));
    if (!opened.ok) throw new Error(opened.detail);
    expect(opened.verified.record).toEqual(beacon());
    expect(opened.verified.sealed).toEqual(sealed);
    expect(opened.verified.signature).toHaveLength(64);
    expect(opened.verified.ageMs).toBe(1_500);
    expect(opened.verified.beaconId).toBe(Buffer.from(me.publicKey.subarray(0, 8)).toString("hex"));
  });

  test("rejects an impossibly high epoch or sequence, so that a key thief cannot exhaust them", () => {
    const last = Math.floor(NOW_MS / 1_000);
    expect(verifyRecord(BEACON, signRecord(BEACON, beacon({ epoch: last }), me), context())).toMatchObject({
      ok: true,
    });
    expect(verifyRecord(BEACON, signRecord(BEACON, beacon({ epoch: last + 1 }), me), context())).toMatchObject({
      ok: false,
      reason: "malformed-payload",
      detail: expect.stringContaining("epoch"),
    });
    expect(() => signRecord(BEACON, beacon({ sequence: 0x1_0000_0000 }), me)).toThrow(/^sequence: /);
    // One second later, the node can sign a higher epoch than the thief could.
    const restarted = beacon({ epoch: last + 1, issuedAtMs: NOW_MS + 1_000 });
    expect(verifyRecord(BEACON, signRecord(BEACON, restarted, me), context())).toMatchObject({ ok: true });
  });

  test("round-trips any valid beacon, and keeps absent values apart from 0", async () => {
    const us = fc.integer({ min: 0, max: 3_600_000_000 });
    const ppm = fc.integer({ min: 0, max: 1_000_000 }).map((n) => n / 1e6);
    const kbit = fc.integer({ min: 0, max: 0xffffffff });
    const record = fc.record(
      {
        latency: fc.record({ us, source: fc.constantFrom("measured" as const, "estimated" as const) }),
        jitterUs: us,
        lossRatio: ppm,
        queueDepth: fc.integer({ min: 0, max: 0xffffffff }),
        priceMicroUsdPerGb: fc.integer({ min: 0, max: 1e12 }),
        declaredReputation: ppm,
        bandwidthLimitKbit: kbit,
        bandwidthUsedKbit: kbit,
        bandwidthPromisedKbit: kbit,
        capabilities: fc
          .uniqueArray(fc.constantFrom("vm", "container", "exec", "raw_exec", "zz-own"), { maxLength: 5 })
          .map((c) => c.sort()),
        epoch: fc.integer({ min: 1, max: Math.floor(NOW_MS / 1_000) }),
        sequence: fc.integer({ min: 0, max: 0xffffffff }),
      },
      { requiredKeys: ["capabilities", "epoch", "sequence"] },
    );
    await fc.assert(
      fc.property(record, (values) => {
        const { node, datacenter, issuedAtMs, validityMs } = beacon();
        const sealed: Beacon = { node, datacenter, issuedAtMs, validityMs, ...values } as Beacon;
        const opened = verifyRecord(BEACON, signRecord(BEACON, sealed, me), context());
        expect(opened.ok && opened.verified.record).toEqual(sealed);
      }),
      { numRuns: 200 },
    );
  });

  test("copies its input, so that the caller can reuse the buffer", () => {
    const buffer = Buffer.from(signRecord(BEACON, beacon(), me));
    const opened = verifyRecord(BEACON, buffer, context());
    buffer.fill(0);
    expect(opened.ok && Buffer.compare(opened.verified.sealed, signRecord(BEACON, beacon(), me))).toBe(0);
    expect(opened.ok && opened.verified.signature.some((byte) => byte !== 0)).toBe(true);
  });

  test.each([
    ["beacon", BEACON, signRecord(BEACON, beacon(), me)],
    ["state", STATE, signRecord(STATE, state({ workloads: [workload(1), workload(2)] }), me)],
  ] as const)("rejects a signed %s with any flipped bit without throwing", (_, purpose, sealed) => {
    for (let at = 0; at < sealed.length; at++) {
      for (let bit = 0; bit < 8; bit++) {
        const flipped = Uint8Array.from(sealed);
        flipped[at] = (flipped[at] ?? 0) ^ (1 << bit);
        expect(verifyRecord<never>(purpose as never, flipped, context()).ok).toBe(false);
      }
    }
  });

  test("rejects random and spliced input without throwing", async () => {
    const sealed = signRecord(BEACON, beacon(), me);
    await fc.assert(
      fc.property(
        fc.uint8Array({ maxLength: 400 }),
        fc.nat(sealed.length),
        fc.nat(sealed.length),
        (noise, from, to) => {
          const spliced = Buffer.concat([sealed.subarray(0, from), noise, sealed.subarray(to)]);
          const opened = verifyRecord(BEACON, spliced, context());
          expect(opened.ok).toBe(Buffer.compare(spliced, sealed) === 0);
          expect(verifyRecord(BEACON, noise, context()).ok).toBe(false);
        },
      ),
      { numRuns: 500 },
    );
  });

  test("rejects a beacon as a state, and a state as a beacon", () => {
    expect(reasonOf(verifyRecord(STATE, signRecord(BEACON, beacon(), me), context()) as never)).toBe("wrong-purpose");
    expect(reasonOf(verifyRecord(BEACON, signRecord(STATE, state(), me), context()))).toBe("wrong-purpose");
  });

  test("expects a signature over exactly the length-prefixed domain, type, key and payload", () => {
    const { payload, signature } = ibrl.v1.Envelope.decode(signRecord(BEACON, beacon(), me));
    const sized = (bytes: Uint8Array) => {
      const length = Buffer.alloc(4);
      length.writeUInt32BE(bytes.length);
      return [length, bytes];
    };
    const signed = Buffer.concat(
      [Buffer.from("ibrl/v1/beacon"), Buffer.from([0, 0, 0, 1]), me.publicKey, payload].flatMap(sized),
    );
    expect(Buffer.compare(sign(null, signed, me.privateKey), signature)).toBe(0);
  });

  test("rejects keys and signatures of the wrong length", () => {
    for (const change of [
      { public_key: me.publicKey.subarray(1) },
      { signature: new Uint8Array(63) },
      { signature: new Uint8Array(0) },
    ]) {
      const envelope = Object.assign(ibrl.v1.Envelope.decode(signRecord(BEACON, beacon(), me)), change);
      expect(verifyRecord(BEACON, ibrl.v1.Envelope.encode(envelope).finish(), context()).ok).toBe(false);
    }
  });

  test("rejects a signature for another domain with the same type number", () => {
    const other = { ...BEACON, domain: "ibrl/v1/state" };
    expect(reasonOf(verifyRecord(BEACON, signRecord(other, beacon(), me), context()))).toBe("bad-signature");
  });

  test("rejects a signature over the payload alone", () => {
    const payload = encodeBeacon(beacon());
    const bare = ibrl.v1.Envelope.encode({
      public_key: me.publicKey,
      payload_type: 1,
      payload,
      signature: sign(null, payload, me.privateKey),
    }).finish();
    expect(reasonOf(verifyRecord(BEACON, bare, context()))).toBe("bad-signature");
  });

  test("rejects the public key in place of a signature", () => {
    const payload = encodeBeacon(beacon());
    const signature = Buffer.concat([me.publicKey, me.publicKey]);
    const forged = ibrl.v1.Envelope.encode({ public_key: me.publicKey, payload_type: 1, payload, signature }).finish();
    expect(reasonOf(verifyRecord(BEACON, forged, context()))).toBe("bad-signature");
  });

  test("rejects an envelope whose public key was replaced", () => {
    const stolen = ibrl.v1.Envelope.decode(signRecord(BEACON, beacon(), me));
    stolen.public_key = identity(2).publicKey;
    expect(reasonOf(verifyRecord(BEACON, ibrl.v1.Envelope.encode(stolen).finish(), context()))).toBe("bad-signature");
  });

  test("rejects a non-canonical encoding of the same fields", () => {
    const sealed = signRecord(BEACON, beacon(), me);
    const unknownField = Buffer.concat([sealed, Buffer.from([0x78, 0x01])]);
    const repeated = Buffer.concat([sealed.subarray(0, 34), sealed]);
    expect(reasonOf(verifyRecord(BEACON, unknownField, context()))).toBe("malformed-envelope");
    expect(reasonOf(verifyRecord(BEACON, repeated, context()))).toBe("malformed-envelope");
  });

  test.each([
    ["another node's place", { node: "other" }, "wrong-node"],
    ["another datacenter", { datacenter: "dc2" }, "wrong-node"],
    ["10.001 s before it was issued", { nowMs: NOW_MS - 10_001 }, "issued-in-future"],
    ["10 s before it was issued", { nowMs: NOW_MS - 10_000 }, "opened"],
    ["at the end of its validity", { nowMs: NOW_MS + 300_000 }, "opened"],
    ["a millisecond after", { nowMs: NOW_MS + 300_001 }, "expired"],
  ])("checks node, datacenter and age (%s): %j gives %s", (_, at, expected) => {
    expect(reasonOf(verifyRecord(BEACON, signRecord(BEACON, beacon(), me), context(at)))).toBe(expected);
  });

  test("rejects oversized input before parsing it", () => {
    expect(reasonOf(verifyRecord(BEACON, new Uint8Array(351), context()))).toBe("oversized");
    expect(reasonOf(verifyRecord(BEACON, new Uint8Array(350), context()))).toBe("malformed-envelope");
  });
});

describe("verifyStatement", () => {
  test("rejects a correctly signed payload with an invalid field, and names the field", () => {
    const withoutChecks = { ...BEACON, encode: () => ibrl.v1.Beacon.encode({ node: "a b" }).finish() };
    expect(verifyStatement(BEACON, signRecord(withoutChecks, beacon(), me))).toEqual({
      ok: false,
      reason: "malformed-payload",
      detail: expect.stringMatching(/^node: "a b" does not match/) as string,
    });
  });
});

describe("verifyStatementInPool", () => {
  test("gives the result of verifyStatement, and rejects a record in which any one byte is changed", async () => {
    const sealed = signRecord(BEACON, beacon(), me);
    const changed = [...sealed.keys()].map((at) => sealed.map((byte, i) => (i === at ? byte ^ 1 : byte)));
    const all = [sealed, ...changed];
    const results = await Promise.all(all.map((bytes) => verifyStatementInPool(BEACON, bytes)));
    expect(results).toEqual(all.map((bytes) => verifyStatement(BEACON, bytes)));
    expect(results.map(({ ok }) => ok)).toEqual([true, ...changed.map(() => false)]);
  });
});

describe("readUnverifiedKey", () => {
  test("returns the key only if the envelope is within the size limit", () => {
    const sealed = signRecord(BEACON, beacon(), me);
    expect(Buffer.from(readUnverifiedKey({ ...BEACON, maxBytes: sealed.length }, sealed) ?? []).toString("hex")).toBe(
      keyHex(1),
    );
    expect(readUnverifiedKey({ ...BEACON, maxBytes: sealed.length - 1 }, sealed)).toBeNull();
  });
});

describe("RecordSizeError", () => {
  test("gives no advice for a record whose size the operator cannot change", () => {
    expect(new RecordSizeError(900, { ...ROTATION, maxBytes: 512 }).message).toBe(
      "the record ibrl/v1/key-rotation is too large: 900 bytes, limit 512",
    );
  });
});
