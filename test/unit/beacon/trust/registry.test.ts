import { type Pin, PinStore } from "../../../../src/beacon/trust/pins.js";
import { Registry } from "../../../../src/beacon/trust/registry.js";
import { reject } from "../../../../src/beacon/records/rejection.js";
import { type Contradiction } from "../../../../src/beacon/trust/evidence.js";
import {
  firstUsePins,
  identity,
  NOW_MS,
  trustedNodes,
  verifiedBeacon,
  verifiedState,
} from "../../../harness/records.js";

const a = identity(1);
const b = identity(2);
const hex = (key: Uint8Array) => Buffer.from(key).toString("hex");
const pinOf = (by: { publicKey: Uint8Array }, origin: Pin["origin"] = "cluster"): Pin => ({
  node: "n1",
  datacenter: "dc1",
  publicKey: hex(by.publicKey),
  origin,
});
/** Returns a beacon of the node n1, signed with the key `by`. */
const beaconWithSequence = (sequence: number, by = a, more = {}) =>
  verifiedBeacon({ node: "n1", sequence, ...more }, by);

describe("Registry: events for nodes that are not in the catalog", () => {
  test("rejects them without storing an entry or a pin", () => {
    const pins = firstUsePins();
    const registry = new Registry(pins);
    registry.sidecars = new Map([["n1", undefined]]);
    for (let i = 0; i < 100; i += 1) {
      expect(registry.admit(verifiedBeacon({ node: `invented-${String(i)}` }, a), "event", 0)).toMatchObject({
        ok: false,
        reason: "unknown-node",
      });
    }
    expect([[...registry.entries()].length, pins.all()]).toEqual([0, []]);
    expect(registry.admit(beaconWithSequence(1), "event", 0)).toMatchObject({ ok: true, change: "new" });
  });

  test("accepts them for a pinned node, because the catalog may be unreadable", () => {
    const registry = new Registry(new PinStore([pinOf(a)]));
    expect(registry.admit(beaconWithSequence(1), "event", 0)).toMatchObject({ ok: true, change: "new" });
  });
});

describe("Registry: advice on a key that is not the pinned one", () => {
  test("offers to pin the key of the service, but never that of an event", () => {
    const registry = new Registry(new PinStore([pinOf(a)]));
    const other = beaconWithSequence(1, b);
    const advice = `trust pin n1 ${hex(b.publicKey)}`;
    expect(registry.admit(other, "event", 0)).toMatchObject({
      reason: "pin-conflict",
      detail: "an event of n1 is ignored: its key is not the pinned one",
    });
    expect(registry.admit(other, "meta", 0)).toMatchObject({ detail: expect.stringContaining(advice) });
  });

  test("does not offer the key of an event that was accepted before the pin was replaced", () => {
    const pins = new PinStore([pinOf(a)]);
    const registry = new Registry(pins);
    registry.admit(beaconWithSequence(1), "event", 0);
    pins.replace([pinOf(b)]);
    expect(registry.trustOf("n1", 0)).toEqual({ trust: "pin-conflict", detail: expect.stringContaining("is ignored") });
  });
});

