/**
 * Breaks checks, a client's disk and the leader's Nomad agent while jobs follow a database under steady requests. It runs
 * after `hypercore install` on Nomad 1.11.3, with ACLs, mTLS and the shipped waits. node-1 has both servers and takes no
 * work. The tests continue from one another.
 */
import { rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { eventually, failureDiagnostics, SHIPPED_RULES } from "../harness/cluster.js";
import { CERTIFICATE_FLAGS, InstallLab } from "../harness/install-lab.js";
import { type Allocation, newerNomad, whyNoNewerNomad } from "../harness/job-lab.js";
import { whyNoLab } from "../harness/lab.js";
import { missing } from "../harness/needs.js";
import { ranksByHost, storedLedger } from "../harness/readers.js";
import { scenario } from "../harness/scenario.js";
import { type Caller, runWebJob, startCaller } from "../harness/service-caller.js";

const TIMEOUT_MS = 1_200_000;
const WAIT = { timeoutMs: 600_000, everyMs: 3_000 };
const POLICY = "near-orders";
const ZONES = ["a", "a", "a", "b", "b"];
const JOBS = [
  { name: "api-consul", count: 3, provider: "consul" },
  { name: "api-nomad", count: 3, provider: "nomad" },
  { name: "pair", count: 2, provider: "consul" },
];

const whyNot = whyNoLab ?? whyNoNewerNomad ?? missing("/usr/bin/python3", "jq", "curl");
const { step } = scenario(whyNot, TIMEOUT_MS);
let lab: InstallLab;
let caller: Caller;
let failoverAtMs = 0;

beforeAll(async () => {
  if (whyNot !== null) return;
  const layout = { nodes: ZONES.length, servers: 1, rules: SHIPPED_RULES, nomadHasTls: true, zones: ZONES } as const;
  lab = new InstallLab(await newerNomad(), true, layout);
  await lab.start();
  await lab.run("nomad node eligibility -disable $ID1");
  await lab.install(`${CERTIFICATE_FLAGS} --beacon-price-to same-zone=0,other-zone=0.02`);
  failureDiagnostics.add(async () => JSON.stringify([await lab.ranks(POLICY), await ledger()]));
  await failOverTo("a");
  await lab.run(`hypercore policy put ${POLICY} --near orders`);
  await expectRanks(ranksByHost(5, 1, 1, [3, 4], [3, 4]));
  for (const job of JOBS) await runWebJob(lab, POLICY, job);
  await expectAllIn("a");
  caller = await startCaller(lab, JOBS);
}, TIMEOUT_MS);
afterAll(async () => {
  await caller?.stop();
  await lab?.end();
}, TIMEOUT_MS);

async function failOverTo(zone: string): Promise<void> {
  const entry = { Node: "managed", Address: "127.0.0.1", Service: { Service: "orders", Meta: { zone } } };
  const response = await lab
    .node(0)
    .consul.request("/v1/catalog/register", { method: "PUT", body: JSON.stringify(entry) });
  expect(response.status).toBe(200);
  failoverAtMs = Date.now();
}

const indexOf = (node: string) => Number(node.replace("node-", "")) - 1;
const allocDirOf = (node: string) => join(lab.node(indexOf(node)).nomad!.dataFolder, "alloc");
const healthFileOf = ({ ID, NodeName }: Allocation) => join(allocDirOf(NodeName), ID, "main/local/healthy");
const explain = (job = "") => lab.run(`hypercore cluster explain ${job} 2>&1`);
const expectRanks = (ranks: RegExp) => eventually(async () => expect(await lab.ranks(POLICY)).toMatch(ranks), WAIT);
const report = (text: string) =>
  process.stderr.write(`${Math.round((Date.now() - failoverAtMs) / 1_000)} s: ${text}\n`);

const ledger = () => storedLedger(lab.node(0).consul);

async function stopsSince(sinceMs: number): Promise<string[]> {
  const { actions } = await ledger();
  return actions.filter(({ what, atMs }) => what === "followed" && atMs > sinceMs).map(({ reason }) => reason);
}

async function deployed(job: string): Promise<Allocation[]> {
  type Listed = Allocation & { DesiredStatus: string; DeploymentStatus: { Healthy: boolean } | null };
  const all = await lab.readNomad<Listed[]>(`/v1/job/${job}/allocations`);
  return all.filter(
    (one) => one.DesiredStatus === "run" && one.ClientStatus === "running" && one.DeploymentStatus?.Healthy,
  );
}

async function expectAllIn(zone: string): Promise<void> {
  for (const { name, count } of JOBS)
    await eventually(async () => {
      const zones = (await deployed(name)).map(({ NodeName }) => ZONES[indexOf(NodeName)]);
      expect(`${name}: ${zones.join("")}`).toBe(`${name}: ${zone.repeat(count)}`);
    }, WAIT);
  report(`all allocations are in zone ${zone}`);
}

/** Runs the body, and expects that every request in that time succeeds. */
async function withoutFailedRequests(body: () => Promise<void>): Promise<void> {
  const [before, sinceMs] = [caller.outcomes().length, Date.now()];
  await body();
  const calls = caller.outcomes().slice(before);
  const failed = calls.filter((line) => !line.endsWith(" ok"));
  report(`${failed.length} of ${calls.length} requests failed, during ${(await stopsSince(sinceMs)).length} stops`);
  expect(calls.length).toBeGreaterThan(100);
  expect(failed).toEqual([]);
}

step("spares a group's only passing allocation, and follows once the others pass again", () =>
  withoutFailedRequests(async () => {
    const broken = [...(await deployed("api-consul")).slice(1), ...(await deployed("api-nomad")).slice(1)];
    for (const allocation of broken) rmSync(healthFileOf(allocation));
    await failOverTo("b");
    await eventually(async () => {
      expect((await ledger()).following?.stays.filter(({ code }) => code === "unhealthy")).toHaveLength(6);
    }, WAIT);
    await sleep(35_000);
    expect((await stopsSince(0)).join("\n")).not.toContain("job api-");
    expect((await explain()).match(/^api-\w+ .* blocked: health$/gm)).toHaveLength(2);
    const text = (await explain("api-consul")) + (await explain("api-nomad"));
    report(text);
    for (const { ID, NodeName } of broken)
      expect(text).toContain(`${ID.slice(0, 8)} on ${NodeName} fails a check (ready)`);

    for (const allocation of broken) writeFileSync(healthFileOf(allocation), "");
    await expectAllIn("b");
  }),
);

step("lowers the rank of a node where nothing starts, and pauses its moves", () =>
  withoutFailedRequests(async () => {
    // As on a full disk, Nomad cannot create an allocation's directory.
    await lab.run(`chattr +i ${allocDirOf("node-3")}`);
    try {
      await failOverTo("a");
      await eventually(async () => expect((await ledger()).lastFailure).toBeDefined(), WAIT);
      const failure = (await ledger()).lastFailure!;
      await eventually(async () => {
        const text = await explain(failure.jobId);
        expect(text).toMatch(/1 allocation is missing\. Allocation \w+ failed on node-3/);
        expect(text).toContain("Moves to better-ranked nodes are paused");
        report(text);
      }, WAIT);
      await expectRanks(ranksByHost(5, 1, 5, 2, 2));
      const { actions } = await ledger();
      expect(actions.filter(({ atMs }) => atMs > failure.atMs && atMs < failure.atMs + 300_000)).toEqual([]);
      for (const { name, count } of JOBS)
        await eventually(async () => expect(await deployed(name)).toHaveLength(count), WAIT);
      const overview = await explain();
      report(overview);
      expect(overview).toContain("failed to start on node-3");
    } finally {
      await lab.run(`chattr -i ${allocDirOf("node-3")}`);
    }
  }),
);

step("lets the other controller take over if the leader's Nomad agent dies", async () => {
  const leadersHost = async () => /node-\d/.exec(await lab.run("hypercore cluster leader"))?.[0] ?? "";
  const host = await leadersHost();
  const agent = lab.node(indexOf(host)).nomad!;
  // Only the agent ends. Its tasks keep running, as they do under systemd.
  process.kill(agent.pid!, "SIGKILL");
  await failOverTo("b");
  await eventually(async () => expect(await leadersHost()).not.toBe(host), WAIT);
  report("the other controller leads");
  await withoutFailedRequests(async () => {
    await expectRanks(/1$/);
    report("the ranks favour zone b");
    await agent.start();
    await expectAllIn("b");
  });
});
