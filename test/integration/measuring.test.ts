/**
 * Tests that the listing shows what the network does, in network namespaces with real agents: loss and its direction
 * (iptables), a rate limit (tc), and a link that is down.
 *
 * Each change must show within two publish intervals, on the node itself and on another node. The probe window is as
 * long as that interval. Time is counted in the beacons that the node signs, because a slow machine signs fewer.
 */
import { decodeState } from "../../src/beacon/records/codecs/state-codec.js";
import type { NodeState, SignedLinkReport } from "../../src/beacon/records/record.js";
import type { LocalCluster, LocalNode } from "../../src/dev/local-cluster.js";
import { ibrl } from "../../src/proto/messages.js";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { projectRoot } from "../../src/runtime/project-root.js";
import { eventually, runsSecured } from "../harness/cluster.js";
import { testUnless } from "../harness/needs.js";
import { type Namespace, whyNoNamespaces } from "../harness/netns.js";
import { listedNode, metric, sidecarOf } from "../harness/observe.js";
import { RoutedService } from "../harness/routed-service.js";
import { Lab } from "../harness/lab.js";

const PUBLISH_INTERVAL_MS = 6_000;
const TICK_MS = 1_000;
/** One extra beacon may have been in progress at the start, and one may be signed between two polls. */
const MAX_BEACONS_UNTIL_LISTED = (2 * PUBLISH_INTERVAL_MS) / TICK_MS + 2;
const PROBE_INTERVAL_MS = 50;
const INJECTED_LOSS_RATIO = 0.3;
/**
 * With this many probes, four standard deviations of the loss are 11 percentage points. More would take minutes,
 * because a lost probe takes a second.
 */
const ENOUGH_PROBES = 300;
/** The timeout is long because a sidecar that stalled publishes no network values for a minute. */
const WITHIN = { timeoutMs: 150_000, everyMs: 250 };
let lab: Lab;
let cluster: LocalCluster;
let nodes: [LocalNode, LocalNode, LocalNode];
let thirdNamespace: Namespace;
let web: RoutedService;

const test = testUnless(await whyNoNamespaces("iptables", "tc"));

async function startLab(): Promise<void> {
  lab = await Lab.start(0, { spare: 3 });
  cluster = await lab.startCluster({
    // Probes are as frequent as allowed, because more probes narrow the bounds on the measured loss.
    sidecarArgs: () => [
      `--measure-interval=${String(TICK_MS)}ms`,
      `--publish-interval-min=${String(PUBLISH_INTERVAL_MS)}ms`,
      "--validity-min=60s",
      `--probe-interval=${String(PROBE_INTERVAL_MS)}ms`,
      `--probe-window=${String(PUBLISH_INTERVAL_MS)}ms`,
      "--insecure-bind",
    ],
  });
  nodes = cluster.nodes as typeof nodes;
  thirdNamespace = lab.space(2);
  web = new RoutedService(
    cluster,
    lab.hosts.map(({ space }) => space),
    lab.folder,
  );
}

async function stopLab(): Promise<void> {
  await web?.stop();
  await lab?.end();
}

beforeAll(startLab, 180_000);
afterAll(stopLab, 60_000);

interface Listed {
  latency_ms?: number;
  jitter_ms?: number;
  packet_loss?: number;
}
const listedBy = async (reader: LocalNode, node: LocalNode): Promise<Listed> =>
  (await listedNode(sidecarOf(reader), node.name)).beacon as Listed;
/** Returns the node's entry in its own listing, which is the newest. */
const selfListing = (node: LocalNode): Promise<Listed> => listedBy(node, node);

/** Returns the node's link report for a peer, from its node record. */
async function linkReport(node: LocalNode, peer: LocalNode): Promise<SignedLinkReport> {
  const { sealed_state: sealed = "" } = await listedNode(sidecarOf(node), node.name);
  const state: NodeState = decodeState(ibrl.v1.Envelope.decode(Buffer.from(sealed, "base64")).payload);
  const found = state.links?.find((link) => link.peer === peer.name);
  if (found === undefined) throw new Error(`${node.name} has no half of its link to ${peer.name}`);
  return found;
}

const sequenceOf = async (node: LocalNode) => (await metric(sidecarOf(node), "hypercore_ibrl_sequence")) ?? Number.NaN;

/**
 * Asserts that `seen` passes for each reader's listing of the node before the node has signed two intervals' worth of
 * beacons. The count restarts while the node has no values because it stalled.
 */
async function expectWithinTwoIntervals(
  node: LocalNode,
  seen: (listed: Listed) => void,
  readers = [node, nodes[0]],
): Promise<void> {
  let from = await sequenceOf(node);
  const beacons = await Promise.all(
    readers.map((reader) =>
      eventually(async () => {
        const askedAt = await sequenceOf(node);
        if ((await selfListing(node)).packet_loss === undefined) from = askedAt;
        seen(await listedBy(reader, node));
        return askedAt - from;
      }, WITHIN),
    ),
  );
  for (const taken of beacons) expect(taken).toBeLessThanOrEqual(MAX_BEACONS_UNTIL_LISTED);
}

