/**
 * Tests what an operator sees of placement on a real Nomad: the reasons for a placement or a failure, programs that
 * exit, and failover.
 */
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { killNode } from "../../src/dev/faults/disturb-node.js";
import type { LocalCluster, LocalNode } from "../../src/dev/local-cluster.js";
import { type Finished, runCli } from "../harness/built-cli.js";
import { eventually, startTestCluster, stopTestCluster, TEST_FOLDER_PREFIX } from "../harness/cluster.js";
import { tempDir } from "../harness/temp-dir.js";

const START_TIMEOUT_MS = 600_000;
const TEST_TIMEOUT_MS = 180_000;
let cluster: LocalCluster;
let folder: string;

beforeAll(async () => {
  folder = tempDir("ibrl-reasons-");
  writeFileSync(
    join(folder, "cheapest.json"),
    JSON.stringify({ version: 2, name: "cheapest", mode: "enforce", scoring: { price_weight: 1 } }),
  );
  cluster = await startTestCluster({
    nomad: true,
    sidecarArgs: (index) => [
      "--measure-interval=500ms",
      "--publish-interval-min=2s",
      `--beacon-price=0.00${String(index + 1)}`,
    ],
  });
  await eventually(
    async () =>
      expect(
        (await cli("cluster", "metrics", "--filter", "capability=raw_exec")).stdout.match(/raw_exec/g),
      ).toHaveLength(3),
    { timeoutMs: 60_000 },
  );
  await waitForCandidates(3);
}, START_TIMEOUT_MS);

afterAll(async () => {
  await stopTestCluster(cluster);
}, TEST_TIMEOUT_MS);

const cli = (...args: string[]) => runCli(args, cluster.environment(0));
const shell = (source: string) => `--image-ref=raw_exec:///bin/sh?arg=-c&arg=${encodeURIComponent(source)}`;
const CHEAPEST = () => ["--cpu=0.05", "--mem=32", "--policy", join(folder, "cheapest.json")];
/** Waits until a dry run has `count` candidates. Nodes and Nomad clients are read at most once per second. */
const waitForCandidates = (count: number) =>
  eventually(
    async () =>
      expect((await cli("cluster", "spawn", shell("sleep 600"), ...CHEAPEST(), "--dry-run")).stdout).toContain(
        `the best of ${String(count)} nodes`,
      ),
    { timeoutMs: 60_000 },
  );
const lines = (file: string) => readFileSync(join(folder, file), "utf8").trim().split("\n");
const idIn = (stdout: string) => /ibrl-[0-9a-f]{20}/.exec(stdout)?.[0] ?? "";

/** Spawns on node-2, the second cheapest node, by making node-1 ineligible meanwhile. */
async function spawnOnNode2(...flags: string[]): Promise<Finished> {
  const { nomad } = cluster.nodes[0] as LocalNode;
  const nodes = (await nomad?.getJson<{ ID: string; Name: string }[]>("/v1/nodes")) ?? [];
  const NodeID = nodes.find(({ Name }) => Name === "node-1")?.ID ?? "";
  const setEligibility = (Eligibility: string) =>
    fetch(`${nomad?.httpUrl ?? ""}/v1/node/${NodeID}/eligibility`, {
      method: "POST",
      body: JSON.stringify({ NodeID, Eligibility }),
    });
  await setEligibility("ineligible");
  await waitForCandidates(2);
  const spawned = await cli("cluster", "spawn", shell("sleep 600"), ...CHEAPEST(), ...flags);
  await setEligibility("eligible");
  await waitForCandidates(3);
  return spawned;
}

