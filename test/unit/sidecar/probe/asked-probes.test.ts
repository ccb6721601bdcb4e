/**
 * Probes on request: two hosts of a large cluster that do not know each other, what a run may cost, and who may ask.
 */
import { setImmediate as nextTurn } from "node:timers/promises";
import { jest } from "@jest/globals";
import { ReachHistory } from "../../../../src/sidecar/probe/links/reach-history.js";
import {
  AskedProbes,
  type AskedEvent,
  type ProbeOrder,
  type ScanOrder,
} from "../../../../src/sidecar/probe/asked-probes.js";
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
const ORDER: ProbeOrder = {
  host: "",
  port: 0,
  count: 3,
  intervalMs: 1_000,
  timeoutMs: 1_000,
  sizeBytes: 0,
  giveUpAfter: 0,
};

/** A node of a large cluster. Its packets go nowhere; what is sent is in `pinged`. */
async function inLargeCluster() {
  const node = new ProbingNode(PEERS, 8);
  await node.pass(10_000);
  const names = new Set(node.known.map(({ name }) => name));
  const stranger = (await AGENT.members()).find(({ name }) => !names.has(name));
  if (stranger === undefined) throw new Error("every node is known");
  const pinged: string[] = [];
  let end = (): void => {};
  const asked = new AskedProbes({
    consul: AGENT,
    // Time passes for the node while its record is waited for.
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
  const run = async (order: Partial<ProbeOrder & ScanOrder>) => {
    const events: AskedEvent[] = [];
    await asked.run({ ...ORDER, ...order }, (event) => events.push(event), new AbortController().signal);
    return events;
  };
  return { node, stranger, asked, run, pinged, end: () => end() };
}

test("a host that this node has nothing to do with: its record is read when a user asks for it, and again forgotten", async () => {
  const { node, stranger, run, pinged, end } = await inLargeCluster();
  const running = run({ host: stranger.address });
  while (pinged.length === 0) await node.pass(1_000);
  expect(pinged).toEqual([stranger.name]);
  // One run at a time, whoever asks.
  expect(await run({ host: stranger.name })).toMatchObject([{ refusal: "busy", host: { node: stranger.name } }]);
  end();
  expect(await running).toMatchObject([
    { host: { node: stranger.name, address: stranger.address, port: 8862, isKnown: false } },
    { end: {} },
  ]);
  await node.pass(660_000);
  expect(node.known.map(({ name }) => name)).not.toContain(stranger.name);
  await node.stop();
});

test("a host that is probed by a node that it does not know reads that one's record, so that it can answer", async () => {
  const { node, stranger, asked } = await inLargeCluster();
  await asked.called([stranger.address, "198.51.100.7"]);
  await node.pass(3_000);
  expect(node.known.map(({ name }) => name)).toContain(stranger.name);
  await node.stop();
});

test.each<[string, Partial<ProbeOrder>]>([
  ["more probes", { count: 301 }],
  ["no end", { count: 0 }],
  ["a flood", { intervalMs: 99 }],
  ["large packets", { sizeBytes: 1_473 }],
])("%s than a run may have: nothing is sent", async (_, order) => {
  const { node, run, pinged } = await inLargeCluster();
  const host = node.known[0]?.name ?? "";
  expect(await run({ host, ...order })).toMatchObject([{ refusal: "over-limits", host: { node: host } }]);
  expect(pinged).toEqual([]);
  await node.stop();
});

test("AskedProbes refuses a scan if either host takes none, and says which", async () => {
  const { node, run, pinged } = await inLargeCluster();
  const order = { host: node.known[0]?.name ?? "", isScan: true } as const;
  expect(await run(order)).toMatchObject([{ refusal: "scans-off" }]);
  node.port.scanMtu = 1_500;
  expect(await run(order)).toMatchObject([{ refusal: "peer-takes-no-scans", host: { node: order.host } }]);
  expect(await run({ host: "198.51.100.7", isScan: true })).toEqual([{ refusal: "unknown-host" }]);
  expect(pinged).toEqual([]);
  await node.stop();
});

test("AskedProbes scans a peer without a link at once, and a guest after its first reply", async () => {
  const { node, stranger, run, pinged, end } = await inLargeCluster();
  node.peers.addGuest(stranger.name);
  await node.pass(3_000);
  const unlinked = node.known.find(({ key, name }) => !node.peers.linked.has(key) && name !== stranger.name);
  for (const taker of [node.port, ...node.known]) taker.scanMtu = 1_500;
  expect(await run({ host: unlinked?.name ?? "", isScan: true })).toMatchObject([
    { host: { isGuest: false } },
    { scan: { mtu: 1_500 } },
  ]);
  expect(pinged.splice(0)).toEqual([`scan ${unlinked?.contact.address}`]);
  const running = run({ host: stranger.name, isScan: true });
  while (pinged.length === 0) await nextTurn();
  expect(pinged).toEqual([stranger.name]);
  end();
  expect(await running).toMatchObject([{ host: { isGuest: true } }, { scan: { mtu: 1_500 } }]);
  expect(pinged).toEqual([stranger.name, `scan ${stranger.address}`]);
  await node.stop();
});

test("no address outside of the cluster is probed", async () => {
  const { node, run, pinged } = await inLargeCluster();
  for (const host of ["198.51.100.7", "example.org", "", "node-151"])
    expect(await run({ host })).toEqual([{ refusal: "unknown-host" }]);
  expect(pinged).toEqual([]);
  await node.stop();
});

test("what is sent until the other end knows the sender is not lost", async () => {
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

test("a link's record stays that of the usual probes while a user asks for others", async () => {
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

test("every user of this host may ask, and every node with a certificate; others need the token", async () => {
  const guard = someGuard();
  const nothing = { identities: [] };
  for (const address of ["127.0.0.1", "::ffff:127.0.0.1", "::1"]) await guard.admitReader(nothing, address);
  await guard.admitReader({ identities: ["node-2.example"] }, "192.0.2.9");
  await guard.admitReader({ identities: [], authorization: BEARER.Authorization }, "192.0.2.9");
  await expect(guard.admitReader(nothing, "192.0.2.9")).rejects.toMatchObject({ code: "unauthenticated" });
});
