/**
 * Tests on-demand probes: between two nodes of a large cluster that do not know each other, their limits, and who may
 * request them.
 */
import { setImmediate as nextTurn } from "node:timers/promises";
import { jest } from "@jest/globals";
import { ConsulError } from "../../../../src/agents/consul/api.js";
import type { LinkSummary } from "../../../../src/beacon/quality/statistics.js";
import type { ScanFigures } from "../../../../src/sidecar/probe/scan/on-demand-scan.js";
import type { ProbePeer } from "../../../../src/sidecar/probe/peers/known-peers.js";
import { ReachHistory } from "../../../../src/sidecar/probe/thread/reach-history.js";
import {
  OnDemandProbes,
  type OnDemandEvent,
  type OnDemandProbeRequest,
  type OnDemandProbesDeps,
  type OnDemandScanRequest,
} from "../../../../src/sidecar/probe/on-demand-probes.js";
import type { PingOptions } from "../../../../src/sidecar/probe/thread/ping.js";
import type { AgreedKeys } from "../../../../src/sidecar/probe/probe-keys.js";
import { skippingClock } from "../../../harness/manual-clock.js";
import { peerAddress, ProbingNode } from "../../../harness/probing-node.js";
import { ProberBench } from "../../../harness/prober-bench.js";
import { BEARER, someGuard } from "../../../harness/some-guard.js";

jest.setTimeout(60_000);
const PEERS = 150;
const AGENT = {
  members: async () =>
    Array.from({ length: PEERS }, (_, i) => ({
      name: `node-${String(i + 1)}`,
      address: peerAddress(i + 1),
      status: "alive" as const,
    })),
};
const ORDER: OnDemandProbeRequest = {
  host: "",
  port: 0,
  count: 3,
  intervalMs: 1_000,
  timeoutMs: 1_000,
  sizeBytes: 0,
  giveUpAfter: 0,
};

/** Sets up a node of a large cluster. It sends no packets, and records its targets in `pinged`. */
async function inLargeCluster(scanned: Partial<ScanFigures> = {}, summary: Partial<LinkSummary> = {}) {
  const node = new ProbingNode(PEERS, 8);
  await node.pass(10_000);
  const names = new Set(node.known.map(({ name }) => name));
  const unknownNode = (await AGENT.members()).find(({ name }) => !names.has(name));
  if (unknownNode === undefined) throw new Error("every node is known");
  const pinged: string[] = [];
  let end = (): void => {};
  const asked = new OnDemandProbes({
    consul: AGENT,
    // The node's clock advances while the run waits for a record.
    clock: { nowMs: () => 0, monoMs: () => performance.now(), sleep: async () => node.pass(1_000) },
    tracer: { traceOnDemand: () => Promise.reject(new Error("no link is dead")) },
    self: { nodeRef: { node: "node-0", datacenter: "dc1" } },
    peerRecords: {
      nodes: new Map(
        (await AGENT.members()).map(({ name }) => [name, { keyId: "", contact: "", ports: "", draws: [] }]),
      ),
    },
    port: node.port,
    peers: node.peers,
    scanTargetOf: ({ key: id, contact: { address, port }, keys }) => ({
      id,
      address,
      port,
      key: keys.outgoing,
      mtu: 1_500,
      isFailed: false,
    }),
    prober: {
      reach: new ReachHistory(),
      scan: async ({ address, mtu }) => {
        pinged.push(`scan ${address}`);
        return {
          sent: 0,
          lost: 0,
          newFlows: 0,
          answeredNewFlows: 0,
          isLossy: false,
          blocksNewFlows: false,
          mtu,
          tcp: "unknown",
          ...scanned,
        };
      },
      ping: async ({ address }) => {
        pinged.push(node.known.find(({ contact }) => contact.address === address)?.name ?? "");
        await new Promise<void>((resolve) => (end = resolve));
        return { summary: summary as LinkSummary, leftOut: 0, refused: {} as never };
      },
    },
  });
  const run = async (order: Partial<OnDemandProbeRequest & OnDemandScanRequest>) => {
    const events: OnDemandEvent[] = [];
    await asked.run({ ...ORDER, ...order }, (event) => events.push(event), new AbortController().signal);
    return events;
  };
  return { node, unknownNode, asked, run, pinged, end: () => end() };
}

