/**
 * Makes the usual mistakes of a first policy on three clients, and does what each message says. It also names the other
 * kinds of target in docs/how-to/run-near-a-database.md. It runs after `hypercore install` on Nomad 1.11.3, with ACLs and
 * the shipped waits. The tests continue from one another.
 */
import { setTimeout as sleep } from "node:timers/promises";
import { eventually, failureDiagnostics, SHIPPED_RULES } from "../harness/cluster.js";
import { printedBlock, printedCommands } from "../harness/how-to-pages.js";
import { CERTIFICATE_FLAGS, InstallLab } from "../harness/install-lab.js";
import { newerNomad, whyNoNewerNomad } from "../harness/job-lab.js";
import { whyNoLab } from "../harness/lab.js";
import { missing } from "../harness/needs.js";
import { ranksByHost } from "../harness/readers.js";
import { scenario } from "../harness/scenario.js";
import { type LabAllocation, taskBlock } from "../harness/zoned-lab.js";

const TIMEOUT_MS = 900_000;
const WAIT = { timeoutMs: 420_000, everyMs: 10_000 };
/** The leader would have made a second stop within this time. */
const QUIET_MS = 120_000;
/** After a failover, the ranks change within this time. */
const RANKS_CHANGE_MS = 35_000;
/** The zone of each client, once it has a label. The manual's managed database is in the second. */
const ZONES = ["us-east-1a", "us-east-1b", "us-east-1c"];
/** A node without a price signs this one, in millionths of a dollar per GB. */
const DEFAULT_PRICE = 10_000;
const ONE_SERVICE = "the most round trips";

const whyNot = whyNoLab ?? whyNoNewerNomad ?? missing("/usr/bin/python3", "jq", "curl");
const { step, independentCase } = scenario(whyNot, TIMEOUT_MS);
const fromPage = (text: string) => printedCommands("run-near-a-database.md", text);
let lab: InstallLab;

beforeAll(async () => {
  if (whyNot !== null) return;
  const layout = { nodes: 3, servers: 1, rules: SHIPPED_RULES, lacksPrices: true } as const;
  lab = new InstallLab(await newerNomad(), true, layout);
  await lab.start();
  await lab.install(CERTIFICATE_FLAGS);
  failureDiagnostics.add(() => hypercore("cluster explain"));
  await promote("node-1");
  await register(1, "cache");
  for (const index of [0, 1, 2]) await register(index, "proxy");
}, TIMEOUT_MS);
afterAll(async () => {
  await lab?.end();
}, TIMEOUT_MS);

async function callAgent(index: number, path: string, body: object = {}): Promise<void> {
  const request = { method: "PUT", body: JSON.stringify(body) };
  expect((await lab.node(index).consul.request(`/v1/agent/${path}`, request)).status).toBe(200);
}

function register(index: number, Name: string, ...Tags: string[]): Promise<void> {
  return callAgent(index, "service/register", { Name, Tags });
}

async function promote(primary: string): Promise<void> {
  for (const { index, name } of lab.cluster.nodes)
    await register(index, "postgres", name === primary ? "primary" : "replica");
}

async function hypercore(args: string, expectedCode = 0): Promise<string> {
  const { code, stdout } = await lab.attempt(`hypercore ${args} 2>&1`);
  expect({ code, stdout }).toMatchObject({ code: expectedCode });
  return stdout;
}

/** Returns the message of a command that must exit with 1, on one line. */
async function refusalOf(args: string): Promise<string> {
  return (await hypercore(args, 1)).replaceAll(/[\s›]+/g, " ");
}

/** Returns the first command in the text that begins with these words. */
function advised(text: string, start: string): string {
  const [command] = new RegExp(`${start}[^\`\n]*`).exec(text) ?? [];
  if (command === undefined) throw new Error(`No command begins with "${start}":\n${text}`);
  process.stderr.write(text);
  return command;
}

function tieWarning(policy: string): Promise<string> {
  return eventually(async () => {
    const { stderr } = await lab.attempt(`hypercore policy render ${policy}`);
    expect(stderr).toContain("All healthy nodes tie");
    return stderr;
  }, WAIT);
}

async function runJob(name: string, inJob: string, inGroup: string): Promise<void> {
  const group = `group "${name}" {\n${inGroup}\n${taskBlock(["/bin/sleep", "86400"])}\n}`;
  await lab.run(`nomad job run - <<'END'\njob "${name}" {\n${inJob}\n${group}\n}\nEND`);
}

