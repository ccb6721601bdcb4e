/**
 * Follows a database whose replicas only have a check that warns, on Nomad 1.11.3 after `hypercore install`: through an
 * outage, a stale second host and a failover. The tests continue from one another.
 *
 *   zone a: node-1 (servers and workstation), node-2
 *   zone b: node-3, node-4
 */
import { setTimeout as sleep } from "node:timers/promises";
import { eventually, failureDiagnostics } from "../harness/cluster.js";
import { CERTIFICATE_FLAGS } from "../harness/install-lab.js";
import { newerNomad, whyNoNewerNomad } from "../harness/job-lab.js";
import { whyNoLab } from "../harness/lab.js";
import { missing } from "../harness/needs.js";
import { MINUTES, OperatedLab } from "../harness/operated-lab.js";
import { ranksByHost } from "../harness/readers.js";
import { scenario } from "../harness/scenario.js";
import { FOLLOW_ANYWHERE, taskBlock } from "../harness/zoned-lab.js";

const TIMEOUT_MS = 600_000;
const WAIT = { timeoutMs: 300_000, everyMs: 4_000 };
/** After a failover, the ranks change within this time. */
const RANKS_CHANGE_MS = 35_000;
const POLICY = "near-ledger";
const COUNT = 3;
const FAR = [2, 3, 4];
const NEAR_A = ranksByHost(5, 1, FAR, FAR);
const NEAR_B = ranksByHost(5, FAR, 1, 1);

class PlainInstall extends OperatedLab {
  protected override async deploy(): Promise<void> {
    await this.install(`${CERTIFICATE_FLAGS} --notify-url-file url`);
  }
}

const whyNot = whyNoLab ?? whyNoNewerNomad ?? missing("/usr/bin/python3", "jq", "curl");
const { step } = scenario(whyNot, TIMEOUT_MS);
let lab: OperatedLab;

beforeAll(async () => {
  if (whyNot !== null) return;
  lab = new PlainInstall(await newerNomad(), { lacksPrices: true });
  await lab.start();
  failureDiagnostics.add(async () => [...lab.messages(), (await hypercore("policy list")).text].join("\n"));
}, TIMEOUT_MS);
afterAll(async () => {
  await lab?.end();
}, TIMEOUT_MS);

async function hypercore(args: string) {
  const { code, stdout } = await lab.attempt(`hypercore ${args} 2>&1`);
  return { code, text: stdout.replaceAll(/\s+/g, " ") };
}

async function callAgent(node: number, path: string, body: object = {}): Promise<void> {
  const request = { method: "PUT", body: JSON.stringify(body) };
  expect((await lab.node(node - 1).consul.request(`/v1/agent/${path}`, request)).status).toBe(200);
}

const registerLedger = (node: number, Status: string) =>
  callAgent(node, "service/register", { Name: "ledger", Check: { TTL: "1h", Status } });
const setCheck = (node: number, Status: string) => callAgent(node, "check/update/service:ledger", { Status });
const expectListed = (text: RegExp) =>
  eventually(async () => expect((await hypercore("policy list")).text).toMatch(text), WAIT);
const stops = async () => (await lab.readNomad<unknown[]>("/v1/job/books/allocations")).length - COUNT;

async function runJob(name: string, inJob: string, inGroup: string): Promise<void> {
  const group = `group "${name}" {\n${inGroup}\n${taskBlock(["/bin/sleep", "86400"])}\n}`;
  await lab.run(`nomad job run -detach - <<'END'\njob "${name}" {\n${inJob}\n${group}\n}\nEND`);
}

async function expectFrozen(reason: RegExp): Promise<void> {
  await Promise.all([expectListed(reason), sleep(RANKS_CHANGE_MS)]);
  expect([await lab.ranks(POLICY), await stops()]).toEqual([expect.stringMatching(NEAR_A), 0]);
}

