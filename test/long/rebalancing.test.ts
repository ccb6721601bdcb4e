/**
 * Rebalances two jobs that have neither a key nor a shutdown_delay, behind a real Traefik: after a zone has returned, and
 * after each client was drained. A third job then leaves a client that loses packets. The install has only --rebalance. node-1 is the server and the workstation. The four
 * clients are in zones of two, one and one, which are Nomad datacenters.
 */
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { NEVER_MARKED_SERVICES } from "../../src/agents/consul/marks.js";
import type { ManagedProcess } from "../../src/dev/agents/managed-process.js";
import { killNode } from "../../src/dev/faults/disturb-node.js";
import type { LocalNode } from "../../src/dev/local-cluster.js";
import { leaderLockKey } from "../../src/features/placement/leader/leader-lock.js";
import type { LeaderReport } from "../../src/features/placement/leader/leader-report.js";
import { eventually } from "../harness/cluster.js";
import { CERTIFICATE_FLAGS } from "../harness/install-lab.js";
import { FOLDER_PREFIX, newerNomad, whyNoNewerNomad } from "../harness/job-lab.js";
import { whyNoLab } from "../harness/lab.js";
import { missing } from "../harness/needs.js";
import { MINUTES, OperatedLab } from "../harness/operated-lab.js";
import { passingNodes, storedLedger } from "../harness/readers.js";
import { scenario } from "../harness/scenario.js";
import { type Caller, startCaller } from "../harness/service-caller.js";
import { startTraefik } from "../harness/traefik.js";
import { taskBlock } from "../harness/zoned-lab.js";

const TIMEOUT_MS = 1_200_000;
const TEN_MINUTES_MS = 600_000;
/** Traefik reads the catalog every 15 s, so its routes are up to date this long after a change. */
const ROUTES_SETTLE_MS = 20_000;
const CALLS_PER_S = 10;
const ZONES = ["a", "a", "a", "b", "c"];
/** The ending of the names sends the caller's requests through Traefik. The pair may use only two of the zones. */
const PAIR = { name: "pair-routed", count: 2, datacenters: ["a", "b"], even: "ab" };
const SIX = { name: "six-routed", count: 6, datacenters: ["*"], even: "aabbcc" };
/** Its spread is over the clients. */
const FOUR = { name: "four-routed", count: 4, datacenters: ["*"], even: "aabc" };
const JOBS = [PAIR, SIX];
type Job = typeof SIX;

class LabWithoutInstall extends OperatedLab {
  protected override async separateZones(): Promise<void> {}
  protected override async deploy(): Promise<void> {}
}

const whyNot = whyNoLab ?? whyNoNewerNomad ?? missing("/usr/bin/python3", "jq", "curl");
const { step, independentCase } = scenario(whyNot, TIMEOUT_MS);
let lab: LabWithoutInstall;
let traefik: ManagedProcess | undefined;
let caller: Caller;

beforeAll(async () => {
  if (whyNot !== null) return;
  lab = new LabWithoutInstall(await newerNomad(), { nodes: ZONES.length, zones: ZONES, lacksPrices: true });
  for (const index of ZONES.keys()) lab.clients[index] = { network_interface: "eth0" };
  await lab.start();
}, TIMEOUT_MS);
afterAll(async () => {
  await caller?.stop();
  await traefik?.stop();
  await lab?.end();
}, TIMEOUT_MS);

const failuresSince = (firstCall: number) =>
  caller
    .outcomes()
    .slice(firstCall)
    .filter((line) => !line.endsWith(" ok"));

function note(text: string): void {
  process.stderr.write(`${new Date().toISOString().slice(11, 19)} ${text}\n`);
}

async function runJob({ name, count, datacenters }: Job, spreadOver = "node.datacenter"): Promise<void> {
  const serve = "exec /usr/bin/python3 -m http.server --directory local $NOMAD_PORT_http 2> /dev/null";
  const job = `job "${name}" {
    namespace   = "shop"
    datacenters = ${JSON.stringify(datacenters)}
    spread { attribute = "\${${spreadOver}}" }
    group "web" {
      count = ${count}
      network {
        port "http" {}
      }
      service {
        name = "${name}"
        port = "http"
        tags = ["traefik.enable=true"]
        check {
          type     = "http"
          path     = "/"
          interval = "3s"
          timeout  = "3s"
        }
      }
      ${taskBlock(["/bin/sh", "-c", serve], { cpu: 100, memory: 64 })}
    }
  }`;
  writeFileSync(join(lab.folder.path, "job.nomad.hcl"), job);
  await lab.run("nomad job run -detach job.nomad.hcl");
}

