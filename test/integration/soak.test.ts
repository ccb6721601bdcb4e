/**
 * Tests long-running sidecars while nodes leave, join and flap, agents restart, and the leaders of Consul and Nomad
 * die. Memory, file descriptors and timers must stay flat, Consul's Raft log must grow within the write limit, and no
 * workload may be lost.
 *
 * The test takes two minutes. HYPERCORE_TEST_SOAK_MINUTES makes it longer.
 */
import { readFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { WorkloadClient } from "../../src/features/placement/api/workload-client.js";
import type { LocalCluster, LocalNode } from "../../src/dev/local-cluster.js";
import { eventually, startTestCluster, stopTestCluster } from "../harness/cluster.js";
import { listed, metric, sidecarOf } from "../harness/observe.js";

const MINUTE_MS = 60_000;
const durationMs = MINUTE_MS * Number(process.env["HYPERCORE_TEST_SOAK_MINUTES"] ?? 2);
const WORKLOADS = 5;
const SAMPLE_INTERVAL_MS = 2_000;
const MAX_WRITES_PER_S = 32;
/**
 * These limits bound the growth from the second quarter of the run to the last. They apply to the sum over the
 * long-running sidecars, because a dead leader's work moves to another one.
 *
 * The heap uses a quarter's minimum, which follows a garbage collection. The others use the maximum, because a sidecar
 * loses about ten open connections when its agent dies, and reopens them.
 */
const GROWTH_LIMITS = {
  nodejs_heap_size_used_bytes: { of: Math.min, most: (before: number) => before * 1.1 + 2e6 },
  process_open_fds: { of: Math.max, most: (before: number) => before + 5 },
  nodejs_active_resources_total: { of: Math.max, most: (before: number) => before + 5 },
};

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
    nomadConfig: () => ({ client: { options: { "driver.denylist": "mock_driver,docker" } } }),
  });
  const { grpcAddr, apiTokenFile } = sidecarOf(node(0));
  client = new WorkloadClient(grpcAddr, { apiToken: readFileSync(apiTokenFile, "utf8").trim() });
}, 300_000);
afterAll(async () => {
  client?.close();
  await stopTestCluster(cluster);
}, MINUTE_MS);

async function leaderOf(program: "consul" | "nomad"): Promise<LocalNode> {
  const address = await Promise.any(servers().map((each) => each[program]!.getJson<string>("/v1/status/leader")));
  const found = servers().find(
    (each) => address === `${each.address}:${String(each.ports[program === "consul" ? "consulRpc" : "nomadRpc"])}`,
  );
  if (found === undefined) throw new Error(`no node is ${program}'s leader: ${address}`);
  return found;
}

async function killLeader(program: "consul" | "nomad"): Promise<void> {
  const agent = (await eventually(() => leaderOf(program)))[program];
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

/** Returns the last index of Consul's Raft log, which counts the writes of all clients. */
async function logIndex(): Promise<number> {
  const { Stats } = await Promise.any(
    servers().map(({ consul }) => consul.getJson<{ Stats: { raft: { last_log_index: string } } }>("/v1/agent/self")),
  );
  return Number(Stats.raft.last_log_index);
}

test(
  `soak: ${String(durationMs / MINUTE_MS)} minutes of faults leak no resources in the sidecars, and lose no workload`,
  async () => {
    for (let i = 0; i < WORKLOADS; i += 1) {
      const request = {
        image_ref: "raw_exec:///bin/sleep?arg=86400",
        cores: 1,
        cpu_mhz: 50,
        memory: 16,
        allow_overlap: true,
        request_id: `soak-${String(i)}`,
      };
      await eventually(() => client.spawn(request, MINUTE_MS), { timeoutMs: 2 * MINUTE_MS, everyMs: 1_000 });
    }
    await eventually(expectHealthy, { timeoutMs: MINUTE_MS });
    const [beganMs, firstIndex] = [performance.now(), await logIndex()];
    const ended = new AbortController();
    const samples: { atMs: number; of: string; values: Record<string, number> }[] = [];
    const sampling = (async () => {
      for (; !ended.signal.aborted; await sleep(SAMPLE_INTERVAL_MS)) {
        for (const each of servers()) {
          const values = await Promise.all(
            Object.keys(GROWTH_LIMITS).map(
              async (name) => [name, (await metric(sidecarOf(each), name)) ?? NaN] as const,
            ),
          );
          samples.push({ atMs: performance.now() - beganMs, of: each.name, values: Object.fromEntries(values) });
        }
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
    expect((await logIndex()) - firstIndex).toBeLessThan((MAX_WRITES_PER_S * tookMs) / 1_000);
    const inQuarter = (quarter: number, node: string, name: string) =>
      samples
        .filter(({ of, atMs }) => of === node && Math.floor((4 * atMs) / tookMs) === quarter)
        .map(({ values }) => values[name] ?? NaN);
    const sum = (all: readonly number[]): number => all.reduce((total, value) => total + value, 0);
    const grown = Object.entries(GROWTH_LIMITS).flatMap(([name, { of, most }]) => {
      const [before, after] = [1, 3].map((quarter) =>
        servers().map((node) => of(...inQuarter(quarter, node.name, name))),
      ) as [number[], number[]];
      process.stderr.write(`soak: ${name} ${before.join(" ")} → ${after.join(" ")}\n`);
      return sum(after) <= most(sum(before)) ? [] : [{ name, before, after }];
    });
    expect(grown).toEqual([]);
  },
  durationMs + 10 * MINUTE_MS,
);