step(
  "a first put finds the instance that passes and a member by its name, and several hosts need the flag",
  async () => {
    await Promise.all([registerLedger(2, "passing"), registerLedger(3, "warning"), registerLedger(4, "warning")]);
    await callAgent(2, "service/register", { Name: "reports", Address: "NODE-4.node.dc1.consul" });
    for (const node of [2, 3]) await callAgent(node, "service/register", { Name: "queue" });
    const prefersZoneA = 'affinity {\nattribute = "${node.unique.name}"\nvalue = "node-2"\nweight = 100\n}';
    const service = 'service {\nname = "cache"\nprovider = "nomad"\n}';
    await runJob("cache", prefersZoneA, `${service}\ndisconnect {\nlost_after = "1h"\n}`);

    expect(await hypercore("policy put near-queue --near queue")).toEqual({
      code: 1,
      text: expect.stringMatching(/"queue" is on 2 hosts: node-2, node-3\..*add --several-hosts/),
    });
    const outputs = await Promise.all(
      [
        `${POLICY} --near ledger`,
        "near-reports --near reports",
        "near-queue --near queue --several-hosts",
        "near-cache --near cache --provider nomad",
      ].map((args) => hypercore(`policy put ${args}`)),
    );
    expect(outputs).toEqual(
      [
        /ledger is on node-2/,
        /reports is on node-4/,
        /queue is on node-\d, in .; on node-\d/,
        /cache is on node-2/,
      ].map((text) => ({ code: 0, text: expect.stringMatching(text) })),
    );
    const blocks = await lab.run(`hypercore policy render ${POLICY} --no-spread`);
    await runJob("books", `${blocks}\n${FOLLOW_ANYWHERE}`, `count = ${COUNT}`);
  },
);

step("without its primary, the ranks go neither to the replicas nor to the last of them", async () => {
  await setCheck(2, "critical");
  await expectFrozen(/fails a health check on node-2/);
  for (const node of [2, 3]) await callAgent(node, "service/deregister/ledger");
  await expectFrozen(/has a check that warns on node-4/);
});

step("a second host freezes the ranks, and only the flag changes a policy's choice", async () => {
  await setCheck(4, "critical");
  await registerLedger(2, "passing");
  await setCheck(4, "passing");
  const stored = () => lab.run("hypercore policy get near-queue");
  const before = await stored();
  expect(await hypercore("policy put near-queue --near queue")).toMatchObject({ code: 0 });
  expect(await stored()).toBe(before);
  await expectListed(/"ledger" is on 2 hosts: node-2, node-4/);
  const [repeated, changed] = await Promise.all([
    hypercore(`policy put ${POLICY} --near ledger`),
    hypercore("policy put near-queue --no-several-hosts"),
  ]);
  const frozen = (policy: string) => ({ code: 1, text: expect.stringContaining(`put ${policy} --several-hosts`) });
  expect([repeated, changed]).toEqual([frozen(POLICY), frozen("near-queue")]);
  expect([await lab.ranks(POLICY), await stops()]).toEqual([expect.stringMatching(NEAR_A), 0]);
  expect(await hypercore("policy put near-queue --several-hosts")).toMatchObject({ code: 0 });
  expect(await stored()).toBe(before);
});

step("the failover causes one message, and `cluster faults` says where the replacements landed", async () => {
  await callAgent(2, "service/deregister/ledger");
  await eventually(() => expect(lab.infos()).not.toEqual([]), MINUTES);
  const { text } = await hypercore("cluster faults --consul");
  process.stderr.write(`${lab.infos().join("\n")}\n${await lab.run("hypercore cluster faults --consul")}`);
  expect(lab.infos()).toEqual([
    expect.stringMatching(/ledger has moved, and is now on node-4, in b\. 1 of 1 job followed within \d min/),
  ]);
  expect(await lab.ranks(POLICY)).toMatch(NEAR_B);
  expect((await lab.running("books")).map(({ NodeName }) => NodeName).join()).toMatch(/^(node-[34],?){3}$/);
  expect(text).toMatch(/node-4 noticed a failover ledger has moved/);
  expect(text.match(/landed on node-[34], which has rank 1/g)).toHaveLength(await stops());
  expect(await hypercore("cluster top --consul --fail-on degraded")).toMatchObject({ code: 0 });
});

step("in Nomad's registry, the entry of a disconnected client does not count", async () => {
  await lab.node(1).nomad?.stop();
  const repeatPut = () => hypercore("policy put near-cache --near cache --provider nomad");
  await eventually(async () => expect((await repeatPut()).text).toMatch(/cache is on node-[34], in b\./), WAIT);
  expect(await lab.readNomad<unknown[]>("/v1/service/cache")).toHaveLength(2);
});
