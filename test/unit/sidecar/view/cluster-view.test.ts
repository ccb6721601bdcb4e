import { stateDocument, stateKey, acknowledgementKey } from "../../../../src/beacon/records/consul-documents.js";
import type { DependencyOutage } from "../../../../src/beacon/trust/node-view.js";
import { Registry } from "../../../../src/beacon/trust/registry.js";
import { sidecarFaultsByNode } from "../../../../src/sidecar/watch/catalog.js";
import { ClusterView } from "../../../../src/sidecar/view/cluster-view.js";
import type { CatalogNode, Member, ServiceInstance } from "../../../../src/agents/consul/api.js";
import type { MissingNode } from "../../../../src/sidecar/view/missing-nodes.js";
import type { PeerReach } from "../../../../src/sidecar/probe/thread/reach-history.js";
import type { SignedRecords } from "../../../../src/sidecar/self/self.js";
import { StateStore } from "../../../../src/sidecar/watch/records/state-store.js";
import { retainedPromises } from "../../../harness/heap.js";
import { KvStore } from "../../../harness/kv-store.js";
import { firstUsePins, identity, NOW_MS, verifiedBeacon, verifiedState } from "../../../harness/records.js";
import { keyHex, rotation } from "../../../harness/rotations.js";

const node = (name: string): CatalogNode => ({
  node: name,
  nodeId: `id-${name}`,
  datacenter: "dc1",
  address: "192.0.2.1",
});
const checked = (name: string, id: string): ServiceInstance =>
  ({
    node: name,
    checks: [
      { id, status: "critical" },
      { id: "other", status: "passing" },
    ],
  }) as unknown as ServiceInstance;

function fixture(newest?: SignedRecords) {
  const clock = {
    ms: 0,
    aheadMs: 0,
    monoMs: () => clock.ms,
    nowMs: () => NOW_MS + clock.ms + clock.aheadMs,
    /** Promises that are already resolved settle before the sleep ends. */
    sleep: async (ms: number, signal?: AbortSignal) => {
      for (let turn = 0; turn < 10; turn += 1) await new Promise(setImmediate);
      if (signal?.aborted !== true) clock.ms += ms;
    },
  };
  const pins = firstUsePins();
  const registry = new Registry(pins);
  const reach = new Map<string, PeerReach>();
  const state = {
    knowsNodes: true,
    changed: new Set<string>(),
    servers: [] as Member[],
    missing: [] as MissingNode[],
    outages: [] as DependencyOutage[],
    answer: async (): Promise<CatalogNode[]> => [node("n1"), node("n2")],
  };
  const removed: string[] = [];
  const kv = new KvStore();
  const view = new ClusterView({
    demand: { keepAlive: () => {} },
    watcher: {
      current: async () => {},
      nodes: () => state.answer(),
      takeChanged: () => state.changed,
    },
    peerRecords: {
      records: () => [],
      get members() {
        return state.servers;
      },
    },
    missingReader: { read: async () => state.missing },
    registry,
    pins,
    clock,
    states: new StateStore(kv, clock),
    self: { node: node("n1"), joined: true, newest, steppedDown: false, cadence: { catalogReadMs: 1_000 } },
    consulHealth: {
      get isCatalogCurrent() {
        return state.knowsNodes;
      },
      wroteAtMs: undefined,
      poll: async () => undefined,
      outages: () => state.outages,
    },
    reach: () => reach,
    signal: new AbortController().signal,
    onRead: () => {},
    onRemoved: (nodes) => void removed.push(...nodes),
    score: (views) => views,
  });
  const shown = async () => (await view.list()).map(({ name, alive, fault }) => [name, alive, fault?.what]);
  const probed = (name: string, of: PeerReach) => {
    const record = verifiedBeacon({ node: name }, identity(2));
    expect(registry.admit(record, "meta", 0).ok).toBe(true);
    reach.set(record.key.hex, of);
  };
  return { clock, pins, registry, state, view, shown, removed, probed, kv };
}

