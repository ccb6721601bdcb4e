/**
 * Runs a secured cluster for 30 minutes, or for HYPERCORE_TEST_SOAK_MINUTES, in rounds of ten minutes. In each round a
 * fault begins and is repaired, one client replaces another, and the leader of Consul or Nomad crashes. The cluster
 * starts with an install of the last release, which `hypercore install` updates before the first fault. During the
 * second fault, another install replaces all sidecars. A job that follows a policy must leave each node that loses
 * packets, and end on the cheap nodes. A client sends requests to that job and to a second one, and each step reports
 * the requests that have failed since the step before.
 *
 * A failed step does not end the run, so that a week is not lost to it. Each event is printed when it happens.
 */
import { setTimeout as sleep } from "node:timers/promises";
import type { LocalNode } from "../../src/dev/local-cluster.js";
import { eventually, testRunFolder } from "../harness/cluster.js";
import { newerNomad, whyNoNewerNomad } from "../harness/job-lab.js";
import { whyNoLab } from "../harness/lab.js";
import { missing, testUnless } from "../harness/needs.js";
import { instances } from "../harness/observe.js";
import { ranksByHost } from "../harness/readers.js";
import { builtRelease, LAST_RELEASE, whyNoRelease } from "../harness/released.js";
import { type Caller, runWebJob, startCaller } from "../harness/service-caller.js";
import { SoakCluster } from "../harness/soak/cluster.js";
import { type Fault, faultOfRound } from "../harness/soak/faults.js";
import { ResourceUsage, valueIn } from "../harness/soak/resource-usage.js";
import { MAX_WRITES_PER_S, raftIndex } from "../harness/soak/servers.js";

const MINUTE_MS = 60_000;
const ROUND_MS = 10 * MINUTE_MS;
const SAMPLE_INTERVAL_MS = 5_000;
const WORKLOADS = 5;
const POLICY = "cost-optimized";
const FOLLOWERS = [
  // On a single node, the job would have no passing instance while that node's Consul agent crashes.
  { name: "api", count: 3, provider: "consul", maxPerNode: 2 },
  { name: "pair", count: 2, provider: "consul" },
];
/** A timer of Node.js, and so a test, lasts at most 24 days. */
const MAX_MINUTES = 30_000;
const minutes = Number(process.env["HYPERCORE_TEST_SOAK_MINUTES"] ?? 30);
if (!(minutes >= 10 && minutes <= MAX_MINUTES))
  throw new Error(`HYPERCORE_TEST_SOAK_MINUTES must be a number from 10 to ${MAX_MINUTES}`);
const rounds = Math.ceil((minutes * MINUTE_MS) / ROUND_MS);
const whyNot =
  whyNoLab ?? whyNoNewerNomad ?? missing("/usr/bin/python3", "jq", "nft", "curl") ?? whyNoRelease(LAST_RELEASE);

const scratch = testRunFolder();
let lab: SoakCluster;
let caller: Caller | undefined;
const requests = { sent: 0, failed: 0 };
/** The node that is faulty now, or the two ends of the faulty link. */
let faulty: string[] = [];
const failures: string[] = [];

afterAll(async () => {
  await caller?.stop();
  await lab?.end();
  await scratch.remove();
}, 5 * MINUTE_MS);

const note = (text: string) => void process.stderr.write(`${new Date().toISOString().slice(0, 19)} ${text}\n`);
const namesOf = (nodes: LocalNode[]) => nodes.map(({ name }) => name);
const within = <T>(limit: number, attempt: () => T | Promise<T>) =>
  eventually(attempt, { timeoutMs: limit * MINUTE_MS, everyMs: 3_000 });

function recordFailure(text: string): void {
  note(`FAILED: ${text}`);
  if (!failures.includes(text)) failures.push(text);
}

async function step(title: string, body: () => unknown): Promise<void> {
  const beganMs = performance.now();
  try {
    await body();
    note(`${title}: ${Math.round((performance.now() - beganMs) / 1_000)} s`);
  } catch (error) {
    recordFailure(`${title}: ${(error as Error).message}`);
  }
  countRequests();
}

