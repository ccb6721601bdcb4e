/** Tests placement by price with a real delay, beside a placer of the last release. Each test builds on the one before. */
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import type { SpawnDocument } from "../../src/cli/placement/spawn/spawn-view.js";
import type { RunFolder } from "../../src/dev/run-folder.js";
import type { WorkloadStatus } from "../../src/features/pinned-workloads/workload-status.js";
import { builtProject } from "../harness/built-cli.js";
import { eventually, testRunFolder } from "../harness/cluster.js";
import { type Host, Lab, whyNoLab } from "../harness/lab.js";
import { testUnless } from "../harness/needs.js";
import { builtRelease, LAST_RELEASE, whyNoRelease } from "../harness/released.js";

const test = testUnless(whyNoLab ?? whyNoRelease(LAST_RELEASE));
const WITHIN = { timeoutMs: 150_000, everyMs: 4_000 };
const TEST_MS = 300_000;
const SPAWN = [
  "cluster",
  "spawn",
  "--cpu=0.05",
  "--mem=16",
  "--allow-overlap",
  "--image-ref=raw_exec:///bin/sleep?arg=3000",
];
let folder: RunFolder;
let released: string;
let lab: Lab;
let dear: Host;
let near: Host;
/** This host has no price, runs the last release, and is the first placement leader. */
let old: Host;
let far: Host;

interface Listing {
  nodes: { node: string; scorePpm: number }[];
}

function policyFile(name: string, content: object): string {
  const path = join(folder.path, `${name}.json`);
  writeFileSync(path, JSON.stringify({ name, mode: "enforce", ...content }));
  return path;
}

const order = async (...command: string[]) => (await dear.json<Listing>(...command)).nodes.map(({ node }) => node);
const spawn = async (by: Host, ...flags: string[]) => (await by.json<SpawnDocument>(...SPAWN, ...flags)).node;
const explain = (name: string) => dear.json<{ id: string; workload: WorkloadStatus }>("cluster", "explain", name);

async function setPrice(host: Host, usd: number): Promise<void> {
  host.env["IBRL_BEACON_PRICE"] = String(usd);
  await host.sidecar.restart();
}

beforeAll(async () => {
  folder = testRunFolder();
  released = await builtRelease(folder, LAST_RELEASE);
  lab = await Lab.start(4, {
    nomad: 4,
    before: (host) => {
      host.env["IBRL_BEACON_PRICE"] = ["0.14", "0.06", "", "0.03"][host.number - 1];
      if (host.number === 3) host.project = released;
      else host.flags = [];
    },
  });
  [dear, near, old, far] = lab.hosts as [Host, Host, Host, Host];
  await far.delay(45, dear, near, old);
  dear.flags = old.flags;
  await dear.sidecar.restart();
}, 600_000);
afterAll(async () => {
  await lab?.end();
  await folder?.remove();
}, 60_000);

test(
  "shipped policies: rank by their names, and tie an unset price with the highest",
  async () => {
    const byPrice = [far, near, dear, old].map(({ name }) => name);
    await eventually(async () => {
      expect((await dear.run("policy", "rank", "low-latency")).stdout).toMatch(/host-4 +excluded.*max_latency_ms: 4/);
      const { nodes } = await dear.json<Listing>("policy", "rank", "cost-optimized");
      expect(nodes.slice(0, 2).map(({ node }) => node)).toEqual([far.name, near.name]);
      expect(Math.abs(nodes[2]!.scorePpm - nodes[3]!.scorePpm)).toBeLessThan(1_000);
    }, WITHIN);
    for (const command of [
      ["policy", "rank", "cost-optimized"],
      [...SPAWN, "--dry-run"],
    ])
      expect((await dear.run(...command)).stderr).toContain(`warning: no price is set on ${old.name},`);
    expect(await order("cluster", "metrics", "--sort=price")).toEqual(byPrice);
    expect(await spawn(dear, "--dry-run")).toBe(near.name);
    expect(await spawn(dear, "--name=batch", "--policy=cost-optimized")).toBe(far.name);
  },
  TEST_MS,
);

test(
  "policy rank: scores a user's policies as the last release does, and prefers a stored policy to a shipped one",
  async () => {
    for (const version of [undefined, 2]) {
      const own = policyFile("balanced", { version, scoring: { price_weight: 1 } });
      const scores = async (host: Host, policy: string) =>
        (await host.json<Listing>("policy", "rank", policy)).nodes.map(({ node, scorePpm }) => [node, scorePpm]);
      await dear.run("policy", "put", own);
      expect(await scores(dear, "balanced")).toEqual(await scores(old, own));
    }
  },
  TEST_MS,
);

test(
  "failover: a leader of the last release moves a workload that has a shipped policy",
  async () => {
    await far.cut();
    await eventually(async () => {
      expect(await explain("batch")).toMatchObject({
        signedBy: { node: old.name },
        move: { from: far.name },
        replay: { same: true },
        workload: { status: "running" },
      });
    }, WITHIN);
  },
  TEST_MS,
);

test(
  "update: moves no workload, and a rebalance says until when it waits",
  async () => {
    const before = await explain("batch");
    old.project = builtProject();
    await old.sidecar.restart();
    const rebalance = { min_gain: 0.05, hold_s: 5, cooldown_s: 90, dry_run: false };
    const thrifty = policyFile("thrifty", {
      version: 2,
      tags: ["ibrl:price-by-ratio"],
      scoring: { price_weight: 1 },
      rebalance,
    });
    expect(await spawn(dear, "--name=web", `--policy=${thrifty}`)).toBe(near.name);
    await setPrice(near, 0.4);
    const waits =
      /another node is better, but it stays until [\d:]{8} UTC, 1 min 30 s after it was placed \(rebalance.cooldown_s\)/;
    await eventually(async () => expect((await dear.run("cluster", "explain", "web")).stdout).toMatch(waits), WITHIN);
    expect([dear, old].map(({ sidecar }) => readFileSync(sidecar.logFile, "utf8")).join()).toMatch(waits);
    expect((await dear.run("cluster", "why-not", dear.name, "web")).stdout).toMatch(
      /instead of \$0.06\/GB\n.*These values were stored \d+ (s|min) ago/s,
    );
    await eventually(async () => expect((await explain("web")).workload.node).toBe(dear.name), WITHIN);
    expect((await explain("batch")).id).toBe(before.id);
  },
  TEST_MS,
);

test(
  "failover: an updated leader moves a workload that the last release placed",
  async () => {
    old.project = released;
    await old.sidecar.restart();
    const policy = `--policy=${join(released, "nomad/policies/cost-optimized.json")}`;
    await eventually(
      async () => expect(await spawn(old, "--name=early", "--request-id=early", policy)).toBe(old.name),
      WITHIN,
    );
    await old.cut();
    await eventually(async () => {
      expect(await explain("early")).toMatchObject({
        signedBy: { node: dear.name },
        workload: { node: dear.name, status: "running" },
      });
    }, WITHIN);
  },
  TEST_MS,
);