describe("ClusterView", () => {
  test("waits at most two seconds for a hanging agent, and not at all during a known outage", async () => {
    const { clock, state, shown } = fixture();
    expect(await shown()).toHaveLength(2);
    state.answer = () => new Promise(() => {});
    clock.ms = 10_000;
    expect(await shown()).toHaveLength(2);
    expect(clock.ms).toBe(12_000);
    state.knowsNodes = false;
    expect(await shown()).toHaveLength(2);
    expect(clock.ms).toBe(12_000);
  });

  test.each([
    ["consul-servers", "no-answer", 15_000, 500],
    ["consul-agent", "no-answer", 90_000, 500],
    ["consul-servers", "no-answer", 2_000, 8_000],
    ["consul-servers", "no-leader", 90_000, 8_000],
  ] as const)("after %s had %s for %i ms, the first listing waits %i ms", async (source, reason, forMs, waitMs) => {
    const { clock, state, shown } = fixture();
    state.answer = () => new Promise(() => {});
    state.outages = [{ source, reason, forMs, sinceMs: NOW_MS - forMs }];
    expect(await shown()).toHaveLength(1);
    expect(clock.ms).toBe(waitMs);
  });

  test("listIfStarted has no list until the sidecar has signed its records", async () => {
    expect(await fixture().view.listIfStarted()).toBeUndefined();
  });

  test("listIfStarted has no part of the cluster before the first read, unless an outage explains that", async () => {
    const { state, view } = fixture({ beacon: verifiedBeacon({ node: "n1" }), state: verifiedState({ node: "n1" }) });
    let respond: (nodes: CatalogNode[]) => void = () => {};
    state.answer = () => new Promise((resolve) => (respond = resolve));
    expect(await view.listIfStarted()).toBeUndefined();
    state.outages = [{ source: "consul-servers", reason: "no-answer", forMs: 9_000, sinceMs: NOW_MS }];
    expect(await view.listIfStarted()).toHaveLength(1);
    state.outages = [];
    respond([node("n1"), node("n2")]);
    expect(await view.listIfStarted()).toHaveLength(2);
  });

  test("keeps nothing of the listings that have given up on the first read", async () => {
    const { state, shown } = fixture();
    state.answer = () => new Promise(() => {});
    const retained = await retainedPromises(async () => {
      for (let listing = 0; listing < 300; listing++) await shown();
    });
    expect(retained).toBeLessThan(50);
    expect(await shown()).toHaveLength(1);
  });

  test("presumes a zone from an expired state, or else from Consul's node metadata", async () => {
    const { clock, kv, state, view, probed } = fixture();
    probed("n2", {});
    await kv.kvPut(stateKey("n2"), stateDocument(verifiedState({ node: "n2", zone: "signed" }, identity(2))));
    state.answer = async () => ["n2", "n3"].map((name) => ({ ...node(name), nodeMeta: { zone: "labelled" } }));
    clock.ms = 7_200_000;
    expect((await view.list()).map(({ presumedZone }) => presumedZone)).toEqual([undefined, "signed", "labelled"]);
  });

  test("lets only one listing wait for a first read that an outage of Consul holds up", async () => {
    const { clock, state, shown } = fixture();
    state.answer = () => new Promise(() => {});
    state.outages = [{ source: "consul-servers", reason: "no-leader", forMs: 90_000, sinceMs: NOW_MS - 90_000 }];
    await shown();
    await shown();
    expect(clock.ms).toBe(8_500);
    // Without an outage, the read is only slow, as in a large cluster.
    state.outages = [];
    await shown();
    expect(clock.ms).toBe(16_500);
  });

  test.each([
    ["a drained client", { isDrained: true }, undefined, true],
    ["a client that was not drained", {}, undefined, undefined],
    ["a server that says that it was drained", { isDrained: true }, 1, undefined],
  ] as const)(
    "judges the death of %s, also when its state has expired",
    async (_, signed, failureTolerance, isPlanned) => {
      const { clock, kv, registry, state, view, probed } = fixture();
      probed("n2", {});
      await kv.kvPut(stateKey("n2"), stateDocument(verifiedState({ node: "n2", ...signed }, identity(2))));
      registry.sidecars = sidecarFaultsByNode([checked("n2", "serfHealth")]);
      if (failureTolerance) state.missing = [{ ...node("n2"), fault: { what: "node-down", failureTolerance } }];
      for (const atMs of [0, 7_200_000]) {
        clock.ms = atMs;
        const { what, isMaintenance, isDrained } = (await view.list())[1]?.fault ?? {};
        expect([what, isMaintenance, isDrained]).toEqual(["node-down", isPlanned, isPlanned]);
      }
    },
  );

  test("discards a read that ends after forget()", async () => {
    const { clock, view, kv } = fixture();
    await view.list();
    expect(await view.peek()).toHaveLength(2);
    clock.ms = 10_000;
    const read = kv.kvList.bind(kv);
    kv.kvList = (...args) => {
      view.forget();
      return read(...args);
    };
    await view.list();
    for (let turn = 0; turn < 20; turn += 1) await new Promise(setImmediate);
    expect(await view.peek()).toBeUndefined();
  });

  test("lists a node for ten minutes after it left the catalog, and reports it once", async () => {
    const { clock, state, shown, removed } = fixture();
    await shown();
    state.answer = async () => [node("n1")];
    for (const atMs of [10_000, 20_000, 500_000]) {
      clock.ms = atMs;
      expect(await shown()).toEqual([
        ["n1", true, undefined],
        ["n2", false, "removed"],
      ]);
    }
    expect(removed).toEqual(["n2"]);
    clock.ms = 700_000;
    expect(await shown()).toEqual([["n1", true, undefined]]);
  });

  test("drops a removed node in time even if the clock was a day ahead at its removal", async () => {
    const { clock, state, shown } = fixture();
    await shown();
    state.answer = async () => [node("n1")];
    [clock.ms, clock.aheadMs] = [10_000, 86_400_000];
    expect(await shown()).toHaveLength(2);
    [clock.ms, clock.aheadMs] = [20_000, 0];
    expect(await shown()).toHaveLength(1);
  });

  test("marks a node as unresponsive if its sidecar is down and its probes get no reply", async () => {
    const { registry, view, probed } = fixture();
    probed("n2", { silentSinceMs: NOW_MS } as PeerReach);
    registry.sidecars = new Map([["n2", { what: "sidecar-down" }]]);
    expect((await view.list())[1]).toMatchObject({ alive: true, fault: { what: "sidecar-down", isSilent: true } });
  });

  test.each([
    [{ answeredAtMs: NOW_MS }, 300, "unhealthy"],
    [{ answeredAtMs: NOW_MS }, 59_000, "unhealthy"],
    [{ answeredAtMs: NOW_MS }, 61_000, "sidecar-down"],
    [{ answeredAtMs: NOW_MS - 15_000, silentSinceMs: NOW_MS - 14_000 }, 300, "sidecar-down"],
    [{}, 300, "sidecar-down"],
  ])("without peers' reports and with the probes %j, a check failing for %i ms is %s", async (reach, forMs, what) => {
    const { registry, shown, probed } = fixture();
    probed("n2", reach);
    registry.sidecars = new Map([["n2", { what: "sidecar-down", sinceMs: NOW_MS - forMs }]]);
    expect((await shown())[1]).toEqual(["n2", true, what]);
  });

  test("dates a dead node from its first lost probe, which Consul notices later", async () => {
    const { registry, view, probed } = fixture();
    probed("n2", { silentSinceMs: NOW_MS - 30_000 } as PeerReach);
    registry.sidecars = new Map([["n2", { what: "node-down", sinceMs: NOW_MS }]]);
    expect((await view.list())[1]).toMatchObject({ alive: false, fault: { sinceMs: NOW_MS - 30_000 } });
  });

  test("keeps a node's last fault while the catalog is stale, and takes it for alive only if it replies", async () => {
    const { registry, state, shown, probed } = fixture();
    await shown();
    registry.sidecars = new Map([["n2", { what: "unhealthy" }]]);
    state.knowsNodes = false;
    expect((await shown())[1]).toEqual(["n2", undefined, "unhealthy"]);
    probed("n2", { answeredAtMs: NOW_MS } as PeerReach);
    expect((await shown())[1]).toEqual(["n2", true, "unhealthy"]);
  });

  test("shows a node's key rotations, and until when its fault is marked as known", async () => {
    const { pins, view, probed, kv } = fixture();
    pins.addMissingPins([{ node: "n2", datacenter: "dc1", publicKey: keyHex(1), origin: "cluster" }]);
    const rotations = [rotation(1, 2, 12, "n2")];
    pins.applyRotations(rotations);
    probed("n2", {} as PeerReach);
    await kv.kvPut(stateKey("n2"), stateDocument(verifiedState({ node: "n2" }, identity(2))));
    await kv.kvPut(acknowledgementKey("n2"), "2027-01-05");
    expect((await view.list())[1]).toMatchObject({ rotations, knownUntilMs: Date.UTC(2027, 0, 5) });
  });
});