describe("OnDemandProbes", () => {
  test("reads an unknown node's record for the run, refuses a second run, and forgets the node later", async () => {
    const { node, unknownNode, run, pinged, end } = await inLargeCluster();
    const running = run({ host: unknownNode.address });
    while (pinged.length === 0) await node.pass(1_000);
    expect(pinged).toEqual([unknownNode.name]);
    // Only one run is allowed at a time.
    expect(await run({ host: unknownNode.name })).toMatchObject([
      { refusal: "busy", host: { node: unknownNode.name } },
    ]);
    end();
    expect(await running).toMatchObject([
      { host: { node: unknownNode.name, address: unknownNode.address, port: 8862, isKnown: false } },
      { end: {} },
    ]);
    await node.pass(660_000);
    expect(node.known.map(({ name }) => name)).not.toContain(unknownNode.name);
    await node.stop();
  });

  test("reads the record of an unknown sender that is a cluster node", async () => {
    const { node, unknownNode, asked } = await inLargeCluster();
    await asked.onUnknownSenders([unknownNode.address, "198.51.100.7"]);
    await node.pass(3_000);
    expect(node.known.map(({ name }) => name)).toContain(unknownNode.name);
    await node.stop();
  });

  test.each<[string, Partial<OnDemandProbeRequest>]>([
    ["too many probes", { count: 301 }],
    ["an endless run", { count: 0 }],
    ["too short an interval", { intervalMs: 99 }],
    ["oversized packets", { sizeBytes: 1_473 }],
  ])("refuses a request for %s as over the limits, and sends nothing", async (_, order) => {
    const { node, run, pinged } = await inLargeCluster();
    const host = node.known[0]?.name ?? "";
    expect(await run({ host, ...order })).toMatchObject([{ refusal: "over-limits", host: { node: host } }]);
    expect(pinged).toEqual([]);
    await node.stop();
  });

  test("refuses a scan if either node does not accept scans, and says which", async () => {
    const { node, run, pinged } = await inLargeCluster();
    const order = { host: node.known[0]?.name ?? "", isScan: true } as const;
    expect(await run(order)).toMatchObject([{ refusal: "scans-off" }]);
    node.port.scanMtu = 1_500;
    expect(await run(order)).toMatchObject([{ refusal: "peer-takes-no-scans", host: { node: order.host } }]);
    expect(await run({ host: "198.51.100.7", isScan: true })).toEqual([{ refusal: "unknown-host" }]);
    expect(pinged).toEqual([]);
    await node.stop();
  });

  test("scans a known peer at once, and a guest only after a warm-up probe", async () => {
    const { node, unknownNode, run, pinged, end } = await inLargeCluster();
    node.peers.addGuest(unknownNode.name);
    await node.pass(3_000);
    const unlinked = node.known.find(({ key, name }) => !node.peers.linked.has(key) && name !== unknownNode.name);
    for (const taker of [node.port, ...node.known]) taker.scanMtu = 1_500;
    expect(await run({ host: unlinked?.name ?? "", isScan: true })).toMatchObject([
      { host: { isGuest: false } },
      { scan: { mtu: 1_500 } },
    ]);
    expect(pinged.splice(0)).toEqual([`scan ${unlinked?.contact.address}`]);
    const running = run({ host: unknownNode.name, isScan: true });
    while (pinged.length === 0) await nextTurn();
    expect(pinged).toEqual([unknownNode.name]);
    end();
    expect(await running).toMatchObject([{ host: { isGuest: true } }, { scan: { mtu: 1_500 } }]);
    expect(pinged).toEqual([unknownNode.name, `scan ${unknownNode.address}`]);
    await node.stop();
  });

  const rtt = { minUs: 15, p50Us: 20, p95Us: 30, p99Us: 30 };
  test.each<[string, Partial<LinkSummary>, Partial<ScanFigures>]>([
    ["the kernels' round trip", { rtt, isExact: true }, { rttUs: 20, isExact: true }],
    ["its own upper bound if an end lacks timestamps", { rtt }, { rttUs: 800 }],
    ["its own upper bound if the timing probes are lost", {}, { rttUs: 800 }],
  ])("gives a scan %s", async (_, summary, expected) => {
    const { node, run, pinged, end } = await inLargeCluster({ sent: 500, rttUs: 800 }, summary);
    for (const taker of [node.port, ...node.known]) taker.scanMtu = 1_500;
    const running = run({ host: node.known[0]?.name ?? "", isScan: true });
    while (pinged.length < 2) await nextTurn();
    end();
    const { scan } = (await running).at(-1) as { scan: ScanFigures };
    expect({ rttUs: scan.rttUs, isExact: scan.isExact }).toEqual(expected);
    await node.stop();
  });

  test("refuses a host that is not in the cluster", async () => {
    const { node, run, pinged } = await inLargeCluster();
    for (const host of ["198.51.100.7", "example.org", "", "node-151"])
      expect(await run({ host })).toEqual([{ refusal: "unknown-host" }]);
    expect(pinged).toEqual([]);
    await node.stop();
  });
});