const runFollower = (name: string, affinities: string) =>
  runJob(name, affinities + printedBlock("run-near-a-database.md", "hcl", "ibrl_follow_ranks"), "count = 3");
const expectBest = (policy: string, ranks: RegExp) =>
  eventually(async () => expect(await lab.ranks(policy)).toMatch(ranks), WAIT);
const ONLY_FIRST = ranksByHost(1, [2, 3, 4], [2, 3, 4]);
const ONLY_SECOND = ranksByHost([2, 3, 4], 1, [2, 3, 4]);
const ONLY_THIRD = ranksByHost([2, 3, 4], [2, 3, 4], 1);

step("without the ACL rule to read the service, the command names it, and the install restores it", async () => {
  await lab.run(
    "name=$(consul acl policy list -format json | jq -r '.[].Name | select(test(\"^hypercore-ibrl-.*-controller$\"))')",
    `hypercore acl render --role controller | sed 's/service_prefix ""/service "ibrl-beacon"/' |`,
    "consul acl policy update -name $name -rules -",
  );
  expect(await refusalOf("policy put unreadable --near cache")).toMatch(/is stored, but .*service:read/);
  await lab.install();
  expect(await hypercore("policy put unreadable --near cache")).toContain("Nomad shows the ranks");
});

step("a second --near gets a command for each service", async () => {
  const refusal = await hypercore(
    "policy put near-pg --near primary.postgres --near cache --consul --datacenter dc1",
    2,
  );
  expect(await lab.run(advised(refusal, "hypercore policy put"))).toContain("primary.postgres is on node-1");
});

step("one label in Nomad ends a tie of the zones, and gives the spread both sides", async () => {
  const render = () => lab.run("hypercore policy render near-pg 2>&1");
  expect(await render()).toMatch(/target "near".*--no-spread/s);
  const command = advised(await tieWarning("near-pg"), "nomad node meta apply");
  for (const [i, zone] of ZONES.entries()) await lab.run(command.replace("ID", `$ID${i + 1}`).replace("NAME", zone));
  await expectBest("near-pg", ONLY_FIRST);
  await eventually(async () => expect(await render()).toMatch(/^(?!.*--no-spread).*target "near"/s), WAIT);
});

independentCase("a policy whose two targets tie the zones gets a command for one", async () => {
  await lab.run(
    `hypercore policy get near-pg | jq '.name = "near-both" | .rules.links += [{service: "cache", max_latency_ms: 400}]' > both.json`,
    "hypercore policy put both.json",
  );
  const warning = await tieWarning("near-both");
  expect(warning).toContain(ONE_SERVICE);
  expect(warning).not.toContain("meta");
  await lab.run(advised(warning, "hypercore policy put"));
  await expectBest("near-only-postgres", ONLY_FIRST);
});

independentCase("a proxy in every zone gets the advice to name its database", async () => {
  // Only the leader may read the service here, so the advice comes from it.
  expect(await hypercore("policy put near-proxy --near proxy", 1)).toContain("policy put near-proxy --several-hosts");
  const warning = await hypercore("policy put near-proxy --near proxy --several-hosts");
  expect(warning).not.toMatch(/meta|Its tags/);
  await lab.run(
    advised(warning, "hypercore policy put").replace("NAME", "behind-proxy").replace("TAG.SERVICE", "primary.postgres"),
  );
  await expectBest("behind-proxy", ONLY_FIRST);
});

step("a service in Nomad's registry gets the flag to add, and needs no --force", async () => {
  const onThird = 'constraint {\nattribute = "${node.unique.name}"\nvalue = "node-3"\n}';
  await runJob("redis", onThird, 'service {\nname = "redis"\nprovider = "nomad"\n}');
  const command = "policy put near-redis --near redis";
  expect(await hypercore(`${command} --json`, 1)).toContain("Add --provider nomad.");
  await hypercore(`${command} --provider nomad`);
  await expectBest("near-redis", ONLY_THIRD);
});

independentCase("a job with two policies follows once it has only one", async () => {
  await runFollower(
    "shop",
    await lab.run("hypercore policy render near-pg --no-spread; hypercore policy render near-redis --no-spread"),
  );
  expect(await hypercore("cluster explain shop")).toContain(ONE_SERVICE);
  await runFollower("shop", await lab.run(advised(await hypercore("cluster explain shop"), "hypercore policy render")));
  await eventually(
    async () =>
      expect(await hypercore("cluster explain shop")).toContain(
        "Running allocations are moved to better-ranked nodes.",
      ),
    WAIT,
  );
  await lab.run("nomad job stop -detach -purge shop redis");
});

