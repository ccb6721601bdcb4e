/**
 * Measures what a job gains from the blocks of `policy render`, on real Nomad in two or three datacenters. It compares
 * Nomad alone, the policy with and without `--no-spread`, and the best placement by hand.
 * It needs root, network namespaces, curl and redis-server.
 */
import { existsSync } from "node:fs";
import { loadavg } from "node:os";
import { join } from "node:path";
import type { Destination } from "../src/beacon/records/prices.js";
import { eventually } from "../test/harness/cluster.js";
import { type Host, whyNoLab } from "../test/harness/lab.js";
import { missing } from "../test/harness/needs.js";
import { seededRandom } from "../test/harness/seeded-random.js";
import { pricesOf, tariffFlags } from "../test/harness/tariffs.js";
import {
  FOLLOW_ANYWHERE,
  type LabAllocation,
  onlyOn,
  PATIENTLY,
  PROVIDERS,
  type AnyZone,
  ZonedLab,
} from "../test/harness/zoned-lab.js";
import { apiJob, COPIES, databaseJob, uploadJob } from "./benefit/jobs.js";
import { median, runBench } from "./report.js";

const WAYS = ["alone", "policy", "spread", "hand"] as const;
type Way = (typeof WAYS)[number];
type Sample = { figure: string; way: Way; value: number };

const REQUESTS_PER_COPY = 49;
/** The ways take turns, so that a change in the machine's load affects all alike. */
const TURNS = 5;
const MAX_FILL = 0.8;
const FOLLOW_AFTER = "20s";
const CURL = ["curl", "-fsS", "--noproxy", "*", "--max-time", "20"] as const;
const FLAGS = { layouts: 6, zones: 2, "hosts-per-zone": 3, "delay-ms": "30", seed: 1 };
/** Closer zones are those of one region, and get no prices. */
const MIN_PRICED_DELAY_MS = 1;

await runBench(FLAGS, async ({ layouts, zones, "hosts-per-zone": hostsPerZone, "delay-ms": delay, seed }, signal) => {
  const delayMs = Number(delay);
  if (!(delayMs > 0)) throw new Error("--delay-ms must be a number above 0.");
  const hasPrices = delayMs >= MIN_PRICED_DELAY_MS;
  if (zones !== 2 && (zones !== 3 || hasPrices)) throw new Error("--zones must be 2, or 3 if --delay-ms is below 1.");
  const skipReason = whyNoLab ?? missing("curl") ?? (existsSync("/usr/bin/redis-server") ? null : "needs redis-server");
  if (skipReason !== null) throw new Error(`This benchmark ${skipReason}.`);
  const flags = ["--beacon-events=off"]; // This is the setting of `hypercore install`.
  const zoned = await ZonedLab.start(hostsPerZone, delayMs, FOLLOW_AFTER, {
    zoneCount: zones,
    hasDatacenters: true,
    hasPrices,
    flags,
  });
  try {
    signal.throwIfAborted();
    const aborted = new Promise<never>((_, reject) => signal.addEventListener("abort", reject));
    const samples = await Promise.race([measureLayouts(zoned, layouts, hasPrices, seededRandom(seed)), aborted]);
    return {
      title: "The benefit of placing by policy",
      method:
        `${zones} datacenters of ${hostsPerZone} nodes, ${delayMs} ms apart. Means over ${layouts} layouts, in which each node is ` +
        `0 to ${100 * MAX_FILL} % full at random. ` +
        (hasPrices ? "A cost is the measured payload at the nodes' prices. " : "No node has a price. ") +
        `--nomad-follow-after is ${FOLLOW_AFTER}.`,
      columns: [
        { key: "figure", heading: "figure" },
        { key: "alone", heading: "Nomad alone", digits: 3 },
        { key: "policy", heading: "policy with --no-spread", digits: 3 },
        { key: "spread", heading: "policy", digits: 3 },
        { key: "hand", heading: "best by hand", digits: 3 },
        { key: "gainPercent", heading: "share of the best gain, %" },
      ],
      rows: [...new Set(samples.map(({ figure }) => figure))].map((figure) => rowOf(figure, samples)),
    };
  } finally {
    await zoned.lab.end();
  }
});

