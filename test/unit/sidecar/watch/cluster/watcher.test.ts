/** These tests run the Watcher against a Consul in memory. */
import { pinKey, pinsPrefix, serviceMeta } from "../../../../../src/beacon/records/consul-documents.js";
import { formatPin, PinStore } from "../../../../../src/beacon/trust/pins.js";
import { Registry } from "../../../../../src/beacon/trust/registry.js";
import { Backoff } from "../../../../../src/runtime/limits/backoff.js";
import {
  type CatalogNode,
  ConsulError,
  type ConsulErrorCode,
  type ServiceInstance,
} from "../../../../../src/agents/consul/api.js";
import { RecordIntake } from "../../../../../src/sidecar/watch/records/record-intake.js";
import { RotationReader } from "../../../../../src/sidecar/watch/trust/rotation-reader.js";
import { Watcher } from "../../../../../src/sidecar/watch/cluster/watcher.js";
import { KvStore } from "../../../../harness/kv-store.js";
import { identity, NOW_MS, verifiedBeacon } from "../../../../harness/records.js";
import { serviceInstance } from "../../../../harness/consul-reads.js";
import { clusterPin } from "../../../../harness/pins.js";
import { keyHex } from "../../../../harness/rotations.js";

const read = { index: "5", lastContactMs: 0, knownLeader: true };

function instance(node: string, seed: number, more: Partial<ServiceInstance> = {}): ServiceInstance {
  const meta = serviceMeta(verifiedBeacon({ node }, identity(seed)));
  return serviceInstance(node, { nodeAddress: "192.0.2.1", meta, ...more });
}

/** This fake Consul filters instances and rejects with `too-large` above the size limit, as the real client does. */
class Cluster extends KvStore {
  instances: ServiceInstance[] = [];
  /** Reads of the pins fail with this code. */
  pinsFail: ConsulErrorCode | undefined;
  withholds = false;
  /** This many of the next catalog reads fail. */
  fails: boolean[] = [];
  /** Runs for a blocking query, which gets no change. */
  onWait: (() => void) | undefined;
  /** The index of each catalog read. A read without one makes the servers send the whole catalog. */
  indexes: (string | undefined)[] = [];

  async serviceInstances(
    _name: string,
    {
      serviceId,
      node,
      index,
      maxAnswerBytes = 32 * 1024 * 1024,
    }: { serviceId?: string; node?: string; index?: string; maxAnswerBytes?: number } = {},
  ) {
    if (this.fails.shift() === true) throw new ConsulError("timeout", "health.service", "no answer");
    this.indexes.push(index);
    if (index === read.index && this.onWait !== undefined) await new Promise(() => this.onWait?.());
    const value = this.instances.filter(
      (each) => (serviceId === undefined || each.serviceId === serviceId) && (node === undefined || each.node === node),
    );
    if (JSON.stringify(value).length > maxAnswerBytes)
      throw new ConsulError("too-large", "health.service", "an answer over the limit");
    return { ...read, value };
  }

  async nodes() {
    const value: CatalogNode[] = [...new Set(this.instances.map(({ node }) => node))].map((node) => ({
      node,
      nodeId: "",
      datacenter: "dc1",
      address: "192.0.2.1",
    }));
    return { ...read, value };
  }

  override async kvList(prefix: string, options = {}) {
    if (prefix !== pinsPrefix("dc1")) return super.kvList(prefix, options);
    if (this.pinsFail !== undefined) throw new ConsulError(this.pinsFail, "kv.list", this.pinsFail);
    return this.withholds
      ? { ...read, value: [], oversized: [], filteredByAcl: true as const }
      : super.kvList(prefix, options);
  }

  pin(node: string, seed: number): Promise<boolean> {
    return this.kvPut(pinKey("dc1", node), formatPin(clusterPin(node, seed)));
  }
}

