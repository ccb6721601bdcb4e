/**
 * Takes placed workloads through an operator's second day on real Nomad: a drain, a revert, scaling, and then a death.
 * The tests build on each other. node-1 runs the servers and places, and node-3 is the cheapest.
 */
import { execFile } from "node:child_process";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as delay } from "node:timers/promises";
import { promisify } from "node:util";
import type { SpawnDocument } from "../../src/cli/placement/spawn/spawn-view.js";
import { pidsWithVariable } from "../../src/dev/agents/process-identity.js";
import { findBinary } from "../../src/dev/binaries/binaries.js";
import { killNode } from "../../src/dev/faults/disturb-node.js";
import type { LocalCluster, LocalNode } from "../../src/dev/local-cluster.js";
import { launchBrowser } from "../harness/browser.js";
import { builtProject, runCli } from "../harness/built-cli.js";
import { eventually, quiet, startTestCluster, stopTestCluster, TEST_FOLDER_PREFIX } from "../harness/cluster.js";
import { missing, testUnless } from "../harness/needs.js";
import { tempDir } from "../harness/temp-dir.js";

const test = testUnless(missing("chromium"));
const TIMEOUT_MS = 420_000;
const WITHIN = { timeoutMs: 180_000, everyMs: 2_000 };
const PRICES = ["0.09", "0.01", "0.001"];
const templates = tempDir("ibrl-templates-");
const jobs = { web: "", api: "", cache: "" };
let cluster: LocalCluster;
let placer: LocalNode;

/** Writes the template of raw_exec with these fields, and with a template block of Nomad's own. */
function writeTemplate(job: object, group: object = {}): void {
  const packaged = readFileSync(join(builtProject(), "nomad/templates/raw_exec.json"), "utf8");
  const template = JSON.parse(packaged) as { TaskGroups: [{ Tasks: [object] }] };
  const Templates = [{ EmbeddedTmpl: 'on {{ env "node.unique.name" }}', DestPath: "local/node" }];
  Object.assign(template.TaskGroups[0].Tasks[0], { Templates });
  Object.assign(template.TaskGroups[0], group);
  writeFileSync(join(templates, "raw_exec.json"), JSON.stringify({ ...template, ...job }));
}

const hypercore = (...args: string[]) => runCli(args, cluster.environment(0));
const read = <T>(path: string) => placer.nomad!.getJson<T>(path);

function spawn(...flags: string[]) {
  const image = `raw_exec:///bin/sh?arg=-c&arg=${encodeURIComponent("cat local/node; exec sleep 3000")}`;
  return hypercore(
    "cluster",
    "spawn",
    `--image-ref=${image}`,
    "--cpu=0.05",
    "--mem=32",
    "--policy=cost-optimized",
    ...flags,
  );
}

async function nomad(...args: string[]): Promise<void> {
  const { path } = await findBinary("nomad", { env: process.env, progress: quiet });
  await promisify(execFile)(path, args, { env: cluster.environment(0) });
}

async function clientOf(node: string): Promise<string> {
  return (await read<{ ID: string; Name: string }[]>("/v1/nodes")).find(({ Name }) => Name === node)?.ID ?? "";
}

const drain = async (node: string) =>
  nomad("node", "drain", "-enable", "-force", "-yes", "-detach", await clientOf(node));

/** Waits until the job runs on exactly these nodes, in its current version. */
function runsOn(job: string, ...nodes: string[]): Promise<void> {
  return eventually(async () => {
    const { Version } = await read<{ Version: number }>(`/v1/job/${job}`);
    const all = await read<{ ClientStatus: string }[]>(`/v1/job/${job}/allocations`);
    expect(all.filter(({ ClientStatus }) => ClientStatus === "running")).toMatchObject(
      nodes.map((NodeName) => ({ NodeName, JobVersion: Version })),
    );
  }, WITHIN);
}

async function restartPlacer(): Promise<void> {
  await placer.sidecar?.stop();
  await placer.sidecar?.start();
  await placer.sidecar?.waitReady();
}

beforeAll(async () => {
  writeTemplate({});
  cluster = await startTestCluster({
    nomad: true,
    sidecarArgs: (index) => [
      `--beacon-price=${PRICES[index] ?? ""}`,
      index === 0 ? `--job-templates=${templates}` : "--no-enable-placement",
    ],
  });
  placer = cluster.nodes[0] as LocalNode;
  await eventually(
    async () => expect((await spawn("--dry-run")).stdout).toMatch(/1 +node-3.*2 +node-2.*3 +node-1/s),
    WITHIN,
  );
}, TIMEOUT_MS);

afterAll(async () => {
  await stopTestCluster(cluster);
}, TIMEOUT_MS);

test(
  "cluster spawn: leaves Nomad's own template to Nomad",
  async () => {
    for (const name of ["web", "api", "cache"] as const) {
      jobs[name] = (JSON.parse((await spawn(`--name=${name}`, "--json")).stdout) as SpawnDocument).id;
      await runsOn(jobs[name], "node-3");
    }
    expect((await hypercore("cluster", "logs", "web")).stdout).toContain("on node-3");
  },
  TIMEOUT_MS,
);

test(
  "nomad node drain: moves the workloads together",
  async () => {
    await drain("node-3");
    for (const job of Object.values(jobs)) await runsOn(job, "node-2");
  },
  TIMEOUT_MS,
);

