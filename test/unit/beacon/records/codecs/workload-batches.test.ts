/** Tests workload batches: their encoding, their KV documents, and that only signed content is accepted. */
import { RecordError } from "../../../../../src/base/fields.js";
import {
  batchDocuments,
  workloadBatchKey,
  stateDocument,
  stateKey,
  attachWorkloadBatches,
} from "../../../../../src/beacon/records/consul-documents.js";
import { verifyRecord, signRecord, STATE } from "../../../../../src/beacon/records/envelope.js";
import type { NodeState, Workload } from "../../../../../src/beacon/records/record.js";
import { decodeState, encodeState } from "../../../../../src/beacon/records/codecs/state-codec.js";
import { batchHash, encodeBatches } from "../../../../../src/beacon/records/codecs/workload-codec.js";
import { ibrl } from "../../../../../src/proto/messages.js";
import { systemClock } from "../../../../../src/runtime/clock.js";
import { RecordSigner } from "../../../../../src/sidecar/publish/record-signer.js";
import { StateStore } from "../../../../../src/sidecar/watch/records/state-store.js";
import { listing } from "../../../../harness/kv-store.js";
import { context, identity, NOW_MS, placedWorkloads, state, verifiedState } from "../../../../harness/records.js";
import { manualClock } from "../../../../harness/manual-clock.js";

const wire = ibrl.v1;
const NODE = state().node;
const hex = (bytes: Uint8Array) => Buffer.from(bytes).toString("hex");

/** Returns a signed state that refers to these batches, whatever they contain. */
function stateWithBatches(batches: readonly Uint8Array[], count: number) {
  const { workloads: _, ...record } = state();
  const opened = verifyRecord(
    STATE,
    signRecord(STATE, { ...record, batches: { count, hashes: batches.map(batchHash) } }, identity(1)),
    context(),
  );
  if (!opened.ok) throw new Error(opened.detail);
  return opened.verified;
}
const batchOf = (...workloads: Workload[]) =>
  wire.WorkloadBatch.encode({ workloads: workloads.map(({ id, job }) => ({ id, job })) }).finish();

