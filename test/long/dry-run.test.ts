/**
 * Follows the manual's recipe for a database that does not publish its role, with Debian's Redis and Sentinel, after
 * `hypercore install` on Nomad 1.11.3. A job in a dry run and its following twin then go through one failover.
 */
import { existsSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import type { ManagedProcess } from "../../src/dev/agents/managed-process.js";
import type { LedgerAction } from "../../src/features/steering/ledger.js";
import { eventually, failureDiagnostics, SHIPPED_RULES } from "../harness/cluster.js";
import { printedBlock, printedCommands } from "../harness/how-to-pages.js";
import { InstallLab } from "../harness/install-lab.js";
import { newerNomad, whyNoNewerNomad } from "../harness/job-lab.js";
import { whyNoLab } from "../harness/lab.js";
import { missing } from "../harness/needs.js";
import { ranksByHost } from "../harness/readers.js";
import { scenario } from "../harness/scenario.js";
import { type LabAllocation, taskBlock } from "../harness/zoned-lab.js";

const TIMEOUT_MS = 600_000;
const WAIT = { timeoutMs: 240_000, everyMs: 4_000 };
/** A new leader confirms the ranks, waits for a minute, and checks each job every 30 s. */
const NEW_LEADER_ACTS_WITHIN_MS = 160_000;
/** The indexes of the nodes. The first primary is alone in its zone, so both jobs must leave that node first. */
const [PRIMARY, REPLICA] = [1, 2];
const ZONES = ["b", "a", "b"];

/** `npm run test:setup` does not install these packages, because Debian would start a database. */
const whyNoRedis =
  existsSync("/usr/bin/redis-sentinel") && existsSync("/usr/bin/redis-server")
    ? null
    : "needs the Debian packages redis-server and redis-sentinel";
const whyNot = whyNoLab ?? whyNoNewerNomad ?? whyNoRedis ?? missing("/usr/bin/python3", "jq", "curl");
const { step } = scenario(whyNot, TIMEOUT_MS);
const programs = new Map<string, ManagedProcess>();
let lab: InstallLab;
let dryAllocations: string[];

beforeAll(async () => {
  if (whyNot !== null) return;
  const layout = { nodes: 3, servers: 1, rules: SHIPPED_RULES, lacksPrices: true, zones: ZONES } as const;
  lab = new InstallLab(await newerNomad(), false, layout);
  await lab.start();
  // Without the setting, a new leader would wait for five minutes before it could repeat a record.
  await lab.install("--set nomad-follow-after=1m");
  failureDiagnostics.add(async () => (await lab.attempt("hypercore cluster explain 2>&1")).stdout);
  await startRedis();
}, TIMEOUT_MS);
afterAll(async () => {
  await Promise.all([...programs.values()].map((program) => program.stop()));
  await lab?.end();
}, TIMEOUT_MS);

function save(name: string, text: string): string {
  const path = join(lab.folder.path, name);
  writeFileSync(path, text);
  return path;
}

async function start(index: number, name: string, command: string, ...args: string[]): Promise<void> {
  programs.set(`${name}-${index}`, await lab.space(index).start(`${name}-${index}`, command, ...args));
}

async function startRedis(): Promise<void> {
  const primary = `${lab.space(PRIMARY).address} 6379`;
  const common = ["protected-mode no", `dir ${lab.folder.path}`];
  for (const index of [PRIMARY, REPLICA]) {
    const lines = [...common, `dbfilename ${index}.rdb`, index === REPLICA ? `replicaof ${primary}` : ""];
    await start(index, "redis", "redis-server", save(`redis-${index}.conf`, lines.join("\n")));
  }
  for (const index of ZONES.keys()) {
    const lines = [
      ...common,
      `sentinel monitor shop ${primary} 2`,
      "sentinel down-after-milliseconds shop 10000",
      "sentinel failover-timeout shop 15000",
    ];
    await start(index, "sentinel", "redis-sentinel", save(`sentinel-${index}.conf`, lines.join("\n")));
  }
}

/** Returns the status of the recipe's check on each host of the database. */
async function roleChecks(): Promise<Record<string, string>> {
  const checks = await lab.node(0).consul.getJson<{ Node: string; Status: string }[]>("/v1/health/checks/redis-role");
  return Object.fromEntries(checks.map(({ Node, Status }) => [Node, Status]));
}

async function shown(...commands: string[]): Promise<string> {
  const text = await lab.run("exec 2>&1", ...commands);
  process.stderr.write(`${new Date().toISOString()} ${commands.join("; ")}\n${text}\n`);
  return text;
}

/** Returns the job's moves as `cluster faults` lists them, the oldest first. */
async function movesOf(job: string): Promise<LedgerAction[]> {
  const { actions } = JSON.parse(await lab.run("hypercore cluster faults --json")) as { actions: LedgerAction[] };
  return actions.filter(({ reason }) => reason.includes(`of job ${job},`)).reverse();
}

const allocationsOf = (job: string) => lab.readNomad<LabAllocation[]>(`/v1/job/${job}/allocations`);
const statesOf = async (job: string) =>
  (await allocationsOf(job))
    .map(({ ID, DesiredStatus, ClientStatus }) => `${ID} ${DesiredStatus} ${ClientStatus}`)
    .sort();

step("the recipe marks only the primary, and the policy ranks its node best", async () => {
  const recipe = save("redis-role.hcl", printedBlock("run-near-a-database.md", "hcl", "redis-role"));
  for (const index of [PRIMARY, REPLICA]) {
    const { consul } = lab.node(index);
    await consul.stop();
    const files = [join(dirname(consul.dataFolder), "config.json"), recipe].map((file) => `-config-file=${file}`);
    await start(index, "consul", lab.cluster.consulBinary.path, "agent", ...files);
  }
  await eventually(async () => expect(await roleChecks()).toEqual({ "node-2": "passing", "node-3": "critical" }), WAIT);
  expect(await shown(...printedCommands("run-near-a-database.md", "redis-role"))).toContain("is on node-2");
  await eventually(
    async () => expect(await lab.ranks("near-redis")).toMatch(ranksByHost([2, 3, 4], 1, [2, 3, 4])),
    WAIT,
  );
});

step("cluster explain shows which job is in a dry run", async () => {
  const blocks = await lab.run("hypercore policy render near-redis --no-spread");
  for (const [job, mode] of Object.entries({ dry: "dry-run", twin: "true" })) {
    const meta = `meta {\nibrl_follow_ranks = "${mode}"\nibrl_cross_datacenters = "true"\n}`;
    const group = `group "web" {\ncount = 3\n${taskBlock(["/bin/sleep", "86400"])}\n}`;
    await lab.run(
      `nomad job run -detach ${save(`${job}.nomad.hcl`, `job "${job}" {\n${meta}\n${blocks}\n${group}\n}`)}`,
    );
  }
  await eventually(async () => {
    const table = await lab.run("hypercore cluster explain");
    expect(table).toMatch(/^dry .* dry run$/m);
    expect(table).toMatch(/^twin .* (nothing to do|moves at .*)$/m);
    for (const job of ["dry", "twin"]) {
      const healthy = (await allocationsOf(job)).filter(({ DeploymentStatus }) => DeploymentStatus?.Healthy);
      expect(healthy).toHaveLength(3);
      expect(healthy.map(({ NodeName }) => NodeName)).toContain("node-2");
    }
  }, WAIT);
  await shown("hypercore cluster explain");
  dryAllocations = await statesOf("dry");
  expect(await movesOf("dry")).toEqual([]);
});

step("after Sentinel's failover, the dry run records the move that its twin makes first", async () => {
  await programs.get(`redis-${PRIMARY}`)?.stop();
  await eventually(async () => expect(await roleChecks()).toEqual({ "node-2": "critical", "node-3": "passing" }), WAIT);
  const firstMoveOf = (job: string) =>
    eventually(async () => {
      const [first] = await movesOf(job);
      expect(first).toBeDefined();
      return first as LedgerAction;
    }, WAIT);
  const [move, record] = [await firstMoveOf("twin"), await firstMoveOf("dry")];
  expect(await shown(printedBlock("follow-ranks.md", "sh", "--since 7d"))).toContain("would move an allocation");
  const causeOf = ({ reason }: LedgerAction) => reason.replaceAll(/^.*group web\. | The replacement landed.*/g, "");
  expect([move, record]).toMatchObject([
    { node: "node-2", what: "followed", isDryRun: false },
    { node: "node-2", what: "followed", isDryRun: true },
  ]);
  expect(causeOf(record)).toBe(causeOf(move));
  // Each job is checked every 30 s.
  expect(Math.abs(record.atMs - move.atMs)).toBeLessThan(45_000);
  expect(await shown("hypercore cluster explain dry")).toMatch(/Dry run: .*would have moved the allocation/s);
});

step("a new leader does not repeat the record, and the job has kept its allocations", async () => {
  const before = await movesOf("dry");
  const leader = async () =>
    (await lab.run("hypercore cluster leader --json | jq -j '.leader.allocationId // empty'")).trim();
  const first = await leader();
  await lab.run(`nomad alloc stop -detach ${first}`);
  await eventually(async () => expect(["", first]).not.toContain(await leader()), WAIT);
  await sleep(NEW_LEADER_ACTS_WITHIN_MS);
  await shown("hypercore cluster faults", "hypercore cluster explain");
  expect(before).toHaveLength(1);
  expect(await movesOf("dry")).toEqual(before);
  expect(await statesOf("dry")).toEqual(dryAllocations);
});
