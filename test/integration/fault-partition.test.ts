/** Tests partitions in network namespaces. Peers trust a cut-off node's last record until it expires, and no longer. */
import type { LocalCluster, LocalNode } from "../../src/dev/local-cluster.js";
import { eventually } from "../harness/cluster.js";
import { testUnless } from "../harness/needs.js";
import { whyNoNamespaces } from "../harness/netns.js";
import { isTooBusy, listedNode, metric, sidecarOf } from "../harness/observe.js";
import { Lab } from "../harness/lab.js";

const VALIDITY_MS = 30_000;
let lab: Lab;
let cluster: LocalCluster;

const test = testUnless(await whyNoNamespaces());

beforeAll(async () => {
  lab = await Lab.start(0, { spare: 4 });
  cluster = await lab.startCluster({
    servers: 3,
    sidecarArgs: () => [
      "--measure-interval=2s",
      "--publish-interval-min=10s",
      `--validity-min=${String(VALIDITY_MS)}ms`,
      "--insecure-bind",
    ],
  });
}, 180_000);
afterAll(() => lab?.end(), 60_000);

test("partitioned node: its record expires at the end of its validity, and a new record is trusted after the partition heals", async () => {
  // The cut-off node is a client, because Consul removes a dead server from the catalog.
  const [observer, , , cutOff] = cluster.nodes as [LocalNode, LocalNode, LocalNode, LocalNode];
  const namespace = lab.space(3);
  const losses: (number | undefined)[] = [];
  const poll = async () => {
    losses.push(await metric(sidecarOf(observer), "hypercore_ibrl_loss_ratio"));
    return listedNode(sidecarOf(observer), cutOff.name);
  };
  await eventually(async () => expect(await poll()).toMatchObject({ trust: "pinned", beacon: {} }), {
    timeoutMs: 60_000,
  });

  // Wait for enough probes that one lost on a busy machine does not matter.
  await eventually(
    async () => {
      expect(await metric(sidecarOf(observer), "hypercore_ibrl_probe_peers_answering")).toBe(3);
      expect(await metric(sidecarOf(observer), "hypercore_ibrl_probes_sent_total")).toBeGreaterThan(60);
    },
    { timeoutMs: 60_000 },
  );
  await namespace.cut();
  const cutAtMs = Date.now();
  losses.length = 0;
  await eventually(async () => expect(await poll()).toMatchObject({ alive: false }), { timeoutMs: 30_000 });
  expect(await poll()).toMatchObject({ trust: "pinned" });
  await eventually(async () => expect((await poll()).trust).toBe("expired"), { timeoutMs: VALIDITY_MS + 10_000 });
  // Losing one of three peers must not count as this node's packet loss. A busy machine may lose a probe.
  expect(Math.max(...losses.filter((loss) => loss !== undefined))).toBeLessThan(0.1);
  // The last record that arrived was signed at most one tick before the cut.
  expect(Date.now() - cutAtMs).toBeGreaterThan(VALIDITY_MS - 2_000 - 2_000);
  expect(await poll()).not.toHaveProperty("beacon");
  // The loss may be unknown only if the machine has stalled the observer.
  if (losses.includes(undefined))
    await eventually(async () => isTooBusy(await listedNode(sidecarOf(observer), observer.name)));

  const superseded = await metric(sidecarOf(observer), "hypercore_ibrl_records_accepted_total", {});
  await namespace.heal();
  await eventually(async () => expect(await poll()).toMatchObject({ trust: "pinned", alive: true, beacon: {} }), {
    timeoutMs: 60_000,
  });
  const { beacon } = await poll();
  expect(Number(beacon?.["timestamp"]) * 1_000).toBeGreaterThan(cutAtMs);
  expect(await metric(sidecarOf(observer), "hypercore_ibrl_records_accepted_total", {})).toBeGreaterThan(
    superseded ?? Number.NaN,
  );
}, 240_000);

test("partitioned Consul server: its own sidecar reports no-leader, and the sidecar on another server does not", async () => {
  const [watching, , lagging] = cluster.nodes as [LocalNode, LocalNode, LocalNode];
  await lab.space(2).cut();
  try {
    await eventually(
      async () => {
        expect(await sidecarOf(lagging).getJson("/readyz")).toMatchObject({
          ready: true,
          consul: "connected",
          silent: [{ source: "consul-servers", reason: "no-leader" }],
        });
        expect(await metric(sidecarOf(lagging), "hypercore_ibrl_consul_up")).toBe(0);
        // A node that this sidecar can neither probe nor look up in Consul is unknown, never alive.
        for (const { name } of cluster.nodes.filter((node) => node !== lagging))
          expect(await listedNode(sidecarOf(lagging), name)).not.toHaveProperty("alive");
        expect(await sidecarOf(watching).getJson("/readyz")).toEqual({
          ready: true,
          consul: "connected",
          standalone: false,
        });
      },
      { timeoutMs: 40_000 },
    );
  } finally {
    await lab.space(2).heal();
  }
  await eventually(
    async () =>
      expect(await sidecarOf(lagging).getJson("/readyz")).toEqual({
        ready: true,
        consul: "connected",
        standalone: false,
      }),
    { timeoutMs: 40_000 },
  );
}, 120_000);