describe("state codec: workload batches", () => {
  test.each([
    [0, 0],
    [1, 0],
    [10, 0],
    [11, 2],
    [20, 2],
    [23, 3],
    [1_000, 100],
  ])("stores %i workloads in %i batches, and round-trips them with their proofs", (count, batches) => {
    const workloads = placedWorkloads(count);
    const { record, sealed } = verifiedState({ workloads });
    expect(record.workloads).toEqual(workloads);
    expect(record.batches?.hashes.length ?? 0).toBe(batches);
    expect(record.batches?.bytes?.map(batchHash) ?? []).toEqual(record.batches?.hashes ?? []);
    const payload = wire.NodeState.decode(wire.Envelope.decode(sealed).payload);
    expect(payload.workloads).toHaveLength(batches === 0 ? count : 0);
    expect([payload.workload_count, payload.batched_workloads]).toEqual(batches === 0 ? [count, null] : [null, count]);
  });

  test("needs only the batch hashes in a state with 1,000 workloads", () => {
    expect(verifiedState({ workloads: placedWorkloads(1_000) }).sealed.length).toBeLessThan(
      verifiedState({ workloads: placedWorkloads(10) }).sealed.length + 100 * 34,
    );
  });

  test("decodes a state without its batches as having unknown workloads, and encodes it unchanged", () => {
    const whole = verifiedState({ workloads: placedWorkloads(23) });
    const alone = decodeState(wire.Envelope.decode(whole.sealed).payload);
    expect(alone).not.toHaveProperty("workloads");
    expect(alone.batches).toEqual({ count: 23, hashes: whole.record.batches?.hashes });
    expect(hex(encodeState(alone))).toBe(hex(encodeState(whole.record)));
  });

  test.each<[string, ibrl.v1.NodeState.$Properties]>([
    ["batched_workloads", { batched_workloads: 10, workload_batches: [Buffer.alloc(32)] }],
    ["batched_workloads", { workload_batches: [Buffer.alloc(32)] }],
    [
      "batched_workloads",
      { batched_workloads: 10_001, workload_batches: Array.from({ length: 1_001 }, (_, i) => Buffer.alloc(32, i)) },
    ],
    ["workload_batches", { batched_workloads: 11 }],
    ["workload_batches", { batched_workloads: 11, workload_batches: [Buffer.alloc(32)] }],
    ["workload_batches", { batched_workloads: 20, workload_batches: [1, 2, 3].map((i) => Buffer.alloc(32, i)) }],
    ["workload_batches", { batched_workloads: 11, workload_batches: [Buffer.alloc(32), Buffer.alloc(31)] }],
    ["workload_batches", { batched_workloads: 11, workload_batches: [Buffer.alloc(32), Buffer.alloc(32)] }],
    [
      "workload_batches",
      { batched_workloads: 11, workload_batches: [1, 2].map((i) => Buffer.alloc(32, i)), workload_count: 0 },
    ],
  ])("rejects an invalid %s and names the field: %j", (field, fields) => {
    const payload = wire.NodeState.encode(
      Object.assign(wire.NodeState.decode(encodeState(state())), { workload_count: null, ...fields }),
    ).finish();
    expect(() => decodeState(payload)).toThrow(RecordError);
    expect(() => decodeState(payload)).toThrow(`${field}: `);
  });

  test("lets RecordSigner sign 600 workloads with a proof each", () => {
    const workloads = placedWorkloads(600);
    const proofs = new Map(workloads.map(({ id, proof }) => [id, proof]));
    const clock = manualClock(NOW_MS);
    const signer = new RecordSigner(
      { identity: identity(1), epoch: { next: () => ({ epoch: 1, sequence: 1 }) } } as never,
      clock,
      1,
      (id) => proofs.get(id),
    );
    const { state: sealed } = signer.sign(
      { node: NODE, nodeId: "n", datacenter: "dc1", address: "192.0.2.17" },
      { capabilities: [], workloads: workloads.map(({ proof: _proof, ...bare }) => bare) },
      300_000,
    );
    expect(sealed.record.workloads).toEqual(workloads);
    expect(batchDocuments(sealed).size).toBe(60);
  });

  test("refuses to encode unsorted or duplicate workloads, or control characters", () => {
    const [first, second, ...others] = placedWorkloads(12) as [Workload, Workload, ...Workload[]];
    for (const workloads of [
      [second, first, ...others],
      [first, first, ...others],
    ])
      expect(() => encodeState(state({ workloads }))).toThrow(/sorted by ID/);
    expect(() => encodeState(state({ workloads: [first, { ...second, job: "a\u001b[2J" }, ...others] }))).toThrow(
      /workloads\.job/,
    );
  });
});

describe("attachWorkloadBatches", () => {
  const whole = verifiedState({ workloads: placedWorkloads(23) });
  const bytes = whole.record.batches?.bytes ?? [];
  const alone = stateWithBatches(bytes, 23);
  const [first, second, third] = bytes as [Uint8Array, Uint8Array, Uint8Array];
  const flipped = (at: number) => first.with(at, (first[at] ?? 0) ^ 1);

  test("adds the workloads of the signed batches to the state", () => {
    expect(attachWorkloadBatches(alone, bytes)).toMatchObject({
      ok: true,
      verified: { hash: alone.hash, record: { workloads: whole.record.workloads, batches: { bytes } } },
    });
  });

  test("rejects a batch with any changed byte", () => {
    for (let at = 0; at < first.length; at += 1)
      expect(attachWorkloadBatches(alone, [flipped(at), second, third])).toMatchObject({
        ok: false,
        reason: "incomplete",
      });
  });

  test.each<[string, string, readonly Uint8Array[]]>([
    ["one fewer", "incomplete", [first, second]],
    ["none", "incomplete", []],
    ["one more", "incomplete", [first, second, third, third]],
    ["in another order", "incomplete", [second, first, third]],
    ["one twice", "incomplete", [first, second, second]],
    [
      "another node's or an older one",
      "incomplete",
      [first, second, ...encodeBatches(placedWorkloads(23, 1)).slice(2)],
    ],
    ["one that is too large to be honest", "oversized", [first, new Uint8Array(128 * 1024 + 1), third]],
  ])("rejects wrong batches (%s) as %s", (_, reason, received) => {
    expect(attachWorkloadBatches(alone, received)).toMatchObject({ ok: false, reason });
  });

  test("rejects batches for a state that contains its workloads itself", () => {
    expect(attachWorkloadBatches(verifiedState({ workloads: placedWorkloads(10) }), [first])).toMatchObject({
      ok: false,
      reason: "readable-mismatch",
    });
  });

  const w = placedWorkloads(23);
  test.each<[string, number, Uint8Array[]]>([
    ["that are no messages", 11, [Uint8Array.of(0xff), batchOf(...w.slice(10, 11))]],
    ["of which the first is not full", 11, [batchOf(...w.slice(0, 9)), batchOf(...w.slice(9, 11))]],
    ["of which the last has more than its share", 11, [batchOf(...w.slice(0, 10)), batchOf(...w.slice(10, 12))]],
    ["with a workload in two of them", 11, [batchOf(...w.slice(0, 10)), batchOf(...w.slice(0, 1))]],
    ["out of order across two of them", 20, [batchOf(...w.slice(10, 20)), batchOf(...w.slice(0, 10))]],
    [
      "with text that would rewrite a terminal",
      11,
      [batchOf(...w.slice(0, 10)), batchOf({ ...(w[10] as Workload), job: "\u001b[2J" })],
    ],
  ])("rejects correctly signed batches %s as malformed-payload", (_, count, batches) => {
    expect(attachWorkloadBatches(stateWithBatches(batches, count), batches)).toMatchObject({
      ok: false,
      reason: "malformed-payload",
    });
  });
});

