/**
 * Cuts the power of the zone that has the database and the leading controller, under jobs from `policy render --spread`.
 * node-1 is the server and the workstation. The five clients are in zones of two, two and one, which are Nomad datacenters.
 * IBRL and Nomad have their default waits, and after the set-up, `hypercore` only reads.
 */
import { loadavg } from "node:os";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { killNode } from "../../src/dev/faults/disturb-node.js";
import type { LocalNode } from "../../src/dev/local-cluster.js";
import { ledgerKey } from "../../src/features/placement/leader/ledger-key.js";
import type { Ledger } from "../../src/features/steering/ledger.js";
import { rankKey, sideKey } from "../../src/features/steering/ranks/rank.js";
import { eventually } from "../harness/cluster.js";
import { CERTIFICATE_FLAGS } from "../harness/install-lab.js";
import { FOLDER_PREFIX, newerNomad, whyNoNewerNomad } from "../harness/job-lab.js";
import { whyNoLab } from "../harness/lab.js";
import { missing } from "../harness/needs.js";
import { MINUTES, OperatedLab } from "../harness/operated-lab.js";
import { passingNodes } from "../harness/readers.js";
import { scenario } from "../harness/scenario.js";
import { type Caller, runWebJob, startCaller } from "../harness/service-caller.js";

const TIMEOUT_MS = 2_400_000;
/** The time for the usual wait, one miss with its backoff, and several moves. */
const FOLLOWING = { timeoutMs: 1_320_000, everyMs: 5_000 };
const POLICY = "near-stock";
const ZONES = ["c", "a", "a", "b", "b", "c"];
const ONE_WAY_DELAY_US = 250;
/** Patroni needs about this long. */
const FAILOVER_MS = 30_000;
/** With these names, a call fails only if no instance responds. */
const JOBS = [2, 3, 6].map((count) => ({
  name: `web${count}-unchecked`,
  count,
  provider: "consul",
  hasSpread: true,
  startsInS: 20,
}));

class ThreeZones extends OperatedLab {
  protected override async separateZones(): Promise<void> {
    for (const first of [1, 3]) await this.space(first).formZone([this.space(first + 1)], ONE_WAY_DELAY_US);
  }

  protected override async deploy(): Promise<void> {
    await this.install(CERTIFICATE_FLAGS);
  }
}

const whyNot = whyNoLab ?? whyNoNewerNomad ?? missing("/usr/bin/python3", "jq", "curl");
const { step, independentCase, safetyCheck } = scenario(whyNot, TIMEOUT_MS);
let lab: ThreeZones;
let caller: Caller;
/** The database's zone before and after the power cut. */
let zones: { lost: string; next: string };
let cutAtMs: number;

beforeAll(async () => {
  if (whyNot !== null) return;
  // This restores Nomad's default, which the local cluster shortens.
  const nomadConfig = { server: { failover_heartbeat_ttl: "5m" } };
  lab = new ThreeZones(await newerNomad(), {
    nodes: ZONES.length,
    zones: ZONES,
    lacksPrices: true,
    nomadConfig,
  });
  await lab.start();
}, TIMEOUT_MS);
afterAll(async () => {
  await caller?.stop();
  await lab?.end();
}, TIMEOUT_MS);

const clients = () => lab.cluster.nodes.slice(1);
const clientsIn = (zone: string) => clients().filter(({ index }) => ZONES[index] === zone);
const zoneOf = (node: string | null | undefined) => ZONES[lab.cluster.nodes.findIndex(({ name }) => name === node)];
const idOf = ({ index }: LocalNode) => lab.env[`ID${index + 1}`];
const drain = (node: LocalNode) => lab.run(`nomad node drain -enable -yes ${idOf(node)}`);
const readClient = (node: LocalNode) =>
  lab.readNomad<{ Status: string; Meta: Record<string, string> }>(`/v1/node/${idOf(node)}`);

function note(text: string): void {
  process.stderr.write(`${new Date().toISOString().slice(11, 19)} ${text} (load ${Math.round(loadavg()[0] ?? 0)})\n`);
}

function expectSides(nodes: readonly LocalNode[], databaseZone: string): Promise<void> {
  return eventually(
    async () => {
      for (const node of nodes) {
        const { Meta } = await readClient(node);
        const expected = ZONES[node.index] === databaseZone ? /: 1 near$/ : /: [234] far$/;
        expect(`${node.name}: ${Meta[rankKey(POLICY)]} ${Meta[sideKey(POLICY)]}`).toMatch(expected);
      }
    },
    { ...MINUTES, everyMs: 2_000 },
  );
}

async function endDrain(node: LocalNode): Promise<void> {
  await lab.run(`nomad node eligibility -enable ${idOf(node)}`);
  await eventually(async () => (await lab.running()).some(({ NodeName }) => NodeName === node.name), MINUTES);
}

