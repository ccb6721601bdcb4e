/**
 * Tests on-demand probes: between two nodes of a large cluster that do not know each other, their limits, and who may
 * request them.
 */
import { setImmediate as nextTurn } from "node:timers/promises";
import { jest } from "@jest/globals";
import { ReachHistory } from "../../../../src/sidecar/probe/links/reach-history.js";
import {
  OnDemandProbes,
  type OnDemandEvent,
  type OnDemandProbeRequest,
  type OnDemandScanRequest,
} from "../../../../src/sidecar/probe/on-demand-probes.js";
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
async function inLargeCluster() {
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
    clock: { monoMs: () => performance.now(), sleep: async () => node.pass(1_000) },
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
        return { rounds: 0, replies: [], mtu, tcp: "unknown" };
      },
      ping: async ({ address }) => {
        pinged.push(node.known.find(({ contact }) => contact.address === address)?.name ?? "");
        await new Promise<void>((resolve) => (end = resolve));
        return { summary: {} as never, leftOut: 0, refused: {} as never };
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

describe("admitReader", () => {
  test("admits loopback callers and certificate holders, and requires the token from others", async () => {
    const guard = someGuard();
    const nothing = { identities: [] };
    for (const address of ["127.0.0.1", "::ffff:127.0.0.1", "::1"]) await guard.admitLocal(nothing, address);
    await guard.admitLocal({ identities: ["node-2.example"] }, "192.0.2.9");
    await guard.admitLocal({ identities: [], authorization: BEARER.Authorization }, "192.0.2.9");
    await expect(guard.admitLocal(nothing, "192.0.2.9")).rejects.toMatchObject({ code: "unauthenticated" });
  });
});