describe("ClusterView with a missing node", () => {
  const server: MissingNode = { ...node("n2"), fault: { what: "node-down", failureTolerance: 1 } };

  test.each([[["n1"]], [["n1", "n2"]]])(
    "lists a server without a sidecar as down, if the catalog has %j",
    async (names) => {
      const { state, view } = fixture();
      [state.answer, state.missing] = [async () => names.map(node), [server]];
      expect((await view.list())[1]).toMatchObject({ name: "n2", alive: false, fault: server.fault });
    },
  );

  test("does not call a server down whose checks pass, or that fails only while this node lacks Consul", async () => {
    const { clock, state, registry, shown } = fixture();
    [state.missing, state.knowsNodes] = [[server], false];
    expect((await shown())[1]).toEqual(["n2", undefined, undefined]);
    [clock.ms, state.knowsNodes, registry.sidecars] = [10_000, true, new Map([["n2", undefined]])];
    expect((await shown())[1]).toEqual(["n2", true, undefined]);
  });

  test("lists a forgotten client as down only while its state is in KV", async () => {
    const { clock, state, shown, kv } = fixture();
    state.answer = async () => [node("n1")];
    state.missing = [{ ...node("n2"), fault: { what: "node-down", hasNotReturned: true } }];
    await kv.kvPut(stateKey("n2"), stateDocument(verifiedState({ node: "n2" }, identity(2))));
    for (const atMs of [0, 80_000_000]) {
      clock.ms = atMs;
      expect((await shown())[1]).toEqual(["n2", false, "node-down"]);
    }
    await kv.kvDelete(stateKey("n2"));
    clock.ms += 10_000;
    expect((await shown())[1]).toEqual(["n2", false, "removed"]);
  });
});