/** Returns the sorted zones of the job's serving instances. */
async function zonesOf({ name }: Job): Promise<string> {
  const zoneOf = (node: string) => ZONES[lab.cluster.nodes.findIndex((one) => one.name === node)] ?? "?";
  return (await passingNodes(lab.node(0).consul, name)).map(zoneOf).sort().join("");
}

function expectZones(job: Job, wanted: RegExp): Promise<void> {
  return eventually(async () => expect(await zonesOf(job)).toMatch(wanted), MINUTES);
}

/** Returns the services of which an instance is out of rotation for maintenance. */
async function markedServices(): Promise<string[]> {
  const checks = await lab.node(0).consul.getJson<Record<string, string>[]>("/v1/health/state/critical");
  return checks.flatMap(({ CheckID, ServiceName = "" }) =>
    CheckID?.startsWith("_service_maintenance:") ? ServiceName : [],
  );
}

async function runningAllocations({ name }: Job): Promise<string[]> {
  const all = await lab.readNomad<Record<string, string>[]>(`/v1/job/${name}/allocations?namespace=shop`);
  return all.flatMap(({ ID = "", DesiredStatus }) => (DesiredStatus === "run" ? ID : [])).sort();
}

async function drain({ index }: LocalNode): Promise<void> {
  await lab.run(`nomad node drain -enable -yes $ID${index + 1}`, `nomad node eligibility -enable $ID${index + 1}`);
}

async function leaderAllocation(): Promise<string | undefined> {
  return (await lab.node(0).consul.getJson<LeaderReport>(`/v1/kv/${leaderLockKey("dc1")}?raw`)).allocationId;
}

/**
 * Waits until both jobs are even, which must be within ten minutes, without a failed request, and without a move in the
 * first five. For the pair, those five count from `pairSinceMs`.
 */
async function expectRebalancing(sinceMs: number, pairSinceMs = sinceMs): Promise<void> {
  // The outage or the drains still fail requests for a while. IBRL stops nothing in that time, as the ledger will show.
  await sleep(3 * ROUTES_SETTLE_MS);
  const [firstCall, countedFromMs] = [caller.outcomes().length, Date.now()];
  const evenAtMs = new Map<Job, number>();
  let [shown, explainedAtMs] = ["", 0];
  while (evenAtMs.size < JOBS.length) {
    const zones = await Promise.all(JOBS.map(zonesOf));
    for (const [index, job] of JOBS.entries())
      if (zones[index] === job.even && !evenAtMs.has(job)) evenAtMs.set(job, Date.now());
    const state = `serving in ${zones.join(" and ")}, marked: ${(await markedServices()).join() || "none"}`;
    if (state !== shown) note((shown = state));
    if (Date.now() - explainedAtMs > 120_000) {
      explainedAtMs = Date.now();
      void lab.attempt("hypercore cluster explain").then(({ stdout, stderr }) => note(stdout + stderr));
    }
    expect(failuresSince(firstCall)).toEqual([]);
    expect(Date.now() - sinceMs).toBeLessThan(TEN_MINUTES_MS);
    await sleep(1_000);
  }
  await sleep(ROUTES_SETTLE_MS);
  const moves = (await storedLedger(lab.node(0).consul)).actions.filter(
    ({ what, atMs }) => what === "followed" && atMs > sinceMs,
  );
  const times = [...evenAtMs].map(([{ name }, atMs]) => `${name} after ${Math.round((atMs - sinceMs) / 1_000)} s`);
  note(`even: ${times.join(", ")}, with ${moves.length} moves and ${caller.outcomes().length - firstCall} requests`);
  expect(failuresSince(firstCall)).toEqual([]);
  expect(caller.outcomes().slice(-100)).toEqual(expect.arrayContaining(JOBS.map(({ name }) => `${name} ok`)));
  expect(await markedServices()).toEqual([]);
  const firstMoveAtMs = ({ name }: Job) => moves.find(({ jobId }) => jobId === name)?.atMs;
  // A drain ends a few seconds before its command returns.
  expect(firstMoveAtMs(SIX)).toBeGreaterThan(sinceMs + 290_000);
  expect(firstMoveAtMs(PAIR)).toBeGreaterThan(Math.max(pairSinceMs + 290_000, countedFromMs));
}

