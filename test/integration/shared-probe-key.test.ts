/** Tests `--probe-key-file` on real sidecars, one of which has a different secret. */
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import type { LocalCluster, LocalNode } from "../../src/dev/local-cluster.js";
import { builtProject } from "../harness/built-cli.js";
import { eventually, startTestCluster, stopTestCluster } from "../harness/cluster.js";
import { listedNode, metric, sidecarOf, stateIn } from "../harness/observe.js";
import { tempDir } from "../harness/temp-dir.js";

const WITHIN = { timeoutMs: 60_000 };
let folder: string;
let cluster: LocalCluster;
let nodes: [LocalNode, LocalNode, LocalNode];

beforeAll(async () => {
  builtProject();
  folder = tempDir("ibrl-shared-key-");
  const secretOf = (index: number): string => {
    const path = join(folder, `node-${String(index + 1)}.key`);
    writeFileSync(path, index === 2 ? "another secret, of thirty-two bytes or so\n" : `hex:${"5a".repeat(32)}\n`, {
      mode: 0o600,
    });
    return path;
  };
  cluster = await startTestCluster({
    sidecarArgs: (index) => [
      "--measure-interval=1s",
      "--publish-interval-min=3s",
      "--probe-interval=100ms",
      "--probe-window=6s",
      `--probe-key-file=${secretOf(index)}`,
    ],
  });
  nodes = cluster.nodes as typeof nodes;
}, 240_000);
afterAll(async () => {
  await stopTestCluster(cluster);
}, 60_000);

const answering = (node: LocalNode) => metric(sidecarOf(node), "hypercore_ibrl_probe_peers_answering");

test("--probe-key-file: nodes with the same secret measure each other, and probes with another are dropped and counted", async () => {
  const [first, second, third] = nodes;
  await eventually(async () => {
    expect(await Promise.all(nodes.map(answering))).toEqual([1, 1, 0]);
    for (const node of [first, second]) {
      const { beacon } = await listedNode(sidecarOf(node), node.name);
      expect(beacon?.["latency_ms"]).toBeGreaterThan(0);
      expect(
        await metric(sidecarOf(node), "hypercore_ibrl_reflector_dropped_total", { reason: "bad-hmac" }),
      ).toBeGreaterThan(0);
    }
    const alone = await listedNode(sidecarOf(third), third.name);
    // A failure also prints whether the sidecar was stalling.
    const isTooBusy = stateIn(alone)?.isTooBusy;
    expect({ lossPercent: alone.beacon?.["packet_loss"], isTooBusy }).toEqual({ lossPercent: 100, isTooBusy });
    expect(
      await metric(sidecarOf(third), "hypercore_ibrl_reflector_dropped_total", { reason: "bad-hmac" }),
    ).toBeGreaterThan(0);
  }, WITHIN);
}, 90_000);
