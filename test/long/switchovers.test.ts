/**
 * Lets groups of three, two and one follow Patroni's primary on Nomad 1.11.3, with the shipped waits and under steady
 * requests. It prints the time and the failed requests of each switchover. The tests continue from one another.
 */
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import type { ManagedProcess } from "../../src/dev/agents/managed-process.js";
import { eventually, failureDiagnostics, testRunFolder } from "../harness/cluster.js";
import { newerNomad, whyNoNewerNomad } from "../harness/job-lab.js";
import { type Host, Lab, whyNoLab } from "../harness/lab.js";
import { missing } from "../harness/needs.js";
import { Patroni, whyNoPatroni } from "../harness/patroni.js";
import { builtRelease, LAST_RELEASE, whyNoRelease } from "../harness/released.js";
import { scenario } from "../harness/scenario.js";
import { FOLLOW_ANYWHERE, PATIENTLY, taskBlock, type Zone, ZonedLab } from "../harness/zoned-lab.js";

const TIMEOUT_MS = 1_800_000;
const POLICY = "near-pg";
const [SAME_ZONE_MS, BETWEEN_ZONES_MS] = [10, 30];
const [SHORT_WAIT_S, LONG_WAIT_S, REST_S] = [60, 300, 1_200];
const COUNTS = { three: 3, two: 2, one: 1 };
type Job = keyof typeof COUNTS;
const JOBS = Object.keys(COUNTS) as Job[];
const OUTCOMES = ["ok", "failed", "failed TimeoutError"] as const;
/** Each zone has a member of Patroni on the host with this index. */
const MEMBERS = { a: 1, b: 3 };

const whyNot =
  whyNoLab ?? whyNoNewerNomad ?? whyNoPatroni ?? whyNoRelease(LAST_RELEASE) ?? missing("/usr/bin/python3", "curl");
const { step } = scenario(whyNot, TIMEOUT_MS);
const folder = testRunFolder();
let zoned: ZonedLab;
let patroni: Patroni;
let caller: ManagedProcess;
let released: Promise<string> | undefined;

beforeAll(async () => {
  if (whyNot !== null) return;
  const { path } = await newerNomad();
  const lab = await Lab.start(4, {
    nomad: 4,
    agentsEnv: { ...process.env, NOMAD_BIN: path },
    before: (host) => {
      const zone = host.number <= 2 ? "a" : "b";
      host.consul["node_meta"] = { zone };
      host.nomadConfig["datacenter"] = zone;
      host.flags = host.number === 1 ? ["--enable-placement", "--nomad-policies=cost-optimized,*"] : [];
      host.flags.push("--beacon-events=off");
    },
  });
  zoned = new ZonedLab(lab, path);
  failureDiagnostics.add(async () => JSON.stringify([await zoned.ranks(POLICY), await zoned.ledger().catch(String)]));
  await Promise.all(zoned.hostsIn("b").map((host) => host.delay(BETWEEN_ZONES_MS, ...zoned.hostsIn("a"))));
  patroni = new Patroni({
    space: (index) => lab.space(index),
    node: (index) => lab.hosts[index] as Host,
    folder,
    env: {},
  });
  for (const index of Object.values(MEMBERS)) await patroni.add(index);
  await storePolicy();
  await zoned.ranksFavour(POLICY, "a");
  for (const job of JOBS) await runJob(job);
  for (const job of JOBS) await zoned.healthy(job, COUNTS[job]);
  caller = await lab
    .space(0)
    .start("caller", "/usr/bin/python3", join(process.cwd(), "test/harness/service-caller.py"), ...JOBS);
}, TIMEOUT_MS);
afterAll(async () => {
  await caller?.stop();
  await patroni?.end();
  await zoned?.lab.end();
  await folder.remove();
}, TIMEOUT_MS);

/** A busy machine adds milliseconds to every link, so the policy is told to ignore them. */
async function storePolicy(): Promise<void> {
  const { leader } = zoned;
  await leader.run("policy", "put", POLICY, "--near", "primary.postgres");
  const { stdout } = await leader.run("policy", "get", POLICY);
  const policy = JSON.parse(stdout) as { scoring: { ranges: { link_ms: { best: number } } } };
  policy.scoring.ranges.link_ms.best = SAME_ZONE_MS;
  const file = join(folder.path, "policy.json");
  writeFileSync(file, JSON.stringify(policy));
  expect(await leader.run("policy", "put", file)).toMatchObject({ code: 0 });
}

/** A `shutdown_delay` would only lengthen the outage of a single allocation. */
async function runJob(job: Job): Promise<void> {
  const count = COUNTS[job];
  const { stdout: blocks } = await zoned.leader.run("policy", "render", POLICY, "--no-spread", `--count=${count}`);
  const group = `group "web" {
    count = ${count}
    ${count < 3 ? `meta { ibrl_min_healthy = "${count - 1}" }` : ""}
    ${count > 1 ? 'shutdown_delay = "10s"' : ""}
    network {
      port "http" {}
    }
    service {
      name = "${job}"
      port = "http"
      check {
        type     = "tcp"
        interval = "2s"
        timeout  = "2s"
      }
    }
    ${taskBlock(["/usr/bin/python3", "-m", "http.server", "${NOMAD_PORT_http}"], { cpu: 500, memory: 64 })}
  }`;
  await zoned.runJob(job, `${blocks}\n${FOLLOW_ANYWHERE}\n${group}`);
}

