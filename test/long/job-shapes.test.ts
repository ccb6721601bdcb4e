/**
 * Takes a dozen shapes of job files with the blocks of `policy render` through their life on real Consul and Nomad. The
 * tests are consecutive steps of one scenario.
 */
import { setTimeout as sleep } from "node:timers/promises";
import type { JobExplanation } from "../../src/features/steering/explain/job-explanation.js";
import { eventually, failureDiagnostics } from "../harness/cluster.js";
import { whyNoLab } from "../harness/lab.js";
import { scenario } from "../harness/scenario.js";
import { onlyOn, PATIENTLY, taskBlock, type Zone, ZonedLab } from "../harness/zoned-lab.js";

const STEP_MS = 900_000;
const { step, independentCase } = scenario(whyNoLab, STEP_MS);

interface Shape {
  /** The job has a group of this size for each entry. */
  counts: number[];
  /** These lines are added to the block of the same name. */
  job?: string;
  group?: string;
  task?: string;
  update?: string;
  namespace?: string;
  blocksInGroup?: true;
}

const FOLLOW = 'meta { ibrl_follow_ranks = "true" }';
const SERVICES: Record<string, Shape> = {
  single: { counts: [1], job: FOLLOW },
  plain: { counts: [3] },
  groups: { counts: [1, 1], blocksInGroup: true },
  canary: { counts: [1], update: "canary = 1\n auto_promote = true" },
  template: {
    counts: [1],
    task: 'template {\n data = "{{ env \\"node.unique.name\\" }}"\n destination = "local/a"\n}',
  },
  port: { counts: [1], group: 'network {\n port "http" { static = 8080 }\n}' },
  sticky: { counts: [1], group: "ephemeral_disk { sticky = true }" },
  distinct: { counts: [3], job: FOLLOW, group: "constraint { distinct_hosts = true }" },
  api: {
    counts: [3],
    namespace: "shop",
    job: FOLLOW,
    group: 'network {\n port "http" {}\n}\n service {\n name = "api"\n port = "http"\n}\n scaling { max = 4 }',
    task: 'shutdown_delay = "1s"\n service {\n name = "api-task"\n check {\n type = "script"\n command = "/bin/true"\n interval = "10s"\n timeout = "9s"\n}\n}',
  },
};
const BATCHES: Record<string, { lines: string; launch?: string[] }> = {
  batch: { lines: "" },
  periodic: { lines: 'periodic { cron = "0 0 1 6 *" }', launch: ["periodic", "force"] },
  dispatched: { lines: "parameterized {}", launch: ["dispatch"] },
};

let zoned: ZonedLab;
let blocks: string;

function serviceJob(shape: Shape, release: number): string {
  const groups = shape.counts.map(
    (count, index) => `group "g${index}" {
      count = ${count}
      migrate { min_healthy_time = "1s" }
      ${shape.blocksInGroup ? blocks : ""}
      ${shape.group ?? ""}
      ${taskBlock(["/bin/sleep", String(86_400 + release)], { more: shape.task ?? "" })}
    }`,
  );
  return `namespace = "${shape.namespace ?? "default"}"
    ${shape.blocksInGroup ? "" : blocks}
    ${shape.job ?? ""}
    update {
      min_healthy_time = "1s"
      ${shape.update ?? ""}
    }
    ${groups.join("\n")}`;
}

async function moveDatabase(zone: Zone): Promise<void> {
  const group = `group "db" {\n service { name = "db" }\n ${taskBlock(["/bin/sleep", "86400"])}\n}`;
  await zoned.runJob("db", `${onlyOn(zoned.hostsIn(zone).slice(0, 1))}\n${group}`);
  await zoned.ranksFavour("near-db", zone);
}

