/**
 * Lets jobs follow Patroni and a DNS name between zones that are about 0.5 ms apart, while the CPUs are busy. It runs
 * README's commands after `hypercore install`, without prices or labels: the zones are only Nomad datacenters, and the
 * database's hosts have no Nomad. node-1 has both servers, outside the zones. The tests continue from one another.
 */
import { existsSync, writeFileSync } from "node:fs";
import { availableParallelism, loadavg } from "node:os";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import type { LeaderStatus } from "../../src/cli/placement/jobs/leader.js";
import type { ManagedProcess } from "../../src/dev/agents/managed-process.js";
import type { Program } from "../../src/dev/binaries/program.js";
import { killNode } from "../../src/dev/faults/disturb-node.js";
import { eventually, failureDiagnostics, SHIPPED_RULES, testRunFolder } from "../harness/cluster.js";
import { CERTIFICATE_FLAGS, InstallLab } from "../harness/install-lab.js";
import { FOLDER_PREFIX, newerNomad, whyNoNewerNomad } from "../harness/job-lab.js";
import { whyNoLab } from "../harness/lab.js";
import { missing } from "../harness/needs.js";
import { Patroni, whyNoPatroni } from "../harness/patroni.js";
import { passingNodes, ranksByHost } from "../harness/readers.js";
import { scenario } from "../harness/scenario.js";
import { type Caller, runWebJob, startCaller } from "../harness/service-caller.js";
import { Webhook } from "../harness/webhook.js";
import type { Zone } from "../harness/zoned-lab.js";

const TIMEOUT_MS = 2_400_000;
const WAIT = { timeoutMs: 720_000, everyMs: 3_000 };
const FOLLOW_WITHIN_S = 240;
const BUSY_MS = 60_000 * Number(process.env["HYPERCORE_TEST_BUSY_MINUTES"] ?? 30);
const BUSY_LOOPS = Number(process.env["HYPERCORE_TEST_BUSY_LOOPS"] ?? 4 * availableParallelism());
/** The delay between a zone and the hub. A round trip between the zones has it four times. */
const WIRE_US = 110;
const ZONES = ["servers", "a", "a", "b", "b", "a", "b"];
const DATABASE_HOSTS = { a: 5, b: 6 };
const BEST_IN = { a: ranksByHost(5, 1, 1, [3, 4], [3, 4]), b: ranksByHost(5, [3, 4], [3, 4], 1, 1) };
const DNSMASQ = "/usr/sbin/dnsmasq";
const DNS = { server: "10.77.0.1", name: "orders.db.test", a: "10.0.1.9", b: "10.0.2.9" };
const API = { name: "api", count: 3, provider: "consul", policy: "near-pg" };
const SHOP = { name: "shop", count: 3, provider: "consul", policy: "near-orders" };
type Job = typeof API;

const whyNoDnsmasq = existsSync(DNSMASQ) ? null : "needs the Debian package dnsmasq-base";
const whyNot = whyNoLab ?? whyNoNewerNomad ?? whyNoPatroni ?? whyNoDnsmasq ?? missing("/usr/bin/python3", "jq", "curl");
const { step, independentCase, safetyCheck } = scenario(whyNot, TIMEOUT_MS);
const scratch = testRunFolder();
const inScratch = (name: string) => join(scratch.path, name);
const report = (text: string) => process.stderr.write(`${text} (load ${Math.round(loadavg()[0] ?? 0)})\n`);
const secondsSince = (sinceMs: number) => Math.round((Date.now() - sinceMs) / 1_000);
const zoneOf = (node: string) => ZONES[Number(node.replace("node-", "")) - 1] as Zone;
const hostsIn = (zone: Zone) => [...ZONES.keys()].filter((index) => ZONES[index] === zone);