describe("Prober.ping", () => {
  test("does not count warm-up probes as lost while the reflector does not know the sender", async () => {
    const [sender, reflector] = [
      new ProberBench({ listen: [{ address: "127.0.0.1", port: 0 }] }),
      new ProberBench({ listen: [{ address: "127.0.0.1", port: 0 }] }),
    ];
    await sender.prober.start();
    const [at] = await reflector.prober.start();
    const key = Buffer.alloc(32, 7);
    const options = {
      address: "127.0.0.1",
      port: at?.port ?? 0,
      key,
      source: { ipv4: "127.0.0.1" },
      count: 5,
      intervalMs: 20,
      timeoutMs: 200,
      packetBytes: 112,
      warmUpProbes: 1_000,
    };
    const pinging = sender.prober.ping(options, () => {}, new AbortController().signal);
    await reflector.until(() => reflector.lastReport?.callers.includes("127.0.0.1") === true);
    reflector.prober.setPeers({ targets: [], senders: [{ id: "s", address: "127.0.0.1", key }] });
    expect((await pinging).summary).toMatchObject({ sent: 5, lost: 0 });
    await Promise.all([sender.prober.stop(), reflector.prober.stop()]);
  });

  test("does not replace the regular session in the reflector's report", async () => {
    const [sender, reflector] = [
      new ProberBench({ listen: [{ address: "127.0.0.1", port: 0 }] }),
      new ProberBench({ listen: [{ address: "127.0.0.1", port: 0 }] }),
    ];
    await sender.prober.start();
    const [at] = await reflector.prober.start();
    const end = { address: "127.0.0.1", port: at?.port ?? 0, key: Buffer.alloc(32, 7) };
    reflector.prober.setPeers({
      targets: [],
      senders: [{ id: "s", address: "127.0.0.1", key: end.key }],
    });
    sender.prober.setPeers({ targets: [{ id: "r", ...end, reflector: "stateful" }], senders: [] });
    await sender.untilCounted("r", 100);
    await sender.prober.ping(
      { ...end, source: { ipv4: "127.0.0.1" }, count: 5, intervalMs: 10, timeoutMs: 1_000, packetBytes: 112 },
      () => {},
      new AbortController().signal,
    );
    await sender.nextReport();
    await reflector.nextReport();
    await reflector.nextReport();
    expect(reflector.lastReport?.incoming[0]?.exchanges?.session).toBe(
      sender.lastReport?.outgoing[0]?.exchanges?.session,
    );
    await Promise.all([sender.prober.stop(), reflector.prober.stop()]);
  });
});

describe("admitLocal", () => {
  test("admits loopback callers and certificate holders, and requires the token from others", async () => {
    const guard = someGuard();
    const nothing = { identities: [] };
    for (const address of ["127.0.0.1", "::ffff:127.0.0.1", "::1"]) await guard.admitLocal(nothing, address);
    await guard.admitLocal({ identities: ["node-2.example"] }, "192.0.2.9");
    await guard.admitLocal({ identities: [], authorization: BEARER.Authorization }, "192.0.2.9");
    await expect(guard.admitLocal(nothing, "192.0.2.9")).rejects.toMatchObject({ code: "unauthenticated" });
  });
});

/**
 * Sets up `self` in a cluster with a known `peer`, an `untrusted` node whose record never becomes known, and a `bare`
 * node without a sidecar. The prober sends nothing, and records the options of each ping.
 */
function inSmallCluster() {
  const addresses = { self: "192.0.2.1", peer: "192.0.2.2", untrusted: "192.0.2.3", bare: "192.0.2.4" };
  const peer: ProbePeer = {
    key: "peer-key",
    name: "peer",
    contact: { address: addresses.peer, port: 8862, publicKey: "" },
    keys: { outgoing: new Uint8Array(), incoming: new Uint8Array() },
  };
  const world = { clock: skippingClock(), consulError: undefined as Error | undefined, lookups: 0, samplesPerPing: 0 };
  const port: OnDemandProbesDeps["port"] = {
    listening: { host: addresses.self, port: 8862 },
    scanMtu: undefined,
    contact: undefined,
  };
  const reach = new ReachHistory();
  const pings: PingOptions[] = [];
  const probes = new OnDemandProbes({
    consul: {
      members: async () => {
        world.lookups += 1;
        if (world.consulError !== undefined) throw world.consulError;
        return Object.entries(addresses).map(([name, address]) => ({ name, address, status: "alive" as const }));
      },
    },
    clock: world.clock,
    tracer: { traceOnDemand: () => Promise.reject(new Error("no link is dead")) },
    self: { nodeRef: { node: "self", datacenter: "dc1" } },
    peerRecords: {
      nodes: new Map(
        ["self", "peer", "untrusted"].map((name) => [name, { keyId: "", contact: "", ports: "", draws: [] }]),
      ),
    },
    port,
    peers: { all: () => [peer], addGuest: () => {}, isGuest: () => false },
    scanTargetOf: () => undefined,
    prober: {
      reach,
      scan: () => Promise.reject(new Error("no scan is expected")),
      ping: async (options, onSample) => {
        pings.push(options);
        for (let i = 0; i < world.samplesPerPing; i += 1)
          onSample({ outcome: "duplicate", sequence: 0, sentAtMs: 0, reflectorSequence: 0, reordered: false });
        return { summary: {} as never, leftOut: 0, refused: {} as never, unreachable: "ECONNREFUSED" };
      },
    },
  });
  const run = async (order: Partial<OnDemandProbeRequest>) => {
    const events: OnDemandEvent[] = [];
    await probes.run({ ...ORDER, ...order }, (event) => events.push(event), new AbortController().signal);
    return events;
  };
  return { probes, run, peer, port, reach, world, pings };
}
const CONSUL_DOWN = new ConsulError("unreachable", "agent.members", "no Consul agent answers");