independentCase(
  "the manual's other targets, and a member's name, are added without touching the sidecars",
  async () => {
    const sidecars = await lab.sidecarIds();
    const onSecond = 'constraint {\nattribute = "${node.unique.name}"\nvalue = "node-2"\n}';
    await runJob("cache", onSecond, 'service {\nname = "cache"\nprovider = "nomad"\n}');
    await callAgent(0, "service/register", { Name: "reports", Address: "NODE-3.node.dc1.consul" });
    await lab.run("printf 'cacert ca.pem\\ncert client.pem\\nkey client-key.pem\\n' > .curlrc");
    const [member] = await Promise.all([
      hypercore("policy put near-reports --near reports"),
      lab.run(...fromPage("catalog/register")),
      lab.run(...fromPage("--provider nomad")),
    ]);
    expect(member).toContain("reports is on node-3");
    for (const policy of ["near-orders", "near-cache"]) expect(await lab.ranks(policy)).toMatch(ONLY_SECOND);
    expect(await lab.sidecarIds()).toEqual(sidecars);
    await lab.run(...fromPage("policy remove"));
    await lab.expectRanks("near-orders", "---");
  },
);

independentCase("a replica that only warns gets no rank 1, and a second primary needs the flag", async () => {
  const setCheck = (index: number, Status: string) => callAgent(index, "check/update/service:ledger", { Status });
  const expectFrozen = async (reason: RegExp) => {
    const listed = async () => (await hypercore("policy list")).replaceAll(/\s+/g, " ");
    await Promise.all([eventually(async () => expect(await listed()).toMatch(reason), WAIT), sleep(RANKS_CHANGE_MS)]);
    expect(await lab.ranks("near-ledger")).toMatch(ONLY_FIRST);
  };
  for (const [index, Status] of ["passing", "warning", "warning"].entries())
    await callAgent(index, "service/register", { Name: "ledger", Check: { TTL: "1h", Status } });
  expect(await hypercore("policy put near-ledger --near ledger")).toContain("ledger is on node-1");
  await setCheck(0, "critical");
  await expectFrozen(/fails a health check on node-1/);
  await setCheck(0, "passing");
  await setCheck(2, "passing");
  await expectFrozen(/"ledger" is on 2 hosts: node-1, node-3/);
  expect(await refusalOf("policy put near-ledger --near ledger")).toContain("put near-ledger --several-hosts");
  await hypercore("policy put near-ledger --several-hosts");
  await expectBest("near-ledger", ranksByHost(1, [2, 3, 4], 1));
});

independentCase("with one client in each zone, one stop brings two of three allocations near again", async () => {
  await runFollower("api", await lab.run("hypercore policy render near-pg --no-spread"));
  const [first, second, third = ""] = (await lab.running("api")).map(({ NodeName }) => NodeName);
  expect([first, second, third]).toEqual(["node-1", "node-1", expect.not.stringMatching("node-1")]);
  await promote(third);
  await lab.expectRunsOn("api", "node-1", third, third);
  await sleep(QUIET_MS);
  const all = await lab.readNomad<LabAllocation[]>("/v1/job/api/allocations");
  expect(all.map(({ DesiredStatus }) => DesiredStatus).sort()).toEqual(["run", "run", "run", "stop"]);
  const text = await hypercore("cluster explain api");
  process.stderr.write(text);
  expect(text).toMatch(/2 of 3 allocations on the best nodes.*node-1 +2 \(second choice\)/s);
  expect(text).toContain(`primary.postgres is on ${third}`);
});

independentCase("a policy in use is neither replaced nor removed", async () => {
  expect(await hypercore("policy put near-pg --near replica.postgres", 1)).toContain("--force");
  expect(await refusalOf("policy remove near-pg")).toContain("used by api");
});

independentCase("the manual's commands change one node's price, and replace only its sidecar", async () => {
  const sidecars = await lab.sidecarIds();
  await lab.run("ID=$ID2", `ALLOC=${sidecars[1]}`, ...printedCommands("price-traffic.md", "ibrl_price="));
  const prices = async () => (await lab.beacons()).map(({ priceMicroUsdPerGb }) => priceMicroUsdPerGb);
  await eventually(async () => expect(await prices()).toEqual([DEFAULT_PRICE, 40_000, DEFAULT_PRICE]), WAIT);
  expect((await lab.sidecarIds()).filter((id) => !sidecars.includes(id))).toHaveLength(1);
});
