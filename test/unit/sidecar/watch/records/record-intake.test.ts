import { serviceMeta, stateDocument, stateKey } from "../../../../../src/beacon/records/consul-documents.js";
import { BEACON, signRecord } from "../../../../../src/beacon/records/envelope.js";
import { Registry } from "../../../../../src/beacon/trust/registry.js";
import { ingestInstances } from "../../../../../src/sidecar/watch/catalog.js";
import { ibrl } from "../../../../../src/proto/messages.js";
import type { KvEntry } from "../../../../../src/agents/consul/api.js";
import { RecordIntake, type RecordOrigin } from "../../../../../src/sidecar/watch/records/record-intake.js";
import { StateStore } from "../../../../../src/sidecar/watch/records/state-store.js";
import { listing } from "../../../../harness/kv-store.js";
import {
  beacon,
  firstUsePins,
  identity,
  NOW_MS,
  state,
  trustedNodes,
  verifiedBeacon,
  verifiedState,
} from "../../../../harness/records.js";
import { serviceInstance } from "../../../../harness/consul-reads.js";
import { proofReference } from "../../../../harness/workload-parts.js";
import { manualClock } from "../../../../harness/manual-clock.js";

function reader() {
  const counts: Record<string, number> = {};
  const count = (label: string) => (counts[label] = (counts[label] ?? 0) + 1);
  const clock = manualClock(NOW_MS);
  const registry = new Registry(firstUsePins());
  registry.sidecars = new Map([[beacon().node, undefined]]);
  const intake = new RecordIntake(registry, clock, {
    accepted: (carrier, _node, change) => count(`${carrier} ${change}`),
    rejected: (carrier, _node, { reason }) => count(`${carrier} ${reason}`),
  });
  return { clock, registry, intake, counts };
}

const meta: RecordOrigin = { carrier: "meta", datacenter: "dc1", node: beacon().node };
const event: RecordOrigin = { carrier: "event", datacenter: "dc1" };