describe("Registry: order of records", () => {
  test("accepts a newer record, rejects an older one, and ignores a duplicate", () => {
    const registry = new Registry(firstUsePins());
    expect(registry.admit(beaconWithSequence(5), "meta", 0)).toMatchObject({ ok: true, change: "new" });
    expect(registry.admit(beaconWithSequence(6), "event", 1)).toMatchObject({ ok: true, change: "newer" });
    expect(registry.admit(beaconWithSequence(6), "meta", 2)).toMatchObject({ ok: true, change: "duplicate" });
    expect(registry.admit(beaconWithSequence(5), "meta", 3)).toMatchObject({ ok: false, reason: "superseded" });
    expect(registry.byNode("n1")?.verified.record.sequence).toBe(6);
  });

  test("prefers a higher epoch over any sequence and time of issue", () => {
    const registry = new Registry(firstUsePins());
    registry.admit(beaconWithSequence(900), "meta", 0);
    const restarted = beaconWithSequence(1, a, { epoch: 13, issuedAtMs: NOW_MS - 60_000 });
    expect(registry.admit(restarted, "meta", 1)).toMatchObject({ ok: true, change: "newer" });
    expect(registry.admit(beaconWithSequence(901), "meta", 2)).toMatchObject({ reason: "superseded" });
  });

  test("keeps the first of two records with one sequence, and distrusts the node until its next epoch", () => {
    const registry = new Registry(firstUsePins());
    const first = beaconWithSequence(5, a, { queueDepth: 1 });
    const second = beaconWithSequence(5, a, { queueDepth: 9 });
    registry.admit(first, "meta", 0);
    expect(registry.admit(second, "event", 1)).toMatchObject({ ok: false, reason: "equivocation" });
    const entry = registry.byNode("n1");
    expect(entry?.verified).toBe(first);
    expect(entry?.evidence).toBe(second);
    expect(registry.trustOf("n1", 1).trust).toBe("equivocation");
    registry.admit(beaconWithSequence(6), "meta", 2);
    expect([registry.trustOf("n1", 2).trust, registry.byNode("n1")?.evidence]).toEqual(["equivocation", second]);
    expect(trustedNodes(registry, 3)).toEqual([]);
    registry.admit(beaconWithSequence(1, a, { epoch: 13 }), "meta", 4);
    expect(registry.trustOf("n1", 4).trust).not.toBe("equivocation");
  });
});

describe("Registry: shared keys", () => {
  test("keeps a separate record for each of two nodes with the same key", () => {
    const registry = new Registry(firstUsePins());
    registry.admit(beaconWithSequence(5), "meta", 0);
    registry.admit(beaconWithSequence(3, a, { node: "n2" }), "meta", 1);
    expect(["n1", "n2"].map((node) => registry.byNode(node)?.verified.record)).toMatchObject([
      { node: "n1", sequence: 5 },
      { node: "n2", sequence: 3 },
    ]);
    expect(trustedNodes(registry, 2)).toEqual(["n1", "n2"]);
    registry.sidecars = new Map([["n1", undefined]]);
    registry.sweep(300_002);
    expect([registry.trustOf("n1", 300_002).trust, registry.byNode("n2")]).toEqual(["expired", undefined]);
  });
});

describe("Registry: pins", () => {
  test("pins the first key on first use, and rejects another key afterwards", () => {
    const learned: Pin[][] = [];
    const registry = new Registry(firstUsePins([], (pins) => learned.push([...pins])));
    registry.admit(beaconWithSequence(5), "meta", 0);
    expect(registry.trustOf("n1", 2).trust).toBe("first-use");
    expect(learned).toEqual([[pinOf(a, "first-use")]]);
    expect(registry.admit(beaconWithSequence(99, b), "meta", 1)).toMatchObject({ ok: false, reason: "pin-conflict" });
    expect(registry.byNode("n1")?.verified.key.hex).toBe(hex(a.publicKey));
  });

  test("shows a first-use key as first-use until the reader restarts, and then as pinned", () => {
    const pins = firstUsePins();
    pins.pinOnFirstUse(beaconWithSequence(1));
    for (const [of, trust] of [
      [pins, "first-use"],
      [new PinStore(pins.all()), "pinned"],
    ] as const) {
      const registry = new Registry(of);
      registry.admit(beaconWithSequence(1), "meta", 0);
      expect(registry.trustOf("n1", 2).trust).toBe(trust);
    }
  });

  test("trusts only the pinned key if a pin already exists", () => {
    const registry = new Registry(new PinStore([pinOf(a)]));
    expect(registry.admit(beaconWithSequence(1, b), "meta", 0)).toMatchObject({ reason: "pin-conflict" });
    registry.admit(beaconWithSequence(1), "meta", 1);
    expect(registry.trustOf("n1", 2).trust).toBe("pinned");
  });

  test("shows a first-use key as pinned once the pin in KV confirms it", () => {
    const pins = firstUsePins();
    const registry = new Registry(pins);
    registry.admit(beaconWithSequence(1), "event", 0);
    pins.addMissingPins([pinOf(a)]);
    registry.admit(beaconWithSequence(2), "event", 1);
    expect(registry.trustOf("n1", 2).trust).toBe("pinned");
  });

  test("keeps the stored key and shows a conflict if the pin in KV is changed", () => {
    const pins = new PinStore([pinOf(a)]);
    const registry = new Registry(pins);
    pins.addMissingPins([pinOf(b)]);
    expect(registry.admit(beaconWithSequence(1), "meta", 0)).toMatchObject({ ok: true });
    expect(registry.trustOf("n1", 2).trust).toBe("pin-conflict");
    expect(registry.admit(beaconWithSequence(1, b), "meta", 1)).toMatchObject({ reason: "pin-conflict" });
    pins.addMissingPins([pinOf(a)]);
    registry.admit(beaconWithSequence(2), "meta", 2);
    expect(registry.trustOf("n1", 2).trust).toBe("pinned");
  });

  // A real collision takes 2^32 tries, so this made-up key copies the ID of a real one.
  const twin = hex(a.publicKey).slice(0, 16) + hex(b.publicKey).slice(16);

  test("rejects a key whose 8-byte ID belongs to another accepted key", () => {
    const pins = new PinStore([{ node: "elder", datacenter: "dc1", publicKey: twin, origin: "cluster" }, pinOf(a)]);
    pins.claimId("elder", twin);
    const registry = new Registry(pins);
    expect(registry.admit(beaconWithSequence(1), "meta", 0)).toMatchObject({ ok: false, reason: "id-collision" });
    expect(registry.byNode("n1")).toBeUndefined();
  });
});

