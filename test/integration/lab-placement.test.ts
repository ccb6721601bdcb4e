/**
 * Tests that workloads go to nodes that the web UI shows as good, that they spread, and that a refused spawn reserves
 * nothing. The hosts use the default addresses, so it also tests `policy put` without any variable for Consul.
 */
import { randomUUID } from "node:crypto";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import type { VerdictJson } from "../../src/cli/faults/verdict-json.js";
import type { SpawnDocument } from "../../src/cli/placement/spawn/spawn-view.js";
import { jobIdOf } from "../../src/features/pinned-workloads/job/job.js";
import { eventually } from "../harness/cluster.js";
import { type Host, Lab, whyNoLab } from "../harness/lab.js";
import { pageOf } from "../harness/lab-outputs.js";
import { testUnless } from "../harness/needs.js";

const test = testUnless(whyNoLab);
const WITHIN = { timeoutMs: 120_000, everyMs: 2_000 };
const LOW_LATENCY = "low-latency";
let lab: Lab;
let one: Host;

beforeAll(async () => {
  lab = await Lab.start(4, { nomad: 4, before: (host) => (host.env["IBRL_BANDWIDTH_LIMIT"] = "1000") });
  one = lab.hosts[0] as Host;
  await eventually(async () => {
    const { verdict } = await one.json<{ verdict: VerdictJson }>("cluster", "top");
    expect(verdict).toMatchObject({ bad: false, links: { measured: 6, waiting: 0 } });
  }, WITHIN);
}, 240_000);
afterAll(() => lab?.end(), 60_000);

const SPAWN = ["cluster", "spawn", "--cpu=0.05", "--mem=16"];
const shell = (source: string): string => `--image-ref=raw_exec:///bin/sh?arg=-c&arg=${encodeURIComponent(source)}`;

/** Spawns a workload and returns the name of its node. */
async function spawnAndGetNode(...flags: string[]): Promise<string> {
  const { node } = await one.json<SpawnDocument>(...SPAWN, shell("exec sleep 900"), ...flags);
  return node;
}

test("cluster spawn: still spreads workloads if most nodes have bandwidth reservations, and a refused request reserves nothing", async () => {
  const promised = new Set([
    await spawnAndGetNode("--bandwidth=900"),
    await spawnAndGetNode("--bandwidth=900"),
    await spawnAndGetNode("--bandwidth=900"),
  ]);
  expect(promised.size).toBe(3);
  const others = [await spawnAndGetNode(), await spawnAndGetNode(), await spawnAndGetNode(), await spawnAndGetNode()];
  expect(new Set(others).size).toBeGreaterThanOrEqual(3);
  const refused = await one.run("cluster", "spawn", shell("sleep 1"), "--cpu=500", "--bandwidth=900");
  expect(refused.code).not.toBe(0);
  expect(promised).not.toContain(await spawnAndGetNode("--bandwidth=900"));
}, 180_000);

test("policy put: stores a policy that the node's sidecar refuses in Consul, unless the user has chosen that sidecar", async () => {
  expect(Object.keys(one.env).filter((name) => name.startsWith("CONSUL_HTTP_"))).toEqual([]);
  const program = join(one.project, "bin/run.js");
  const file = join(one.project, `nomad/policies/${LOW_LATENCY}.json`);
  // In the shared temporary directory, the command could find another test's `hypercore dev`, and advise its token.
  const put = (name: string, ...flags: string[]) =>
    one.exec(
      "env",
      `TMPDIR=${lab.folder.path}`,
      process.execPath,
      program,
      "policy",
      "put",
      file,
      `--name=${name}`,
      ...flags,
    );
  const wrongToken = join(lab.folder.path, "wrong.token");
  writeFileSync(wrongToken, "wrong", { mode: 0o600 });

  expect(await put("default")).toMatchObject({ code: 0, stderr: expect.stringContaining("Using Consul instead") });
  expect(await put("named", "--grpc-addr=127.0.0.1:8000")).toMatchObject({
    code: 1,
    stderr: expect.stringContaining("add --consul"),
  });
  expect(await put("token", `--api-token-file=${wrongToken}`)).toMatchObject({
    code: 1,
    stderr: expect.stringContaining("wrong API token"),
  });
  const { stdout } = await one.exec("curl", "-s", "http://127.0.0.1:8500/v1/kv/ibrl/v1/policies/?keys");
  expect(stdout.match(/\b(default|named|token)\b/g)).toEqual(["default"]);
}, 60_000);

test("cluster spawn: tries a program that fails at once on two nodes, and prints its last line", async () => {
  const ran = join(one.sidecar.stateFolder, "../ran");
  const { code, stderr } = await one.run(
    ...SPAWN,
    shell(`ip -4 -o addr show eth0 >> ${ran}; echo no such database; exit 3`),
  );
  expect({ code, stderr }).toEqual({
    code: expect.any(Number) as number,
    stderr: expect.stringContaining("no such database") as string,
  });
  expect(code).not.toBe(0);
  expect(new Set(readFileSync(ran, "utf8").trim().split("\n")).size).toBe(2);
}, 180_000);

test("cluster spawn: the low-latency policy avoids a node that is listed with packet loss", async () => {
  const lossy = lab.hosts[2] as Host;
  await lossy.lose(0.1);
  await eventually(async () => {
    interface Document {
      verdict: VerdictJson;
      nodes: { node: string; loss: { ratio: number } | null }[];
    }
    const { verdict, nodes } = await one.json<Document>("cluster", "metrics");
    expect(verdict.suspect).toBe("host-3 loses packets.");
    expect(nodes.find(({ node }) => node === lossy.name)?.loss?.ratio).toBeGreaterThan(0.005);
  }, WITHIN);
  // Latencies can change between the two commands, so the check is retried. The job's name breaks ties between nodes.
  await eventually(async () => {
    const request = randomUUID();
    const { nodes } = await one.json<{ nodes: { node: string }[] }>(
      "policy",
      "rank",
      LOW_LATENCY,
      `--job=${jobIdOf(request)}`,
    );
    expect(await spawnAndGetNode("--policy", LOW_LATENCY, `--request-id=${request}`)).toBe(nodes[0]?.node);
  }, WITHIN);
  expect([
    await spawnAndGetNode("--policy", LOW_LATENCY),
    await spawnAndGetNode("--policy", LOW_LATENCY),
  ]).not.toContain(lossy.name);
}, 240_000);

test("web UI: marks the workloads of a dead node as not current", async () => {
  let dying = one;
  while (dying === one) {
    const name = await spawnAndGetNode();
    dying = lab.hosts.find((host) => host.name === name) ?? one;
  }
  const shown = async () => (await pageOf(one)).nodes.find(({ name }) => name === dying.name);
  const workloads = expect.arrayContaining([expect.objectContaining({ status: "running" })]) as unknown;
  await eventually(async () => expect(await shown()).toMatchObject({ isCurrent: true, workloads }), WITHIN);
  for (const service of [dying.sidecar, dying.nomad, dying.agent]) service?.kill();
  await eventually(async () => expect(await shown()).toMatchObject({ isCurrent: false, workloads }), WITHIN);
}, 300_000);
