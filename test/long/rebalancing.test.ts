/**
 * Rebalances a job that has only its own spread, after a zone has returned and after each client was drained. node-1 is
 * the server and the workstation. The four clients are in zones of two, one and one, which are Nomad datacenters. The
 * install has its defaults and no stored policy.
 */
import { join } from "node:path";
import { killNode } from "../../src/dev/faults/disturb-node.js";
import type { LocalNode } from "../../src/dev/local-cluster.js";
import { ledgerKey } from "../../src/features/placement/leader/ledger-key.js";
import type { Ledger } from "../../src/features/steering/ledger.js";
import { eventually } from "../harness/cluster.js";
import { CERTIFICATE_FLAGS } from "../harness/install-lab.js";
import { FOLDER_PREFIX, newerNomad, whyNoNewerNomad } from "../harness/job-lab.js";
import { whyNoLab } from "../harness/lab.js";
import { missing } from "../harness/needs.js";
import { MINUTES, OperatedLab } from "../harness/operated-lab.js";
import { passingNodes } from "../harness/readers.js";
import { scenario } from "../harness/scenario.js";
import { type Caller, runWebJobWith, startCaller } from "../harness/service-caller.js";

const TIMEOUT_MS = 1_200_000;
const TEN_MINUTES = { timeoutMs: 600_000, everyMs: 3_000 };
const ZONES = ["a", "a", "a", "b", "c"];
/** With this name, the caller's list of instances is up to 5 s old, as in a load balancer. */
const JOB = { name: "shop-proxied", count: 6, provider: "consul" };
const BLOCKS = `meta { ibrl_rebalance = "true" }
  spread { attribute = "\${node.datacenter}" }`;

class DefaultInstall extends OperatedLab {
  protected override async separateZones(): Promise<void> {}

  protected override async deploy(): Promise<void> {
    await this.install(CERTIFICATE_FLAGS);
  }
}

const whyNot = whyNoLab ?? whyNoNewerNomad ?? missing("/usr/bin/python3", "jq", "curl");
const { step, safetyCheck } = scenario(whyNot, TIMEOUT_MS);
let lab: DefaultInstall;
let caller: Caller | undefined;

beforeAll(async () => {
  if (whyNot !== null) return;
  lab = new DefaultInstall(await newerNomad(), { nodes: ZONES.length, zones: ZONES, lacksPrices: true });
  await lab.start();
}, TIMEOUT_MS);
afterAll(async () => {
  await caller?.stop();
  await lab?.end();
}, TIMEOUT_MS);

const idOf = ({ index }: LocalNode) => lab.env[`ID${index + 1}`];
const explain = () => lab.run(`hypercore cluster explain ${JOB.name}`);

function note(text: string): void {
  process.stderr.write(`${new Date().toISOString().slice(11, 19)} ${text}\n`);
}

/** Waits until the sorted zones of the serving instances match. */
async function expectZones(wanted: RegExp, limit = MINUTES): Promise<void> {
  const zoneOf = (node: string) => ZONES[lab.cluster.nodes.findIndex(({ name }) => name === node)] ?? "?";
  await eventually(async () => {
    const nodes = await passingNodes(lab.node(0).consul, JOB.name);
    expect(nodes.map(zoneOf).sort().join("")).toMatch(wanted);
  }, limit);
}

async function movesSince(sinceMs: number): Promise<Ledger["actions"]> {
  const { actions } = await lab.node(0).consul.getJson<Ledger>(`/v1/kv/${ledgerKey("dc1")}?raw`);
  return actions.filter(({ what, atMs }) => what === "followed" && atMs > sinceMs);
}

step("the job starts evenly, and gathers in two zones when the third is cut off", async () => {
  await runWebJobWith(lab, BLOCKS, JOB);
  await expectZones(/^aabbcc$/);
  await eventually(async () => {
    const deployments = await lab.readNomad<{ Status: string }[]>("/v1/deployments");
    expect(deployments.map(({ Status }) => Status)).not.toContain("running");
  }, MINUTES);
  await lab.space(3).cut();
  killNode(join(lab.cluster.folder, lab.node(3).name), FOLDER_PREFIX);
  await expectZones(/^[ac]{6}$/);
  caller = await startCaller(lab, [JOB]);
});

step("the job is even within ten minutes of the zone's return, and nothing moves in the first five", async () => {
  const returnedAtMs = Date.now();
  await lab.space(3).heal();
  await lab.cluster.startNode(lab.node(3));
  note(await explain());
  await expectZones(/^aabbcc$/, { ...TEN_MINUTES, timeoutMs: returnedAtMs + TEN_MINUTES.timeoutMs - Date.now() });
  const moves = await movesSince(returnedAtMs);
  note(`even after ${Math.round((Date.now() - returnedAtMs) / 1_000)} s, with ${moves.length} moves`);
  expect(moves[0]?.atMs).toBeGreaterThan(returnedAtMs + 300_000);
});

step("the job is even within ten minutes of a drain of each client, and nothing moves during the drains", async () => {
  const beganAtMs = Date.now();
  for (const node of lab.cluster.nodes.slice(1)) {
    await lab.run(`nomad node drain -enable -yes ${idOf(node)}`, `nomad node eligibility -enable ${idOf(node)}`);
  }
  const endedAtMs = Date.now();
  await expectZones(/^[ab]{6}$/);
  note(await explain());
  await expectZones(/^aabbcc$/, TEN_MINUTES);
  const moves = await movesSince(beganAtMs);
  note(`even after ${Math.round((Date.now() - endedAtMs) / 1_000)} s, with ${moves.length} moves`);
  // The last drain ended a few seconds before its command returned.
  expect(moves[0]?.atMs).toBeGreaterThan(endedAtMs + 290_000);
});

safetyCheck("no request has failed", async () => {
  await caller?.stop();
  const outcomes = caller?.outcomes() ?? [];
  note([`${outcomes.length} requests`, ...(await movesSince(0)).map(({ reason }) => reason)].join("\n"));
  expect(outcomes.filter((line) => !line.endsWith(" ok"))).toEqual([]);
  expect(outcomes).toContain(`${JOB.name} ok`);
});