describe("RecordIntake", () => {
  test("verifies the same bytes once per origin", () => {
    const { intake, counts } = reader();
    const sealed = signRecord(BEACON, beacon(), identity(1));
    expect(intake.accept(sealed, meta)).toMatchObject({ ok: true, change: "new" });
    expect(intake.accept(sealed, meta)).toBeUndefined();
    expect(intake.accept(sealed, event)).toMatchObject({ ok: true, change: "duplicate" });
    expect(intake.accept(sealed, { ...meta, node: "another" })).toMatchObject({ ok: false, reason: "wrong-node" });
    expect(counts).toEqual({ "meta new": 1, "meta wrong-node": 1 });
  });

  test("rejects a replayed beacon, and counts it once per carrier", () => {
    const { intake, counts } = reader();
    const old = signRecord(BEACON, beacon({ sequence: 1 }), identity(1));
    intake.accept(signRecord(BEACON, beacon({ sequence: 2 }), identity(1)), event);
    for (let again = 0; again < 3; again++) {
      expect(intake.accept(old, meta)).toMatchObject({ reason: "superseded" });
      expect(intake.accept(old, event)).toMatchObject({ reason: "superseded" });
    }
    expect(counts).toMatchObject({ "meta superseded": 1, "event superseded": 1 });
  });

  test("accepts a superseded beacon after the registry has forgotten the newer one", () => {
    const { intake, registry } = reader();
    const { node } = beacon();
    const catalog = signRecord(BEACON, beacon({ sequence: 1 }), identity(1));
    intake.accept(signRecord(BEACON, beacon({ sequence: 2 }), identity(1)), event);
    expect(intake.accept(catalog, meta)).toMatchObject({ reason: "superseded" });
    registry.dropRemoteEntries();
    registry.sidecars = new Map([[node, undefined]]);
    expect(intake.accept(catalog, meta)).toMatchObject({ ok: true, change: "new" });
    expect(trustedNodes(registry, 0)).toEqual([node]);
  });

  test("keeps the catalog's cached results during a flood of events with invented keys", () => {
    const { intake } = reader();
    const sealed = signRecord(BEACON, beacon(), identity(1));
    intake.accept(sealed, meta);
    for (let i = 0; i < 20_001; i++) {
      const [public_key, payload, signature] = [Buffer.from(String(i)), Buffer.alloc(4), Buffer.alloc(64)];
      const invented = ibrl.v1.Envelope.encode({ public_key, payload_type: 1, payload, signature }).finish();
      expect(intake.accept(invented, event)?.ok).toBe(false);
    }
    expect(intake.accept(sealed, meta)).toBeUndefined(); // The earlier result is still cached.
  });

  test("verifies a beacon from the future again once the clock has caught up", () => {
    const { intake, clock } = reader();
    const early = signRecord(BEACON, beacon({ issuedAtMs: NOW_MS + 60_000 }), identity(1));
    expect(intake.accept(early, event)).toMatchObject({ reason: "issued-in-future" });
    clock.ms += 60_000;
    expect(intake.accept(early, event)).toMatchObject({ ok: true });
  });

  test("verifies a beacon again after the registry forgot it, because it may have expired", () => {
    const { intake, registry, clock } = reader();
    const sealed = signRecord(BEACON, beacon(), identity(1));
    const forget = () => {
      const { sidecars = new Map() } = registry;
      registry.sidecars = new Map();
      registry.sweep(Number.POSITIVE_INFINITY);
      registry.sidecars = sidecars;
    };
    intake.accept(sealed, meta);
    forget();
    intake.accept(sealed, meta);
    expect(trustedNodes(registry, 0)).toEqual([beacon().node]);
    forget();
    clock.ms += beacon().validityMs + 1;
    expect(intake.accept(sealed, meta)).toMatchObject({ reason: "expired" });
    expect(registry.trustOf(beacon().node, 0)).toMatchObject({ trust: "expired" });
  });

  test("rejects readable metadata that differs from the signed beacon", () => {
    const verified = verifiedBeacon();
    const honest = serviceMeta(verified);
    const tampered: Record<string, string>[] = [
      { ...honest, "ibrl-latency-us": "1" },
      { ...honest, "ibrl-class": "latency-1ms" },
      { ...honest, "ibrl-v": "2" },
      Object.fromEntries(Object.entries(honest).filter(([key]) => key !== "ibrl-price-microusd")),
    ];
    for (const changed of tampered) {
      expect(reader().intake.accept(verified.sealed, { ...meta, meta: changed })).toMatchObject({
        reason: "readable-mismatch",
      });
    }
    expect(
      reader().intake.accept(verified.sealed, {
        ...meta,
        meta: { ...honest, team: "others may add keys", "ibrl-bonus": "and later releases" },
      }),
    ).toMatchObject({ ok: true });
  });

  test("rejects a metadata key for a value that the beacon does not have", () => {
    const { latency: _, ...rest } = beacon();
    const verified = verifiedBeacon({ ...rest, latency: undefined } as never);
    expect(serviceMeta(verified)).not.toHaveProperty("ibrl-latency-us");
    const claimed = { ...serviceMeta(verified), "ibrl-latency-us": "0" };
    expect(reader().intake.accept(verified.sealed, { ...meta, meta: claimed })).toMatchObject({
      reason: "readable-mismatch",
    });
  });

  test("rejects a beacon with any single byte flipped, from the catalog or an event", async () => {
    const verified = verifiedBeacon();
    const { intake, registry } = reader();
    for (let at = 0; at < verified.sealed.length; at++) {
      const flipped = Uint8Array.from(verified.sealed);
      flipped[at] = (flipped[at] ?? 0) ^ 0x55;
      const carried = { ...serviceMeta(verified), "ibrl-beacon": Buffer.from(flipped).toString("base64") };
      const instance = serviceInstance(verified.record.node, { meta: carried });
      await ingestInstances([instance], "dc1", registry, intake, NOW_MS);
      expect(intake.accept(flipped, event)?.ok).toBe(false);
    }
    expect([...registry.entries()].length).toBe(0);
  });

  test("accepts the other instances if one is foreign or malformed", async () => {
    const { intake, registry } = reader();
    const verified = verifiedBeacon({ node: "good" }, identity(3));
    await ingestInstances(
      [
        serviceInstance("empty"),
        serviceInstance("foreign", { meta: { "ibrl-beacon": "x".repeat(512) } }),
        serviceInstance("good", { meta: serviceMeta(verified) }),
        serviceInstance("thief", { meta: serviceMeta(verified) }),
      ],
      "dc1",
      registry,
      intake,
      NOW_MS,
    );
    expect(trustedNodes(registry, 0)).toEqual(["good"]);
    expect(registry.sidecars?.has("good")).toBe(true);
    expect(registry.trustOf("thief", 0)).toMatchObject({
      trust: "unverified",
      detail: expect.stringMatching(/^wrong-node: /),
    });
  });
});

