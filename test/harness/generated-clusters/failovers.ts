/** Moves the database of a generated cluster from zone to zone, and measures how its jobs follow. */
import { pick, seededRandom, shuffled } from "../seeded-random.js";
import { generateCluster } from "./generate.js";
import { startMover } from "./mover.js";
import { RunningCluster } from "./running-cluster.js";
import { type Job, NODE_CAPACITY, Scheduler } from "./scheduler.js";

const MINUTE_MS = 60_000;
const SAMPLE_INTERVAL_MS = 5_000;
/** Of this time, Nomad's default `min_healthy_time` is 10 s. */
const HEALTHY_AFTER_MS = 15_000;
/** The database fails over at any moment between two rounds of the leader, and two checks of a job. */
const MAX_OFFSET_MS = 30_000;
/** A run ends early once all allocations have followed, but not before a wrong move would have begun. */
const MIN_LAST_STAY_MS = 7 * MINUTE_MS;

export interface Failovers {
  nodes: number;
  jobs: number;
  /** Each job has this many allocations. */
  count: number;
  /** The database takes turns in two zones. After each failover, it stays for this long. */
  staysMinutes: readonly number[];
  /** Only this many nodes of the second zone have room. By default, all have. */
  nodesWithRoom?: number;
  /** The time from a stop until its replacement is healthy. The default is 15 s. */
  healthyAfterMs?: number;
}

export async function playFailovers(seed: number, scenario: Failovers) {
  const random = seededRandom(-seed);
  const jobs = jobsOf(scenario);
  const zoned = { size: scenario.nodes, zoneCount: 3, hasEqualZones: true, isFar: true, hasLossyNode: false };
  const cluster = { ...generateCluster(seed, { ...zoned, policy: "near-db", loadRatio: 0 }), jobs };
  const zoneOf = (node: number | undefined) => cluster.nodes[node ?? -1]?.zone;
  const nodesIn = (zone: number) => [...cluster.nodes.keys()].filter((node) => zoneOf(node) === zone);
  const running = new RunningCluster(cluster);
  const { time } = running;
  running.moveDatabase(pick(nodesIn(0), random));
  const scheduler = new Scheduler(cluster, await running.nextEpoch(), seededRandom(1_000 * seed));
  const full = shuffled(nodesIn(1), random).slice(scenario.nodesWithRoom ?? scenario.nodes);
  const filler = { ...(jobs[0] as Job), id: "filler", count: full.length, size: NODE_CAPACITY };
  full.forEach((node, allocation) => scheduler.assign(filler, allocation, node));
  for (const job of jobs) scheduler.deploy(job);

  const { healthyAfterMs = HEALTHY_AFTER_MS } = scenario;
  const mover = startMover(running, scheduler, { healthyAfterMs, smallGroupsFollow: true });
  await time.pass(Math.round(MAX_OFFSET_MS * random()));
  const shareOutside = (zone: number) =>
    jobs.flatMap((job) => scheduler.nodesOf(job)).filter((node) => zoneOf(node) !== zone).length /
    (scenario.jobs * scenario.count);
  const failovers: { atMs: number; zone: number }[] = [];
  let awayMs = 0;
  for (const [index, minutes] of scenario.staysMinutes.entries()) {
    const zone = (index + 1) % 2;
    failovers.push({ atMs: time.monoMs(), zone });
    running.moveDatabase(pick(nodesIn(zone), random));
    for (let passedMs = 0; passedMs < minutes * MINUTE_MS; passedMs += SAMPLE_INTERVAL_MS) {
      await time.pass(SAMPLE_INTERVAL_MS);
      awayMs += SAMPLE_INTERVAL_MS * shareOutside(zone);
      const isLast = index === scenario.staysMinutes.length - 1;
      if (isLast && passedMs >= MIN_LAST_STAY_MS && shareOutside(zone) === 0) break;
    }
  }
  const stops = await mover.end();
  const following = stops.filter(({ relief }) => relief === undefined);
  const last = failovers.at(-1) as (typeof failovers)[number];
  const zoneWhenStopped = (healthyAtMs: number) =>
    failovers.findLast(({ atMs }) => atMs <= healthyAtMs - healthyAfterMs)?.zone;
  return {
    /** Apart from those that relieve a crowded client, the last replacement was healthy this long after the last failover. */
    minutes: (Math.max(last.atMs, ...following.map(({ healthyAtMs }) => healthyAtMs)) - last.atMs) / MINUTE_MS,
    /** On average, an allocation spent this long outside the database's zone. */
    minutesAway: awayMs / MINUTE_MS,
    /** This share of the allocations is outside the database's zone at the end. */
    leftShare: shareOutside(last.zone),
    stops: stops.length,
    futileStops: stops.filter(
      ({ to, relief, healthyAtMs }) => relief === "miss" || zoneOf(to) !== zoneWhenStopped(healthyAtMs),
    ).length,
  };
}

/** In a small cluster, all allocations fit into one zone. In a large one, ten allocations fill a node. */
function jobsOf({ nodes, jobs, count }: Failovers): Job[] {
  const size = nodes > 100 ? NODE_CAPACITY / 10 : 2;
  return Array.from({ length: jobs }, (_, i) => ({
    id: `job-${i}`,
    count,
    size,
    isRanked: true,
    hasGuard: true,
    datacenter: "*",
  }));
}
