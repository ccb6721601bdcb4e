/** Work goes where the page says that all is well, it spreads, and what is refused or fails leaves nothing behind. */
import { randomUUID } from "node:crypto";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import type { VerdictJson } from "../../src/cli/views/nodes/faults.js";
import type { SpawnDocument } from "../../src/cli/views/work/spawn-view.js";
import { projectRoot } from "../../src/dev/project-root.js";
import { jobIdOf } from "../../src/features/placement/job/job.js";
import { eventually } from "../harness/cluster.js";
import { type Host, Lab, whyNoLab } from "../harness/lab.js";
import { pageOf } from "../harness/lab-outputs.js";
import { testUnless } from "../harness/needs.js";

const test = testUnless(whyNoLab);
const WITHIN = { timeoutMs: 120_000, everyMs: 2_000 };
const LOW_LATENCY = join(projectRoot(), "nomad/policies/low-latency.json");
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

/** The host that runs it. */
async function placed(...flags: string[]): Promise<string> {
  const { node } = await one.json<SpawnDocument>(...SPAWN, shell("exec sleep 900"), ...flags);
  return node;
}

test("bandwidth that is promised on most hosts does not send all other work to the last one; a refused request takes no place there", async () => {
  const promised = new Set([
    await placed("--bandwidth=900"),
    await placed("--bandwidth=900"),
    await placed("--bandwidth=900"),
  ]);
  expect(promised.size).toBe(3);
  const others = [await placed(), await placed(), await placed(), await placed()];
  expect(new Set(others).size).toBeGreaterThanOrEqual(3);
  const refused = await one.run("cluster", "spawn", shell("sleep 1"), "--cpu=500", "--bandwidth=900");
  expect(refused.code).not.toBe(0);
  expect(promised).not.toContain(await placed("--bandwidth=900"));
}, 180_000);

test("a program that fails at once is tried on two hosts, and its last line is in the answer", async () => {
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

test("a host that loses packets is shown with its loss, and gets no work that needs a good network", async () => {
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
  // Latencies change between two questions. Among equal hosts, the job's name decides.
  await eventually(async () => {
    const request = randomUUID();
    const { nodes } = await one.json<{ nodes: { node: string }[] }>(
      "policy",
      "rank",
      LOW_LATENCY,
      `--job=${jobIdOf(request)}`,
    );
    expect(await placed("--policy", LOW_LATENCY, `--request-id=${request}`)).toBe(nodes[0]?.node);
  }, WITHIN);
  expect([await placed("--policy", LOW_LATENCY), await placed("--policy", LOW_LATENCY)]).not.toContain(lossy.name);
}, 240_000);

test("the page does not say that work runs on a host that died", async () => {
  let dying = one;
  while (dying === one) {
    const name = await placed();
    dying = lab.hosts.find((host) => host.name === name) ?? one;
  }
  const shown = async () => (await pageOf(one)).nodes.find(({ name }) => name === dying.name);
  const workloads = expect.arrayContaining([expect.objectContaining({ status: "running" })]) as unknown;
  await eventually(async () => expect(await shown()).toMatchObject({ isCurrent: true, workloads }), WITHIN);
  for (const service of [dying.sidecar, dying.nomad, dying.agent]) service?.kill();
  await eventually(async () => expect(await shown()).toMatchObject({ isCurrent: false, workloads }), WITHIN);
}, 300_000);