/**
 * Returns the range of the observed loss ratio: four standard deviations of the binomial distribution, exceeded once in
 * 15,000 runs.
 */
function lossBounds(share: number, probes: number): [least: number, most: number] {
  const margin = 4 * Math.sqrt((share * (1 - share)) / probes);
  return [share - margin, share + margin];
}

/** Counts the node's probes with a known outcome since its start. */
async function probes(node: LocalNode): Promise<{ sent: number; lost: number }> {
  const count = async (name: string) =>
    (await metric(sidecarOf(node), `hypercore_ibrl_probes_${name}_total`)) ?? Number.NaN;
  return { lost: await count("lost"), sent: await count("sent") };
}

test("clean network: every node has its own measured latency and jitter, and no loss", async () => {
  await eventually(
    async () => {
      for (const node of nodes) {
        const listed = await selfListing(node);
        expect(listed.latency_ms).toBeGreaterThan(0);
        expect(listed.latency_ms).toBeLessThan(50);
        expect(listed.jitter_ms).toBeGreaterThan(0);
        expect(listed.packet_loss).toBe(0);
        expect(await metric(sidecarOf(node), "hypercore_ibrl_probe_peers_answering")).toBe(2);
        expect(await metric(sidecarOf(node), "hypercore_ibrl_latency_seconds", { source: "measured" })).toBeGreaterThan(
          0,
        );
        expect(
          await metric(sidecarOf(node), "hypercore_ibrl_latency_seconds", { source: "estimated" }),
        ).toBeUndefined();
      }
      const latencies = await Promise.all(nodes.map(async (node) => (await selfListing(node)).latency_ms));
      expect(new Set(latencies).size).toBe(3);
    },
    { timeoutMs: 90_000 },
  );
}, 120_000);

/** This policy prefers nodes near node-3, and leaves node-3 out once it is bad. */
const NEAR_THIRD = {
  version: 2,
  name: "near",
  mode: "permissive",
  rules: { max_packet_loss: 21, links: [{ node: "node-3" }] },
  // The other nodes are only microseconds from node-3, which the default range takes for a tie.
  scoring: { link_weight: 1, ranges: { link_ms: { best: 0, worst: 0.1 } } },
};

test("loss toward one node: peers report it as forward loss, the node as backward loss, and `cluster route` avoids the node", async () => {
  const [first] = nodes;
  const order = (...of: LocalNode[]) => of.map(({ address }) => `${address}:8080`);
  for (const node of [first, nodes[2]]) await web.run(node);
  if (!runsSecured) {
    // On a secured Consul, the shipped reader token may not read the service.
    await web.route(NEAR_THIRD);
    await eventually(() => expect(web.upstreams()).toEqual(order(nodes[2], first)));
    await eventually(async () => expect(await web.ask()).toBe("node-3"));
    const near = join(projectRoot(), "nomad/policies/wasm/low-latency.wasm");
    await eventually(async () =>
      expect((await web.once("web", near)).split(" ").sort()).toEqual(order(nodes[2], first).sort()),
    );
    await expect(web.once("nothing", join(projectRoot(), "nomad/policies/permissive.json"))).rejects.toThrow(
      /service "nothing" has no live instance/,
    );
  }
  await thirdNamespace.loseIncoming(INJECTED_LOSS_RATIO);
  try {
    // The node's probes go out, but 30% of the replies are dropped. Lost probes are waited for, so a window has few
    // probes. The accuracy is checked below, on more of them.
    await expectWithinTwoIntervals(nodes[2], ({ packet_loss: percent }) => expect(percent).toBeGreaterThan(15));
    const began = await probes(nodes[2]);
    // The link reports distinguish the two directions.
    await eventually(async () => {
      const there = await linkReport(first, nodes[2]);
      const back = await linkReport(nodes[2], first);
      expect(there.direction?.forwardLost).toBeGreaterThan(20);
      expect(there.direction?.backwardLost).toBe(0);
      expect(back.direction?.backwardLost).toBeGreaterThan(20);
      expect(back.direction?.forwardLost).toBe(0);
      const untouched = await linkReport(first, nodes[1]);
      expect(untouched.sent - untouched.received).toBe(0);
    }, WITHIN);
    await eventually(
      async () => expect((await probes(nodes[2])).sent).toBeGreaterThan(began.sent + ENOUGH_PROBES),
      WITHIN,
    );
    const now = await probes(nodes[2]);
    const [fewest, highest] = lossBounds(INJECTED_LOSS_RATIO, now.sent - began.sent);
    const lossRatio = (now.lost - began.lost) / (now.sent - began.sent);
    expect(lossRatio).toBeGreaterThan(fewest);
    expect(lossRatio).toBeLessThan(highest);
    // A lost probe does not count as a round trip, so the latency is unchanged.
    expect((await selfListing(nodes[2])).latency_ms).toBeLessThan(50);
    if (!runsSecured) {
      await eventually(() => expect(web.upstreams()).toEqual(order(first)), WITHIN);
      await eventually(async () => expect(await web.ask()).toBe("node-1"));
    }
  } finally {
    await thirdNamespace.loseIncoming(0);
  }
  await expectWithinTwoIntervals(nodes[2], ({ packet_loss: percent }) => expect(percent).toBe(0));
}, 400_000);

