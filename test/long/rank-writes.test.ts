/**
 * Tests on Nomad 1.11.3 that nothing which IBRL does revives a failed or a rejected update, from the install to the
 * uninstall. The system job `ingress` reaches all four clients, and the service `shop` runs on node-3. node-1 has no
 * sidecar. The tests continue from one another.
 */
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { eventually } from "../harness/cluster.js";
import { CERTIFICATE_FLAGS } from "../harness/install-lab.js";
import { newerNomad, whyNoNewerNomad } from "../harness/job-lab.js";
import { whyNoLab } from "../harness/lab.js";
import { missing } from "../harness/needs.js";
import { nomadJob } from "../harness/nomad-job.js";
import { MINUTES, OperatedLab } from "../harness/operated-lab.js";
import { scenario } from "../harness/scenario.js";

const TIMEOUT_MS = 900_000;
const SOON = { timeoutMs: 120_000, everyMs: 1_000 };
const WITHIN_A_MINUTE = { timeoutMs: 60_000, everyMs: 2_000 };
/** A client has told the servers of a change by then, and Nomad has evaluated its jobs. */
const EVALUATED_AFTER_MS = 15_000;
const JOBS = ["ingress", "shop"];
const INSTALL_FLAGS = `${CERTIFICATE_FLAGS} --notify-url-file url --exclude node-1`;

const whyNot = whyNoLab ?? whyNoNewerNomad ?? missing("/usr/bin/python3", "jq", "curl", "iptables");
const { step, independentCase } = scenario(whyNot, TIMEOUT_MS);

class LabBeforeInstall extends OperatedLab {
  /** Nomad by itself gives a bad update to two clients, so `ingress` needs node-1 too. */
  protected override async deploy(): Promise<void> {
    await this.run("nomad node eligibility -enable $ID1");
  }
}

interface Allocation {
  ID: string;
  JobVersion: number;
  DesiredStatus: string;
  ClientStatus: string;
}

let lab: OperatedLab;
/** The state of both jobs when they became stuck. */
let stuck: Awaited<ReturnType<typeof jobStates>>;

beforeAll(async () => {
  lab = new LabBeforeInstall(await newerNomad());
  await lab.start();
  await Promise.all([runIngress("exec /usr/bin/sleep 86400"), runShop("exec /usr/bin/sleep 86400")]);
  await Promise.all(JOBS.map((job) => awaitDeployment(job, "successful")));
}, TIMEOUT_MS);
afterAll(async () => {
  await lab?.end();
}, TIMEOUT_MS);

const report = (text: string) => process.stderr.write(`${new Date().toISOString()} ${text}\n`);
const allocationsOf = (job: string) => lab.readNomad<Allocation[]>(`/v1/job/${job}/allocations`);
const versionOf = async (job: string) => (await lab.readNomad<{ Version: number }>(`/v1/job/${job}`)).Version;
const deploymentOf = async (job: string) => (await lab.readNomad<{ ID: string }>(`/v1/job/${job}/deployment`)).ID;
const volumes = async () => (await lab.readNomad<object[] | null>("/v1/volumes?type=host")) ?? [];

async function runJob(id: string, script: string, parts: Parameters<typeof nomadJob>[2]): Promise<void> {
  const task = { Driver: "exec", Resources: { CPU: 20, MemoryMB: 32 } };
  const Job = nomadJob(id, ["/bin/sh", "-c", script], { task, ...parts });
  writeFileSync(join(lab.folder.path, `${id}.json`), JSON.stringify({ Job }));
  await lab.run(`nomad job run -detach -json ${id}.json`);
}

function runIngress(script: string, MinHealthyTime = 5e9): Promise<void> {
  const group = { Update: { MaxParallel: 1, MinHealthyTime }, RestartPolicy: { Attempts: 0, Mode: "fail" } };
  return runJob("ingress", script, { job: { Type: "system" }, group });
}

function runShop(script: string): Promise<void> {
  const Update = { MaxParallel: 1, Canary: 1, AutoPromote: true, MinHealthyTime: 20e9 };
  return runJob("shop", script, { node: "node-3", group: { Update } });
}

async function awaitDeployment(job: string, Status: string): Promise<void> {
  const JobVersion = await versionOf(job);
  await eventually(
    async () => expect(await lab.readNomad(`/v1/job/${job}/deployment`)).toMatchObject({ Status, JobVersion }),
    SOON,
  );
}

async function failIngress(): Promise<void> {
  await runIngress("exit 1");
  await awaitDeployment("ingress", "failed");
}