function priceUsdPerGb(zone: AnyZone, to: Destination): number {
  return Number(pricesOf(tariffFlags(PROVIDERS[zone])).state.prices?.[to]) / 1e6;
}

function rowOf(figure: string, samples: readonly Sample[]) {
  const [alone = 0, policy = 0, spread = null, hand = 0] = WAYS.map((way) => {
    const own = samples.filter((sample) => sample.figure === figure && sample.way === way);
    return own.length === 0 ? undefined : own.reduce((sum, { value }) => sum + value, 0) / own.length;
  });
  const gainPercent = alone > hand ? (100 * (alone - policy)) / (alone - hand) : null;
  return { figure, alone, policy, spread, hand, gainPercent };
}

async function measureLayouts(
  zoned: ZonedLab,
  layouts: number,
  hasPrices: boolean,
  random: () => number,
): Promise<Sample[]> {
  // The sink runs in the router's namespace, but with a host's environment, by which the lab finds and ends it.
  const sink = join(import.meta.dirname, "benefit/sink.js");
  void zoned.leader.exec("env", ...zoned.leader.router.prefix, process.execPath, sink);
  let zone: AnyZone = "a";
  let database = await moveDatabase(zoned, zone);
  const put = await zoned.leader.run("policy", "put", "near-db", "--near", "db", "--force");
  if (put.code !== 0) throw new Error(put.stderr);
  await zoned.ranksFavour("near-db", zone);
  if (hasPrices) await zoned.ranksFavour("cost-optimized", "b");
  const render = async (...args: string[]) => (await zoned.leader.run("policy", "render", ...args)).stdout;
  const near = `${await render("near-db", "--no-spread")}\n${FOLLOW_ANYWHERE}`;
  const spread = `${await render("near-db")}\n${FOLLOW_ANYWHERE}`;
  const cheap = { alone: "", policy: await render("cost-optimized"), hand: onlyOn(zoned.hostsIn("b")) };
  const samples: Sample[] = [];
  for (let layout = 1; layout <= layouts; layout++) {
    console.error(`Layout ${layout} of ${layouts}, at a load of ${loadavg()[0]?.toFixed(1)}`);
    await zoned.fill(() => MAX_FILL * random());
    const placements = { alone: "", policy: near, spread, hand: onlyOn(zoned.hostsIn(zone)) };
    for (const way of WAYS) await zoned.runJob(`api-${way}`, apiJob(placements[way]));
    samples.push(...(await measureApis(zoned, database, "API")));
    for (const way of hasPrices ? WAYS.filter((one) => one !== "spread") : [])
      samples.push(await measureUpload(zoned, way, cheap[way], `upload-${way}-${layout}`));

    zone = zoned.zones[layout % zoned.zones.length] as AnyZone;
    await zoned.runJob("api-hand", apiJob(onlyOn(zoned.hostsIn(zone))));
    database = await moveDatabase(zoned, zone);
    await zoned.ranksFavour("near-db", zone);
    await eventually(() => hasFinishedFollowing(zoned, "policy", zone, COPIES), PATIENTLY);
    await eventually(() => hasFinishedFollowing(zoned, "spread", zone, COPIES / 2), PATIENTLY);
    for (const { reason } of await finalStays(zoned)) console.error(`A copy stays: ${reason}`);
    samples.push(...(await measureApis(zoned, database, "API after the database moved")));
    for (const way of WAYS) await zoned.nomad(["job", "stop", "-detach", `api-${way}`]);
  }
  return samples.filter(({ figure }) => hasPrices || !figure.includes("$"));
}

/** Runs Redis in the zone, and resolves with its host. */
async function moveDatabase(zoned: ZonedLab, zone: AnyZone): Promise<Host> {
  const host = zoned.hostsIn(zone).at(-1) as Host;
  await zoned.runJob("db", databaseJob(onlyOn([host])));
  await zoned.healthy("db", 1);
  return host;
}

/** Returns true if the `wanted` number of copies is in the zone, counting those on which the leader has given up. */
async function hasFinishedFollowing(zoned: ZonedLab, way: Way, zone: AnyZone, wanted: number): Promise<boolean> {
  const copies = await zoned.healthy(`api-${way}`, COPIES);
  const givenUp = (await finalStays(zoned)).map((stay) => stay.allocationId);
  return copies.filter(({ ID, NodeName }) => zoned.zoneOf(NodeName) === zone || givenUp.includes(ID)).length >= wanted;
}

