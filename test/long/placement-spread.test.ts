/**
 * Tests waves of placements on five nodes, one of which loses packets. The other four must share them, and none may
 * fail. HYPERCORE_TEST_WAVES sets the number of waves.
 */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { WorkloadClient } from "../../src/features/pinned-workloads/api/workload-client.js";
import { disturbNode } from "../../src/dev/faults/disturb-node.js";
import type { LocalCluster } from "../../src/dev/local-cluster.js";
import { eventually, startTestCluster, stopTestCluster, TEST_FOLDER_PREFIX } from "../harness/cluster.js";

const START_TIMEOUT_MS = 600_000; // The programs may have to be built first.
const TEST_TIMEOUT_MS = 480_000;
const LOSSY_NODE = "node-3";
/** Only this many workloads run at once, because each has its own processes. */
const WAVE_SIZE = 20;
const WAVES = Number(process.env["HYPERCORE_TEST_WAVES"] ?? 3);

let cluster: LocalCluster;
let client: WorkloadClient;
const disturbance = new AbortController();

beforeAll(async () => {
  cluster = await startTestCluster({ nodes: 5, nomad: true, packetFaults: true });
  client = new WorkloadClient(cluster.environment()["IBRL_GRPC_ADDR"] ?? "", {
    apiToken: readFileSync(cluster.nodes[0]?.sidecar?.apiTokenFile ?? "", "utf8").trim(),
  });
}, START_TIMEOUT_MS);

afterAll(async () => {
  disturbance.abort();
  client.close();
  await stopTestCluster(cluster);
}, TEST_TIMEOUT_MS);

const spawn = (request = {}) =>
  client.spawn(
    { image_ref: "raw_exec:///bin/sleep?arg=600", cores: 1, cpu_mhz: 50, memory: 20, ...request },
    TEST_TIMEOUT_MS / 2,
  );

test(
  "spawn: spreads workloads over the good nodes, and places none on a node with bad links",
  async () => {
    const ranked = async () => {
      const { decision } = await spawn({ dry_run: true });
      const { order } = JSON.parse(Buffer.from(decision ?? []).toString()) as { order: { node: string }[] };
      return order.map(({ node }) => node);
    };
    // A node that has just started is not a candidate either, so all five must be ranked first.
    await eventually(async () => expect(await ranked()).toHaveLength(5), { timeoutMs: 120_000 });
    void disturbNode(join(cluster.folder, LOSSY_NODE), "lossy", TEST_FOLDER_PREFIX, disturbance.signal);
    await eventually(async () => expect(await ranked()).not.toContain(LOSSY_NODE), { timeoutMs: 180_000 });
    const placed = new Map<string, number>();
    for (let wave = 0; wave < WAVES; wave += 1) {
      const answers = await Promise.all(Array.from({ length: WAVE_SIZE }, () => spawn()));
      const here = new Map<string, number>();
      for (const { node } of answers) here.set(node ?? "", (here.get(node ?? "") ?? 0) + 1);
      for (const [node, count] of here) placed.set(node, (placed.get(node) ?? 0) + count);
      // A node may get two more than its share, because Nomad's responses can be a second old.
      expect(Math.max(...here.values())).toBeLessThanOrEqual(WAVE_SIZE / 4 + 2);
      await Promise.all(answers.map(({ id }) => client.stop(id ?? "", TEST_TIMEOUT_MS / 2)));
    }
    expect([...placed.keys()].sort()).toEqual(["node-1", "node-2", "node-4", "node-5"]);
    expect([...placed.values()].reduce((sum, count) => sum + count, 0)).toBe(WAVE_SIZE * WAVES);
  },
  TEST_TIMEOUT_MS,
);