/** The pause lets the sidecars' last writes of --nomad-metadata arrive while the deployment still limits the update. */
async function rejectIngress(): Promise<void> {
  await runIngress("exec /usr/bin/sleep 86401", 240e9);
  await awaitDeployment("ingress", "running");
  const id = await deploymentOf("ingress");
  await lab.run(`nomad deployment pause ${id}`);
  await sleep(EVALUATED_AFTER_MS);
  await lab.run(`nomad deployment fail -detach ${id}`);
}

/** The canary works, and Nomad would promote it after 20 s. */
async function rejectShop(): Promise<void> {
  await runShop("exec /usr/bin/sleep 86401");
  const canary = expect.objectContaining({ JobVersion: await versionOf("shop"), ClientStatus: "running" });
  await eventually(async () => expect(await allocationsOf("shop")).toContainEqual(canary), SOON);
  await lab.run(`nomad deployment fail -detach ${await deploymentOf("shop")}`);
}

/** Returns each job's version and running allocations, and the evaluations that a change of a client has caused. */
function jobStates() {
  return Promise.all(
    JOBS.map(async (job) => {
      const running = (await allocationsOf(job)).filter(
        ({ DesiredStatus, ClientStatus }) => DesiredStatus === "run" && ClientStatus !== "failed",
      );
      const evaluations = await lab.readNomad<{ ID: string; TriggeredBy: string }[]>(`/v1/job/${job}/evaluations`);
      return {
        version: await versionOf(job),
        revert: `nomad job revert -namespace default ${job} ${Math.min(...running.map((one) => one.JobVersion))}`,
        running: running.map(({ ID, JobVersion }) => ({ ID, JobVersion })).sort((a, b) => a.ID.localeCompare(b.ID)),
        evaluations: evaluations.filter(({ TriggeredBy }) => TriggeredBy === "node-update").map(({ ID }) => ID),
      };
    }),
  );
}

/** Nomad collects a failed deployment only if none of its allocations runs. */
async function makeBothStuck(stopIngress: () => Promise<void>, collected: readonly string[]): Promise<void> {
  await Promise.all([stopIngress(), rejectShop()]);
  await sleep(EVALUATED_AFTER_MS);
  await eventually(async () => {
    await lab.run("nomad system gc");
    for (const job of collected)
      expect(await lab.readNomad(`/v1/job/${job}/deployments`)).not.toContainEqual(
        expect.objectContaining({ Status: "failed" }),
      );
  }, SOON);
  stuck = await jobStates();
  report(JSON.stringify(stuck));
  for (const { version, running } of stuck) expect(running.map(({ JobVersion }) => JobVersion)).toContain(version - 1);
}

/** Nomad collects evaluations by itself, so only new ones count. */
async function expectJobsUnchanged(): Promise<void> {
  const known = stuck.flatMap(({ evaluations }) => evaluations);
  const now = (await jobStates()).map((job) => ({
    ...job,
    evaluations: job.evaluations.filter((id) => !known.includes(id)),
  }));
  expect(now).toEqual(stuck.map((job) => ({ ...job, evaluations: [] })));
}

function revert(job: string): Promise<string> {
  return lab.run(stuck[JOBS.indexOf(job)]?.revert.replace("revert", "revert -detach") ?? "false");
}

function expectBothReverts(text: string): void {
  report(text);
  for (const { revert: command } of stuck) expect(text.replaceAll(/\s+/g, " ")).toContain(command);
}

/** Returns for each client its eligibility, and the kinds of IBRL's keys in its metadata. */
async function clientStates(): Promise<string[]> {
  type Client = { SchedulingEligibility: string; Meta: object };
  const clients = await Promise.all([1, 2, 3, 4].map((n) => lab.readNomad<Client>(`/v1/node/$ID${n}`)));
  return clients.map(({ SchedulingEligibility, Meta }) => {
    const has = (prefix: string) => Object.keys(Meta).some((key) => key.startsWith(`unique.ibrl.${prefix}`));
    return [SchedulingEligibility, ...["rank", "price_set"].filter(has)].join(" ");
  });
}

step("a first install refuses to give a held client its volumes, and works after the revert", async () => {
  await rejectShop();
  await awaitDeployment("shop", "failed");
  const refusal = await eventually(async () => {
    const { code, stderr } = await lab.attempt(`hypercore install --dry-run ${INSTALL_FLAGS}`);
    expect(code).toBe(1);
    return stderr;
  }, SOON);
  report(refusal);
  expect(await lab.refusal(`install ${INSTALL_FLAGS}`)).toContain(
    "To release node-3, run `nomad job revert -namespace default shop 0`.",
  );
  expect(await volumes()).toEqual([]);

  await lab.run("nomad job revert -detach shop 0");
  await lab.putDatabase("orders", "a");
  await lab.install(INSTALL_FLAGS);
  await lab.run("hypercore policy put near-orders --near orders");
  await eventually(async () => expect(await lab.ranks("near-orders")).toMatch(/^51[2-4]{2}$/), MINUTES);
  report("installed");
});