/** Waits until every job is complete, and has this share of its serving instances in the zone. */
async function expectShareIn(zone: string, min = 0.5, max = 0.75): Promise<void> {
  const layouts = await eventually(
    () =>
      Promise.all(
        JOBS.map(async ({ name, count }) => {
          const layout = (await passingNodes(lab.node(0).consul, name)).map((node) => zoneOf(node));
          const share = layout.filter((one) => one === zone).length / count;
          if (layout.length !== count || share < min || share > max)
            throw new Error(`${name} serves in ${layout.join()}`);
          return layout.join("");
        }),
      ),
    FOLLOWING,
  );
  note(`the database is in ${zone}, and the jobs are in ${layouts.join(", ")}`);
}

async function moves(): Promise<Ledger["actions"]> {
  const { actions } = await lab.node(0).consul.getJson<Ledger>(`/v1/kv/${ledgerKey("dc1")}?raw`);
  return actions.filter(({ what }) => what === "followed");
}

step("each job starts on both sides, with at least half near", async () => {
  // The zone of one client is neither lost nor the database's next home.
  const first = await eventually(async () => (await lab.leader()).leader ?? false, MINUTES);
  if (first && zoneOf(first.node) === "c") await lab.run(`nomad alloc stop -detach ${first.allocationId}`);
  zones = await eventually(async () => {
    const lost = zoneOf((await lab.leader()).leader?.node) ?? "";
    expect(lost).toMatch(/^[ab]$/);
    return { lost, next: lost === "a" ? "b" : "a" };
  }, MINUTES);
  await lab.putDatabase("stock", zones.lost);
  await lab.run(`hypercore policy put ${POLICY} --near stock`);
  await expectSides(clients(), zones.lost);
  for (const job of JOBS) await runWebJob(lab, POLICY, job);
  await expectShareIn(zones.lost);
  await eventually(async () => {
    const deployments = await lab.readNomad<{ Status: string }[]>("/v1/deployments");
    expect(deployments.map(({ Status }) => Status)).not.toContain("running");
  }, MINUTES);
  caller = await startCaller(lab, JOBS, 1);
});

step("the zone of the database and the leader loses power, and Nomad holds an election", async () => {
  expect(zoneOf((await lab.leader()).leader?.node)).toBe(zones.lost);
  note(`cutting zone ${zones.lost}`);
  const server = lab.node(0);
  await server.nomad?.stop();
  cutAtMs = Date.now();
  await Promise.all(clientsIn(zones.lost).map(({ index }) => lab.space(index).cut()));
  for (const { name } of clientsIn(zones.lost)) killNode(join(lab.cluster.folder, name), FOLDER_PREFIX);
  await lab.removeDatabase("stock");
  const failover = sleep(cutAtMs + FAILOVER_MS - Date.now()).then(() => lab.putDatabase("stock", zones.next));
  await Promise.all([lab.cluster.startNode(server), failover]);
});

independentCase("the new primary's clients have rank 1 within 150 s, while the dead ones are still ready", async () => {
  await expectSides(clientsIn(zones.next), zones.next);
  const tookS = Math.round((Date.now() - cutAtMs) / 1_000);
  note(`zone ${zones.next} has rank 1 after ${tookS} s`);
  expect(tookS).toBeLessThanOrEqual(150);
  for (const node of clientsIn(zones.lost)) expect((await readClient(node)).Status).toBe("ready");
});

step("each job becomes complete on both sides of the new primary", async () => {
  await expectShareIn(zones.next);
  note(await lab.run("hypercore cluster explain --consul"));
});

step("a drain of the last far client gathers each job, because the spread blocks nothing", async () => {
  for (const node of clientsIn("c")) await drain(node);
  await expectShareIn(zones.next, 1, 1);
});

step("each job spreads out again when the zone has been back for five minutes", async () => {
  const returnedAtMs = Date.now();
  for (const { index } of clientsIn(zones.lost)) await lab.space(index).heal();
  await Promise.all(clientsIn(zones.lost).map((node) => lab.cluster.startNode(node)));
  await expectSides(clientsIn(zones.lost), zones.next);
  note(await lab.run("hypercore cluster explain web3-unchecked --consul || true"));
  await expectShareIn(zones.next);
  const outward = (await moves()).filter(
    ({ atMs, reason }) => atMs > returnedAtMs && reason.includes("Too many of its group's allocations"),
  );
  expect(outward).toHaveLength(4);
  expect(outward[0]?.atMs).toBeGreaterThan(returnedAtMs + 300_000);
});

step("each job ends on both sides after the clients were drained one by one", async () => {
  for (const node of clientsIn("c")) await endDrain(node);
  for (const node of clients()) {
    note(`draining ${node.name}`);
    await drain(node);
    await endDrain(node);
  }
  await expectShareIn(zones.next);
});

safetyCheck("each job always had a serving instance", async () => {
  await caller.stop();
  note(
    [`${caller.outcomes().length} calls, and these moves:`, ...(await moves()).map(({ reason }) => reason)].join("\n"),
  );
  expect(caller.outcomes().filter((line) => !line.endsWith(" ok"))).toEqual([]);
  for (const { name } of JOBS) expect(caller.outcomes()).toContain(`${name} ok`);
});