describe("StateStore", () => {
  const honest = verifiedState();
  const entry = (node: string, value: string | Uint8Array): KvEntry => ({
    key: stateKey(node),
    value: Buffer.from(value),
    modifyIndex: "1",
  });
  const read = async (entries: KvEntry[], oversized: string[] = []) => {
    const rejected: string[] = [];
    const states = new StateStore(
      listing(() => entries, oversized),
      manualClock(NOW_MS),
      { onRejected: (node, { reason }) => rejected.push(`${node} ${reason}`) },
    );
    await states.read("dc1");
    return { states, rejected };
  };

  test("accepts a valid state, but not under another node's key in KV", async () => {
    const document = stateDocument(honest);
    const { states, rejected } = await read([entry(honest.record.node, document), entry("other", document)]);
    expect(states.get(honest.record.node)).toMatchObject({ ok: true });
    expect(states.get("other")).toMatchObject({ ok: false, reason: "wrong-node" });
    expect(rejected).toEqual(["other wrong-node"]);
  });

  test("reports an older state in KV, and serves the newer one while that is valid", async () => {
    const [older, newer] = [verifiedState({ sequence: 7 }), verifiedState({ sequence: 8 })];
    let entries = [entry(newer.record.node, stateDocument(newer))];
    const clock = manualClock(NOW_MS);
    const rejected: string[] = [];
    const states = new StateStore(
      listing(() => entries),
      clock,
      { onRejected: (_, { reason }) => rejected.push(reason) },
    );
    const read = () => states.read("dc1").then(() => states.get(newer.record.node));
    expect(await read()).toMatchObject({ ok: true });
    entries = [entry(newer.record.node, stateDocument(older))];
    for (let times = 0; times < 2; times += 1)
      expect(await read()).toMatchObject({ ok: true, verified: { hash: newer.hash } });
    expect(rejected).toEqual(["superseded"]);
    clock.ms += newer.record.validityMs + 1;
    expect(await read()).toMatchObject({ ok: false });
  });

  test("verifies a state again after keepOnly has dropped its node", async () => {
    const kept = entry("kept", "no state");
    const gone = entry("gone", "no state either");
    const rejected: string[] = [];
    const states = new StateStore(
      listing(() => [kept, gone]),
      manualClock(NOW_MS),
      { onRejected: (node) => rejected.push(node) },
    );
    for (let times = 0; times < 2; times += 1) await states.read("dc1");
    expect(rejected).toEqual(["kept", "gone"]);
    states.keepOnly(new Set(["kept"]));
    await states.read("dc1");
    expect(rejected).toEqual(["kept", "gone", "gone"]);
  });

  test("rejects a state with any single byte flipped, without throwing", async () => {
    const document = Buffer.from(stateDocument(honest));
    for (let at = 0; at < document.length; at++) {
      const flipped = Buffer.from(document);
      flipped[at] = (flipped[at] ?? 0) ^ 0x04;
      const { states } = await read([entry(honest.record.node, flipped)]);
      const verdict = states.get(honest.record.node);
      // Whitespace between JSON tokens has no meaning. Any document that is still accepted must equal the signed state.
      if (verdict?.ok === true) expect(verdict.verified.hash).toBe(honest.hash);
    }
  });

  test("accepts a document that has machine-only fields only in its signed bytes", () => {
    const proof = proofReference();
    const workload = {
      id: "1",
      job: "j",
      namespace: "default",
      taskGroup: "g",
      status: "running",
      createdAtMs: NOW_MS,
    };
    const document = stateDocument(
      verifiedState({
        workloads: [{ ...workload, proof }],
        workOutcomes: [{ peerKey: "ab".repeat(32), ran: 1, failed: 0 }],
      }),
    );
    const { state: readable } = JSON.parse(document) as { state: { workloads: object[] } };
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
    expect(readable.workloads).toEqual([workload]);
  });

  test("rejects a state whose readable copy was edited", async () => {
    const edited = stateDocument(honest).replace("192.0.2.17", "192.0.2.18");
    expect((await read([entry(honest.record.node, edited)])).states.get(honest.record.node)).toMatchObject({
      reason: "readable-mismatch",
    });
  });

  test("skips foreign values, reports those stored as a node's state, and reads the rest", async () => {
    const huge = stateKey("huge");
    const { states } = await read(
      [
        entry("noise", "\u0000\u0001"),
        entry("huge", ""),
        entry(state().node, stateDocument(honest)),
        { key: "ibrl/v1/nodes/deep/er/state", value: Buffer.alloc(0), modifyIndex: "1" },
      ],
      [huge],
    );
    expect(states.get("noise")).toMatchObject({ reason: "malformed-envelope" });
    expect(states.get("huge")).toMatchObject({ reason: "oversized" });
    expect(states.get(state().node)).toMatchObject({ ok: true });
    expect([states.get("deep/er"), states.get("deep")]).toEqual([undefined, undefined]);
  });
});
