/** Tests how equal workloads spread over five equal nodes with a real Nomad, spawned concurrently and in sequence. */
import { readFileSync } from "node:fs";
import {
  type SpawnResponse,
  type SpawnRequest,
  WorkloadClient,
} from "../../../src/features/pinned-workloads/api/workload-client.js";
import type { LocalCluster } from "../../../src/dev/local-cluster.js";
import { jobIdOf } from "../../../src/features/pinned-workloads/job/job.js";
import { eventually, startTestCluster, stopTestCluster } from "../../harness/cluster.js";

/** A test takes 30 s on an idle machine. Nomad starts two processes of its own for each workload. */
const TEST_TIMEOUT_MS = 400_000;
const SPAWN_MS = 300_000;

/**
 * All prices are equal, so only the workloads already placed decide the ranking. A policy on latency would not do,
 * because latencies differ on a busy machine.
 */
const byPrice = Buffer.from(
  JSON.stringify({ version: 2, name: "by-price", mode: "permissive", scoring: { price_weight: 1 } }),
);

let cluster: LocalCluster;
let clients: WorkloadClient[] = [];

beforeAll(async () => {
  cluster = await startTestCluster({
    nodes: 5,
    nomad: true,
  });
  clients = cluster.nodes.slice(0, 3).map(
    ({ sidecar }) =>
      new WorkloadClient(sidecar?.grpcAddr ?? "", {
        apiToken: readFileSync(sidecar?.apiTokenFile ?? "", "utf8").trim(),
      }),
  );
  for (const at of clients.keys()) {
    await eventually(
      async () =>
        expect(
          (
            JSON.parse(Buffer.from((await spawn({ dry_run: true }, at)).decision ?? []).toString()) as {
              order: unknown[];
            }
          ).order,
        ).toHaveLength(5),
      { timeoutMs: 120_000, everyMs: 1_000 },
    );
  }
}, 600_000);

afterAll(async () => {
  for (const client of clients) client.close();
  await stopTestCluster(cluster);
}, TEST_TIMEOUT_MS);

const spawn = (more: SpawnRequest, at: number): Promise<SpawnResponse> =>
  (clients[at] as WorkloadClient).spawn(
    { image_ref: "raw_exec:///bin/sleep?arg=600", cores: 1, cpu_mhz: 20, memory: 10, policy: byPrice, ...more },
    SPAWN_MS,
  );
/** Counts the allocations that Nomad's servers want on each node. On a busy machine some may still be starting. */
async function placedOnEach(): Promise<number[]> {
  const allocations =
    (await cluster.nodes[0]?.nomad?.getJson<{ NodeName: string; DesiredStatus: string }[]>("/v1/allocations")) ?? [];
  return cluster.nodes.map(
    ({ name }) =>
      allocations.filter(({ NodeName, DesiredStatus }) => NodeName === name && DesiredStatus === "run").length,
  );
}

test(
  "spawn: places 50 concurrent requests to three sidecars as ten per node, and 12 sequential ones as 3, 3, 2, 2 and 2",
  async () => {
    await Promise.all(Array.from({ length: 50 }, (_, i) => spawn({}, i % 3)));
    expect(await placedOnEach()).toEqual([10, 10, 10, 10, 10]);
    for (let i = 0; i < 12; i++) await spawn({}, i % 3);
    expect((await placedOnEach()).sort((a, b) => b - a)).toEqual([13, 13, 12, 12, 12]);
  },
  TEST_TIMEOUT_MS,
);

test(
  "spawn with anti-affinity: places five of six concurrent requests on different nodes, and refuses the sixth",
  async () => {
    const ids = Array.from({ length: 6 }, (_, i) => `apart-${String(i)}`);
    const policy = Buffer.from(
      JSON.stringify({
        version: 2,
        name: "apart",
        mode: "enforce",
        rules: { anti_affinity: { jobs: ids.map(jobIdOf) } },
      }),
    );
    const answers = await Promise.allSettled(ids.map((request_id, i) => spawn({ request_id, policy }, i % 3)));
    const nodes = answers.flatMap((answer) => (answer.status === "fulfilled" ? [answer.value.node] : []));
    expect(nodes).toHaveLength(5);
    expect(new Set(nodes)).toEqual(new Set(cluster.nodes.map(({ name }) => name)));
    expect(answers.filter(({ status }) => status === "rejected")).toMatchObject([{ reason: { code: "no-match" } }]);
  },
  TEST_TIMEOUT_MS,
);