describe("Registry: untrusted input", () => {
  const alive = new Map([
    ["n1", undefined],
    ["n2", undefined],
  ]);

  test("does not let a pin without an accepted record claim an 8-byte ID", () => {
    const twin = hex(a.publicKey).slice(0, 16) + hex(b.publicKey).slice(16);
    const registry = new Registry(
      new PinStore([{ node: "made-up", datacenter: "dc1", publicKey: twin, origin: "cluster" }, pinOf(a)]),
    );
    expect(registry.admit(beaconWithSequence(1), "meta", 0)).toMatchObject({ ok: true });
  });

  test("trusts no new key from any source until the pins were read and the node has one", () => {
    const learned: Pin[][] = [];
    const pins = new PinStore([], (all) => learned.push([...all]));
    const registry = new Registry(pins);
    registry.sidecars = alive;
    const refused = () => {
      for (const carrier of ["event", "meta", "kv"] as const)
        expect(registry.admit(beaconWithSequence(1, b), carrier, 0)).toMatchObject({ ok: false, reason: "unpinned" });
    };
    refused();
    pins.reconcileAll("dc1", [{ ...pinOf(a), node: "n2" }]);
    refused();
    pins.reconcileAll("dc1", [{ ...pinOf(a), node: "n2" }, pinOf(a)]);
    expect(registry.admit(beaconWithSequence(1, b), "meta", 0)).toMatchObject({ reason: "pin-conflict" });
    expect(registry.admit(beaconWithSequence(1), "event", 0)).toMatchObject({ ok: true });
    expect(registry.trustOf("n1", 2).trust).toBe("pinned");
    expect(learned.flat().map(({ publicKey }) => publicKey)).not.toContain(hex(b.publicKey));
  });

  test("trusts the reader's own key before any pin was read", () => {
    const registry = new Registry(new PinStore([]));
    expect(registry.admit(beaconWithSequence(1), "self", 0)).toMatchObject({ ok: true });
    registry.sweep(1);
    expect(registry.trustOf("n1", 1)).toEqual({ trust: "first-use" });
  });

  test("shows a conflict while the catalog has another key, with or without a stored record", () => {
    for (const holds of [true, false]) {
      const registry = new Registry(new PinStore([pinOf(a)]));
      registry.sidecars = alive;
      if (holds) registry.recordCatalogResult("n1", registry.admit(beaconWithSequence(1), "meta", 0));
      registry.recordCatalogResult("n1", registry.admit(beaconWithSequence(1, b), "meta", 1));
      expect(registry.trustOf("n1", 1)).toEqual({
        trust: "pin-conflict",
        detail: expect.stringContaining(hex(b.publicKey)),
      });
      registry.recordCatalogResult("n1", registry.admit(beaconWithSequence(2), "meta", 2));
      expect(registry.trustOf("n1", 2)).toEqual({ trust: "pinned" });
      registry.sidecars = new Map([["n2", undefined]]);
      expect(registry.trustOf("n1", 3)).toEqual({ trust: "no-sidecar" });
      expect(registry.nodes()).toEqual(["n2"]);
    }
  });

  test("keeps trusting a node after an event with another key, which anybody with the gossip key can send", () => {
    const registry = new Registry(new PinStore([pinOf(a)]));
    registry.sidecars = alive;
    registry.admit(beaconWithSequence(1), "meta", 0);
    registry.admit(beaconWithSequence(1, b), "event", 1);
    expect(registry.trustOf("n1", 1)).toEqual({ trust: "pinned" });
  });

  test("mentions a rejected newer record in the detail while the stored one is still valid", () => {
    const registry = new Registry(new PinStore([pinOf(a)]));
    registry.sidecars = alive;
    registry.admit(beaconWithSequence(1), "meta", 0);
    registry.recordCatalogResult("n1", reject("expired", "600000 ms old; valid for 300000"));
    expect(registry.trustOf("n1", 1)).toEqual({
      trust: "pinned",
      detail: expect.stringContaining("refused: expired: 600000 ms old"),
    });
    expect(registry.trustOf("n1", 400_000)).toEqual({
      trust: "expired",
      detail: "expired: 600000 ms old; valid for 300000",
    });
    registry.recordCatalogResult("n1", { ok: true });
    expect(registry.trustOf("n1", 400_000)).toEqual({
      trust: "expired",
      detail: `its last record was signed at ${new Date(NOW_MS).toISOString()}`,
    });
  });
});