step("a new policy, a failover, a fault and an update of the install change neither stuck job", async () => {
  await sleep(EVALUATED_AFTER_MS);
  await makeBothStuck(failIngress, JOBS);
  const ranksBefore = await lab.ranks("near-orders");
  await lab.space(3).loseIncoming(0.1);
  await lab.putDatabase("orders", "b");
  await lab.putDatabase("stock", "a");
  const put = await lab.attempt("hypercore policy put near-stock --near stock");
  expect(put.code).toBe(1);
  expectBothReverts(put.stderr);
  await lab.install("--set nomad-eligibility=on --set nomad-metadata=true");

  await lab.expectMessage(/^firing clients-held: .*ingress and shop/);
  await eventually(async () => {
    const ledger = await lab.run("consul kv get ibrl/v1/placement/dc1/eligibility");
    expect(ledger).toMatch(/"stays-eligible".*job revert/);
  }, MINUTES);
  await expectJobsUnchanged();
  expect([await lab.ranks("near-orders"), await lab.ranks("near-stock")]).toEqual([ranksBefore, "----"]);
  expect(await clientStates()).toEqual(Array<string>(4).fill("eligible rank"));
});

independentCase("the message and the status line name both jobs, their clients and their reverts", async () => {
  for (const text of [lab.messages().find((one) => one.startsWith("firing clients-held")), await lab.statusLine()]) {
    expectBothReverts(text ?? "");
    expect(text).toMatch(/To release node-1, node-2, node-3 and node-4, run .*ingress.* To release node-3, run .*shop/);
  }
});

step("each revert releases its job's clients, whose ranks are written within a minute", async () => {
  await revert("ingress");
  report("reverted ingress");
  await eventually(async () => expect(await lab.ranks("near-stock")).toMatch(/^\d\d-\d$/), WITHIN_A_MINUTE);
  report("the other clients have their ranks");
  const { stderr, code } = await lab.attempt("hypercore policy put near-stock --near stock");
  report(stderr);
  expect([code, stderr]).toEqual([0, expect.stringMatching(/warning: .*To release node-3, run `nomad job revert/)]);
  expect((await jobStates())[1]?.running).toEqual(stuck[1]?.running);

  await revert("shop");
  report("reverted shop");
  await eventually(async () => expect(await lab.ranks("near-stock")).toMatch(/^\d{4}$/), WITHIN_A_MINUTE);
  report("node-3 has its ranks");
});

independentCase("the failover, the fault and the measurements reach Nomad, and only one message was sent", async () => {
  await eventually(async () => expect(await lab.ranks("near-orders")).toMatch(/^5[2-4]1[69]$/), SOON);
  await eventually(
    async () =>
      expect((await clientStates()).slice(1)).toEqual(
        ["eligible", "eligible", "ineligible"].map((state) => `${state} rank price_set`),
      ),
    MINUTES,
  );
  expect(lab.messages().filter((one) => /^firing (clients-held|ranks-frozen)/.test(one))).toHaveLength(1);
});

step("the uninstall stops IBRL and revokes its tokens, and leaves the held clients to a second run", async () => {
  await makeBothStuck(rejectIngress, ["shop"]);
  const clientsBefore = await clientStates();
  const first = await lab.run("hypercore uninstall --purge --yes");
  report(first.slice(0, first.indexOf("IBRL is stopped")));
  expectBothReverts(first.slice(first.indexOf("IBRL is stopped")));
  await sleep(EVALUATED_AFTER_MS);
  await expectJobsUnchanged();
  expect(await clientStates()).toEqual(clientsBefore);
  expect((await lab.inventory()).filter((line) => /^(jobs|acl\/policies|policy) hypercore-ibrl/.test(line))).toEqual(
    [],
  );
  expect(JSON.stringify(await lab.readNomad("/v1/acl/tokens"))).not.toContain("hypercore-ibrl");

  for (const job of JOBS) await revert(job);
  await sleep(5_000);
  const second = await lab.run("hypercore uninstall --purge --yes");
  report(second);
  expect(second).toContain("IBRL is removed.");
  await eventually(async () => expect(await clientStates()).toEqual(Array<string>(4).fill("eligible")), SOON);
  expect(await volumes()).toEqual([]);
  expect(await lab.readNomad("/v1/vars")).toEqual([]);
});