function createWatcher(cluster: Cluster) {
  const clock = {
    elapsedMs: 0,
    nowMs: () => NOW_MS,
    monoMs: () => clock.elapsedMs,
    sleep: async (ms: number) => void (clock.elapsedMs += Math.max(0, ms)),
  };
  const pins = new PinStore([]);
  const registry = new Registry(pins);
  const told: string[] = [];
  const intake = new RecordIntake(registry, clock, { accepted: () => {}, rejected: () => {} });
  let onRead = () => {};
  const watcher = new Watcher({
    consul: cluster as never,
    clock,
    registry,
    pins,
    intake,
    rotations: new RotationReader(),
    backoff: new Backoff(() => 0),
    self: { nodeRef: { node: "n1", datacenter: "dc1" }, cadence: { catalogReadMs: 1_000, publishIntervalMs: 100_000 } },
    observer: {
      catalogRead: (error) => (error === undefined ? onRead() : told.push("catalog")),

      pinsRead: (error) => {
        if (error !== undefined) told.push((error as ConsulError).code);
      },
      followed: () => {},
    },
  });
  /** Reads the catalog several times, and returns the node's trust state after that. */
  const after = async (reads: number, node = "n1") => {
    const ending = new AbortController();
    let left = reads;
    onRead = () => {
      if ((left -= 1) === 0) ending.abort();
    };
    await watcher.run(ending.signal);
    return registry.trustOf(node, clock.monoMs());
  };
  return { watcher, registry, pins, told, after, clock };
}

describe("Watcher with a node's first key", () => {
  test.each<ConsulErrorCode>(["timeout", "unreachable", "no-leader", "permission"])(
    "does not trust it while the pins cannot be read (%s), and then trusts the pinned key",
    async (code) => {
      const cluster = new Cluster();
      cluster.instances = [instance("n1", 2)];
      cluster.pinsFail = code; // A refusal that names no permission means an unknown token.
      await cluster.pin("n1", 1);
      const { after, pins, told } = createWatcher(cluster);
      expect(await after(1)).toEqual({ trust: "unverified", detail: "unpinned: the pins in KV were not read yet" });
      expect([told, pins.all()]).toEqual([[code], []]);
      cluster.pinsFail = undefined;
      expect(await after(2)).toMatchObject({ trust: "pin-conflict" });
      cluster.instances = [instance("n1", 1)];
      expect(await after(1)).toEqual({ trust: "pinned" });
    },
  );

  test("waits for the node's pin, and soon rereads the pins", async () => {
    const cluster = new Cluster();
    cluster.instances = [instance("n1", 1)];
    const { after, clock } = createWatcher(cluster);
    expect(await after(2)).toMatchObject({
      trust: "unverified",
      detail: expect.stringContaining("KV has no pin of n1 yet"),
    });
    await cluster.pin("n1", 1);
    expect(await after(4)).toEqual({ trust: "pinned" });
    expect(clock.monoMs()).toBeLessThan(10_000);
  });

  test("trusts it if the token may not read the pins, and reports that", async () => {
    const cluster = new Cluster();
    cluster.instances = [instance("n1", 1)];
    cluster.withholds = true;
    const { after, told } = createWatcher(cluster);
    expect(await after(1)).toEqual({ trust: "first-use" });
    expect(told).toEqual(["permission"]);
  });

  test("checks it against the pins in a resync too", async () => {
    const cluster = new Cluster();
    cluster.instances = [instance("n1", 2)];
    await cluster.pin("n1", 1);
    const { watcher, registry, pins } = createWatcher(cluster);
    await watcher.resync(new AbortController().signal);
    expect(registry.trustOf("n1", 0).trust).toBe("pin-conflict");
    expect(pins.all()).toMatchObject([{ publicKey: keyHex(1) }]);
  });
});