describe("Registry: expiry", () => {
  test("expires a record exactly after its validity on the monotonic clock", () => {
    const registry = new Registry(firstUsePins());
    registry.admit(beaconWithSequence(1), "meta", 1_000);
    registry.sidecars = new Map([["n1", undefined]]);
    expect(registry.sweep(301_000)).toEqual({ expired: [], forgotten: [] });
    expect(trustedNodes(registry, 301_000)).toHaveLength(1);
    expect(registry.sweep(301_001)).toEqual({ expired: ["n1"], forgotten: [] });
    expect(trustedNodes(registry, 301_001)).toEqual([]);
    expect(registry.trustOf("n1", 301_001).trust).toBe("expired");
  });

  test("gives a record that arrives late only the rest of its validity", () => {
    const registry = new Registry(firstUsePins());
    registry.admit(verifiedBeacon({ node: "n1" }, a, { nowMs: NOW_MS + 299_000 }), "kv", 0);
    registry.sidecars = new Map([["n1", undefined]]);
    expect(registry.sweep(1_000).expired).toEqual([]);
    expect(registry.sweep(1_001).expired).toEqual(["n1"]);
  });

  test("gives a record from a clock that is ahead no longer life", () => {
    const registry = new Registry(firstUsePins());
    registry.admit(verifiedBeacon({ node: "n1", issuedAtMs: NOW_MS + 9_000 }, a, { nowMs: NOW_MS }), "kv", 0);
    registry.sidecars = new Map([["n1", undefined]]);
    expect(registry.sweep(300_001).expired).toEqual(["n1"]);
  });

  test("removes an expired node that has left Consul's catalog", () => {
    const registry = new Registry(firstUsePins());
    registry.admit(beaconWithSequence(1), "meta", 0);
    registry.sidecars = new Map();
    expect(registry.sweep(300_001)).toEqual({ expired: ["n1"], forgotten: ["n1"] });
    expect([...registry.entries()].length).toBe(0);
    expect(registry.byNode("n1")).toBeUndefined();
  });

  test("trusts an expired node again when it publishes a new record", () => {
    const registry = new Registry(new PinStore([pinOf(a)]));
    registry.admit(beaconWithSequence(1), "meta", 0);
    registry.sidecars = new Map([["n1", undefined]]);
    registry.sweep(400_000);
    registry.admit(beaconWithSequence(2), "meta", 400_001);
    expect(registry.trustOf("n1", 400_001).trust).toBe("pinned");
  });
});