/** Returns those of the services that the controllers' Consul token may write. */
async function writableServices(services: readonly string[]): Promise<string[]> {
  const questions = JSON.stringify(services.map((Segment) => ({ Resource: "service", Segment, Access: "write" })));
  const answers = await lab.run(
    `id=$(consul acl token list -format json | jq -r '.[] | select(.Description | endswith("-controller")) | .AccessorID')`,
    "token=$(consul acl token read -accessor-id $id -format json | jq -r .SecretID)",
    'curl -fsS --cacert ca.pem --cert client.pem --key client-key.pem -H "X-Consul-Token: $token" \\',
    `  https://127.0.0.1:8500/v1/internal/acl/authorize -d '${questions}'`,
  );
  return (JSON.parse(answers) as { Segment: string; Allow: boolean }[]).flatMap((one) =>
    one.Allow ? one.Segment : [],
  );
}

/** Runs the install again, which must restart no sidecar. Returns its output. */
async function changeSelection(flags: string): Promise<string> {
  const sidecars = await lab.sidecarIds();
  const output = await lab.install(flags);
  expect(await lab.sidecarIds()).toEqual(sidecars);
  return output;
}

step("the install selects the running jobs of a namespace", async () => {
  await lab.run("nomad namespace apply shop");
  for (const job of JOBS) await runJob(job);
  traefik = await startTraefik(lab);
  for (const job of JOBS) await expectZones(job, new RegExp(`^${job.even}$`));
  const output = await lab.install(`${CERTIFICATE_FLAGS} --rebalance shop`);
  note(output);
  expect(output).toContain("2 jobs are selected");
  expect(await writableServices([SIX.name, ...NEVER_MARKED_SERVICES])).toEqual([SIX.name]);
  caller = await startCaller(lab, JOBS, CALLS_PER_S);
  await eventually(() => expect(caller.outcomes().length).toBeGreaterThan(100));
  expect(failuresSince(0)).toEqual([]);
});

step("both jobs are even within ten minutes of a zone's return", async () => {
  await lab.space(3).cut();
  killNode(join(lab.cluster.folder, lab.node(3).name), FOLDER_PREFIX);
  await expectZones(PAIR, /^aa$/);
  await expectZones(SIX, /^[ac]{6}$/);
  const returnedAtMs = Date.now();
  await lab.space(3).heal();
  await lab.cluster.startNode(lab.node(3));
  note("zone b has returned");
  await expectRebalancing(returnedAtMs);
});

step("both jobs are even within ten minutes of a drain of each client", async () => {
  const firstCall = caller.outcomes().length;
  for (const node of lab.cluster.nodes.slice(1, -1)) await drain(node);
  // The pair cannot use the last client, so its drain does not hold the pair up.
  const pairSinceMs = Date.now();
  await drain(lab.node(4));
  const endedAtMs = Date.now();
  await expectZones(PAIR, /^aa$/);
  await expectZones(SIX, /^[ab]{6}$/);
  note(`Nomad's own stops in the drains have failed ${failuresSince(firstCall).length} requests`);
  // Without such failures, the absence of any at IBRL's stops would prove nothing.
  expect(failuresSince(firstCall)).not.toEqual([]);
  await expectRebalancing(endedAtMs, pairSinceMs);
});

step("a change of the selection changes the token's rights, and restarts no sidecar", async () => {
  note(await changeSelection("--rebalance ''"));
  expect(await writableServices([SIX.name])).toEqual([]);
  await drain(lab.node(3));
  await expectZones(SIX, /^[ac]{6}$/);
  // The drain has replaced that client's sidecar.
  await eventually(async () => expect(await lab.sidecarIds()).toHaveLength(ZONES.length - 1), MINUTES);
  // The shorter wait keeps the next step brief, in which two leaders wait one after the other.
  const output = await changeSelection(
    `--rebalance '*' --rebalance-except shop/${PAIR.name} --set nomad-follow-after=1m`,
  );
  note(output);
  expect(output.replace(/\s+/g, " ")).toMatch(/1 job is selected.* would move: shop\/six-routed \(a \d, b 0, c \d\)\./);
  expect(await writableServices([SIX.name])).toEqual([SIX.name]);
});