describe("Watcher", () => {
  test("rereads a large catalog on request, at most once a second", async () => {
    const cluster = new Cluster();
    cluster.withholds = true;
    cluster.instances = Array.from({ length: 200 }, (_, i) => instance(`n${String(i)}`, 1));
    const { after, watcher, registry, clock } = createWatcher(cluster);
    await after(2);
    expect(clock.monoMs()).toBe(6_000);
    cluster.instances.pop();
    for (const [ms, nodes] of [
      [999, 200],
      [1, 199],
    ] as const) {
      clock.elapsedMs += ms;
      await watcher.current();
      expect(registry.sidecars?.size).toBe(nodes);
    }
    expect(cluster.indexes).toEqual([undefined, "5", "1"]);
  });

  test("retries a failed read of a large catalog without the pause", async () => {
    const cluster = new Cluster();
    cluster.withholds = true;
    cluster.instances = Array.from({ length: 200 }, (_, i) => instance(`n${String(i)}`, 1));
    cluster.fails = [false, true];
    const { after, told, clock } = createWatcher(cluster);
    await after(2);
    expect([clock.monoMs(), told]).toEqual([7_000, ["permission", "catalog"]]);
  });

  test("rereads the catalog for a request just after a pause, but not once the query has blocked for a while", async () => {
    const cluster = new Cluster();
    cluster.withholds = true;
    cluster.instances = Array.from({ length: 200 }, (_, i) => instance(`n${String(i)}`, 1));
    const { watcher, registry, told, clock } = createWatcher(cluster);
    await new Promise<void>((resolve) => {
      cluster.onWait = resolve;
      void watcher.run(new AbortController().signal);
    });
    expect(clock.monoMs()).toBe(6_000);
    cluster.fails = [true];
    await watcher.current();
    expect(told).toEqual(["permission", "catalog"]);
    for (const [ms, nodes] of [
      [0, 199],
      [999, 199],
      [60_000, 199],
    ] as const) {
      cluster.instances.pop();
      clock.elapsedMs += ms;
      await watcher.current();
      expect(registry.sidecars?.size).toBe(nodes);
    }
  });

  test("trusts a known beacon at once after the watch was stopped and restarted", async () => {
    const cluster = new Cluster();
    cluster.instances = [instance("n1", 1), instance("n2", 2)];
    for (const [i, node] of ["n1", "n2"].entries()) await cluster.pin(node, i + 1);
    const { watcher, after } = createWatcher(cluster);
    expect(await after(1)).toEqual({ trust: "pinned" });
    watcher.forget();
    cluster.instances[1] = instance("n2", 1);
    expect([await after(1), await after(1, "n2")]).toMatchObject([{ trust: "pinned" }, { trust: "pin-conflict" }]);
  });
});

describe("Watcher with a node that floods the catalog", () => {
  const NODES = ["n1", "n2", "n3"];
  async function full(extra: (node: string) => Partial<ServiceInstance>[]): Promise<Cluster> {
    const cluster = new Cluster();
    for (const [i, node] of NODES.entries()) await cluster.pin(node, i + 1);
    cluster.instances = NODES.flatMap((node, i) => [
      instance(node, i + 1),
      ...extra(node).map((more) => instance(node, i + 1, more)),
    ]);
    return cluster;
  }

  test("does not read instances under other service IDs", async () => {
    const meta = { junk: "x".repeat(200_000) };
    const { after, registry, told } = createWatcher(
      await full((node) =>
        node === "n2" ? Array.from({ length: 170 }, (_, i) => ({ serviceId: `other-${String(i)}`, meta })) : [],
      ),
    );
    await after(1);
    expect(NODES.map((node) => registry.trustOf(node, 0).trust)).toEqual(["pinned", "pinned", "pinned"]);
    expect(told).toEqual([]);
  });

  test("rejects only that node if its own instance is too large", async () => {
    const cluster = await full(() => []);
    cluster.instances[1]?.tags.push("x".repeat(33 * 1024 * 1024));
    const { after, registry } = createWatcher(cluster);
    await after(1);
    expect(NODES.map((node) => registry.trustOf(node, 0))).toEqual([
      { trust: "pinned" },
      { trust: "unverified", detail: expect.stringMatching(/^oversized: /) },
      { trust: "pinned" },
    ]);
    expect([...(registry.sidecars ?? [])]).toEqual([
      ["n1", undefined],
      ["n2", { what: "sidecar-down" }],
      ["n3", undefined],
    ]);
  });
});

describe("Watcher.nodes", () => {
  test("pauses its watch for 15 s with 500 nodes", async () => {
    const cluster = new Cluster();
    cluster.instances = Array.from({ length: 500 }, (_, i) => serviceInstance(`n${i}`));
    const { watcher, clock } = createWatcher(cluster);
    await watcher.nodes();
    expect(clock.elapsedMs).toBe(15_000);
  });

  test("does not lag behind the sidecars that come and go", async () => {
    const cluster = new Cluster();
    const { watcher, after } = createWatcher(cluster);
    for (const names of [["n1"], ["n1", "n2"], ["n1", "n3"], ["n1"]]) {
      cluster.instances = names.map((name) => serviceInstance(name));
      await after(1);
      expect((await watcher.nodes()).map(({ node }) => node)).toEqual(names);
    }
  });
});