describe("Registry.admit: ID collision", () => {
  test("reports the stored record of the first key as evidence, before the other key's record", () => {
    const found: Contradiction[] = [];
    const registry = new Registry(firstUsePins(), (one) => found.push(one));
    // A real collision takes 2^32 tries, so this record gets a made-up key with the ID of a real one.
    const twin = hex(a.publicKey).slice(0, 16) + hex(b.publicKey).slice(16);
    const first = { ...verifiedBeacon({ node: "n2" }, b), key: { bytes: Buffer.from(twin, "hex"), hex: twin } };
    registry.admit(first, "meta", 0);
    expect(registry.admit(beaconWithSequence(1), "meta", 0)).toMatchObject({ ok: false, reason: "id-collision" });
    expect(found).toMatchObject([
      {
        kind: "id-collision",
        node: "n1",
        pinnedKey: twin,
        records: [{ sealed: first.sealed }, { sealed: beaconWithSequence(1).sealed }],
      },
    ]);
  });
});

describe("Registry.reportEquivocation", () => {
  test("reports two states of an earlier epoch, but still trusts the restarted node", () => {
    const found: Contradiction[] = [];
    const registry = new Registry(new PinStore([pinOf(a)]), (one) => found.push(one));
    registry.admit(beaconWithSequence(1, a, { epoch: 13 }), "meta", 0);
    registry.reportEquivocation(verifiedState({ node: "n1" }), verifiedState({ node: "n1", address: "192.0.2.99" }));
    expect(found).toMatchObject([{ kind: "equivocation", node: "n1" }]);
    expect(registry.trustOf("n1", 0)).toEqual({ trust: "pinned" });
  });
});

describe("Registry.dropRemoteEntries", () => {
  test("keeps only the own node and a node that equivocated", () => {
    const registry = new Registry(firstUsePins());
    registry.admit(verifiedBeacon({ node: "own" }, b), "self", 0);
    registry.admit(verifiedBeacon({ node: "other" }, identity(3)), "meta", 0);
    for (const queueDepth of [1, 2]) registry.admit(beaconWithSequence(5, a, { queueDepth }), "meta", 0);
    registry.dropRemoteEntries();
    expect([...registry.entries()].map(({ verified }) => verified.record.node)).toEqual(["own", "n1"]);
    expect(registry.trustOf("n1", 0).trust).toBe("equivocation");
  });
});

describe("Registry.nodes", () => {
  test("lists the own node once, also before the catalog was read", () => {
    const registry = new Registry(firstUsePins());
    expect(registry.nodes()).toEqual([]);
    registry.admit(beaconWithSequence(1), "self", 0);
    expect(registry.nodes()).toEqual(["n1"]);
    registry.sidecars = new Map(["n2", "n1"].map((node) => [node, undefined]));
    expect(registry.nodes()).toEqual(["n2", "n1"]);
  });
});

describe("Registry.trustOf", () => {
  test("forgets a rejection when the node leaves the catalog, but not while it stays", () => {
    const registry = new Registry(firstUsePins());
    for (const node of ["n1", "n2"]) registry.recordCatalogResult(node, reject("pin-conflict", "another key"));
    registry.sidecars = new Map([["n2", undefined]]);
    registry.sidecars = new Map(["n1", "n2"].map((node) => [node, undefined]));
    expect(registry.trustOf("n1", 0)).toEqual({ trust: "unverified", detail: "no record of it was read yet" });
    expect(registry.trustOf("n2", 0)).toEqual({ trust: "pin-conflict", detail: "another key" });
  });

  test("names both keys if the own node is pinned to another key", () => {
    const pins = new PinStore([pinOf(a)]);
    const registry = new Registry(pins);
    registry.admit(beaconWithSequence(1), "self", 0);
    pins.replace([pinOf(b)]);
    expect(registry.trustOf("n1", 0)).toEqual({
      trust: "pin-conflict",
      detail: `it has key ${hex(a.publicKey)}, and this node expects ${hex(b.publicKey)}`,
    });
  });

  test("still trusts a node whose state is rejected or signed by another key, and says so", () => {
    const registry = new Registry(new PinStore([pinOf(a)]));
    registry.admit(beaconWithSequence(1), "meta", 0);
    expect(registry.trustOf("n1", 0, { ok: true, verified: verifiedState({ node: "n1" }, b) })).toEqual({
      trust: "pinned",
      detail: "its state in KV is signed by another key",
    });
    expect(registry.trustOf("n1", 0, reject("expired", "too old"))).toEqual({
      trust: "pinned",
      detail: "its state in KV: expired: too old",
    });
  });
});