describe("ClusterView's liveness of a node", () => {
  test.each([
    ["the whole node", "serfHealth", false, "node-down"],
    ["its sidecar only", "service:ibrl-beacon", true, "sidecar-down"],
    ["something else on it", "disk", true, "unhealthy"],
  ])("follows a failing Consul check of %s", async (_, check, alive, fault) => {
    const { registry, shown } = fixture();
    registry.sidecars = sidecarFaultsByNode([checked("n2", check)]);
    expect(await shown()).toEqual([
      ["n1", true, undefined],
      ["n2", alive, fault],
    ]);
  });

  test("follows the local probes with or without Consul, and is never assumed", async () => {
    const { registry, state, shown, probed } = fixture();
    const shownPeer = async () => (await shown())[1];
    registry.sidecars = sidecarFaultsByNode([checked("n2", "serfHealth")]);
    probed("n2", { answeredAtMs: NOW_MS });
    expect(await shownPeer()).toEqual(["n2", true, "agent-down"]);
    state.knowsNodes = false;
    expect(await shownPeer()).toEqual(["n2", true, undefined]);
    probed("n2", { answeredAtMs: NOW_MS, silentSinceMs: NOW_MS });
    expect(await shownPeer()).toEqual(["n2", undefined, "no-answer"]);
    state.knowsNodes = true;
    registry.sidecars = new Map([["n2", undefined]]);
    expect(await shownPeer()).toEqual(["n2", true, "no-answer"]);
    probed("n2", {});
    state.knowsNodes = false;
    expect(await shownPeer()).toEqual(["n2", undefined, undefined]);
  });
});