step(
  "if the leader is killed between a mark and its stop, the next one removes the mark and evens the job out",
  async () => {
    const firstCall = caller.outcomes().length;
    // A mark that is already there could be about to end in its stop.
    await eventually(async () => expect(await markedServices()).toEqual([]), { ...MINUTES, everyMs: 500 });
    await eventually(async () => expect(await markedServices()).toEqual([SIX.name]), { ...MINUTES, everyMs: 500 });
    const [leader, allocations] = [await leaderAllocation(), await runningAllocations(SIX)];
    await lab.run(`nomad alloc signal -s SIGKILL ${leader}`);
    const killedAtMs = Date.now();
    await eventually(async () => expect(await markedServices()).toEqual([]), { timeoutMs: 60_000, everyMs: 500 });
    note(`the mark was gone ${Math.round((Date.now() - killedAtMs) / 1_000)} s after the leader's death`);
    expect(await runningAllocations(SIX)).toEqual(allocations);
    await expectZones(SIX, /^aabbcc$/);
    await sleep(ROUTES_SETTLE_MS);
    const successor = await leaderAllocation();
    expect(successor).not.toBe(leader);
    // The node's agent can come first, if its full sync falls into these seconds.
    const log = await lab.run(`nomad alloc logs -stderr ${successor}`);
    note(`the mark was removed by ${log.includes("back into Consul's rotation") ? "the next leader" : "its agent"}`);
    expect([failuresSince(firstCall), await markedServices(), await zonesOf(PAIR)]).toEqual([[], [], "aa"]);
  },
);

step("a selected job leaves a client that loses packets, and is even again after the repair", async () => {
  const { consul } = lab.node(0);
  const nodesOfJob = async () => (await passingNodes(consul, FOUR.name)).sort();
  const clients = lab.cluster.nodes.slice(1).map(({ name }) => name);
  await runJob(FOUR, "node.unique.id");
  await eventually(async () => expect(await nodesOfJob()).toEqual(clients), MINUTES);
  expect((await lab.install("--set nomad-eligibility=on")).replace(/\s+/g, " ")).toContain("Eligibility is on");
  await caller.stop();
  caller = await startCaller(lab, [FOUR], CALLS_PER_S);

  // IBRL never takes out the only client of a datacenter, so the fault is in zone a.
  const faulty = lab.node(2);
  await lab.space(faulty.index).loseIncoming(0.2);
  const sinceMs = Date.now();
  await eventually(async () => {
    const nodes = await nodesOfJob();
    expect([nodes.length, nodes.includes(faulty.name)]).toEqual([FOUR.count, false]);
  }, MINUTES);
  note(`the job has left ${faulty.name} ${Math.round((Date.now() - sinceMs) / 1_000)} s after the loss began`);
  await sleep(ROUTES_SETTLE_MS);

  // The loss itself has failed requests until now.
  const firstCall = caller.outcomes().length;
  await lab.space(faulty.index).loseIncoming(0);
  await eventually(async () => expect(await nodesOfJob()).toEqual(clients), { ...MINUTES, timeoutMs: TEN_MINUTES_MS });
  await sleep(ROUTES_SETTLE_MS);
  const moves = (await storedLedger(consul)).actions.filter(({ jobId }) => jobId === FOUR.name);
  expect(moves).toMatchObject([
    { goal: "faulty", node: faulty.name, outcome: "done" },
    { goal: "spread", destination: faulty.name, outcome: "done" },
  ]);
  expect(caller.outcomes().length).toBeGreaterThan(firstCall);
  expect([failuresSince(firstCall), await markedServices()]).toEqual([[], []]);
});

independentCase("neither job has a new version", async () => {
  for (const { name } of JOBS)
    expect(await lab.readNomad(`/v1/job/${name}?namespace=shop`)).toMatchObject({ Version: 0 });
});