test("shipped prepared query: resolves to the nearest instance, and to the next one if that fails", async () => {
  const body = readFileSync(join(projectRoot(), "nomad/routing/nearest.query.json"), "utf8");
  expect(await nodes[0].consul.request("/v1/query", { method: "POST", body })).toMatchObject({ ok: true });
  const reached = async (from: LocalNode) =>
    (await from.consul.getJson<{ Nodes: { Node: { Node: string } }[] }>("/v1/query/nearest-web/execute")).Nodes.map(
      ({ Node }) => Node.Node,
    );
  // Resolves the name by DNS at the node's own agent, as a program would.
  const resolved = async (from: LocalNode) => {
    const script = `const resolver = new (require("dns").promises.Resolver)(); resolver.setServers(["${from.address}:${String(from.consul.dnsPort)}"]); resolver.resolve4("nearest-web.query.consul").then((all) => console.log(all.join(" ")))`;
    return (await lab.space(from.index).exec(process.execPath, "-e", script)).trim().split(" ");
  };
  for (const [from, other] of [
    [nodes[0], nodes[2]],
    [nodes[2], nodes[0]],
  ] as const) {
    await eventually(async () => expect(await reached(from)).toEqual([from.name, other.name]));
    await eventually(async () => expect(await resolved(from)).toEqual([from.address, other.address]));
  }
  expect(await nodes[0].consul.request("/v1/agent/check/fail/web", { method: "PUT" })).toMatchObject({ ok: true });
  await eventually(async () =>
    expect([await reached(nodes[0]), await resolved(nodes[0])]).toEqual([["node-3"], [nodes[2].address]]),
  );
  expect(await nodes[0].consul.request("/v1/agent/check/pass/web", { method: "PUT" })).toMatchObject({ ok: true });
  await eventually(async () => expect(await reached(nodes[0])).toEqual(["node-1", "node-3"]));
}, 120_000);

test("saturated uplink: the latency shows the queueing delay", async () => {
  // The earlier tests leave faults on these links, so this one begins with a new cluster.
  await stopLab();
  await startLab();
  let before = Number.NaN;
  await eventually(async () => {
    before = (await selfListing(nodes[2])).latency_ms ?? Number.NaN;
    expect(before).toBeLessThan(50);
  }, WITHIN);
  await thirdNamespace.limitOutgoing(400_000);
  // 1,200-byte datagrams go to the neighbour's discard port at 1.5 times the rate limit, which fills the 400 ms queue.
  const flood = `const s=require("dgram").createSocket("udp4");const b=Buffer.alloc(1200);setInterval(()=>s.send(b,9,"${nodes[0].address}",()=>console.log("sent")),16)`;
  const flooding = await thirdNamespace.start("flood", process.execPath, "-e", flood);
  try {
    await eventually(() => expect(flooding.tail()).toContain("sent"));
    await expectWithinTwoIntervals(nodes[2], ({ latency_ms: ms = 0 }) => expect(ms).toBeGreaterThan(before + 50));
  } finally {
    await flooding.stop();
    await thirdNamespace.limitOutgoing(null);
  }
  await expectWithinTwoIntervals(nodes[2], ({ latency_ms: ms }) => expect(ms).toBeLessThan(50));
}, 400_000);

test("link down: the node reports 100% loss and no latency, and its peers report no loss of their own", async () => {
  await thirdNamespace.cut();
  try {
    // Only the node's own listing is checked, because its records reach no other node.
    await expectWithinTwoIntervals(
      nodes[2],
      (cutOff) => {
        expect(cutOff).not.toHaveProperty("latency_ms");
        expect(cutOff).not.toHaveProperty("jitter_ms");
        expect(cutOff.packet_loss).toBe(100);
      },
      [nodes[2]],
    );
    // The others still reach each other. Once Consul reports node-3 as failed, its loss does not count as theirs.
    await eventually(async () => {
      expect((await selfListing(nodes[0])).latency_ms).toBeGreaterThan(0);
      expect((await selfListing(nodes[0])).packet_loss).toBeLessThan(1);
      expect(await listedNode(sidecarOf(nodes[0]), nodes[2].name)).toMatchObject({ alive: false });
    }, WITHIN);
  } finally {
    await thirdNamespace.heal();
  }
  await eventually(async () => {
    expect((await selfListing(nodes[2])).latency_ms).toBeGreaterThan(0);
    expect((await selfListing(nodes[2])).packet_loss).toBeLessThan(100);
  }, WITHIN);
}, 400_000);
