/**
 * Tests on Nomad 1.11.3 when metadata must not be written: at rest, during the broken update of a system job, and by a
 * leader of release 0.6 that does not know a policy. The tests continue from one another.
 */
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import type { NomadAgent } from "../../src/dev/agents/nomad-agent.js";
import type { SidecarProcess } from "../../src/dev/agents/sidecar-process.js";
import type { LocalCluster } from "../../src/dev/local-cluster.js";
import { localEnvironment, runCli } from "../harness/built-cli.js";
import { eventually, startTestCluster, stopTestCluster, testRunFolder } from "../harness/cluster.js";
import { newerNomad, whyNoNewerNomad } from "../harness/job-lab.js";
import { metric } from "../harness/observe.js";
import { shownRanks, waitForRanks } from "../harness/ranked-jobs.js";
import { builtRelease, RELEASE_0_6 } from "../harness/released.js";
import { nomadJob } from "../harness/nomad-job.js";
import { scenario } from "../harness/scenario.js";

const TIMEOUT_MS = 600_000;
const WAIT = { timeoutMs: 180_000, everyMs: 2_000 };
/** The leader has had two rounds by then, and Nomad's servers would show their writes. */
const TWO_ROUNDS_MS = 35_000;
const NAME = "near-pg";
const { step } = scenario(whyNoNewerNomad, TIMEOUT_MS);

let folder: ReturnType<typeof testRunFolder>;
let cluster: LocalCluster;
const sidecar = (index: number) => cluster.nodes[index]?.sidecar as SidecarProcess;
const nomad = () => cluster.nodes[0]?.nomad as NomadAgent;
const hypercore = (...args: string[]) => runCli(args, cluster.environment());
const configOf = (index: number) => join(folder.path, `sidecar-${index}.json`);
const configure = (index: number, settings: object) => writeFileSync(configOf(index), JSON.stringify(settings));

beforeAll(async () => {
  folder = testRunFolder();
  for (const index of [0, 1, 2]) configure(index, { "nomad-policies": ["near-*"] });
  cluster = await startTestCluster({
    nomad: true,
    env: { ...localEnvironment(), NOMAD_BIN: (await newerNomad()).path },
    consulConfig: (index) => ({ node_meta: { zone: `zone-${index}` } }),
    sidecarArgs: (index) => [`--config=${configOf(index)}`, "--beacon-price-to=same-zone=0,other-zone=0.5"],
  });
}, TIMEOUT_MS);
afterAll(async () => {
  await stopTestCluster(cluster);
  await folder?.remove();
}, TIMEOUT_MS);

async function moveDatabaseTo(zone: string): Promise<void> {
  const entry = { Node: "rds", Address: "rds.invalid", Service: { Service: "pg", Tags: ["rw"], Meta: { zone } } };
  await cluster.nodes[0]?.consul.request("/v1/catalog/register", { method: "PUT", body: JSON.stringify(entry) });
}

async function runSystemJob(script: string): Promise<void> {
  const group = { Update: { MaxParallel: 1, MinHealthyTime: 3e9 }, RestartPolicy: { Attempts: 0, Mode: "fail" } };
  const Job = nomadJob("logs", ["/bin/sh", "-c", script], { job: { Type: "system" }, group });
  await nomad().request("/v1/jobs", { method: "PUT", body: JSON.stringify({ Job }) });
}

function waitForDeployment(Status: string): Promise<void> {
  return eventually(
    async () => expect(await nomad().getJson("/v1/job/logs/deployment")).toMatchObject({ Status }),
    WAIT,
  );
}

async function goodAllocations(): Promise<string[]> {
  const all =
    await nomad().getJson<{ ID: string; JobVersion: number; DesiredStatus: string }[]>("/v1/job/logs/allocations");
  return all.filter(({ JobVersion, DesiredStatus }) => JobVersion === 0 && DesiredStatus === "run").map(({ ID }) => ID);
}

step("a routine change of rank waits while a system job's update has failed, until the job is corrected", async () => {
  await moveDatabaseTo("zone-0");
  await runSystemJob("exec sleep 3600");
  expect(await hypercore("policy", "put", NAME, "--near=rw.pg")).toMatchObject({ code: 0 });
  await waitForRanks(cluster, NAME, "122");
  await waitForDeployment("successful");
  await runSystemJob("exit 1");
  await waitForDeployment("failed");

  await moveDatabaseTo("zone-2");
  await sleep(TWO_ROUNDS_MS);
  const spared = await goodAllocations();
  expect(spared).not.toEqual([]);
  await eventually(
    async () => expect((await hypercore("policy", "render", NAME)).stderr).toContain("system job logs"),
    WAIT,
  );
  await sleep(TWO_ROUNDS_MS);
  expect([await shownRanks(cluster, NAME), await goodAllocations()]).toEqual(["122", spared]);

  await runSystemJob("exec sleep 3601");
  await waitForRanks(cluster, NAME, "221");
});

step("a leader of release 0.6 only freezes the ranks of a matched policy", async () => {
  await Promise.all([0, 1, 2].map((index) => sidecar(index).stop()));
  configure(1, { "nomad-policies": ["low-latency"] });
  sidecar(1).project = await builtRelease(folder, RELEASE_0_6);
  await sidecar(1).restart();
  await eventually(async () => (await metric(sidecar(1), "hypercore_ibrl_placement_leader")) === 1, WAIT);
  await Promise.all([0, 2].map((index) => sidecar(index).restart()));
  await moveDatabaseTo("zone-0");
  await sleep(TWO_ROUNDS_MS);
  expect(await shownRanks(cluster, "low-latency")).toMatch(/^\d{3}$/);
  expect(await shownRanks(cluster, NAME)).toBe("221");
  await sidecar(1).stop();
  await waitForRanks(cluster, NAME, "152");
});

step("--nomad-metadata restores a deleted key, and lets publish intervals pass without a write", async () => {
  const key = "unique.ibrl.price_set";
  configure(0, { "nomad-policies": ["near-*"], "nomad-metadata": true, "publish-interval-min": "15s" });
  await sidecar(0).restart();
  const hasKey = async () => key in (await nomad().getJson<{ Meta: object }>("/v1/client/metadata")).Meta;
  await eventually(hasKey, WAIT);
  const writes = () => metric(sidecar(0), "hypercore_ibrl_nomad_metadata_writes_total");
  await eventually(async () => {
    const before = await writes();
    await sleep(45_000);
    expect(await writes()).toBe(before);
  }, WAIT);
  await nomad().request("/v1/client/metadata", { method: "POST", body: JSON.stringify({ Meta: { [key]: null } }) });
  expect(await hasKey()).toBe(false);
  await eventually(hasKey, WAIT);
});