test(
  "cluster spawn, explain and why-not: give the reasons at once, also for a dry run and for an ineligible node",
  async () => {
    const { stdout, stderr } = await spawnOnNode2();
    expect({ stdout, stderr }).toEqual({
      stderr: "",
      stdout: expect.stringMatching(
        /Why: +the best of 2 nodes by policy cheapest; next is node-3: price \$0\.003\/GB instead of \$0\.002\/GB\n[^]*Decision: +[0-9a-f]{32}\n$/,
      ) as string,
    });
    const explained = (await cli("cluster", "explain", idIn(stdout))).stdout;
    expect(explained).toMatch(/^ibrl-\w+ \(.+\) runs on node-2\.\nWhy node-2: the best of 2 /);
    expect(explained).toContain(
      "\n  node-3: price $0.003/GB instead of $0.002/GB\n  node-1: its Nomad client is not ready, not eligible, or draining\n",
    );
    expect((await cli("cluster", "why-not", "node-1", idIn(stdout))).stdout).toMatch(
      /^node-1 was left out: its Nomad client is not ready, not eligible, or draining\nThese values were stored .+\n$/,
    );
    expect((await cli("cluster", "stop", "--id", idIn(stdout))).code).toBe(0);
    expect((await cli("cluster", "explain", idIn(stdout))).stdout).toMatch(/^ibrl-\w+ \(.+\) was stopped on node-2/);

    const planned = await cli("cluster", "spawn", shell("sleep 600"), ...CHEAPEST(), "--dry-run");
    expect((await cli("cluster", "explain", idIn(planned.stdout))).stdout).toMatch(
      /^ibrl-\w+: node-1 ranked first\.\n/,
    );
  },
  TEST_TIMEOUT_MS,
);

test(
  "cluster run: runs a program once, and returns its output and exit code",
  async () => {
    const ran = await cli("cluster", "run", shell(`echo out; echo err >&2; echo x >> ${folder}/once`), ...CHEAPEST());
    expect(ran).toMatchObject({
      code: 0,
      stdout: "out\n",
      stderr: expect.stringMatching(/^ibrl-\w+ on node-1 \(the best of 3 [^]*err\n/) as string,
    });
    const failed = await cli("cluster", "run", shell(`echo x >> ${folder}/failed; exit 7`), ...CHEAPEST(), "--json");
    expect(failed.code).toBe(7);
    expect(JSON.parse(failed.stdout)).toMatchObject({ status: "failed", exitCode: 7, node: "node-1" });
    // `cluster spawn` expects a service, so a program that exits at once counts as a failed start.
    const spawned = await cli("cluster", "spawn", shell(`echo x >> ${folder}/spawned`), ...CHEAPEST());
    expect(spawned).toMatchObject({ code: 1, stderr: expect.stringContaining("cluster run") as string });
    expect(lines("spawned").length).toBeLessThanOrEqual(3);
    expect([lines("once"), lines("failed")]).toEqual([["x"], ["x"]]);
  },
  TEST_TIMEOUT_MS,
);

test(
  "cluster list: shows a failed workload with its reason",
  async () => {
    const { stdout } = await cli("cluster", "spawn", shell("sleep 3; exit 3"), ...CHEAPEST());
    const listed = await eventually(
      async () => {
        const text = (await cli("cluster", "list")).stdout;
        expect(text).toMatch(
          new RegExp(
            `Workloads that do not run:\\n[^]* ${idIn(stdout)} +(failed|starting) .*task main: ended with exit code 3`,
          ),
        );
        return text;
      },
      { timeoutMs: 60_000 },
    );
    expect(listed).toContain("Node:");
    expect((await cli("cluster", "explain", idIn(stdout))).stdout).toContain("Decision ");
    await cli("cluster", "stop", "--id", idIn(stdout));
  },
  TEST_TIMEOUT_MS,
);

test(
  "failover: a workload whose node is killed moves to the best remaining node",
  async () => {
    const { stdout } = await spawnOnNode2("--allow-overlap");
    expect(stdout).toMatch(/Node: +node-2\n/);
    killNode(join(cluster.folder, "node-2"), TEST_FOLDER_PREFIX);
    await eventually(
      async () => {
        expect((await cli("cluster", "explain", idIn(stdout))).stdout).toMatch(/^ibrl-\w+ \(.+\) runs on node-1\.\n/);
      },
      { timeoutMs: 120_000, everyMs: 1_000 },
    );
    await eventually(
      async () => {
        const { nodes } = JSON.parse((await cli("cluster", "list", "--json")).stdout) as {
          nodes: { node: string; workloads: { job: string; status: string }[] | null }[];
        };
        const node1 = nodes.find(({ node }) => node === "node-1");
        expect(node1?.workloads).toContainEqual(expect.objectContaining({ job: idIn(stdout), status: "running" }));
      },
      { timeoutMs: 60_000, everyMs: 1_000 },
    );
  },
  2 * TEST_TIMEOUT_MS,
);