test(
  "nomad job revert: runs a version that was pinned to the drained node",
  async () => {
    await nomad("job", "revert", "-detach", jobs.web, "0");
    await runsOn(jobs.web, "node-2");
    expect((await hypercore("cluster", "explain", "web")).stdout).toContain("runs on node-2");
  },
  TIMEOUT_MS,
);

test(
  "nomad job scale: 0 moves nothing and is no failure, and 1 starts the workload where it was",
  async () => {
    const moves = async () => (await placer.sidecar?.getText("/metrics"))?.match(/^\w+workload_(moves|down).*/gm);
    const before = await moves();
    // Nomad refuses to scale a job during its deployment.
    await eventually(() => nomad("job", "scale", "-detach", jobs.api, "0"), WITHIN);
    await runsOn(jobs.api);
    await delay(25_000);
    expect(await moves()).toEqual(before);
    expect((await hypercore("cluster", "explain", "api")).stdout).toContain("it is scaled to 0");
    await eventually(() => nomad("job", "scale", "-detach", jobs.api, "1"), WITHIN);
    await runsOn(jobs.api, "node-2");
    expect(await moves()).toEqual(before);
  },
  TIMEOUT_MS,
);

test(
  "an outage of one Nomad agent: restarts its workloads in place, so that they can still fail over",
  async () => {
    const agent = cluster.nodes[1]!.nomad!;
    agent.kill();
    await eventually(
      async () => expect(await read(`/v1/node/${await clientOf("node-2")}`)).toMatchObject({ Status: "down" }),
      WITHIN,
    );
    await delay(5_000);
    await agent.restart();
    for (const job of Object.values(jobs)) await runsOn(job, "node-2");
  },
  TIMEOUT_MS,
);

test(
  "failover: moves all of them again when their new node dies",
  async () => {
    killNode(join(cluster.folder, "node-2"), TEST_FOLDER_PREFIX);
    for (const job of Object.values(jobs)) await runsOn(job, "node-1");
  },
  TIMEOUT_MS,
);

test(
  "workloads without a node: the status line, the list, the metric and the web UI give the reason",
  async () => {
    const reason = /it was stopped on node-1\. It cannot move yet: no node can run it/;
    await drain("node-1");
    await eventually(
      async () => {
        const { stdout, stderr } = await hypercore("cluster", "list", "--consul");
        expect(stderr).toContain("3 workloads are not running.");
        for (const output of [stdout, stderr]) expect(output).toMatch(reason);
      },
      { ...WITHIN, everyMs: 5_000 },
    );
    expect(await placer.sidecar?.getText("/metrics")).toMatch(reason);

    const browser = await launchBrowser();
    try {
      const page = await browser.newPage();
      await page.goto(`http://${cluster.nodes[2]?.sidecar?.httpAddr ?? ""}`);
      await page.getByRole("tab", { name: "Workloads" }).click();
      await eventually(async () => expect(await page.locator(".down li", { hasText: reason }).count()).toBe(3), WITHIN);
    } finally {
      await browser.close();
    }

    await nomad("node", "eligibility", "-enable", await clientOf("node-3"));
    for (const job of Object.values(jobs)) await runsOn(job, "node-3");
    await eventually(
      async () => expect((await hypercore("cluster", "top", "--consul")).stdout).not.toContain("not run"),
      WITHIN,
    );
  },
  TIMEOUT_MS,
);

test(
  "an outage of Nomad's servers: stops the workloads, which are reported and run again afterwards",
  async () => {
    await nomad("node", "eligibility", "-enable", await clientOf("node-1"));
    const tasks = () => Object.values(jobs).flatMap((job) => pidsWithVariable("NOMAD_JOB_ID", job));
    expect(tasks()).not.toEqual([]);
    const stoppedAtNs = Date.now() * 1e6;
    await placer.nomad?.stop();
    await eventually(async () => expect(tasks()).toEqual([]), WITHIN);
    await eventually(
      async () =>
        expect(await placer.sidecar?.getText("/metrics")).toMatch(/workload_down_seconds\{.*Nomad is not responding/),
      WITHIN,
    );
    await placer.nomad?.start();
    await placer.nomad?.waitReady();
    await eventually(async () => {
      const all = await read<{ ClientStatus: string; CreateTime: number }[]>("/v1/allocations");
      expect(all.filter((one) => one.ClientStatus === "running" && one.CreateTime > stoppedAtNs)).toHaveLength(3);
    }, WITHIN);
  },
  TIMEOUT_MS,
);

test(
  "cluster spawn: refuses a template with another namespace, and leaves no job there",
  async () => {
    await nomad("namespace", "apply", "staging");
    writeTemplate({ Namespace: "staging" });
    await restartPlacer();
    expect(await spawn("--json")).toMatchObject({
      code: 1,
      stdout: expect.stringContaining("set NOMAD_NAMESPACE") as string,
    });
    expect(await read("/v1/jobs?namespace=staging")).toEqual([]);
  },
  TIMEOUT_MS,
);

test(
  "cluster spawn: warns of a template with several copies",
  async () => {
    writeTemplate({}, { Count: 3 });
    await restartPlacer();
    await eventually(
      async () =>
        expect((await spawn()).stderr).toMatch(/warning: .*all 3 allocations run there.*hypercore policy render/),
      WITHIN,
    );
  },
  TIMEOUT_MS,
);
