/**
 * Locates and watches a database whose hosts have only a Consul agent and no label, after `hypercore install` with the
 * shipped settings. The zones are 0.4 ms apart. The tests continue from one another.
 *
 *   zone a: node-1 (servers), node-2 and node-3 (clients), node-6 (database)
 *   zone b: node-4 and node-5 (clients), node-7 (database), node-8 (database, behind a firewall)
 */
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { killNode } from "../../src/dev/faults/disturb-node.js";
import { type HostList, targetHostsKey } from "../../src/sidecar/view/target-hosts.js";
import { eventually, failureDiagnostics } from "../harness/cluster.js";
import { FOLDER_PREFIX, newerNomad, whyNoNewerNomad } from "../harness/job-lab.js";
import { whyNoLab } from "../harness/lab.js";
import { missing } from "../harness/needs.js";
import { MINUTES, OperatedLab } from "../harness/operated-lab.js";
import { ranksByHost } from "../harness/readers.js";
import { scenario } from "../harness/scenario.js";

const TIMEOUT_MS = 1_200_000;
const POLICY = "near-orders";
const [IN_A, IN_B, HIDDEN] = [5, 6, 7];
const DATABASE_PORT = 3306;

class CloseZonesLab extends OperatedLab {
  protected override separateZones(): Promise<void> {
    return this.space(3).formZone(
      [4, IN_B, HIDDEN].map((index) => this.space(index)),
      200,
    );
  }
}

const whyNot = whyNoLab ?? whyNoNewerNomad ?? missing("/usr/bin/python3", "jq", "curl", "nft", "prometheus");
let lab: OperatedLab;
let startMs = 0;

const { step, safetyCheck } = scenario(whyNot, TIMEOUT_MS);
const report = (text: string) => process.stderr.write(`${Math.round((Date.now() - startMs) / 1_000)} s: ${text}\n`);
const nft = (index: number, commands: string) => lab.space(index).exec("nft", commands);
const list = () => lab.node(0).consul.getJson<HostList>(`/v1/kv/${targetHostsKey("dc1")}?raw`);
const expectRanks = (ranks: RegExp) => eventually(async () => expect(await lab.ranks(POLICY)).toMatch(ranks), MINUTES);
const messagesAbout = (node: string) => lab.messages().filter((text) => text.includes(node));

async function register(index: number, tag: string, meta = {}): Promise<void> {
  const body = JSON.stringify({ Name: "orders", Port: DATABASE_PORT, Tags: [tag], Meta: meta });
  const response = await lab.node(index).consul.request("/v1/agent/service/register", { method: "PUT", body });
  expect(response.status).toBe(200);
}

async function promote(primary: number): Promise<void> {
  for (const index of [IN_A, IN_B, HIDDEN]) await register(index, index === primary ? "primary" : "replica");
}

async function powerOff(index: number): Promise<void> {
  await nft(index, "add rule inet lab faults iif eth0 drop");
  killNode(join(lab.cluster.folder, lab.node(index).name), FOLDER_PREFIX);
}

beforeAll(async () => {
  if (whyNot !== null) return;
  const layout = { nodes: 8, spareClients: 3, zones: ["a", "a", "a", "b", "b"], lacksPrices: true };
  lab = new CloseZonesLab(await newerNomad(), layout);
  await lab.start();
  failureDiagnostics.add(async () => JSON.stringify([await list(), lab.messages(), await lab.statusLine()]));
  for (const index of [IN_A, IN_B, HIDDEN]) {
    await nft(index, "add table inet lab; add chain inet lab guard { type filter hook input priority -20; }");
    await nft(index, "add chain inet lab faults { type filter hook input priority -10; }");
    await nft(index, `add rule inet lab guard tcp dport ${DATABASE_PORT} counter`);
  }
  await nft(HIDDEN, `add rule inet lab guard iif eth0 ip saddr != ${lab.space(0).address} tcp dport 8301 drop`);
  await promote(IN_B);
}, TIMEOUT_MS);
beforeEach(() => void (startMs = Date.now()));
afterAll(async () => {
  await lab?.end();
}, TIMEOUT_MS);

