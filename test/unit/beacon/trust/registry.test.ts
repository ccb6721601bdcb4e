import { type Pin, PinStore } from "../../../../src/beacon/trust/pins.js";
import { Registry } from "../../../../src/beacon/trust/registry.js";
import { reject } from "../../../../src/beacon/records/rejection.js";
import { firstUsePins, identity, NOW_MS, trustedNodes, verifiedBeacon } from "../../../harness/records.js";

const a = identity(1);
const b = identity(2);
const hex = (key: Uint8Array) => Buffer.from(key).toString("hex");
const pinOf = (by: { publicKey: Uint8Array }, origin: Pin["origin"] = "cluster"): Pin => ({
  node: "n1",
  datacenter: "dc1",
  publicKey: hex(by.publicKey),
  origin,
});
const n1 = (sequence: number, by = a, more = {}) => verifiedBeacon({ node: "n1", sequence, ...more }, by);

describe("an event in the name of a node that the catalog does not have", () => {
  test("leaves nothing, in any number: no entry, no pin", () => {
    const pins = firstUsePins();
    const registry = new Registry(pins);
    registry.sidecars = new Map([["n1", undefined]]);
    for (let i = 0; i < 100; i += 1) {
      expect(registry.admit(verifiedBeacon({ node: `invented-${String(i)}` }, a), "event", 0)).toMatchObject({
        ok: false,
        reason: "unknown-node",
      });
    }
    expect([registry.size, pins.all()]).toEqual([0, []]);
    expect(registry.admit(n1(1), "event", 0)).toMatchObject({ ok: true, change: "new" });
  });

  test("counts where a pin has the node: the catalog may be what cannot be read", () => {
    const registry = new Registry(new PinStore([pinOf(a)]));
    expect(registry.admit(n1(1), "event", 0)).toMatchObject({ ok: true, change: "new" });
  });
});

describe("order", () => {
  test("newer replaces, older is superseded, the same bytes again change nothing", () => {
    const registry = new Registry(firstUsePins());
    expect(registry.admit(n1(5), "meta", 0)).toMatchObject({ ok: true, change: "new" });
    expect(registry.admit(n1(6), "event", 1)).toMatchObject({ ok: true, change: "newer" });
    expect(registry.admit(n1(6), "meta", 2)).toMatchObject({ ok: true, change: "duplicate" });
    expect(registry.admit(n1(5), "meta", 3)).toMatchObject({ ok: false, reason: "superseded" });
    expect(registry.byNode("n1")?.verified.record.sequence).toBe(6);
  });

  test("a new epoch beats any sequence, however late its clock says it was issued", () => {
    const registry = new Registry(firstUsePins());
    registry.admit(n1(900), "meta", 0);
    const restarted = n1(1, a, { epoch: 13, issuedAtMs: NOW_MS - 60_000 });
    expect(registry.admit(restarted, "meta", 1)).toMatchObject({ ok: true, change: "newer" });
    expect(registry.admit(n1(901), "meta", 2)).toMatchObject({ reason: "superseded" });
  });

  test("two records with one sequence: both kept as evidence, the node flagged, the earlier one stays", () => {
    const registry = new Registry(firstUsePins());
    const first = n1(5, a, { queueDepth: 1 });
    const second = n1(5, a, { queueDepth: 9 });
    registry.admit(first, "meta", 0);
    expect(registry.admit(second, "event", 1)).toMatchObject({ ok: false, reason: "equivocation" });
    const entry = registry.byNode("n1");
    expect(entry?.verified).toBe(first);
    expect(entry?.evidence).toBe(second);
    expect(registry.trustOf("n1", 1).trust).toBe("equivocation");
    registry.admit(n1(6), "meta", 2);
    expect([registry.trustOf("n1", 2).trust, registry.byNode("n1")?.evidence]).toEqual(["equivocation", second]);
    expect(trustedNodes(registry, 3)).toEqual([]);
    registry.admit(n1(1, a, { epoch: 13 }), "meta", 4);
    expect(registry.trustOf("n1", 4).trust).not.toBe("equivocation");
  });
});

test("one key that speaks for two nodes: each is shown as what it said itself", () => {
  const registry = new Registry(firstUsePins());
  registry.admit(n1(5), "meta", 0);
  registry.admit(n1(3, a, { node: "n2" }), "meta", 1);
  expect(["n1", "n2"].map((node) => registry.byNode(node)?.verified.record)).toMatchObject([
    { node: "n1", sequence: 5 },
    { node: "n2", sequence: 3 },
  ]);
  expect(trustedNodes(registry, 2)).toEqual(["n1", "n2"]);
  registry.sidecars = new Map([["n1", undefined]]);
  registry.sweep(300_002);
  expect([registry.trustOf("n1", 300_002).trust, registry.byNode("n2")]).toEqual(["expired", undefined]);
});