/** Returns the leader's entries for the copies on which it has given up. */
async function finalStays(zoned: ZonedLab) {
  const stays = (await zoned.ledger()).following?.stays ?? [];
  return stays.filter(({ code }) => code === "too-many-misses" || code === "no-room-on-better-nodes");
}

async function measureApis(zoned: ZonedLab, database: Host, title: string): Promise<Sample[]> {
  for (const way of WAYS) {
    const nodes = (await zoned.healthy(`api-${way}`, COPIES)).map(({ NodeName }) => NodeName);
    console.error(`${title}, ${way}: ${nodes.join(" ")}; Redis on ${database.name}`);
  }
  const samples: Sample[] = [];
  for (let turn = 0; turn < TURNS; turn++)
    for (const way of WAYS) samples.push(...(await measureApi(zoned, way, database, title)));
  return samples;
}

/** Each copy gets the same number of requests, as behind a round-robin balancer. */
function measureApi(zoned: ZonedLab, way: Way, database: Host, title: string): Promise<Sample[]> {
  return eventually(async () => {
    const samples: Sample[] = [];
    const copies = await zoned.healthy(`api-${way}`, COPIES);
    for (const copy of copies) {
      const { timeMs, bytes } = await callCopy(zoned, copy, database);
      const zone = zoned.zoneOf(copy.NodeName);
      const isNear = zone === zoned.zoneOf(database.name);
      const usdPerGb = priceUsdPerGb(zone, isNear ? "same-zone" : "other-zone");
      samples.push(
        { figure: `${title}: response time, ms`, way, value: timeMs },
        { figure: `${title}: in another zone than Redis, %`, way, value: isNear ? 0 : 100 },
        { figure: `${title}: $ per million requests`, way, value: (bytes / 1_000) * usdPerGb },
      );
    }
    return samples;
  }, PATIENTLY);
}

/** Calls a copy from its own host, and returns the medians of a request's time and of its traffic with Redis. */
async function callCopy(zoned: ZonedLab, { ID, NodeName }: LabAllocation, database: Host) {
  type WithPorts = { AllocatedResources: { Shared: { Ports: [{ Value: number }] } } };
  const [port] = (await zoned.server.getJson<WithPorts>(`/v1/allocation/${ID}`)).AllocatedResources.Shared.Ports;
  const urls = `http://127.0.0.1:${port.Value}/[1-${REQUESTS_PER_COPY}]`;
  const { stdout, stderr } = await zoned.host(NodeName).exec(...CURL, "-w", " %{time_total}\n", urls);
  const responses = stdout
    .trimEnd()
    .split("\n")
    .map((line) => line.split(" "));
  if (responses.some(([address]) => address !== database.address))
    throw new Error(`The copy on ${NodeName} does not use Redis on ${database.name}: ${stdout}${stderr}`);
  return {
    bytes: median(responses.map(([, bytes]) => Number(bytes))),
    timeMs: median(responses.map(([, , seconds]) => 1_000 * Number(seconds))),
  };
}

async function measureUpload(zoned: ZonedLab, way: Way, placement: string, job: string): Promise<Sample> {
  const url = `http://${zoned.leader.router.address}/${job}`;
  await zoned.runJob(job, uploadJob(placement, url));
  const completed = async () => (await zoned.allocations(job)).filter((one) => one.ClientStatus === "complete");
  await eventually(async () => (await completed()).length === COPIES, PATIENTLY);
  const received = JSON.parse((await zoned.leader.exec(...CURL, url)).stdout) as Record<string, number>;
  const bytesFrom = (zone: AnyZone) =>
    zoned.hostsIn(zone).reduce((sum, { address }) => sum + (received[address] ?? 0), 0);
  const weighted = (zone: AnyZone) => bytesFrom(zone) * priceUsdPerGb(zone, "internet");
  const usdPerGb = (weighted("a") + weighted("b")) / (bytesFrom("a") + bytesFrom("b"));
  return { figure: "Upload: $ per TB", way, value: 1_000 * usdPerGb };
}