/** The faults and crashes make requests fail, but Consul must always have a passing instance, which refuses none. */
function countRequests(): void {
  const outcomes = caller?.outcomes().slice(requests.sent) ?? [];
  const failed = outcomes.filter((line) => !line.endsWith(" ok"));
  requests.sent += outcomes.length;
  requests.failed += failed.length;
  for (const line of new Set(failed)) {
    // Errors of the lookup in Consul are not wrapped in URLError.
    const report = /URLError\(ConnectionRefusedError|no instance passes/.test(line) ? recordFailure : note;
    report(`${failed.filter((one) => one === line).length} of ${outcomes.length} requests: ${line}`);
  }
}

function badFindingsIn(metrics: string) {
  const samples = metrics.match(/^hypercore_ibrl_finding\{.*level="bad".*/gm) ?? [];
  return samples.map((text) => ({
    text,
    node: /node="(.*?)"/.exec(text)?.[1] ?? "",
    isLink: text.includes('scope="link"'),
  }));
}

async function nodesTagged(tag: string): Promise<string[]> {
  const all = await Promise.any(lab.servers.map(({ consul }) => instances(consul)));
  return all.filter(({ Service }) => Service.Tags.includes(tag)).map(({ Node }) => Node.Node);
}

/** Returns the node of each running allocation of the job that follows the policy. */
async function followerNodes(): Promise<string[]> {
  return (await lab.running("api")).map(({ NodeName }) => NodeName);
}

async function waitForFollower(isWanted: (node: string) => boolean): Promise<void> {
  await within(10, async () => expect((await followerNodes()).map(isWanted)).toEqual([true, true, true]));
}

async function expectHealthy(): Promise<void> {
  const names = namesOf(lab.members);
  expect(await nodesTagged("network-good")).toEqual(names);
  // A node that has left stays listed for ten minutes.
  const listed = (await lab.listed()).filter(({ alive }) => alive !== false);
  expect(listed.map(({ node, trust, alive }) => [node.name, trust, alive])).toEqual(
    names.map((name) => [name, "pinned", true]),
  );
  for (const { index } of lab.members) expect(badFindingsIn(await lab.get(index, "/metrics"))).toEqual([]);
  expect(await lab.running("work")).toHaveLength(WORKLOADS);
}

/** Reads every sidecar and Consul's tags until the signal aborts. Resolves with the number of verdicts that it read. */
async function watch(signal: AbortSignal, onReading: (responses: (string | null)[]) => void): Promise<number> {
  let verdicts = 0;
  for (; !signal.aborted; await sleep(SAMPLE_INTERVAL_MS)) {
    const responses: (string | null)[] = [];
    for (const member of lab.members) {
      const metrics = await lab.get(member.index, "/metrics").catch(() => null);
      responses.push(metrics);
      if (metrics === null) continue;
      verdicts += 1;
      // The metric has a sample for each end of a bad link, and a faulty node's links have a healthy end too.
      const findings = badFindingsIn(metrics);
      const hasFaultyEnd = findings.some(({ node, isLink }) => isLink && faulty.includes(node));
      for (const { text, node, isLink } of findings)
        if (isLink ? !hasFaultyEnd : !isFaultyNode(node)) recordFailure(`${member.name} reports ${text}`);
    }
    onReading(responses);
    const nodes = await followerNodes().catch(() => null);
    if (nodes !== null && nodes.length < 2) recordFailure(`the follower has only ${nodes.length} running allocations`);
    for (const node of await nodesTagged("network-bad").catch(() => []))
      if (!isFaultyNode(node)) recordFailure(`${node} has the tag network-bad`);
  }
  return verdicts;
}

function isFaultyNode(name: string): boolean {
  return faulty.length === 1 && faulty[0] === name;
}

/** Runs a change that replaces every sidecar, and expects each node to keep its key. */
async function replaceSidecars(change: () => Promise<unknown>): Promise<void> {
  const keys = async () => (await lab.beacons()).map(({ key }) => key);
  const [before, replaced] = [await keys(), await lab.sidecarIds()];
  await change();
  expect((await lab.sidecarIds()).filter((id) => !replaced.includes(id))).toHaveLength(lab.members.length);
  await within(2, async () => expect(await keys()).toEqual(before));
}

const restartSidecars = () => replaceSidecars(() => lab.install("--set capability=restarted"));

async function crashLeader(program: "consul" | "nomad"): Promise<void> {
  const leader = await lab.leader(program);
  // A node without its Consul agent is rightly bad, but the outage is too short for a message.
  if (program === "consul") faulty = [leader.name];
  leader[program]?.kill();
  await leader[program]?.restart();
  await sleep(20_000);
}

async function recover(): Promise<void> {
  await step("healthy again", () => within(5, expectHealthy));
  faulty = [];
}

async function playRound(round: number, fault: Fault, endMs: number): Promise<void> {
  const earlier = lab.messages().length;
  const messages = () => lab.messages().slice(earlier);
  const told = (wanted: string) => within(7, () => messages().some(({ status }) => status === wanted));
  faulty = namesOf(fault.nodes);
  note(`Round ${round + 1} of ${rounds}: ${fault.title} at ${faulty.join(" and ")}`);
  note(`The follower runs on ${(await followerNodes()).join(", ")}`);
  const repair = await fault.begin();
  await step("firing", () => told("firing"));
  await (round === 1 ? step("rolling restart", restartSidecars) : sleep(MINUTE_MS));
  if (fault.kind === "loss") await step("the follower leaves", () => waitForFollower((node) => !faulty.includes(node)));
  await step("still firing", () => expect(messages().at(-1)?.status).toBe("firing"));
  await step("resolved", () => repair().then(() => told("resolved")));
  await recover();
  await step(`${lab.visitor.name} leaves, and another client joins`, () => lab.swapVisitors());
  await recover();
  const program = round % 2 === 0 ? "consul" : "nomad";
  await step(`the leader of ${program} crashes`, () => crashLeader(program));
  await recover();
  await sleep(Math.max(0, endMs - performance.now()));
  for (const { id, sender, text } of messages()) note(`${id} from ${sender}: ${text}`);
  await step("told once", () =>
    expect(messages().map(({ status, id, finding }) => [status, id, finding?.kind, finding?.nodes.toSorted()])).toEqual(
      ["firing", "resolved"].map((status) => [status, messages()[0]?.id, fault.kind, namesOf(fault.nodes)]),
    ),
  );
}

async function startCluster(): Promise<void> {
  lab = new SoakCluster(await newerNomad());
  const released = await builtRelease(scratch, LAST_RELEASE);
  await lab.start();
  note(`Until the end, the logs are in ${lab.cluster.folder}`);
  await lab.installRelease(released);
  await within(3, async () => expect(await nodesTagged("network-good")).toEqual(namesOf(lab.members)));
  await within(5, async () =>
    expect(await lab.ranks(POLICY)).toMatch(ranksByHost([2, 3, 4], [2, 3, 4], 1, 1, [2, 3, 4])),
  );
  for (const job of FOLLOWERS) await runWebJob(lab, POLICY, job);
  await waitForFollower(() => true);
  // The first workload's policy enforces a limit on reputation, which the update must not violate.
  for (let i = 0; i < WORKLOADS; i += 1)
    await within(2, () => lab.spawn(`${i === 0 ? "--policy high-trust" : ""} --allow-overlap --request-id soak-${i}`));
  await within(3, expectHealthy);
  caller = await startCaller(lab, FOLLOWERS);
}

async function updateFromLastRelease(): Promise<void> {
  const idsOf = async (group: string) => (await lab.running(group)).map(({ ID }) => ID).sort();
  const allocations = async () => ({ following: await idsOf("api"), spawned: await idsOf("work") });
  const before = await allocations();
  await replaceSidecars(() => lab.update());
  await recover();
  await step("the update has moved no allocation", async () => expect(await allocations()).toEqual(before));
  await step("the update has sent no message", () => expect(lab.messages()).toEqual([]));
  await step("the update has failed no request", () => expect(requests).toMatchObject({ failed: 0 }));
}

/** A restart would hide a leak, so the servers' sidecars must have run since the second round. */
function startTimes(): Promise<number[]> {
  return Promise.all(
    lab.servers.map(async ({ index }) => valueIn(await lab.get(index, "/metrics"), "process_start_time_seconds")),
  );
}

testUnless(whyNot)(
  `soak: for ${minutes} minutes each fault is told once and resolved, no healthy node is bad, and memory is flat`,
  async () => {
    await startCluster();
    await updateFromLastRelease();
    const [beganMs, firstIndex] = [performance.now(), await raftIndex(lab.servers)];
    const memory = new ResourceUsage(["heapBytes", "residentBytes"]);
    const handles = new ResourceUsage(["openFiles", "timersAndHandles"]);
    const ended = new AbortController();
    const watching = watch(ended.signal, (responses) => {
      // Only the servers' sidecars run long enough to compare their memory, but any member can be a leader.
      memory.add(responses.slice(0, lab.servers.length));
      handles.add(responses);
    });
    let updatedAt: number[] | undefined;
    try {
      for (let round = 0; round < rounds; round += 1) {
        await playRound(round, faultOfRound(lab, round), beganMs + (round + 1) * ROUND_MS);
        if (round <= 1) updatedAt = await startTimes();
      }
      const cheap = namesOf([lab.node(2), lab.client]);
      await step("the follower is on the cheap nodes", () => waitForFollower((node) => cheap.includes(node)));
    } finally {
      ended.abort();
      note(`${await watching} verdicts were read`);
    }
    const writesPerS = (1_000 * ((await raftIndex(lab.servers)) - firstIndex)) / (performance.now() - beganMs);
    note(`${writesPerS.toFixed(2)} Raft writes per second`);
    note(`${requests.failed} of ${requests.sent} requests failed`);
    // In a short run, the last half includes the warm-up after the restart.
    for (const { text, isFlat } of [memory, handles].flatMap((usage) => usage.growthSinceQuarter(3)))
      (isFlat || rounds < 6 ? note : recordFailure)(text);
    expect(failures).toEqual([]);
    expect(requests.sent - requests.failed).toBeGreaterThan(minutes * 60);
    expect(await startTimes()).toEqual(updatedAt);
    expect(writesPerS).toBeLessThan(MAX_WRITES_PER_S);
  },
  rounds * ROUND_MS + 40 * MINUTE_MS,
);