describe("pins", () => {
  test("the first key is trusted on first use and pinned; another one is quarantined and does not unseat it", () => {
    const learned: Pin[][] = [];
    const registry = new Registry(firstUsePins([], (pins) => learned.push([...pins])));
    registry.admit(n1(5), "meta", 0);
    expect(registry.trustOf("n1", 2).trust).toBe("first-use");
    expect(learned).toEqual([[pinOf(a, "first-use")]]);
    expect(registry.admit(n1(99, b), "meta", 1)).toMatchObject({ ok: false, reason: "pin-conflict" });
    expect(registry.byNode("n1")?.verified.key.hex).toBe(hex(a.publicKey));
  });

  test("a first key is one of first use whatever record brought it, until the next start of the reader", () => {
    const pins = firstUsePins();
    pins.firstUse(n1(1));
    for (const [of, trust] of [
      [pins, "first-use"],
      [new PinStore(pins.all()), "pinned"],
    ] as const) {
      const registry = new Registry(of);
      registry.admit(n1(1), "meta", 0);
      expect(registry.trustOf("n1", 2).trust).toBe(trust);
    }
  });

  test("a pin from before makes the node pinned, and a stranger's key a conflict from the first record on", () => {
    const registry = new Registry(new PinStore([pinOf(a)]));
    expect(registry.admit(n1(1, b), "meta", 0)).toMatchObject({ reason: "pin-conflict" });
    registry.admit(n1(1), "meta", 1);
    expect(registry.trustOf("n1", 2).trust).toBe("pinned");
  });

  test("the cluster's pin confirms a key trusted on first use", () => {
    const pins = firstUsePins();
    const registry = new Registry(pins);
    registry.admit(n1(1), "event", 0);
    pins.learn([pinOf(a)]);
    registry.admit(n1(2), "event", 1);
    expect(registry.trustOf("n1", 2).trust).toBe("pinned");
  });

  test("a pin rewritten in KV is not followed: the held key stays and the node is shown in conflict", () => {
    const pins = new PinStore([pinOf(a)]);
    const registry = new Registry(pins);
    pins.learn([pinOf(b)]);
    expect(registry.admit(n1(1), "meta", 0)).toMatchObject({ ok: true });
    expect(registry.trustOf("n1", 2).trust).toBe("pin-conflict");
    expect(registry.admit(n1(1, b), "meta", 1)).toMatchObject({ reason: "pin-conflict" });
    pins.learn([pinOf(a)]);
    registry.admit(n1(2), "meta", 2);
    expect(registry.trustOf("n1", 2).trust).toBe("pinned");
  });

  // Real collisions cost 2^32 work: the twin is given the ID by hand, the record is real.
  const twin = hex(a.publicKey).slice(0, 16) + hex(b.publicKey).slice(16);

  test("the 8-byte ID of a key that signed an accepted record is refused under another whole key", () => {
    const pins = new PinStore([{ node: "elder", datacenter: "dc1", publicKey: twin, origin: "cluster" }, pinOf(a)]);
    pins.claimId("elder", twin);
    const registry = new Registry(pins);
    expect(registry.admit(n1(1), "meta", 0)).toMatchObject({ ok: false, reason: "id-collision" });
    expect(registry.byNode("n1")).toBeUndefined();
  });
});