describe("StateStore: workload batches in KV", () => {
  const whole = verifiedState({ workloads: placedWorkloads(23) });
  const keys = (whole.record.batches?.hashes ?? []).map((hash) => workloadBatchKey(NODE, hash));

  /** Returns a StateStore over a fake KV store that the test can change. */
  function reader() {
    const values = new Map<string, string | Uint8Array>([
      [stateKey(NODE), stateDocument(whole)],
      ...batchDocuments(whole),
    ]);
    const oversized: string[] = [];
    const clock = { wallMs: NOW_MS };
    const rejected: string[] = [];
    const consul = listing(
      () => [...values].map(([key, value]) => ({ key, value: Buffer.from(value), modifyIndex: "1" })),
      oversized,
    );
    const states = new StateStore(
      consul,
      { ...systemClock, nowMs: () => clock.wallMs },
      { onRejected: (node, { reason }) => rejected.push(`${node} ${reason}`) },
    );
    return { values, oversized, clock, rejected, read: () => states.read("dc1").then(() => states.get(NODE)) };
  }
  const accepted = (workloads: readonly Workload[] = whole.record.workloads ?? []) =>
    expect.objectContaining({
      ok: true,
      verified: expect.objectContaining({ record: expect.objectContaining({ workloads }) as NodeState }) as object,
    }) as unknown;
  const text = (value: string | Uint8Array | undefined) => Buffer.from(value ?? "").toString();

  test("stores each batch as a small readable document under the start of its hash", () => {
    const documents = [...batchDocuments(whole)].map(
      ([key, value]) =>
        [key, JSON.parse(value) as { v: number; workloads: Record<string, unknown>[]; bytes: string }] as const,
    );
    expect(documents.map(([key]) => key)).toEqual(keys);
    expect(documents.map(([, { workloads }]) => workloads.length)).toEqual([10, 10, 3]);
    expect(documents[2]?.[1].workloads[0]).toMatchObject({
      id: placedWorkloads(21)[20]?.id,
      job: placedWorkloads(21)[20]?.job,
      status: "running",
    });
    expect(documents[2]?.[1].workloads[0]).not.toHaveProperty("proof");
    for (const [i, [, { bytes }]] of documents.entries())
      expect(batchHash(Buffer.from(bytes, "base64"))).toBe(whole.record.batches?.hashes[i]);
    for (const value of batchDocuments(whole).values()) expect(value.length).toBeLessThan(16 * 1024);
  });

  test("has neither a readable copy nor a count of batched workloads in the state's document", () => {
    const { state: readable } = JSON.parse(stateDocument(whole)) as { state: Record<string, unknown> };
    expect(Object.keys(readable)).toEqual([
      "node",
      "datacenter",
      "nodeId",
      "address",
      "beaconId",
      "epoch",
      "sequence",
      "issuedAt",
      "validitySeconds",
      "workloads",
      "links",
    ]);
    expect(readable["workloads"]).toBeNull();
    const payload = wire.NodeState.decode(wire.Envelope.decode(whole.sealed).payload);
    expect([payload.workload_count, payload.workloads]).toEqual([null, []]);
  });

  test("joins a state with its batches and ignores orphaned ones", async () => {
    const { values, rejected, read } = reader();
    values.set(workloadBatchKey(NODE, "0".repeat(64)), "an orphan");
    expect(await read()).toEqual(accepted());
    expect(rejected).toEqual([]);
  });

  test.each<[string, string, (at: ReturnType<typeof reader>) => unknown]>([
    ["a batch that is not there", "incomplete", ({ values }) => values.delete(keys[1] ?? "")],
    ["no batch there", "incomplete", ({ values }) => keys.forEach((key) => values.delete(key))],
    [
      "a batch of which a byte was changed",
      "incomplete",
      ({ values }) =>
        values.set(keys[0] ?? "", text(values.get(keys[0] ?? "")).replace(/"bytes": ".{8}/, '"bytes": "AAAAAAAA')),
    ],
    [
      "another batch under its name",
      "incomplete",
      ({ values }) => values.set(keys[0] ?? "", values.get(keys[1] ?? "") ?? ""),
    ],
    ["a batch that is no document", "incomplete", ({ values }) => values.set(keys[2] ?? "", Uint8Array.of(0, 1, 2))],
    [
      "a batch in a document of another version",
      "incomplete",
      ({ values }) => values.set(keys[2] ?? "", text(values.get(keys[2] ?? "")).replace('"v": 1', '"v": 2')),
    ],
    [
      "a readable copy that was edited",
      "readable-mismatch",
      ({ values }) => values.set(keys[1] ?? "", text(values.get(keys[1] ?? "")).replace('"running"', '"failed"')),
    ],
    [
      "a readable workload fewer",
      "readable-mismatch",
      ({ values }) =>
        values.set(
          keys[2] ?? "",
          JSON.stringify({ ...(JSON.parse(text(values.get(keys[2] ?? ""))) as object), workloads: [] }),
        ),
    ],
    [
      "a batch that is larger than any honest one",
      "oversized",
      ({ values }) => values.set(keys[0] ?? "", JSON.stringify({ v: 1, workloads: [], bytes: "A".repeat(200_000) })),
    ],
    ["a value that is larger than Consul takes", "oversized", ({ oversized }) => oversized.push(keys[0] ?? "")],
  ])("rejects the state for %s as %s, reports that once, and accepts it after a repair", async (_, reason, change) => {
    const at = reader();
    expect(await at.read()).toEqual(accepted());
    const before = new Map(at.values);
    change(at);
    for (let times = 0; times < 2; times += 1) expect(await at.read()).toMatchObject({ ok: false, reason });
    expect(at.rejected).toEqual([`${NODE} ${reason}`]);
    at.oversized.length = 0;
    for (const [key, value] of before) at.values.set(key, value);
    expect(await at.read()).toEqual(accepted());
    expect(at.rejected).toHaveLength(1);
  });

  test("reports a state from the future once, and accepts it when its time has come", async () => {
    const at = reader();
    at.clock.wallMs = NOW_MS - 60_000;
    for (let times = 0; times < 3; times += 1)
      expect(await at.read()).toMatchObject({ ok: false, reason: "issued-in-future" });
    at.clock.wallMs = NOW_MS;
    expect(await at.read()).toEqual(accepted());
    expect(at.rejected).toEqual([`${NODE} issued-in-future`]);
  });

  test("does not fall back to an older state while a newer one lacks its batches", async () => {
    const { values, read } = reader();
    const newer = verifiedState({ sequence: whole.record.sequence + 1, workloads: placedWorkloads(11) });
    values.set(stateKey(NODE), stateDocument(newer));
    expect(await read()).toMatchObject({ reason: "incomplete" });
    values.set(stateKey(NODE), stateDocument(whole));
    expect(await read()).toMatchObject({ reason: "superseded" });
    values.set(stateKey(NODE), stateDocument(newer));
    for (const [key, value] of batchDocuments(newer)) values.set(key, value);
    expect(await read()).toEqual(accepted(newer.record.workloads));
  });
});