/** Returns the zone of each healthy copy. */
async function healthyZones(job: Job): Promise<string> {
  const healthy = (await zoned.live(job)).filter(({ DeploymentStatus }) => DeploymentStatus?.Healthy);
  return healthy.map(({ NodeName }) => zoned.zoneOf(NodeName)).join("");
}

function countCalls(job: Job, outcome: (typeof OUTCOMES)[number]): number {
  return readFileSync(caller.logFile, "utf8").split(`${job} ${outcome}`).length - 1;
}

/** Resolves once Consul lists the new primary. */
async function switchTo(zone: Zone): Promise<void> {
  await patroni.switchOver(MEMBERS[zone === "a" ? "b" : "a"], MEMBERS[zone]);
  await eventually(
    async () => {
      const primaries = await zoned.leader.agent.getJson<{ Node: string }[]>(
        "/v1/catalog/service/postgres?tag=primary",
      );
      expect(primaries.map(({ Node }) => zoned.zoneOf(Node))).toEqual([zone]);
    },
    { ...PATIENTLY, everyMs: 500 },
  );
}

/** Watches the job until all its copies are healthy in the zone. The times count from the call. */
async function watch(job: Job, zone: Zone) {
  const beganMs = performance.now();
  const seconds = () => Math.round((performance.now() - beganMs) / 1_000);
  const [ok, failed, timedOut] = OUTCOMES.map((outcome) => countCalls(job, outcome)) as [number, number, number];
  const { length: allocations } = await zoned.allocations(job);
  let firstStopS: number | undefined;
  let fewestHealthy = COUNTS[job];
  await eventually(
    async () => {
      const zones = await healthyZones(job);
      fewestHealthy = Math.min(fewestHealthy, zones.length);
      if (zones.length < COUNTS[job]) firstStopS ??= seconds();
      expect(zones).toBe(zone.repeat(COUNTS[job]));
    },
    { timeoutMs: TIMEOUT_MS - 120_000, everyMs: 2_000 },
  );
  const outcome = {
    job,
    firstStopS,
    followedS: seconds(),
    fewestHealthy,
    stops: (await zoned.allocations(job)).length - allocations,
    okRequests: countCalls(job, "ok") - ok,
    failedRequests: countCalls(job, "failed") - failed,
    ofWhichTimedOut: countCalls(job, "failed TimeoutError") - timedOut,
  };
  process.stderr.write(`To zone ${zone}: ${JSON.stringify(outcome)}\n`);
  return outcome;
}

/** A request to a stopped copy is refused. One that times out only shows that the machine is busy. */
async function watchAll(zone: Zone) {
  const outcomes = await Promise.all(JOBS.map((job) => watch(job, zone)));
  for (const { job, fewestHealthy, stops, okRequests, failedRequests, ofWhichTimedOut } of outcomes) {
    expect({ job, fewestHealthy, stops }).toEqual({ job, fewestHealthy: COUNTS[job] - 1, stops: COUNTS[job] });
    expect(okRequests).toBeGreaterThan(0);
    if (job !== "one") expect(failedRequests).toBe(ofWhichTimedOut);
  }
  return outcomes;
}

async function handOver(from: Host, to: Host): Promise<void> {
  await from.sidecar.stop();
  await eventually(async () => (await to.sidecar.getText("/metrics")).includes("_placement_leader 1\n"), PATIENTLY);
  await from.sidecar.restart();
}

describe("groups of three, two and one", () => {
  for (const [index, zone] of (["b", "a", "b"] as const).entries()) {
    const isQuick = index < 2;
    step(
      `follow switchover ${index + 1}, after ${isQuick ? "the short wait" : "the database has rested"}`,
      async () => {
        await switchTo(zone);
        // The build disturbs no measurement during the long wait.
        if (!isQuick) released ??= builtRelease(folder, LAST_RELEASE);
        const [three, two, one] = await watchAll(zone);
        for (const several of [three, two]) {
          expect(several?.firstStopS).toBeGreaterThan(isQuick ? SHORT_WAIT_S : REST_S);
          expect(several?.firstStopS).toBeLessThan(isQuick ? LONG_WAIT_S : Infinity);
        }
        expect(one?.firstStopS).toBeGreaterThan(isQuick ? LONG_WAIT_S : REST_S);
      },
    );
  }

  step("lose nothing if a leader of the last release takes over during their moves, and hands back", async () => {
    const [current, old] = [zoned.leader, zoned.host("host-3")];
    current.flags.push("--nomad-follow-after=20s");
    await current.sidecar.restart();
    await eventually(
      async () => (await current.sidecar.getText("/metrics")).includes("_placement_leader 1\n"),
      PATIENTLY,
    );
    Object.assign(old, { project: await (released ?? builtRelease(folder, LAST_RELEASE)), flags: current.flags });
    await old.sidecar.restart();
    await switchTo("a");
    const handBothWays = async () => {
      await eventually(async () => (await zoned.ledger()).replacing !== undefined, { ...PATIENTLY, everyMs: 500 });
      await handOver(current, old);
      await eventually(async () => expect(await healthyZones("three")).toBe("aaa"), PATIENTLY);
      expect(await old.run("cluster", "explain", "two")).toMatchObject({ code: 0 });
      await handOver(old, current);
    };
    await Promise.all([handBothWays(), watchAll("a")]);
  });
});
