/**
 * Lets jobs follow three databases side by side, as docs/how-to/run-near-a-database.md describes: Patroni, Redis with
 * Sentinel, and a DNS name. It runs after `hypercore install` on Nomad 1.11.3, with ACLs and the shipped waits. The zones
 * are about 0.5 ms apart, and are only Nomad datacenters, without prices or labels. The tests continue from one another.
 *
 *   no zone: node-1 (servers and workstation)
 *   zone a:  node-2 and node-3 (clients), node-6 (databases, without Nomad)
 *   zone b:  node-4 and node-5 (clients), node-7 (databases, without Nomad)
 */
import { rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { killNode } from "../../src/dev/faults/disturb-node.js";
import type { LedgerAction } from "../../src/features/steering/ledger.js";
import { eventually, failureDiagnostics, testRunFolder } from "../harness/cluster.js";
import { printedBlock, printedCommands } from "../harness/how-to-pages.js";
import { CERTIFICATE_FLAGS } from "../harness/install-lab.js";
import { type Allocation, FOLDER_PREFIX, newerNomad, whyNoNewerNomad } from "../harness/job-lab.js";
import { LabDns, whyNoDnsmasq } from "../harness/lab-dns.js";
import { whyNoLab } from "../harness/lab.js";
import { missing } from "../harness/needs.js";
import { MINUTES, OperatedLab } from "../harness/operated-lab.js";
import { Patroni, whyNoPatroni } from "../harness/patroni.js";
import { passingNodes, ranksByHost, storedLedger } from "../harness/readers.js";
import { Redis, whyNoRedis } from "../harness/redis.js";
import { scenario } from "../harness/scenario.js";
import { type Caller, runWebJob, runWebJobWith, startCaller } from "../harness/service-caller.js";
import type { Zone } from "../harness/zoned-lab.js";

const TIMEOUT_MS = 900_000;
/** The leader's waits before a move: after a failover, and after any other change of the ranks. */
const [SHORT_WAIT_MS, LONG_WAIT_MS] = [60_000, 300_000];
/** The delay between a zone and the hub. A round trip between the zones has it four times. */
const WIRE_US = 110;
const ZONES = ["servers", "a", "a", "b", "b", "a", "b"];
const DATABASE_HOSTS = { a: 5, b: 6 };
const BEST_IN = { a: ranksByHost(5, 1, 1, [3, 4], [3, 4]), b: ranksByHost(5, [3, 4], [3, 4], 1, 1) };
/** The ranks of node-1, which has no sidecar, and of the two clients that outlast the other zone. */
const SURVIVORS_BEST = "511";
const MANAGED_ADDRESSES = { a: "10.0.1.9", b: "10.0.2.9" };
/** node-1 is a node without a sidecar, where this command does not turn to Consul by itself. */
const FAULTS = "hypercore cluster faults --consul";
const POLICIES = ["near-pg", "near-redis", "near-orders"];

const webJob = (name: string, policy: string, count = 3, provider = "consul") => ({ name, policy, count, provider });
const API = webJob("api", "near-pg");
const PAIR = webJob("pair", "near-pg", 2);
const SHOP = webJob("shop", "near-orders");
const TWIN = webJob("twin", "near-redis");
/** This job differs from TWIN only in its dry run. */
const DRY = webJob("dry", "near-redis");
/** Two allocations of each of these jobs fail their checks during the failover. */
const AILING = [webJob("ailing", "near-orders"), webJob("ailing-nomad", "near-orders", 3, "nomad")];
const HEALTHY = [API, PAIR, SHOP, TWIN];
const FOLLOWERS = [...HEALTHY, ...AILING];
type Job = typeof API;

class CloseZones extends OperatedLab {
  protected override async separateZones(): Promise<void> {
    for (const zone of ["a", "b"] as const) {
      const [one, ...others] = hostsIn(zone).map((index) => this.space(index));
      await one?.formZone(others, WIRE_US);
    }
  }

  protected override async deploy(): Promise<void> {
    await this.install(`${CERTIFICATE_FLAGS} --notify-url-file url`);
  }
}

const whyNoDatabases = whyNoPatroni ?? whyNoRedis ?? whyNoDnsmasq;
const whyNot = whyNoLab ?? whyNoNewerNomad ?? whyNoDatabases ?? missing("/usr/bin/python3", "jq", "curl");
const { step, independentCase, safetyCheck } = scenario(whyNot, TIMEOUT_MS);
const fromPage = (text: string) => printedCommands("run-near-a-database.md", text);
const scratch = testRunFolder();
const dns = new LabDns("orders.db.test", scratch.path);
let lab: OperatedLab;
let patroni: Patroni;
let redis: Redis;
let caller: Caller;
/** All databases start in the first zone, and fail over to the second, which has the leading controller. */
let first: Zone, second: Zone;
let failoverAtMs = 0;
let broken: Allocation[];

beforeAll(async () => {
  if (whyNot !== null) return;
  const layout = { nodes: ZONES.length, spareClients: 2, zones: ZONES, lacksZoneLabels: true, lacksPrices: true };
  lab = new CloseZones(dns.resolverFor(await newerNomad()), layout);
  await lab.start();
  failureDiagnostics.add(async () => (await lab.attempt("hypercore cluster explain 2>&1")).stdout);
  [patroni, redis] = [new Patroni(lab), new Redis(lab)];
  await Promise.all(Object.values(DATABASE_HOSTS).map((index) => redis.addRecipe(index)));
}, TIMEOUT_MS);
afterAll(async () => {
  await caller?.stop();
  await patroni?.end();
  await lab?.end();
  await scratch.remove();
}, TIMEOUT_MS);

const indexOf = (node: string) => Number(node.replace("node-", "")) - 1;
const zoneOf = (node: string) => ZONES[indexOf(node)] as Zone;
const hostsIn = (zone: Zone) => [...ZONES.keys()].filter((index) => ZONES[index] === zone);
const leadersNode = async () => (await lab.leader()).leader?.node ?? "";
const explain = (job = "") => lab.run(`hypercore cluster explain ${job} 2>&1`);
const pointNameTo = (zone: Zone) => dns.answerWith(MANAGED_ADDRESSES[zone], lab.space(0));
const healthFileOf = ({ ID, NodeName }: Allocation) =>
  join(lab.node(indexOf(NodeName)).nomad!.dataFolder, "alloc", ID, "main/local/healthy");

function report(text: string): void {
  process.stderr.write(`${Math.round((Date.now() - failoverAtMs) / 1_000)} s after the failover: ${text}\n`);
}

/** Lists the ended allocations too. */
function allocationsOf({ name }: Job) {
  type Listed = Allocation & { DesiredStatus: string; DeploymentStatus: { Healthy: boolean } | null };
  return lab.readNomad<Listed[]>(`/v1/job/${name}/allocations`);
}

function expectHealthyIn(zone: Zone, job: Job): Promise<void> {
  return eventually(async () => {
    const healthy = (await allocationsOf(job)).filter(
      (one) => one.DesiredStatus === "run" && one.ClientStatus === "running" && one.DeploymentStatus?.Healthy,
    );
    expect({ [job.name]: healthy.map(({ NodeName }) => zoneOf(NodeName)) }).toEqual({
      [job.name]: Array(job.count).fill(zone),
    });
  }, MINUTES);
}

function expectPrimaryIn(zone: Zone, service: string): Promise<void> {
  return eventually(
    async () => expect((await passingNodes(lab.node(0).consul, service, "primary")).map(zoneOf)).toEqual([zone]),
    { ...MINUTES, everyMs: 1_000 },
  );
}

/** Returns the job's moves as `cluster faults` lists them, the oldest first. */
async function movesOf({ name }: Job): Promise<LedgerAction[]> {
  const { actions } = JSON.parse(await lab.run(`${FAULTS} --json`)) as { actions: LedgerAction[] };
  return actions.filter(({ jobId }) => jobId === name).reverse();
}

step("the other controller takes over if the leader's Nomad agent dies", async () => {
  const node = await leadersNode();
  const agent = lab.node(indexOf(node)).nomad!;
  // Only the agent ends. Its tasks keep running, as they do under systemd.
  process.kill(agent.pid!, "SIGKILL");
  await eventually(async () => expect(["", node]).not.toContain(await leadersNode()), MINUTES);
  await agent.start();
  await lab.awaitClients(5);
  await eventually(async () => {
    expect([(await lab.running("sidecar")).length, (await lab.running("controller")).length]).toEqual([4, 2]);
  }, MINUTES);
});

step("the databases start in the zone without the leader, and the recipe marks only the primary of Redis", async () => {
  second = zoneOf(await leadersNode());
  first = second === "a" ? "b" : "a";
  await redis.start(DATABASE_HOSTS[first], DATABASE_HOSTS[second]);
  for (const zone of [first, second]) await patroni.add(DATABASE_HOSTS[zone]);
  await pointNameTo(first);
  for (const service of ["postgres", "redis-role"]) await expectPrimaryIn(first, service);
});

step("each `policy put` ends when the database's zone has the best rank", async () => {
  const subnets = "a=10.0.1.0/24,b=10.0.2.0/24";
  const [pg, redisRole] = await Promise.all([
    lab.run(...fromPage("put near-pg")),
    lab.run(...fromPage("redis-role")),
    lab.run(`hypercore policy put near-orders --near ${dns.name}:5432 --subnets ${subnets}`),
  ]);
  for (const policy of POLICIES) expect(await lab.ranks(policy)).toMatch(BEST_IN[first]);
  for (const output of [pg, redisRole]) expect(output).toContain(`is on ${lab.node(DATABASE_HOSTS[first]).name}`);
});

step("each job starts in its database's zone", async () => {
  for (const job of FOLLOWERS) await runWebJob(lab, job.policy, job);
  const blocks = await lab.run(`hypercore policy render ${DRY.policy} --no-spread`);
  await runWebJobWith(lab, `${blocks}\nmeta { ibrl_follow_ranks = "dry-run" }`, DRY);
  for (const job of [...FOLLOWERS, DRY]) await expectHealthyIn(first, job);
  caller = await startCaller(lab, FOLLOWERS, 2);
});

independentCase("the table has a row for each job, and the default blocks have both sides", async () => {
  await eventually(
    async () => {
      const table = await explain();
      for (const { name, count } of FOLLOWERS)
        expect(table).toMatch(new RegExp(`^${name} .* ${count} of ${count} near +nothing to do$`, "m"));
      expect(table).toMatch(/^dry .* dry run$/m);
    },
    { timeoutMs: 60_000, everyMs: 5_000 },
  );
  expect(await lab.run(`hypercore policy render ${API.policy} 2>&1`)).toMatch(/^(?!.*--no-spread).*target "near"/s);
});

step("the healthy jobs follow a switchover, a failover and a DNS name whose answer flickers", async () => {
  broken = (await Promise.all(AILING.map(allocationsOf))).flatMap((all) => all.slice(1));
  for (const allocation of broken) rmSync(healthFileOf(allocation));
  for (const zone of [second, first]) {
    await pointNameTo(zone);
    await sleep(12_000);
  }
  failoverAtMs = Date.now();
  await Promise.all([
    pointNameTo(second),
    redis.stopPrimary(),
    patroni.switchOver(DATABASE_HOSTS[first], DATABASE_HOSTS[second]),
  ]);
  await Promise.all(HEALTHY.map((job) => expectHealthyIn(second, job).then(() => report(`${job.name} has followed`))));
});

independentCase("a group whose other allocations fail their checks keeps its only serving one", async () => {
  const { following } = await storedLedger(lab.node(0).consul);
  expect(following?.stays.filter(({ code }) => code === "unhealthy")).toHaveLength(6);
  for (const job of AILING) expect(await allocationsOf(job)).toHaveLength(job.count);
  expect((await explain()).match(/^ailing.* blocked: health$/gm)).toHaveLength(2);
  const details = (await explain("ailing")) + (await explain("ailing-nomad"));
  for (const { ID, NodeName } of broken)
    expect(details).toContain(`${ID.slice(0, 8)} on ${NodeName} fails a check (ready)`);
});

step("such a group follows once the checks pass again", async () => {
  for (const allocation of broken) writeFileSync(healthFileOf(allocation), "");
  for (const job of AILING) await expectHealthyIn(second, job);
});

safetyCheck("no request has failed", async () => {
  await caller.stop();
  report(`${caller.outcomes().length} requests were sent`);
  expect(caller.outcomes().filter((line) => !line.endsWith(" ok"))).toEqual([]);
  for (const { name } of FOLLOWERS) expect(caller.outcomes()).toContain(`${name} ok`);
});

independentCase("the first stop came after the short wait, and each allocation was stopped once", async () => {
  for (const job of FOLLOWERS) expect(await allocationsOf(job)).toHaveLength(2 * job.count);
  for (const job of HEALTHY) {
    const moves = await movesOf(job);
    expect(moves.map(({ outcome, destination = "" }) => [outcome, zoneOf(destination)])).toEqual(
      Array(job.count).fill(["done", second]),
    );
    expect(moves[0]!.atMs - failoverAtMs).toBeGreaterThan(SHORT_WAIT_MS);
    expect(moves[0]!.atMs - failoverAtMs).toBeLessThan(LONG_WAIT_MS);
  }
});

independentCase("the dry run has recorded the move that its twin made first, and has stopped nothing", async () => {
  const [[move], records] = [await movesOf(TWIN), await movesOf(DRY)];
  expect(records).toMatchObject([{ what: "followed", isDryRun: true }]);
  // The two jobs can begin on different clients, and noise gives those of the old zone rank 3 or 4.
  const causeOf = (action?: LedgerAction) =>
    action?.reason.replaceAll(/^.*group \w+\. |(?<=rank )[34]| The replacement landed.*/g, "");
  expect(causeOf(records[0])).toBe(causeOf(move));
  expect(await allocationsOf(DRY)).toMatchObject(Array(DRY.count).fill({ DesiredStatus: "run" }));
  const lastWeeksFaults = printedBlock("follow-ranks.md", "sh", "--since 7d").trim();
  expect(await lab.run(`${lastWeeksFaults} --consul`)).toContain("would move an allocation");
  expect(await explain("dry")).toMatch(/Dry run: .*would have moved the allocation/s);
});

independentCase("one message tells how the jobs followed Patroni, and none blames a database's host", async () => {
  const aboutPatroni = () => lab.infos().filter((text) => text.includes("primary.postgres"));
  await eventually(() => expect(aboutPatroni()).not.toEqual([]), MINUTES);
  report([...lab.infos(), ...lab.messages()].join("\n"));
  const primary = lab.node(DATABASE_HOSTS[second]).name;
  expect(aboutPatroni()).toEqual([
    expect.stringMatching(
      `postgres. has moved from \\S+, and is now on ${primary}.* 2 of 2 jobs followed within \\d min` +
        ".* Allocations: [3-5] of 5 near",
    ),
  ]);
  expect(lab.messages().filter((text) => /node-[67]/.test(text))).toEqual([]);
  expect(await lab.run(FAULTS)).toMatch(/noticed a failover\s+`?primary\.postgres`?\s+has\s+moved/);
});

step(
  "a job is complete beside the new primary after the zone of the primary and the leader has lost power",
  async () => {
    expect(zoneOf(await leadersNode())).toBe(second);
    failoverAtMs = Date.now();
    await Promise.all(hostsIn(second).map((index) => lab.space(index).cut()));
    for (const index of hostsIn(second)) killNode(join(lab.cluster.folder, lab.node(index).name), FOLDER_PREFIX);
    await Promise.all([
      expectPrimaryIn(first, "postgres").then(() => report("Patroni has a new primary")),
      expectHealthyIn(first, API).then(() => report("the job is complete")),
      lab.expectRanks(API.policy, SURVIVORS_BEST).then(() => report("the remaining clients have rank 1")),
    ]);
  },
);
