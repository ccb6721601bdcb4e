/**
 * Tests long-running sidecars while nodes leave, join and flap, agents restart, and the leaders of Consul and Nomad
 * die. Memory, file descriptors and timers must stay flat, Consul's Raft log must grow within the write limit, and no
 * workload may be lost.
 *
 * The test takes two minutes. HYPERCORE_TEST_RESTART_MINUTES makes it longer. soak.test.ts adds network faults,
 * the Nomad job and an update.
 */
import { readFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { WorkloadClient } from "../../src/features/pinned-workloads/api/workload-client.js";
import type { LocalCluster, LocalNode } from "../../src/dev/local-cluster.js";
import { eventually, startTestCluster, stopTestCluster } from "../harness/cluster.js";
import { listed, sidecarOf } from "../harness/observe.js";
import { ResourceUsage } from "../harness/soak/resource-usage.js";
import { leaderOf, MAX_WRITES_PER_S, raftIndex } from "../harness/soak/servers.js";

const MINUTE_MS = 60_000;
const durationMs = MINUTE_MS * Number(process.env["HYPERCORE_TEST_RESTART_MINUTES"] ?? 2);
const WORKLOADS = 5;
const SAMPLE_INTERVAL_MS = 2_000;

let cluster: LocalCluster;
let client: WorkloadClient;
const node = (index: number): LocalNode => cluster.nodes[index] as LocalNode;
/** Returns the server nodes. Their agents get killed, but their sidecars run for the whole test. */
const servers = () => cluster.nodes.slice(0, 3);

beforeAll(async () => {
  cluster = await startTestCluster({
    nodes: 5,
    servers: 3,
    nomad: true,
  });
  const { grpcAddr, apiTokenFile } = sidecarOf(node(0));
  client = new WorkloadClient(grpcAddr, { apiToken: readFileSync(apiTokenFile, "utf8").trim() });
}, 300_000);
afterAll(async () => {
  client?.close();
  await stopTestCluster(cluster);
}, MINUTE_MS);

async function killLeader(program: "consul" | "nomad"): Promise<void> {
  const agent = (await eventually(() => leaderOf(servers(), program)))[program];
  agent?.kill();
  await sleep(5_000);
  await agent?.restart();
}

const FAULTS: readonly (() => Promise<void>)[] = [
  () => killLeader("consul"),
  async () => {
    const { consul, sidecar } = node(4);
    await sidecar?.stop();
    await consul.request("/v1/agent/leave", { method: "PUT" });
    await sleep(5_000);
    await consul.restart();
    await sidecar?.restart();
  },
  () => killLeader("nomad"),
  async () => {
    for (let i = 0; i < 3; i += 1) {
      node(3).consul.pause();
      await sleep(3_000);
      node(3).consul.resume();
      await sleep(1_000);
    }
  },
  async () => node(3).nomad?.restart(),
];

async function expectHealthy(): Promise<void> {
  for (const each of servers()) {
    const states = await listed(sidecarOf(each));
    expect(states.map(({ node: { name }, trust, alive }) => [each.name, name, trust, alive])).toEqual(
      cluster.nodes.map(({ name }) => [each.name, name, "pinned", true]),
    );
  }
  const allocations = await Promise.any(
    servers().map(({ nomad }) =>
      nomad!.getJson<{ JobID: string; ClientStatus: string; DesiredStatus: string }[]>("/v1/allocations"),
    ),
  );
  expect(
    new Set(
      allocations
        .filter(({ ClientStatus, DesiredStatus }) => ClientStatus === "running" && DesiredStatus === "run")
        .map(({ JobID }) => JobID),
    ).size,
  ).toBe(WORKLOADS);
}

test(
  `restarts: ${String(durationMs / MINUTE_MS)} minutes of faults leak no resources in the sidecars, and lose no workload`,
  async () => {
    for (let i = 0; i < WORKLOADS; i += 1) {
      const request = {
        image_ref: "raw_exec:///bin/sleep?arg=86400",
        cores: 1,
        cpu_mhz: 50,
        memory: 16,
        allow_overlap: true,
        request_id: `restarts-${String(i)}`,
      };
      await eventually(() => client.spawn(request, MINUTE_MS), { timeoutMs: 2 * MINUTE_MS, everyMs: 1_000 });
    }
    await eventually(expectHealthy, { timeoutMs: MINUTE_MS });
    const [beganMs, firstIndex] = [performance.now(), await raftIndex(servers())];
    const ended = new AbortController();
    const usage = new ResourceUsage(["heapBytes", "openFiles", "timersAndHandles"]);
    const sampling = (async () => {
      for (; !ended.signal.aborted; await sleep(SAMPLE_INTERVAL_MS)) {
        usage.add(await Promise.all(servers().map((each) => sidecarOf(each).getText("/metrics"))));
      }
    })();
    try {
      for (let i = 0; performance.now() - beganMs < durationMs; i += 1) {
        await FAULTS[i % FAULTS.length]?.();
        await eventually(expectHealthy, { timeoutMs: 2 * MINUTE_MS, everyMs: 1_000 });
      }
    } finally {
      ended.abort();
      await sampling;
    }
    const tookMs = performance.now() - beganMs;
    expect((await raftIndex(servers())) - firstIndex).toBeLessThan((MAX_WRITES_PER_S * tookMs) / 1_000);
    const growth = usage.growthSinceQuarter(2);
    for (const { text } of growth) process.stderr.write(`restarts: ${text}\n`);
    expect(growth.filter(({ isFlat }) => !isFlat)).toEqual([]);
  },
  durationMs + 10 * MINUTE_MS,
);
