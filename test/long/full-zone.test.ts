/**
 * Fills the database's zone, and lets a client in the other zone lose packets, under two following groups of six.
 * node-1 is the server and the workstation. Zone a has two clients and the database, and zone b has three clients.
 * IBRL and Nomad have their default waits.
 */
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { ledgerKey } from "../../src/features/placement/leader/ledger-key.js";
import type { JobExplanation } from "../../src/features/steering/explain/job-explanation.js";
import type { Ledger } from "../../src/features/steering/ledger.js";
import { eventually } from "../harness/cluster.js";
import { CERTIFICATE_FLAGS } from "../harness/install-lab.js";
import { type Allocation, newerNomad, whyNoNewerNomad } from "../harness/job-lab.js";
import { whyNoLab } from "../harness/lab.js";
import { missing } from "../harness/needs.js";
import { MINUTES, OperatedLab } from "../harness/operated-lab.js";
import { passingNodes, ranksByHost } from "../harness/readers.js";
import { scenario } from "../harness/scenario.js";
import { runWebJob } from "../harness/service-caller.js";
import { taskBlock } from "../harness/zoned-lab.js";

const TIMEOUT_MS = 1_200_000;
const POLICY = "near-stock";
const ZONES = ["a", "a", "a", "b", "b", "b"];
const [NEAR, FAR] = [
  ["node-2", "node-3"],
  ["node-4", "node-5", "node-6"],
];
const ONE_WAY_DELAY_US = 250;
const LOSS_RATIO = 0.15;
const COUNT = 6;
const ALLOCATION_MB = 3_000;
/** A client fits ten allocations, beside a sidecar and a controller. */
const CLIENT_MB = 32_000;
/** This outlasts the five minutes for which the leader waits before a move between healthy clients. */
const OBSERVED_MS = 360_000;
const SPREAD = { name: "web-spread", count: COUNT, provider: "consul", memoryMb: ALLOCATION_MB, hasSpread: true };
const PLAIN = { ...SPREAD, name: "web-plain", hasSpread: false };
const JOBS = [SPREAD, PLAIN];

class TwoZones extends OperatedLab {
  protected override async separateZones(): Promise<void> {
    await this.space(3).formZone([this.space(4), this.space(5)], ONE_WAY_DELAY_US);
  }

  protected override async deploy(): Promise<void> {
    await this.install(CERTIFICATE_FLAGS);
  }
}

const whyNot = whyNoLab ?? whyNoNewerNomad ?? missing("/usr/bin/python3", "jq", "curl", "iptables");
const { step, independentCase } = scenario(whyNot, TIMEOUT_MS);
let lab: TwoZones;
let lossy: string;
let lossBeganAtMs: number;
/** The allocations that ran on the lossy client when the loss began. */
let affected: Allocation[];

beforeAll(async () => {
  if (whyNot !== null) return;
  lab = new TwoZones(await newerNomad(), { nodes: ZONES.length, zones: ZONES, lacksPrices: true });
  for (const index of ZONES.keys()) lab.clients[index] = { memory_total_mb: CLIENT_MB };
  await lab.start();
}, TIMEOUT_MS);
afterAll(async () => {
  await lab?.end();
}, TIMEOUT_MS);

const idsOf = (allocations: readonly Allocation[]) => allocations.map(({ ID }) => ID).sort();

function note(text: string): void {
  process.stderr.write(`${new Date().toISOString().slice(11, 19)} ${text}\n`);
}

async function runJob(name: string, body: string): Promise<void> {
  writeFileSync(join(lab.folder.path, "job.nomad.hcl"), `job "${name}" {\n${body}\n}`);
  await lab.run("nomad job run -detach job.nomad.hcl");
}

/** Takes the memory of this many allocations on each near client. */
async function fillNearZone(name: string, allocations: number): Promise<void> {
  await runJob(
    name,
    `datacenters = ["a"]
    constraint { distinct_hosts = true }
    group "${name}" {
      count = ${NEAR.length}
      ${taskBlock(["/bin/sleep", "86400"], { memory: allocations * ALLOCATION_MB })}
    }`,
  );
  await lab.expectRunsOn(name, ...NEAR);
}

/** Returns the nodes of the job's serving instances. Rejects if the job lacks one. */
async function servingNodes(job: string): Promise<string[]> {
  const serving = await passingNodes(lab.node(0).consul, job);
  expect(serving).toHaveLength(COUNT);
  return serving;
}

async function deployWithTwoNear(job: typeof SPREAD): Promise<void> {
  await runWebJob(lab, POLICY, job);
  const nodes = await eventually(() => servingNodes(job.name), MINUTES);
  note(`${job.name} runs on ${nodes.join(", ")}`);
  expect(nodes.filter((node) => NEAR.includes(node))).toEqual(NEAR);
}

