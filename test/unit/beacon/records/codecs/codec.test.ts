import Long from "long";
import { decodeBeacon, encodeBeacon } from "../../../../../src/beacon/records/codecs/beacon-codec.js";
import { int, message, name, payload, RecordError } from "../../../../../src/base/fields.js";
import { decodeState, encodeState } from "../../../../../src/beacon/records/codecs/state-codec.js";
import { ibrl } from "../../../../../src/proto/messages.js";
import { ALLOW_LIST } from "../../../../../src/beacon/trust/allow-list.js";
import { BEACON, STATE } from "../../../../../src/beacon/records/envelope.js";
import { FEDERATION_ROOT } from "../../../../../src/features/federation/record.js";
import { PROOF_AGGREGATE } from "../../../../../src/beacon/proofs/proof-record.js";
import { ROTATION } from "../../../../../src/beacon/records/rotation.js";
import { USAGE } from "../../../../../src/beacon/proofs/usage-record.js";
import { beacon, NOW_MS, state, workload } from "../../../../harness/records.js";

type Fields = ibrl.v1.Beacon.$Properties;
const wire: Fields = {
  node: "a",
  datacenter: "dc1",
  epoch: 1,
  sequence: 2,
  issued_at_ms: 3,
  validity_s: 300,
  capability_bits: 0,
};
const decode = (fields: Fields) => decodeBeacon(ibrl.v1.Beacon.encode({ ...wire, ...fields }).finish());

