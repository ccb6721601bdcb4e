/**
 * Takes a secured install on Nomad 1.11.3 through a long, a partial and an ambiguous outage, with the shipped waits.
 * Each part counts the stopped allocations of a following job and of its twin without IBRL, and the webhook's messages.
 * A part repairs its fault even if it fails, so that the next one can still report.
 *
 *   zone a: node-1 (servers and workstation), node-2 and node-3 (clients), node-7 (the database's primary)
 *   zone b: node-4 and node-5 (clients), node-8 (a replica)
 *   zone c: node-6 (a client with a price of its own)
 */
import { writeFileSync } from "node:fs";
import { loadavg } from "node:os";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { eventually, failureDiagnostics } from "../harness/cluster.js";
import { CERTIFICATE_FLAGS } from "../harness/install-lab.js";
import { type Allocation, newerNomad, whyNoNewerNomad } from "../harness/job-lab.js";
import { drop, repair, roundTripLoss } from "../harness/lab-faults.js";
import { whyNoLab } from "../harness/lab.js";
import { missing } from "../harness/needs.js";
import { MINUTES, OperatedLab } from "../harness/operated-lab.js";
import { ranksByHost } from "../harness/readers.js";
import { scenario } from "../harness/scenario.js";
import { FOLLOW_ANYWHERE, taskBlock } from "../harness/zoned-lab.js";

const TIMEOUT_MS = 1_500_000;
const MINUTE_MS = 60_000;
const POLICY = "near-orders";
const ZONES = ["a", "a", "a", "b", "b", "c", "a", "b"];
const [SERVER, FAULTY, PRICED, PRIMARY, REPLICA] = [0, 2, 5, 6, 7];
const ALL = [...ZONES.keys()];
const ZONE_B = ALL.filter((index) => ZONES[index] === "b");
const ONE_WAY_DELAY_US = 250;
const COUNT = 6;
/** One digit for each of node-1, which has no sidecar, to node-6. */
const HEALTHY_RANKS = ranksByHost(5, 1, 1, [2, 3, 4], [2, 3, 4], [2, 3, 4]);

class ThreeZones extends OperatedLab {
  protected override async separateZones(): Promise<void> {
    await this.space(3).formZone([this.space(4), this.space(REPLICA)], ONE_WAY_DELAY_US);
    await this.space(PRICED).formZone([], ONE_WAY_DELAY_US);
  }

  protected override async deploy(): Promise<void> {
    await this.install(`${CERTIFICATE_FLAGS} --notify-url-file url --beacon-price 0.09`);
  }
}

const whyNot = whyNoLab ?? whyNoNewerNomad ?? missing("/usr/bin/python3", "jq", "curl", "nft");
const { step, independentCase } = scenario(whyNot, TIMEOUT_MS);
let lab: OperatedLab;

beforeAll(async () => {
  if (whyNot !== null) return;
  // The first is Nomad's default, which the local cluster shortens. With the second, lost packets end no allocation.
  const server = { failover_heartbeat_ttl: "5m", heartbeat_grace: "2m" };
  const layout = { nodes: ZONES.length, spareClients: 2, zones: ZONES, lacksPrices: true, nomadConfig: { server } };
  lab = new ThreeZones(await newerNomad(), layout);
  // The difference is too small to change a rank.
  lab.clients[PRICED] = { meta: { ibrl_price: "0.0901" } };
  await lab.start();
  failureDiagnostics.add(async () => [...lab.messages(), await lab.statusLine()].join("\n"));
}, TIMEOUT_MS);
afterAll(async () => {
  await lab?.end();
}, TIMEOUT_MS);

function note(text: string): void {
  process.stderr.write(`${new Date().toISOString().slice(11, 19)} (load ${Math.round(loadavg()[0] ?? 0)}) ${text}\n`);
}