step("each group gets the last room on the two near clients, and runs its other four far", async () => {
  await lab.putDatabase("stock", "a");
  await lab.run(`hypercore policy put ${POLICY} --near stock`);
  await eventually(
    async () => expect(await lab.ranks(POLICY)).toMatch(ranksByHost("any", 1, 1, [2, 3, 4], [2, 3, 4], [2, 3, 4])),
    MINUTES,
  );
  await fillNearZone("filler", 8);
  await fillNearZone("placeholder", 1);
  await deployWithTwoNear(SPREAD);
  await lab.run("nomad job stop -detach placeholder");
  await lab.expectRunsOn("placeholder");
  await deployWithTwoNear(PLAIN);
  await eventually(async () => {
    const deployments = await lab.readNomad<{ Status: string }[]>("/v1/deployments");
    expect(deployments.map(({ Status }) => Status)).not.toContain("running");
  }, MINUTES);
});

step("both groups leave a far client that loses packets", async () => {
  const running = await lab.running("web");
  const runningOn = (node: string) => running.filter(({ NodeName }) => NodeName === node);
  // Nomad's bin packing prefers the fullest client, so that one is the hardest to leave.
  const shared = FAR.filter((node) => new Set(runningOn(node).map(({ JobID }) => JobID)).size === JOBS.length);
  [lossy = ""] = shared.sort((a, b) => runningOn(b).length - runningOn(a).length);
  expect(FAR).toContain(lossy);
  affected = runningOn(lossy);
  note(`${lossy} begins to lose packets, under ${affected.map(({ JobID }) => JobID).join(", ")}`);
  lossBeganAtMs = Date.now();
  await lab.space(lab.cluster.nodes.findIndex(({ name }) => name === lossy)).loseIncoming(LOSS_RATIO);
  await eventually(async () => (await lab.ranks(POLICY)).includes("6"), MINUTES);
  note(`the ranks are ${await lab.ranks(POLICY)}`);
  await eventually(
    async () => {
      expect((await lab.running("web")).map(({ NodeName }) => NodeName)).not.toContain(lossy);
      for (const { name } of JOBS) await servingNodes(name);
    },
    { ...MINUTES, timeoutMs: 600_000 },
  );
  note(`both groups have left ${lossy} after ${Math.round((Date.now() - lossBeganAtMs) / 1_000)} s`);
});

independentCase("the leader has stopped each allocation on that client once, and no other", async () => {
  await sleep(lossBeganAtMs + OBSERVED_MS - Date.now());
  const { actions } = await lab.node(0).consul.getJson<Ledger>(`/v1/kv/${ledgerKey("dc1")}?raw`);
  const moves = actions.filter(({ what }) => what === "followed");
  note(moves.map(({ node, reason }) => `${node}: ${reason}`).join("\n"));
  expect(moves.map(({ allocationId = "" }) => allocationId).sort()).toEqual(idsOf(affected));
  const all = (await lab.readNomad<Allocation[]>("/v1/allocations")).filter(({ JobID }) => JobID.startsWith("web"));
  expect(all).toHaveLength(JOBS.length * COUNT + affected.length);
  expect(idsOf(all.filter(({ NodeName }) => NodeName === lossy))).toEqual(idsOf(affected));
});

independentCase("`cluster explain` says once that the near zone is full, for all allocations that wait", async () => {
  for (const { name } of JOBS)
    await eventually(async () => {
      const text = await lab.run(`hypercore cluster explain ${name} --consul`);
      note(text);
      expect(text.match(/The allocation does not fit on .*?: memory exhausted/g)).toHaveLength(1);
      expect(text).not.toContain("policy render");
    }, MINUTES);
});

independentCase("`cluster explain` names a job with the blocks of release 0.12, and no other", async () => {
  const affinity = (above: number, weight: number) => `affinity {
    attribute = "\${meta.unique.ibrl.rank.${POLICY}}"
    operator  = ">"
    value     = "${above}"
    weight    = ${weight}
  }`;
  await runJob(
    "old",
    `${affinity(1, -41)}
    ${affinity(2, -60)}
    spread {
      attribute = "\${meta.unique.ibrl.side.${POLICY}}"
      weight    = 100
    }
    group "old" {
      count = 2
      ${taskBlock(["/bin/sleep", "86400"])}
    }`,
  );
  const text = await lab.run("hypercore cluster explain --consul");
  note(text);
  expect(text).toMatch(new RegExp(`^old: Warning: .*\`hypercore policy render ${POLICY} --spread`, "m"));
  const { jobs } = JSON.parse(await lab.run("hypercore cluster explain --consul --json")) as { jobs: JobExplanation[] };
  expect(jobs.flatMap(({ job, groups: [first] }) => (first?.blocks ? `${job} ${first.blocks}` : []))).toEqual([
    "old mixed",
    "web-plain plain",
    "web-spread spread",
  ]);
});