/** Runs `nomad job COMMAND` for each service. Nomad refuses some commands until a deployment has ended. */
async function forEachService(command: string, argsOf: (shape: Shape) => string[]): Promise<void> {
  for (const [name, shape] of Object.entries(SERVICES)) {
    const args = ["job", command, "-detach", `-namespace=${shape.namespace ?? "default"}`, name, ...argsOf(shape)];
    await eventually(() => zoned.nomad(args), { timeoutMs: 60_000, everyMs: 2_000 });
  }
}

/** Waits until all services are healthy with `extra` more copies, and returns the nodes of each. */
async function healthyNodes(extra = 0): Promise<Record<string, string[]>> {
  const nodes: Record<string, string[]> = {};
  for (const [name, { counts, namespace }] of Object.entries(SERVICES)) {
    const copies = await zoned.healthy(
      name,
      counts.reduce((sum, count) => sum + count, extra),
      namespace,
    );
    nodes[name] = copies.map(({ NodeName }) => NodeName);
  }
  return nodes;
}

async function expectNearDatabase(extra = 0): Promise<void> {
  const { distinct = [], ...others } = await healthyNodes(extra);
  expect(new Set(distinct).size).toBe(3 + extra);
  expect(new Set(others["plain"]).size).toBeGreaterThan(1);
  expect(Object.entries(others).filter(([, nodes]) => nodes.some((node) => zoned.zoneOf(node) !== "a"))).toEqual([]);
}

const idsOf = async (job: string) => (await zoned.live(job)).map(({ ID }) => ID).sort();
const apiNodes = async () => (await zoned.healthy("api", 3, "shop")).map(({ NodeName }) => NodeName);
/** The sidecar of this host is not a placer. */
const reader = () => zoned.host("host-2");
const explain = async (...args: string[]) => (await reader().run("cluster", "explain", ...args)).stdout;

beforeAll(async () => {
  zoned = await ZonedLab.start(2, 30, "20s");
  await zoned.storeLenientPolicy();
  failureDiagnostics.add(async () => JSON.stringify(await zoned.ledger().catch(String)));
  await zoned.nomad(["namespace", "apply", "shop"]);
  // Nomad alone prefers the fuller nodes, which are in the wrong zone.
  await zoned.fill(({ name }) => (zoned.zoneOf(name) === "b" ? 0.4 : 0.2));
  await moveDatabase("a");
  blocks = (await zoned.leader.run("policy", "render", "near-db", "--no-spread")).stdout;
}, STEP_MS);
afterAll(() => zoned?.lab.end(), 120_000);