let lab: InstallLab;
let webhook: Webhook;
let patroni: Patroni;
let caller: Caller;
let dnsmasq: ManagedProcess | undefined;
/** Both databases start in the first zone, and fail over to the second, which has the leading controller. */
let first: Zone, second: Zone;
/** The ranks of each policy, as they followed one another. */
let histories: Promise<string[][]>;

beforeAll(async () => {
  if (whyNot !== null) return;
  const layout = { nodes: ZONES.length, servers: 1, spareClients: 2, zones: ZONES, lacksZoneLabels: true } as const;
  lab = new InstallLab(withLabResolver(await newerNomad()), true, {
    rules: SHIPPED_RULES,
    lacksPrices: true,
    ...layout,
  });
  await lab.start();
  for (const zone of ["a", "b"] as const) {
    const [one, ...others] = hostsIn(zone).map((index) => lab.space(index));
    await one?.formZone(others, WIRE_US);
  }
  webhook = new Webhook(lab.folder.path);
  const url = await webhook.start(lab.space(0));
  await lab.run("nomad node eligibility -disable $ID1", `echo ${url} > url`);
  await lab.install(`${CERTIFICATE_FLAGS} --notify-url-file url`);
  failureDiagnostics.add(() => lab.run("hypercore cluster explain 2>&1"));
  second = await leadersZone();
  first = second === "a" ? "b" : "a";
  patroni = new Patroni(lab);
  for (const zone of [first, second]) await patroni.add(DATABASE_HOSTS[zone]);
  await answerWith(first);
  for (let i = 0; i < BUSY_LOOPS; i++) await lab.space(0).start(`busy-${i}`, "sh", "-c", "while :; do :; done");
}, TIMEOUT_MS);
afterAll(async () => {
  await caller?.stop();
  await patroni?.end();
  await lab?.end();
  await scratch.remove();
}, TIMEOUT_MS);

/** Only Nomad's agents and their tasks see the lab's DNS, as in a private network. */
function withLabResolver(nomad: Program): Program {
  const [path, config] = [inScratch("nomad"), inScratch("resolv.conf")];
  writeFileSync(config, `nameserver ${DNS.server}\n`);
  const script = `exec unshare -m sh -c 'mount --bind ${config} /etc/resolv.conf && exec "$0" "$@"' ${nomad.path} "$@"`;
  writeFileSync(path, `#!/bin/sh\n${script}\n`, { mode: 0o755 });
  return { ...nomad, path };
}

async function answerWith(zone: Zone): Promise<void> {
  writeFileSync(inScratch("hosts"), `${DNS[zone]} ${DNS.name}\n`);
  dnsmasq?.kill("SIGHUP");
  const flags = ["--no-daemon", "--conf-file=", "--no-resolv", "--no-hosts", "--local=/#/", "--local-ttl=5"];
  dnsmasq ??= await lab.space(0).start("dnsmasq", DNSMASQ, ...flags, `--addn-hosts=${inScratch("hosts")}`);
}

async function leadersZone(): Promise<Zone> {
  const { leader } = JSON.parse(await lab.run("hypercore cluster leader --json")) as LeaderStatus;
  return zoneOf(leader?.node ?? "");
}

/** Waits until the service has exactly this many passing instances, all in the zone. */
function expectServedFrom(zone: Zone, service: string, count: number, tag?: string): Promise<void> {
  return eventually(async () => {
    const nodes = await passingNodes(lab.node(0).consul, service, tag);
    expect(nodes.map(zoneOf).join("")).toBe(zone.repeat(count));
  }, WAIT);
}

async function expectToFollow({ name, count }: Job): Promise<void> {
  const sinceMs = Date.now();
  await expectServedFrom(second, name, count);
  report(`${name} has followed ${secondsSince(sinceMs)} s after its database's last change`);
  expect(secondsSince(sinceMs)).toBeLessThanOrEqual(FOLLOW_WITHIN_S);
}