describe("OnDemandProbes.run", () => {
  test.each([
    ["self", 0, "itself"],
    ["self", 8862, "itself"],
    ["self", 53, "other-port"],
    ["bare", 0, "no-sidecar"],
    ["bare", 53, "other-port"],
    ["untrusted", 0, "not-trusted"],
    ["peer", 53, "other-port"],
  ])("refuses node %s at port %i as %s, and sends nothing", async (host, port, refusal) => {
    const { run, pings } = inSmallCluster();
    expect(await run({ host, port })).toMatchObject([{ refusal, host: { node: host, consulStatus: "alive" } }]);
    expect(pings).toEqual([]);
  });

  test("refuses every request while its own port is not bound", async () => {
    const { run, port } = inSmallCluster();
    port.listening = undefined;
    expect(await run({ host: "peer" })).toEqual([{ refusal: "not-ready" }]);
  });

  test("rejects a peer without a common key, and accepts the next request", async () => {
    const { run, peer, pings } = inSmallCluster();
    const keys = peer.keys as AgreedKeys;
    delete peer.keys;
    await expect(run({ host: "peer" })).rejects.toMatchObject({ code: "NO-KEY" });
    expect(pings).toEqual([]);
    peer.keys = keys;
    await run({ host: "peer" });
    expect(pings).toHaveLength(1);
  });

  test("emits at most three samples for each requested probe, and then the system's error", async () => {
    const { run, world } = inSmallCluster();
    world.samplesPerPing = 100;
    const events = await run({ host: "peer", count: 2 });
    expect(events.filter((event) => "sample" in event)).toHaveLength(6);
    expect(events.at(-1)).toMatchObject({ end: { unreachable: "ECONNREFUSED" } });
  });

  test("sends warm-up probes only to a peer that has never replied", async () => {
    const { run, peer, reach, pings } = inSmallCluster();
    await run({ host: "peer" });
    const sample = { outcome: "discarded", sequence: 0, sentAtMs: 1, reflectorSequence: 0, reordered: false } as const;
    reach.add([{ id: peer.key, sample }]);
    await run({ host: "peer" });
    expect(pings.map(({ warmUpProbes }) => warmUpProbes)).toEqual([15, 0]);
  });

  test("probes a known peer while Consul is unreachable, but passes on any other error", async () => {
    const { run, world, pings } = inSmallCluster();
    world.consulError = CONSUL_DOWN;
    await run({ host: "peer" });
    expect(pings).toMatchObject([{ address: "192.0.2.2", port: 8862 }]);
    world.consulError = new TypeError("a bug");
    await expect(run({ host: "peer" })).rejects.toThrow("a bug");
  });
});

describe("OnDemandProbes.unknownSender", () => {
  const GATEWAY = "198.51.100.7";

  test("names an address that two lookups in a row saw, keeps it beside others, and forgets it after a minute", async () => {
    const { probes, world } = inSmallCluster();
    const after = async (seconds: number, ...addresses: string[]) => {
      world.clock.ms += seconds * 1_000;
      await probes.onUnknownSenders(addresses);
      return probes.unknownSender;
    };
    expect(await after(0, GATEWAY)).toBeUndefined();
    expect(await after(9, GATEWAY)).toBeUndefined();
    expect(world.lookups).toBe(1);
    expect(await after(1, "198.51.100.8", GATEWAY)).toBe(GATEWAY);
    expect(await after(10, "198.51.100.8")).toBe(GATEWAY);
    expect(await after(50)).toBeUndefined();
  });

  test.each([
    ["belongs to a cluster node", "192.0.2.4", undefined],
    ["cannot be looked up because Consul is unreachable", GATEWAY, CONSUL_DOWN],
    ["cannot be looked up because of another error", GATEWAY, new TypeError("a bug")],
  ])("does not name an address that %s", async (_name, address, consulError) => {
    const { probes, world } = inSmallCluster();
    world.consulError = consulError;
    for (; world.clock.ms <= 20_000; world.clock.ms += 10_000) await probes.onUnknownSenders([address]);
    expect(probes.unknownSender).toBeUndefined();
  });
});