describe("beacon and state codecs", () => {
  test("decode a missing measurement as absent, not as 0", () => {
    expect(decode({})).toEqual({
      node: "a",
      datacenter: "dc1",
      epoch: 1,
      sequence: 2,
      issuedAtMs: 3,
      validityMs: 300_000,
      capabilities: [],
    });
  });

  test("round-trip the default-price flag together with the price", () => {
    const priced = beacon({ priceMicroUsdPerGb: 10_000, isDefaultPrice: true });
    expect(decodeBeacon(encodeBeacon(priced))).toEqual(priced);
    // Release 0.1 does not send the flag.
    expect(decode({ price_microusd_per_gb: 10_000 })).not.toHaveProperty("isDefaultPrice");
  });

  test("round-trip the sidecar's version, and reject a long or unsafe one", () => {
    for (const version of ["0.2.0", "1.0.0-rc.1+3f2a9c1"])
      expect(decodeState(encodeState(state({ version })))).toEqual(state({ version }));
    expect(decodeState(encodeState(state()))).not.toHaveProperty("version"); // Release 0.1 does not send a version.
    for (const version of ["", "1.0 beta", "\u001b[2J", "9".repeat(65)])
      expect(() => encodeState(state({ version }))).toThrow(RecordError);
  });

  test("round-trip counters, slow ports and busy periods, and reject an unsafe name of an interface", () => {
    const cause = { counter: "crc", device: "eth0.12", count: 2 ** 40, sinceMs: NOW_MS - 9_000, untilMs: NOW_MS };
    const withCauses = state({
      counters: { read: ["crc", "of-a-later-release"], causes: [cause] },
      slowPorts: [{ device: "eth1", mbit: 100, formerMbit: 1_000, isHalfDuplex: true }],
      shortage: { resource: "ports", sinceMs: NOW_MS },
      busyPeriods: [{ sinceMs: NOW_MS, kbit: 95_000, isSending: false }],
    });
    expect(decodeState(encodeState(withCauses))).toEqual(withCauses);
    const causes = [{ ...cause, device: "eth0; reboot" }];
    expect(() => encodeState(state({ counters: { read: [], causes } }))).toThrow(RecordError);
  });

  test("decode a measured 0 as 0", () => {
    expect(
      decode({
        latency_us: 0,
        latency_source: 1,
        jitter_us: 0,
        loss_ppm: 0,
        queue_depth: 0,
        price_microusd_per_gb: 0,
        declared_reputation_ppm: 0,
      }),
    ).toMatchObject({
      latency: { us: 0, source: "measured" },
      jitterUs: 0,
      lossRatio: 0,
      queueDepth: 0,
      priceMicroUsdPerGb: 0,
      declaredReputation: 0,
    });
  });

  test.each<[string, Fields]>([
    ["node", { node: "" }],
    ["node", { node: "a/../b" }],
    ["node", { node: "-a" }],
    ["node", { node: "n".repeat(129) }],
    ["datacenter", { datacenter: "dc\n1" }],
    ["epoch", { epoch: 0 }],
    ["epoch", { epoch: Long.fromString("9007199254740993", true) }],
    ["sequence", { sequence: Long.MAX_UNSIGNED_VALUE }],
    ["validity_s", { validity_s: 0 }],
    ["validity_s", { validity_s: 86_401 }],
    ["latency_us", { latency_us: 3_600_000_001, latency_source: 1 }],
    ["latency_source", { latency_us: 5 }],
    ["latency_us", { latency_source: 1 }],
    ["latency_source", { latency_us: 5, latency_source: 3 as never }],
    ["loss_ppm", { loss_ppm: 1_000_001 }],
    ["declared_reputation_ppm", { declared_reputation_ppm: 1_000_001 }],
    ["price_microusd_per_gb", { price_microusd_per_gb: 1e12 + 1 }],
    ["capability_names", { capability_names: ["UPPER"] }],
    ["capability_names", { capability_names: ["a b"] }],
    ["capability_names", { capability_names: Array.from({ length: 65 }, (_, i) => `c${String(i)}`) }],
  ])("reject an invalid %s and name the field: %j", (field, fields) => {
    expect(() => decode(fields)).toThrow(RecordError);
    expect(() => decode(fields)).toThrow(`${field}: `);
  });

  test.each([
    ["reputation 50", { declaredReputation: 50 }],
    ["reputation NaN", { declaredReputation: Number.NaN }],
    ["loss below zero", { lossRatio: -0.1 }],
    ["latency NaN", { latency: { us: Number.NaN, source: "measured" as const } }],
    ["infinite price", { priceMicroUsdPerGb: Number.POSITIVE_INFINITY }],
    ["half a queue", { queueDepth: 1.5 }],
  ])("refuse to encode an invalid value: %s", (_, overrides) => {
    expect(() => encodeBeacon(beacon(overrides))).toThrow(RecordError);
  });

  test("throw for a field that is missing in the proto file instead of dropping it", () => {
    const { encode } = payload(() => ibrl.v1.Beacon, message({ node: name, openFiles: int() }));
    expect(() => encode({ node: "a", openFiles: 1 })).toThrow("open_files: is missing in proto/ibrl.proto");
  });

  test("reject a time that Date cannot format, in every type of record", () => {
    const far = 8_640_000_000_000_001;
    expect(() => new Date(far).toISOString()).toThrow(RangeError);
    const key = "ab".repeat(32);
    const place = { node: "a", datacenter: "dc1", epoch: 2, issuedAtMs: NOW_MS };
    const usage = { ...place, periodStartMs: 0, periodMs: 1_000, part: 0, untilMs: 0, rows: [], seen: [] };
    const farPeriod = Math.ceil(far / 1_000) * 1_000;
    const links = [
      {
        peerKey: key,
        peer: "b",
        startMs: far,
        endMs: far,
        sent: 0,
        received: 0,
        duplicates: 0,
        reordered: 0,
        longestBurst: 0,
      },
    ];
    const signing: (() => unknown)[] = [
      () => BEACON.encode(beacon({ issuedAtMs: far })),
      () => STATE.encode(state({ workloads: [{ ...workload(1), createdAtMs: far }] })),
      () => STATE.encode(state({ links })),
      () => USAGE.encode({ ...usage, issuedAtMs: far }),
      () => USAGE.encode({ ...usage, periodStartMs: farPeriod, untilMs: farPeriod }),
      () => ALLOW_LIST.encode({ datacenter: "dc1", serial: 1, issuedAtMs: far, nodes: [] }),
      () => ALLOW_LIST.encode({ datacenter: "dc1", serial: 1, issuedAtMs: NOW_MS, expiresAtMs: far, nodes: [] }),
      () => ROTATION.encode({ ...place, oldKey: key, newKey: "cd".repeat(32), issuedAtMs: far }),
      () => PROOF_AGGREGATE.encode({ ...place, issuedAtMs: far, count: 1, root: key }),
      () => FEDERATION_ROOT.decode(FEDERATION_ROOT.encode({ issuedAtMs: far, count: 1, root: Buffer.alloc(32) })),
    ];
    for (const sign of signing) expect(sign).toThrow(/_ms: 864\d+ is not an integer from 0 to 253402300799999/);
  });

  test("round-trip the Nomad client's ID, and leave it absent if there is none", () => {
    const nomadNodeId = "0a1b2c3d-0000-4000-8000-000000000001";
    expect(decodeState(encodeState(state({ nomadNodeId }))).nomadNodeId).toBe(nomadNodeId);
    expect(decodeState(encodeState(state()))).not.toHaveProperty("nomadNodeId");
  });

  test("throw for truncated, nested and invalid UTF-8 payloads", () => {
    const payload = encodeBeacon(beacon());
    for (let length = 0; length < payload.length; length++) {
      // A payload that is cut at the end of a field is a valid shorter message, as long as its header is complete.
      let record: unknown;
      try {
        record = decodeBeacon(payload.subarray(0, length));
      } catch {
        continue;
      }
      expect(record).toMatchObject({ node: beacon().node, epoch: 12, sequence: 4_321 });
    }
    expect(() => decodeBeacon(Buffer.from([0x0a, 0x02, 0xff, 0xfe]))).toThrow();
    expect(() => decodeBeacon(Buffer.from([0x0b, 0x0b, 0x0b]))).toThrow();
  });

  test("use the last value of a field that occurs twice", () => {
    const twice = Buffer.concat([encodeBeacon(beacon({ queueDepth: 1 })), Buffer.from([0x58, 0x07])]);
    expect(decodeBeacon(twice).queueDepth).toBe(7);
  });

  test("distinguish unknown workloads from an empty list", () => {
    const none = state({ workloads: [] });
    const { workloads: _, ...unknown } = state();
    expect(decodeState(encodeState(none)).workloads).toEqual([]);
    expect(decodeState(encodeState(unknown)).workloads).toBeUndefined();
    expect(decodeState(encodeState(state({ workloads: [workload(1)] }))).workloads).toEqual([workload(1)]);
  });

  test("reject text with control characters or of excessive length", () => {
    expect(() => encodeState(state({ workloads: [{ ...workload(1), job: "a\u001b[2J" }] }))).toThrow(/workloads\.job/);
    expect(() => encodeState(state({ address: "x".repeat(1_025) }))).toThrow(/address/);
  });

  test("reject a workload count that differs from the number of workloads", () => {
    const bytes = ibrl.v1.NodeState.encode({
      ...wire,
      node_id: "i",
      address: "a",
      workload_count: 2,
      workloads: [{ id: "1" }],
    }).finish();
    expect(() => decodeState(bytes)).toThrow(/workload_count/);
  });
});