describe("what is not believed", () => {
  const alive = new Map([
    ["n1", undefined],
    ["n2", undefined],
  ]);

  test("a pin that somebody made up takes nobody's 8-byte ID", () => {
    const twin = hex(a.publicKey).slice(0, 16) + hex(b.publicKey).slice(16);
    const registry = new Registry(
      new PinStore([{ node: "made-up", datacenter: "dc1", publicKey: twin, origin: "cluster" }, pinOf(a)]),
    );
    expect(registry.admit(n1(1), "meta", 0)).toMatchObject({ ok: true });
  });

  test("no first key is trusted before the pins were read, nor before the node's own is there; by no carrier", () => {
    const learned: Pin[][] = [];
    const pins = new PinStore([], (all) => learned.push([...all]));
    const registry = new Registry(pins);
    registry.sidecars = alive;
    const refused = () => {
      for (const carrier of ["event", "meta", "kv"] as const)
        expect(registry.admit(n1(1, b), carrier, 0)).toMatchObject({ ok: false, reason: "unpinned" });
    };
    refused();
    pins.compare("dc1", [{ ...pinOf(a), node: "n2" }]);
    refused();
    pins.compare("dc1", [{ ...pinOf(a), node: "n2" }, pinOf(a)]);
    expect(registry.admit(n1(1, b), "meta", 0)).toMatchObject({ reason: "pin-conflict" });
    expect(registry.admit(n1(1), "event", 0)).toMatchObject({ ok: true });
    expect(registry.trustOf("n1", 2).trust).toBe("pinned");
    expect(learned.flat().map(({ publicKey }) => publicKey)).not.toContain(hex(b.publicKey));
  });

  test("this reader's own node speaks by the key that it has, before any pin was read", () => {
    const registry = new Registry(new PinStore([]));
    expect(registry.admit(n1(1), "self", 0)).toMatchObject({ ok: true });
    registry.sweep(1);
    expect(registry.trustOf("n1", 1)).toEqual({ trust: "first-use" });
  });

  test("another key at the node's own place in the catalog is a conflict, as it is for a reader that holds nothing; the right one back ends it", () => {
    for (const holds of [true, false]) {
      const registry = new Registry(new PinStore([pinOf(a)]));
      registry.sidecars = alive;
      if (holds) registry.noteResult("n1", registry.admit(n1(1), "meta", 0));
      registry.noteResult("n1", registry.admit(n1(1, b), "meta", 1));
      expect(registry.trustOf("n1", 1)).toEqual({
        trust: "pin-conflict",
        detail: expect.stringContaining(hex(b.publicKey)),
      });
      registry.noteResult("n1", registry.admit(n1(2), "meta", 2));
      expect(registry.trustOf("n1", 2)).toEqual({ trust: "pinned" });
      registry.sidecars = new Map([["n2", undefined]]);
      expect(registry.trustOf("n1", 3)).toEqual({ trust: "no-sidecar" });
      expect(registry.nodes()).toEqual(["n2"]);
    }
  });

  test("another key in an event shakes nobody: whoever has the gossip key can fire one", () => {
    const registry = new Registry(new PinStore([pinOf(a)]));
    registry.sidecars = alive;
    registry.admit(n1(1), "meta", 0);
    registry.admit(n1(1, b), "event", 1);
    expect(registry.trustOf("n1", 1)).toEqual({ trust: "pinned" });
  });

  test("a newer record that is refused for its time is told beside the one that is held, until that one ends", () => {
    const registry = new Registry(new PinStore([pinOf(a)]));
    registry.sidecars = alive;
    registry.admit(n1(1), "meta", 0);
    registry.noteResult("n1", reject("expired", "600000 ms old; valid for 300000"));
    expect(registry.trustOf("n1", 1)).toEqual({
      trust: "pinned",
      detail: expect.stringContaining("refused: expired: 600000 ms old"),
    });
    expect(registry.trustOf("n1", 400_000)).toEqual({
      trust: "expired",
      detail: "expired: 600000 ms old; valid for 300000",
    });
    registry.noteResult("n1", { ok: true });
    expect(registry.trustOf("n1", 400_000)).toEqual({
      trust: "expired",
      detail: `its last record is of ${new Date(NOW_MS).toISOString()}`,
    });
  });
});

describe("age and liveness", () => {
  test("a record ends after its validity by the monotonic clock, not before, and not by a stepped wall clock", () => {
    const registry = new Registry(firstUsePins());
    registry.admit(n1(1), "meta", 1_000);
    registry.sidecars = new Map([["n1", undefined]]);
    expect(registry.sweep(301_000)).toEqual({ expired: [], forgotten: [] });
    expect(trustedNodes(registry, 301_000)).toHaveLength(1);
    expect(registry.sweep(301_001)).toEqual({ expired: ["n1"], forgotten: [] });
    expect(trustedNodes(registry, 301_001)).toEqual([]);
    expect(registry.trustOf("n1", 301_001).trust).toBe("expired");
  });

  test("what was old when it came has only the rest of its validity", () => {
    const registry = new Registry(firstUsePins());
    registry.admit(verifiedBeacon({ node: "n1" }, a, { nowMs: NOW_MS + 299_000 }), "kv", 0);
    registry.sidecars = new Map([["n1", undefined]]);
    expect(registry.sweep(1_000).expired).toEqual([]);
    expect(registry.sweep(1_001).expired).toEqual(["n1"]);
  });

  test("a clock that runs ahead buys no longer life", () => {
    const registry = new Registry(firstUsePins());
    registry.admit(verifiedBeacon({ node: "n1", issuedAtMs: NOW_MS + 9_000 }, a, { nowMs: NOW_MS }), "kv", 0);
    registry.sidecars = new Map([["n1", undefined]]);
    expect(registry.sweep(300_001).expired).toEqual(["n1"]);
  });

  test("what Consul no longer knows is forgotten once it is over its age; what it knows is shown as expired", () => {
    const registry = new Registry(firstUsePins());
    registry.admit(n1(1), "meta", 0);
    registry.sidecars = new Map();
    expect(registry.sweep(300_001)).toEqual({ expired: ["n1"], forgotten: ["n1"] });
    expect(registry.size).toBe(0);
    expect(registry.byNode("n1")).toBeUndefined();
  });

  test("an expired node that speaks again is believed again", () => {
    const registry = new Registry(new PinStore([pinOf(a)]));
    registry.admit(n1(1), "meta", 0);
    registry.sidecars = new Map([["n1", undefined]]);
    registry.sweep(400_000);
    registry.admit(n1(2), "meta", 400_001);
    expect(registry.trustOf("n1", 400_001).trust).toBe("pinned");
  });
});