describe("jobs with the blocks of near-db", () => {
  step("start near the database", async () => {
    for (const [name, shape] of Object.entries(SERVICES)) await zoned.runJob(name, serviceJob(shape, 0));
    for (const [name, { lines, launch }] of Object.entries(BATCHES)) {
      await zoned.runJob(name, `type = "batch"\n${lines}\n${blocks}\ngroup "g0" {\n${taskBlock(["/bin/true"])}\n}`);
      if (launch !== undefined) await zoned.nomad(["job", ...launch, "-detach", name]);
      await eventually(async () => (await zoned.allocations(name))[0]?.ClientStatus === "complete", PATIENTLY);
      expect((await zoned.allocations(name)).map(({ NodeName }) => zoned.zoneOf(NodeName))).toEqual(["a"]);
    }
    await expectNearDatabase();
  });

  independentCase("are explained by any sidecar, and without one", async () => {
    // A client that has registered after the first ranking borrows its rank until it is measured.
    await eventually(async () => expect(await explain("distinct")).not.toContain("provisional"), PATIENTLY);
    const text = await explain("distinct");
    expect(text).toContain("2 of 3 allocations on the best nodes by policy near-db");
    expect(text).toMatch(/host-[34] is worse than host-1.*\(rank 1\): latency to .* ms instead of/);
    expect(await explain("single")).toContain("A single allocation is down during a move");
    expect(await explain("plain")).toContain("ibrl_follow_ranks");
    expect(await explain("periodic")).toContain("This job launches child jobs");
    expect((await reader().run("cluster", "explain", "db")).stdout).toMatch(/^Policy +none$/m);
    reader().env["NOMAD_ADDR"] = `http://${zoned.leader.address}:4646`;
    const direct = await reader().json<JobExplanation>("cluster", "explain", "api", "--namespace=shop", "--consul");
    delete reader().env["NOMAD_ADDR"];
    expect(direct.groups).toMatchObject([{ follows: true, copies: [{ rank: 1 }, { rank: 1 }, { rank: 1 }] }]);
  });

  step("stay there through a redeploy", async () => {
    for (const [name, shape] of Object.entries(SERVICES)) await zoned.runJob(name, serviceJob(shape, 1));
    await expectNearDatabase();
  });

  step("stay there when they are scaled", async () => {
    await forEachService("scale", ({ counts: [count = 0] }) => ["g0", String(count + 1)]);
    await expectNearDatabase(1);
  });

  step("stay there through a revert", async () => {
    await forEachService("revert", () => ["0"]);
    await expectNearDatabase();
  });

  step("leave a drained node, and a single allocation takes the other near one", async () => {
    await zoned.nomad(["node", "drain", "-self", "-enable", "-yes", "-detach"], reader());
    await eventually(async () => expect(Object.values(await healthyNodes()).flat()).not.toContain("host-2"), PATIENTLY);
    expect(await healthyNodes()).toMatchObject({ single: ["host-1"], template: ["host-1"], port: ["host-1"] });
    await zoned.nomad(["node", "drain", "-self", "-disable", "-yes"], reader());
  });

  step("follow the database only if they ask, and only once its zone has room", async () => {
    for (const name of Object.keys(SERVICES).filter((one) => !["single", "plain", "api"].includes(one)))
      await zoned.nomad(["job", "stop", "-detach", name]);
    await eventually(async () => (await apiNodes()).every((node) => zoned.zoneOf(node) === "a"), PATIENTLY);
    // What the filler leaves of zone b is enough for the database, but not for this larger API.
    const cpu = Math.ceil(0.05 * (await zoned.client(reader())).NodeResources.Cpu.CpuShares);
    await zoned.runJob("api", serviceJob(SERVICES["api"] as Shape, 2).replace(/cpu += \d+/, `cpu = ${cpu}`));
    await apiNodes();
    await zoned.fill(({ name }) => (zoned.zoneOf(name) === "b" ? 0.97 : 0.2));
    const before = { api: await idsOf("api"), single: await idsOf("single"), plain: await idsOf("plain") };
    await moveDatabase("b");
    await eventually(async () => expect(JSON.stringify(await zoned.ledger())).toContain("does not fit on"), PATIENTLY);
    expect(await explain("api", "--namespace=shop")).toMatch(/The allocation does not fit on .*exhausted/);
    expect(await idsOf("api")).toEqual(before.api);

    await zoned.fill(() => 0.2);
    let fewestHealthy = 3;
    await eventually(async () => {
      const healthy = (await zoned.live("api")).filter(({ DeploymentStatus }) => DeploymentStatus?.Healthy === true);
      fewestHealthy = Math.min(fewestHealthy, healthy.length);
      expect(healthy.map(({ NodeName }) => zoned.zoneOf(NodeName))).toEqual(["b", "b", "b"]);
    }, PATIENTLY);
    expect(fewestHealthy).toBeGreaterThanOrEqual(2);
    expect([await idsOf("single"), await idsOf("plain")]).toEqual([before.single, before.plain]);
    expect((await reader().run("cluster", "faults")).stdout).toContain("moved an allocation");
  });

  step("leave a node that loses packets", async () => {
    const lossy = zoned.host("host-4");
    expect(await apiNodes()).toContain(lossy.name);
    await lossy.lose(0.15);
    await eventually(async () => expect(await apiNodes()).not.toContain(lossy.name), PATIENTLY);
    const settled = await idsOf("api");
    await sleep(70_000);
    expect(await idsOf("api")).toEqual(settled);
  });
});