step("the first `policy put` waits for the location, and the primary's zone wins", async () => {
  const output = await lab.run(`hypercore policy put ${POLICY} --near primary.orders 2>&1`);
  report(`${output}${await lab.ranks(POLICY)} ${JSON.stringify(await list())}`);
  expect(output).toContain("The sidecars are measuring the distance to node-7");
  await expectRanks(ranksByHost(5, [3, 4], [3, 4], 1, 1));
  await eventually(async () => {
    expect((await list()).hosts.map(({ location }) => location)).toMatchObject([
      { near: ["node-2", "node-3"], isClear: true },
      { near: ["node-4", "node-5"], isClear: true },
      undefined,
    ]);
  }, MINUTES);
});

step("the ranks follow a failover to a replica", async () => {
  await promote(IN_A);
  await expectRanks(ranksByHost(5, 1, 1, [3, 4], [3, 4]));
  report("the ranks have changed");
});

step("a host behind a firewall is not measured, raises no alarm, and needs a label", async () => {
  await lab.expectStatus(/Probed by other nodes \(no sidecar\): node-6 and node-7\. Not measured: node-8/);
  report(await lab.run("hypercore cluster metrics --consul"));
  await promote(HIDDEN);
  const { code, stderr } = await lab.attempt("hypercore policy put near-hidden --near primary.orders");
  report(stderr);
  expect(code).toBe(1);
  expect(stderr).toMatch(/Cannot locate node-8.*gossip port.*node_meta \{ zone = "ZONE" \}.*Valid zones: a, b\./);
  expect(await lab.ranks(POLICY)).toMatch(ranksByHost(5, 1, 1, [3, 4], [3, 4]));
  await register(HIDDEN, "primary", { zone: "b" });
  await expectRanks(ranksByHost(5, [3, 4], [3, 4], 1, 1));
  expect(messagesAbout("node-8")).toEqual([]);
});

step("loss is an incident that can be silenced, and changes no rank", async () => {
  await nft(IN_B, "add rule inet lab faults iif eth0 numgen random mod 100 < 30 drop");
  await lab.expectMessage(/^firing loss: .*node-7, a host of orders, loses packets/);
  report(messagesAbout("node-7").join("\n"));
  await lab.expectStatus(/^bad: .*node-7, a host of orders, loses packets/);
  report(await lab.run("hypercore cluster faults --consul || true", "hypercore cluster report --consul || true"));
  await lab.run('hypercore silence add node-7 --kind loss --for 2d --reason "cable ordered"');
  // The silence is sized by the first figure, which the later ones must not outgrow.
  await sleep(60_000);
  expect(await lab.statusLine()).toMatch(/node-7, a host of orders, loses packets \(silenced/);
  expect(await lab.ranks(POLICY)).toMatch(ranksByHost(5, [3, 4], [3, 4], 1, 1));
  await nft(IN_B, "flush chain inet lab faults");
});

step("a death is an incident, also behind a firewall, and ends with the host's return", async () => {
  await powerOff(IN_A);
  await lab.expectMessage(/^firing no-answer: .*node-6/);
  report(messagesAbout("node-6").join("\n"));
  await lab.expectStatus(/^bad: .*node-6 is down/);
  report(await lab.statusLine());
  await powerOff(HIDDEN);
  await lab.expectMessage(/^firing no-answer: .*node-8 is down/);
  expect(messagesAbout("node-8").join()).toContain("node-8 is a host of orders.");
  report(messagesAbout("node-8").join("\n"));
  for (const index of [IN_A, HIDDEN]) {
    await nft(index, "flush chain inet lab faults");
    await lab.cluster.startNode(lab.node(index));
  }
  for (const node of ["node-6", "node-8"]) await lab.expectMessage(new RegExp(`^resolved .*${node}`));
  report(lab.messages().join("\n"));
  expect(messagesAbout("node-6")).toHaveLength(2);
  expect(lab.messages().join()).not.toContain("No recovery was seen");
});

safetyCheck("nothing has connected to the database's port, and the uninstall removes the list", async () => {
  for (const index of [IN_A, IN_B, HIDDEN])
    expect(await nft(index, "list chain inet lab guard")).toContain("counter packets 0 ");
  report(JSON.stringify(await list()));
  await lab.run("hypercore uninstall --yes");
  expect(await lab.run("consul kv get -keys ibrl/v1/placement/dc1/")).not.toContain("target-hosts");
});