const sleepUntil = (atMs: number) => sleep(Math.max(0, atMs - Date.now()));
const zoneOf = ({ NodeName }: Allocation) => ZONES[lab.cluster.nodes.findIndex(({ name }) => name === NodeName)];
const layoutOf = async (job: string) => (await lab.running(job)).map(zoneOf).join("");
const expectRanks = (ranks: RegExp) => eventually(async () => expect(await lab.ranks(POLICY)).toMatch(ranks), MINUTES);
const explain = () => lab.run("hypercore cluster explain following --consul 2>&1 || true");
const repairAll = () => repair(lab.hosts(ALL));
const prices = async () => (await lab.beacons()).map(({ priceMicroUsdPerGb }) => priceMicroUsdPerGb);

/** Drops 44 % of the round trips between these nodes and all others. */
function makeLossy(indexes: readonly number[]): Promise<void> {
  const others = ALL.filter((index) => !indexes.includes(index));
  return drop([lab.hosts(indexes), lab.hosts(others)], roundTripLoss(44));
}

async function register(index: number, tag: string): Promise<void> {
  const body = JSON.stringify({ Name: "orders", Port: 3306, Tags: [tag] });
  const response = await lab.node(index).consul.request("/v1/agent/service/register", { method: "PUT", body });
  expect(response.status).toBe(200);
}

async function runJob(name: string, blocks: string): Promise<void> {
  const group = `group "${name}" {\ncount = ${COUNT}\n${taskBlock(["/bin/sleep", "86400"])}\n}`;
  writeFileSync(join(lab.folder.path, "job.nomad.hcl"), `job "${name}" {\n${blocks}\n${group}\n}\n`);
  await lab.run("nomad job run -detach job.nomad.hcl");
}

/** Begins a part. The returned function counts each job's replaced or restarted tasks since then, and lists the messages. */
async function startCounting() {
  type Listed = Allocation & { TaskStates: Record<string, { Restarts: number }> | null };
  const starts = async (job: string) =>
    (await lab.readNomad<Listed[]>("/v1/allocations"))
      .filter(({ JobID }) => JobID === job)
      .flatMap(({ ID, TaskStates }) => Object.values(TaskStates ?? {}).map(({ Restarts }) => `${ID} ${Restarts}`));
  const jobs = { following: "following", plain: "plain", sidecars: "hypercore-ibrl" };
  const before = new Set((await Promise.all(Object.values(jobs).map(starts))).flat());
  const stopsOf = async (job: string) => (await starts(job)).filter((one) => !before.has(one)).length;
  lab.forgetMessages();
  return async () => {
    const stops = Object.fromEntries(
      await Promise.all(Object.entries(jobs).map(async ([name, job]) => [name, await stopsOf(job)] as const)),
    );
    const layouts = `following runs in ${await layoutOf("following")}, and plain in ${await layoutOf("plain")}`;
    note([`stops: ${JSON.stringify(stops)}. ${layouts}. Messages:`, ...lab.messages()].join("\n  "));
    return { stops, messages: lab.messages().map((text) => text.slice(0, text.indexOf(":"))) };
  };
}

function awaitResolved(): Promise<void> {
  const count = (status: string) => lab.messages().filter((text) => text.startsWith(status)).length;
  return eventually(() => expect(count("resolved")).toBeGreaterThanOrEqual(count("firing")), MINUTES);
}

step("the sidecars have their prices, and both jobs run in the primary's zone and in zone b", async () => {
  expect(await prices()).toEqual([90_000, 90_000, 90_000, 90_000, 90_100]);
  await register(PRIMARY, "primary");
  await register(REPLICA, "replica");
  await lab.run(`hypercore policy put ${POLICY} --near primary.orders`);
  await expectRanks(HEALTHY_RANKS);
  await runJob("following", `${await lab.run(`hypercore policy render ${POLICY}`)}\n${FOLLOW_ANYWHERE}`);
  await runJob("plain", "");
  await eventually(async () => {
    const deployments = await lab.readNomad<{ Status: string }[]>("/v1/deployments");
    expect(deployments.map(({ Status }) => Status)).not.toContain("running");
    for (const job of ["following", "plain"]) expect(await layoutOf(job)).toMatch(/^(?=.{6}$)a+b+c*$/);
  }, MINUTES);
  note(`${await lab.ranks(POLICY)}\n${await explain()}${lab.messages().join("\n")}`);
});

