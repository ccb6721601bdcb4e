/**
 * Replaces all four clients twice after one `hypercore install --url`, while a job follows its database under requests.
 * After the set-up, `hypercore` only reads, and retires one node. The tests continue from one another.
 */
import { rmSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { parseUsageKey } from "../../src/beacon/proofs/usage-record.js";
import { usagePrefix } from "../../src/beacon/records/consul-documents.js";
import type { UsageDocument } from "../../src/cli/usage/usage.js";
import { systemClock } from "../../src/runtime/clock.js";
import { every } from "../../src/runtime/loops.js";
import { AutoscaledLab } from "../harness/autoscaled-lab.js";
import { eventually } from "../harness/cluster.js";
import { newerNomad, whyNoNewerNomad } from "../harness/job-lab.js";
import { whyNoLab } from "../harness/lab.js";
import { missing } from "../harness/needs.js";
import { MINUTES } from "../harness/operated-lab.js";
import { passingNodes, ranksByHost } from "../harness/readers.js";
import { scenario } from "../harness/scenario.js";
import { type Caller, runWebJob, startCaller } from "../harness/service-caller.js";

const TIMEOUT_MS = 1_200_000;
const PATIENTLY = { timeoutMs: 900_000, everyMs: 5_000 };
/** A client that had been dead for a day would be signed off within this time of its purge. */
const PURGE_CONFIRMED_MS = 390_000;
const POLICY = "near-stock";
const JOB = { name: "api", count: 3, provider: "consul" };
const FLAGS =
  "--url $URL --sha256 $SHA256 --traffic-meter nft --set usage-period=20s --beacon-price-to same-zone=0,other-zone=0.02";
const DOWN = /^firing no-answer: .*node-2 is down/;
const RETIRED = /^resolved no-answer: .*node-2 was down.*No recovery was seen: .*Nomad/;
const NOT_STARTED = /^firing sidecar-missing: .*node-3.*nomad alloc status [0-9a-f]{8}/;

const whyNot = whyNoLab ?? whyNoNewerNomad ?? missing("/usr/bin/python3", "jq", "curl", "nft");
const observing = new AbortController();
let lab: AutoscaledLab;
let caller: Caller;
let observed: Promise<void>;
let progress = "";
let takenFailures = 0;
let purgedAtMs = 0;
/** The bytes that jobs have sent, by the first KV key of each traffic report. A successor appends a key ID to it. */
const publishedBytes = new Map<string, number>();

const { step } = scenario(whyNot, TIMEOUT_MS);

afterEach(() => expect(takeFailedCalls()).toEqual([]));

beforeAll(async () => {
  if (whyNot !== null) return;
  lab = new AutoscaledLab(await newerNomad(), { flags: FLAGS, hasStaticVolume: true });
  await lab.start();
  await lab.putDatabase("stock", "a");
  await lab.run(`hypercore policy put ${POLICY} --near stock`);
  await eventually(
    async () => expect(await lab.ranks(POLICY)).toMatch(ranksByHost("any", 1, 1, [3, 4], [3, 4])),
    MINUTES,
  );
  await runWebJob(lab, POLICY, JOB);
  await expectJobOn(2, 3);
  caller = await startCaller(lab, [JOB], 2);
  observed = every(systemClock, 15_000, () => observe().catch((error) => lab.note(String(error))))(observing.signal);
}, TIMEOUT_MS);
afterAll(async () => {
  observing.abort();
  await observed;
  await caller?.stop();
  await lab?.end();
}, TIMEOUT_MS);

const failedCalls = () => caller.outcomes().filter((line) => !line.endsWith(" ok"));
const expectMessages = (...texts: RegExp[]) =>
  expect(lab.messages()).toEqual(texts.map((text) => expect.stringMatching(text)));

function expectJobOn(...numbers: number[]): Promise<void> {
  return eventually(async () => {
    const nodes = await passingNodes(lab.node(0).consul, JOB.name);
    expect([nodes.length, new Set(nodes)]).toEqual([JOB.count, new Set(numbers.map((number) => `node-${number}`))]);
  }, MINUTES);
}

const awaitSidecar = (number: number) =>
  eventually(
    async () => expect(await passingNodes(lab.node(0).consul, "ibrl-beacon")).toContain(`node-${number}`),
    MINUTES,
  );

async function observe(): Promise<void> {
  await collectReports();
  const now = [
    `ranks ${await lab.ranks(POLICY)}, sidecars ${(await passingNodes(lab.node(0).consul, "ibrl-beacon")).join()}`,
    `job ${(await passingNodes(lab.node(0).consul, JOB.name)).join()}, ${failedCalls().length} failed calls`,
    ...lab.messages().map((text) => text.slice(0, 80)),
  ].join("; ");
  if (now !== progress) lab.note((progress = now));
}

/** KV keeps only the last 24 periods, so the bill must take the earlier ones from its monthly totals. */
async function collectReports(): Promise<void> {
  const entries = JSON.parse(await lab.run(`consul kv export ${usagePrefix("dc1")}`)) as Record<
    "key" | "value",
    string
  >[];
  for (const { key, value } of entries.filter((entry) => parseUsageKey(entry.key) !== undefined)) {
    const { bytesOut } = JSON.parse(Buffer.from(value, "base64").toString()) as { bytesOut: number };
    publishedBytes.set(key.replace(/\.\w+$/, ""), bytesOut);
  }
}

function takeFailedCalls(): string[] {
  const failed = failedCalls().slice(takenFailures);
  takenFailures += failed.length;
  return failed;
}

/** Consul offers the instances of an undrained client until it misses the node. Only then may calls fail. */
async function withStaleInstances(action: "powerOff" | "shutDown", number: number): Promise<void> {
  expect(takeFailedCalls()).toEqual([]);
  await lab[action](number);
  await eventually(
    async () => expect(await passingNodes(lab.node(0).consul, JOB.name)).not.toContain(`node-${number}`),
    MINUTES,
  );
  await sleep(6_000); // A call to a dead address times out after 5 s.
  takeFailedCalls();
}

step("a client that is powered off without a drain is reported", async () => {
  await lab.launch(6);
  await withStaleInstances("powerOff", 2);
  await lab.expectMessage(DOWN);
  purgedAtMs = Date.now();
  await lab.purge(2);
  await expectJobOn(3, 6);
  expectMessages(DOWN);
});

step("drains and shutdowns are quiet, also if a drained client vanishes with its sidecar", async () => {
  await lab.launch(7);
  // If the sidecar got to publish its drain, the node would be listed as drained, and nobody would need to sign it off.
  lab.node(3).consul.pause();
  await lab.drain(4, "-ignore-system");
  await lab.powerOff(4);
  await eventually(
    async () => expect(await lab.run("consul catalog services -node node-4")).not.toContain("ibrl-beacon"),
    MINUTES,
  );
  await lab.purge(4);
  await lab.launch(4);
  await withStaleInstances("shutDown", 5);
  await awaitSidecar(4);
  expect(lab.messages().filter((text) => !text.includes("node-2"))).toEqual([]);
});

step("the purged client stays reported until it is retired", async () => {
  await sleep(Math.max(0, purgedAtMs + PURGE_CONFIRMED_MS - Date.now()));
  expectMessages(DOWN);
  expect(await lab.statusLine()).toMatch(/^bad: node-2 is down/);
  await lab.run("hypercore cluster retire node-2");
  await lab.expectMessage(RETIRED);
  expectMessages(DOWN, RETIRED);
});

step("the job stays beside its database while that zone's clients are replaced under old names", async () => {
  await lab.launch(2);
  await lab.scaleIn(3);
  await expectJobOn(2, 6);
  await awaitSidecar(2);
  await lab.launch(3);
  await lab.scaleIn(6);
  await expectJobOn(2, 3);
  await awaitSidecar(3);
  expectMessages(DOWN, RETIRED);
});

step("a client that is drained, powered off and purged without a pause leaves quietly", async () => {
  await lab.launch(6);
  await lab.drain(2, "-ignore-system");
  await lab.powerOff(2);
  await lab.purge(2);
  await expectJobOn(3, 6);
  await awaitSidecar(6);
  expectMessages(DOWN, RETIRED);
});

step("the other zone is replaced again, and the job follows a failover to its new clients", async () => {
  for (const [added, removed] of [
    [5, 7],
    [7, 4],
  ] as const) {
    await lab.launch(added);
    await lab.scaleIn(removed);
  }
  await lab.putDatabase("stock", "b");
  await eventually(() => expectJobOn(5, 7), PATIENTLY);
  await lab.expectStatus(/^good: All 6 links are good/);
  expectMessages(DOWN, RETIRED);
});

step("the bill has every period that a machine has published", async () => {
  await caller.stop();
  lab.note(`${failedCalls().length} of ${caller.outcomes().length} calls failed`);
  await eventually(
    async () => {
      const { stdout } = await lab.attempt(
        "hypercore cluster usage --consul --since last-month --by node --no-remainder --json",
      );
      await collectReports();
      const published: Record<string, number> = {};
      for (const [key, bytes] of publishedBytes) {
        const { node } = parseUsageKey(key)!;
        published[node] = (published[node] ?? 0) + bytes;
      }
      const { rows, rejected, broken } = JSON.parse(stdout) as UsageDocument;
      const billed = Object.fromEntries(rows.map(({ node, bytesOut }) => [node, bytesOut]));
      lab.note(JSON.stringify({ reports: publishedBytes.size, published, billed, rejected, broken }));
      expect({ billed, rejected, broken }).toEqual({ billed: published, rejected: [], broken: [] });
      for (const node of ["node-2", "node-3", "node-6"]) expect(published[node]).toBeGreaterThan(0);
    },
    { timeoutMs: 90_000, everyMs: 7_000 },
  );
});

step("a client under an old name that cannot download the program is reported after ten minutes", async () => {
  rmSync(join(lab.folder.path, "www", `${lab.env["SHA256"]}.tar.gz`));
  // This machine leaves its records behind, as if its successor had a sidecar.
  await lab.powerOff(3);
  await lab.expectMessage(/node-3 is down/);
  const launchedAtMs = Date.now();
  await lab.launch(3);
  await sleep(150_000);
  expect(await lab.statusLine()).toMatch(/^good: (?!.*hypercore install)/);
  await eventually(() => expect(lab.messages().join()).toContain("sidecar-missing"), PATIENTLY);
  lab.note(lab.messages().join("\n"));
  expect(Date.now() - launchedAtMs).toBeGreaterThan(600_000);
  expectMessages(DOWN, RETIRED, /^firing .*node-3 is down/, /^resolved .*node-3 was down.*No recovery/, NOT_STARTED);
});
