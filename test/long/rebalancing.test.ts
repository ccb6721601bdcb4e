/**
 * Rebalances two jobs that have neither a key nor a shutdown_delay, behind a real Traefik: after a zone has returned, and
 * after each client was drained. The install has only --rebalance.
 */
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { NEVER_MARKED_SERVICES } from "../../src/agents/consul/marks.js";
import { killNode } from "../../src/dev/faults/disturb-node.js";
import type { LocalNode } from "../../src/dev/local-cluster.js";
import { leaderLockKey } from "../../src/features/placement/leader/leader-lock.js";
import type { LeaderReport } from "../../src/features/placement/leader/leader-report.js";
import { eventually } from "../harness/cluster.js";
import { CERTIFICATE_FLAGS } from "../harness/install-lab.js";
import { FOLDER_PREFIX } from "../harness/job-lab.js";
import { MINUTES } from "../harness/operated-lab.js";
import { passingNodes, storedLedger } from "../harness/readers.js";
import { note, ROUTES_SETTLE_MS, RoutedLab, whyNoRoutedLab, ZONES } from "../harness/routed-lab.js";
import { scenario } from "../harness/scenario.js";

const TIMEOUT_MS = 1_200_000;
const TEN_MINUTES_MS = 600_000;
/** The pair may use only two of the zones. */
const PAIR = { name: "pair-routed", count: 2, datacenters: ["a", "b"], even: "ab" };
const SIX = { name: "six-routed", count: 6, datacenters: ["*"], even: "aabbcc" };
const JOBS = [PAIR, SIX];
type Job = typeof SIX;

const { step, independentCase } = scenario(whyNoRoutedLab, TIMEOUT_MS);
let lab: RoutedLab;

beforeAll(async () => {
  if (whyNoRoutedLab !== null) return;
  lab = await RoutedLab.create();
  await lab.start();
}, TIMEOUT_MS);
afterAll(() => lab?.end(), TIMEOUT_MS);

/** Returns the sorted zones of the job's serving instances. */
async function zonesOf({ name }: Job): Promise<string> {
  const zoneOf = (node: string) => ZONES[lab.cluster.nodes.findIndex((one) => one.name === node)] ?? "?";
  return (await passingNodes(lab.node(0).consul, name)).map(zoneOf).sort().join("");
}

function expectZones(job: Job, wanted: RegExp): Promise<void> {
  return eventually(async () => expect(await zonesOf(job)).toMatch(wanted), MINUTES);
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
  const [firstCall, countedFromMs] = [lab.calls().length, Date.now()];
  const evenAtMs = new Map<Job, number>();
  let [shown, explainedAtMs] = ["", 0];
  while (evenAtMs.size < JOBS.length) {
    const zones = await Promise.all(JOBS.map(zonesOf));
    for (const [index, job] of JOBS.entries())
      if (zones[index] === job.even && !evenAtMs.has(job)) evenAtMs.set(job, Date.now());
    const state = `serving in ${zones.join(" and ")}, marked: ${(await lab.markedServices()).join() || "none"}`;
    if (state !== shown) note((shown = state));
    if (Date.now() - explainedAtMs > 120_000) {
      explainedAtMs = Date.now();
      void lab.attempt("hypercore cluster explain").then(({ stdout, stderr }) => note(stdout + stderr));
    }
    expect(lab.failuresSince(firstCall)).toEqual([]);
    expect(Date.now() - sinceMs).toBeLessThan(TEN_MINUTES_MS);
    await sleep(1_000);
  }
  await sleep(ROUTES_SETTLE_MS);
  const moves = (await storedLedger(lab.node(0).consul)).actions.filter(
    ({ what, atMs }) => what === "followed" && atMs > sinceMs,
  );
  const times = [...evenAtMs].map(([{ name }, atMs]) => `${name} after ${Math.round((atMs - sinceMs) / 1_000)} s`);
  note(`even: ${times.join(", ")}, with ${moves.length} moves and ${lab.calls().length - firstCall} requests`);
  expect(lab.failuresSince(firstCall)).toEqual([]);
  expect(lab.calls().slice(-100)).toEqual(expect.arrayContaining(JOBS.map(({ name }) => `${name} ok`)));
  expect(await lab.markedServices()).toEqual([]);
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
  for (const job of JOBS) await lab.runRoutedJob(job);
  await lab.startRouter();
  for (const job of JOBS) await expectZones(job, new RegExp(`^${job.even}$`));
  const output = await lab.install(`${CERTIFICATE_FLAGS} --rebalance shop`);
  note(output);
  expect(output).toContain("2 jobs are selected");
  expect(await writableServices([SIX.name, ...NEVER_MARKED_SERVICES])).toEqual([SIX.name]);
  await lab.startCalls(JOBS);
  await eventually(() => expect(lab.calls().length).toBeGreaterThan(100));
  expect(lab.failuresSince(0)).toEqual([]);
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
  const firstCall = lab.calls().length;
  for (const node of lab.cluster.nodes.slice(1, -1)) await drain(node);
  // The pair cannot use the last client, so its drain does not hold the pair up.
  const pairSinceMs = Date.now();
  await drain(lab.node(4));
  const endedAtMs = Date.now();
  await expectZones(PAIR, /^aa$/);
  await expectZones(SIX, /^[ab]{6}$/);
  note(`Nomad's own stops in the drains have failed ${lab.failuresSince(firstCall).length} requests`);
  // Without such failures, the absence of any at IBRL's stops would prove nothing.
  expect(lab.failuresSince(firstCall)).not.toEqual([]);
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
    const firstCall = lab.calls().length;
    // A mark that is already there could be about to end in its stop.
    await eventually(async () => expect(await lab.markedServices()).toEqual([]), { ...MINUTES, everyMs: 500 });
    await eventually(async () => expect(await lab.markedServices()).toEqual([SIX.name]), { ...MINUTES, everyMs: 500 });
    const [leader, allocations] = [await leaderAllocation(), await runningAllocations(SIX)];
    await lab.run(`nomad alloc signal -s SIGKILL ${leader}`);
    const killedAtMs = Date.now();
    await eventually(async () => expect(await lab.markedServices()).toEqual([]), { timeoutMs: 60_000, everyMs: 500 });
    note(`the mark was gone ${Math.round((Date.now() - killedAtMs) / 1_000)} s after the leader's death`);
    expect(await runningAllocations(SIX)).toEqual(allocations);
    await expectZones(SIX, /^aabbcc$/);
    await sleep(ROUTES_SETTLE_MS);
    const successor = await leaderAllocation();
    expect(successor).not.toBe(leader);
    // The node's agent can come first, if its full sync falls into these seconds.
    const log = await lab.run(`nomad alloc logs -stderr ${successor}`);
    note(`the mark was removed by ${log.includes("back into Consul's rotation") ? "the next leader" : "its agent"}`);
    expect([lab.failuresSince(firstCall), await lab.markedServices(), await zonesOf(PAIR)]).toEqual([[], [], "aa"]);
  },
);

independentCase("neither job has a new version", async () => {
  for (const { name } of JOBS)
    expect(await lab.readNomad(`/v1/job/${name}?namespace=shop`)).toMatchObject({ Version: 0 });
});