/** A failover's ranks are written one by one, so only ranks that two samples in a row show are recorded. */
async function recordRanks(policy: string): Promise<string[]> {
  const changes: string[] = [];
  let previous = "";
  for (const untilMs = Date.now() + BUSY_MS; Date.now() < untilMs; await sleep(15_000)) {
    const ranks = await lab.ranks(policy);
    if (ranks === previous && ranks !== changes.at(-1)) {
      changes.push(ranks);
      report(`${policy} has the ranks ${ranks}`);
    }
    previous = ranks;
  }
  return changes;
}

function messages(): string[] {
  return webhook.messages().map(({ text }) => text);
}

step("places each job in its database's zone", async () => {
  const sinceMs = Date.now();
  const put = async ({ policy }: Job, target: string) => {
    const output = await lab.run(`hypercore policy put ${policy} --near ${target} 2>&1`);
    report(`${output}That took ${secondsSince(sinceMs)} s`);
    expect(await lab.ranks(policy)).toMatch(BEST_IN[first]);
  };
  await Promise.all([
    put(API, "primary.postgres"),
    put(SHOP, `${DNS.name}:5432 --subnets a=10.0.1.0/24,b=10.0.2.0/24`),
  ]);
  histories = Promise.all([recordRanks(API.policy), recordRanks(SHOP.policy)]);
  for (const job of [API, SHOP]) await runWebJob(lab, job.policy, job);
  for (const { name, count } of [API, SHOP]) await expectServedFrom(first, name, count);
  caller = await startCaller(lab, [API, SHOP]);
  report(await lab.run("hypercore cluster links --consul"));
});

independentCase("shows both sides for a spread", async () => {
  expect(await lab.run(`hypercore policy render ${API.policy} 2>&1`)).toMatch(/^(?!.*--no-spread).*target "near"/s);
});

step("follows a switchover of Patroni", async () => {
  await patroni.switchOver(DATABASE_HOSTS[first], DATABASE_HOSTS[second]);
  await expectServedFrom(second, "postgres", 1, "primary");
  await expectToFollow(API);
});

step("follows a DNS name whose answer flickers", async () => {
  for (const zone of [second, first]) {
    await answerWith(zone);
    await sleep(12_000);
  }
  await answerWith(second);
  await expectToFollow(SHOP);
});

safetyCheck("has failed no request", async () => {
  await caller.stop();
  report(`${caller.outcomes().length} requests`);
  expect(caller.outcomes().length).toBeGreaterThan(100);
  expect(caller.outcomes().filter((line) => !line.endsWith(" ok"))).toEqual([]);
});

step("changes no zone and reports no database host because of busy CPUs", async () => {
  const ranks = await histories;
  report(`Messages: ${JSON.stringify(messages())}`);
  expect(messages().filter((text) => /^(?!INFO).*node-[67]/s.test(text))).toEqual([]);
  const oneFailover = [first, second].map((zone): unknown => expect.stringMatching(BEST_IN[zone]));
  expect(ranks).toEqual([oneFailover, oneFailover]);
});

step(
  "completes the job beside the new primary after the zone of the primary and the leader has lost power",
  async () => {
    expect(await leadersZone()).toBe(second);
    report(
      `The controllers are in ${(await lab.running("controller")).map(({ NodeName }) => zoneOf(NodeName)).join(" and ")}`,
    );
    const sinceMs = Date.now();
    await Promise.all(hostsIn(second).map((index) => lab.space(index).cut()));
    for (const index of hostsIn(second)) killNode(join(lab.cluster.folder, lab.node(index).name), FOLDER_PREFIX);
    const timed = (what: string, wait: Promise<void>) =>
      wait.then(() => report(`${what} after ${secondsSince(sinceMs)} s`));
    await Promise.all([
      timed("Patroni has a new primary", expectServedFrom(first, "postgres", 1, "primary")),
      timed("The job is complete", expectServedFrom(first, API.name, API.count)),
      timed("The remaining clients have rank 1", lab.expectRanks(API.policy, "511")),
    ]);
  },
);