independentCase("the sidecars report a fault in the sixth of seven minutes without Nomad's server", async () => {
  const count = await startCounting();
  const server = lab.node(SERVER);
  await server.nomad?.stop();
  const stoppedAtMs = Date.now();
  note("Nomad's server has stopped");
  try {
    await sleepUntil(stoppedAtMs + 5.5 * MINUTE_MS);
    note(await lab.statusLine());
    await makeLossy([FAULTY]);
    await lab.expectMessage(/^firing loss: .*node-3 loses packets/);
    note("the fault was reported");
    await repairAll();
    await sleepUntil(stoppedAtMs + 7 * MINUTE_MS);
    expect(await prices()).toEqual([90_000, 90_000, 90_000, 90_000, 90_100]);
  } finally {
    await repairAll();
    await lab.cluster.startNode(server);
  }
  note("Nomad's server is back");
  // By the end of this wait, the server no longer lists an ended controller as running.
  await awaitResolved();
  await eventually(async () => {
    const controllers = (await lab.running("controller")).map(({ ID }) => ID);
    expect(controllers).toHaveLength(2);
    expect(controllers).toContain((await lab.leader()).leader?.allocationId);
    expect(await lab.running("volumes")).toHaveLength(1);
  }, MINUTES);
  note(`a controller leads\n${await lab.run("nomad job allocs hypercore-ibrl-controller")}`);
  await expectRanks(HEALTHY_RANKS);
  const { stops, messages } = await count();
  expect(stops).toEqual({ following: 0, plain: 0, sidecars: 0 });
  expect(messages.sort()).toEqual([
    "firing loss",
    "firing no-placement-leader",
    "resolved loss",
    "resolved no-placement-leader",
  ]);
});

independentCase("the following job leaves a far zone that loses packets, with one message and its end", async () => {
  const inZoneB = (await layoutOf("following")).replaceAll(/[^b]/g, "").length;
  const count = await startCounting();
  await makeLossy(ZONE_B);
  note("zone b loses packets");
  try {
    await expectRanks(ranksByHost(5, 1, 1, 6, 6, [2, 3, 4]));
    note(`zone b has rank 6\n${await explain()}`);
    expect(await explain()).toMatch(/connection\s+between[^]*has\s+lost\s+packets/);
    await eventually(async () => expect(await layoutOf("following")).toMatch(/^[ac]{6}$/), {
      ...MINUTES,
      timeoutMs: 10 * MINUTE_MS,
    });
  } finally {
    await repairAll();
  }
  const repairedAtMs = Date.now();
  note("the job has left, and zone b is repaired");
  await expectRanks(HEALTHY_RANKS);
  await awaitResolved();
  // The links recover before the lost handshakes with the database's hosts have left their window.
  await sleepUntil(repairedAtMs + 2.5 * MINUTE_MS);
  expect(await count()).toEqual({
    stops: { following: inZoneB, plain: 0, sidecars: 0 },
    messages: ["firing loss", "resolved loss"],
  });
});

independentCase("a second primary changes no rank and stops nothing, and a message names both hosts", async () => {
  await expectRanks(HEALTHY_RANKS);
  const count = await startCounting();
  await register(REPLICA, "primary");
  note("node-8 is a second primary");
  try {
    await lab.expectMessage(/^firing ranks-frozen: .*node-7.*node-8/);
    note(await lab.statusLine());
    expect(await lab.statusLine()).toMatch(/node-7.*node-8/);
    expect(await lab.ranks(POLICY)).toMatch(HEALTHY_RANKS);
  } finally {
    await register(REPLICA, "replica");
  }
  await awaitResolved();
  expect(await count()).toEqual({
    stops: { following: 0, plain: 0, sidecars: 0 },
    messages: ["firing ranks-frozen", "resolved ranks-frozen"],
  });
});
