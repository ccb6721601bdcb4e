/** Takes generated clusters through a steady day, changes of membership, and a failover of the database. */
import { RANK } from "../../../src/features/steering/ranks/rank.js";
import { pick, seededRandom } from "../seeded-random.js";
import { bestChoice, meanCost, nodeCosts } from "./costs.js";
import { nodeInOtherZone } from "./deployments.js";
import { type GeneratedCluster, generateCluster, type Traits } from "./generate.js";
import { follow } from "./mover.js";
import { RunningCluster } from "./running-cluster.js";
import { type Client, Scheduler } from "./scheduler.js";

const EPOCHS_PER_DAY = 48;
const MINUTE_MS = 60_000;

/** Returns the writes per node after the first ranks, in a day in which only the samples of peers change. */
export async function playSteadyDay(seed: number, traits: Partial<Traits> = {}): Promise<number> {
  const size = pick([6, 9, 12, 20, 30], seededRandom(-seed));
  const running = new RunningCluster(generateCluster(seed, { size, policy: "near-db", ...traits }));
  for (let epoch = 0; epoch <= EPOCHS_PER_DAY; epoch++) await running.nextEpoch();
  return (running.writes - size) / size;
}

/** Lets one node join equal sites and leave again, and then lets one of another site leave and return. */
export async function playEqualSites(seed: number): Promise<{ hasLostBestRank: boolean; stops: number }> {
  const random = seededRandom(-seed);
  const zoneCount = pick([2, 3], random);
  const spare = zoneCount * pick([2, 3, 4, 6], random);
  const policy = pick(["low-latency", "balanced", "cost-optimized"], random);
  const equal = { hasEqualZones: true, isFar: true, hasLossyNode: false, tariff: "flat", loadRatio: 0.3 } as const;
  const running = new RunningCluster(generateCluster(seed, { size: spare + 1, zoneCount, policy, ...equal }));
  const first = await running.nextEpoch([spare]);
  const scheduler = filled(running.generated, first);
  const outcome = { hasLostBestRank: false, stops: 0 };
  for (const absent of [[], [spare, 1], [spare]]) {
    const clients = await running.nextEpoch(absent);
    outcome.hasLostBestRank ||= clients.some(({ rank }, i) => first[i]?.rank === RANK.best && rank !== RANK.best);
    const stops = await follow(running, scheduler, 6 * MINUTE_MS);
    outcome.stops += stops.filter(({ from, relief }) => relief === undefined && first[from]?.rank === RANK.best).length;
  }
  return outcome;
}

/** Moves the database to another zone, and gives the mover half an hour. The costs are those of the following jobs. */
export async function playFailover(seed: number) {
  const random = seededRandom(-seed);
  const [size, zoneCount] = [pick([6, 9, 12, 20], random), pick([2, 3], random)];
  const cluster = generateCluster(seed, { size, zoneCount, policy: "near-db", boundShare: 0 });
  const following = cluster.jobs.filter(({ isRanked, count }) => isRanked && count >= 3);
  if (following.length === 0) return undefined;
  const costs = nodeCosts(cluster) ?? [];
  const running = new RunningCluster(cluster);
  running.moveDatabase(nodeInOtherZone(cluster));
  const before = await running.nextEpoch();
  const [moved, byHand] = [filled(cluster, before), filled(cluster, before)];
  const alone = meanCost(moved, following, costs);
  running.moveDatabase(cluster.database);
  await running.nextEpoch();
  const stops = await follow(running, moved, 30 * MINUTE_MS);
  for (const job of following)
    for (let allocation = 0; allocation < job.count; allocation++) byHand.assign(job, allocation, undefined);
  for (const job of following) byHand.deploy(job, bestChoice(byHand, costs, cluster.lossy));
  const gains = (from: number, to = from) =>
    to !== from && (from === cluster.lossy || (costs[to] ?? 0) < (costs[from] ?? 0));
  return {
    alone,
    ranked: meanCost(moved, following, costs),
    best: meanCost(byHand, following, costs),
    stops: stops.length,
    futileStops: stops.filter(({ from, to, relief }) => (relief ? relief === "miss" : !gains(from, to))).length,
  };
}

function filled(cluster: GeneratedCluster, clients: readonly Client[]): Scheduler {
  const scheduler = new Scheduler(cluster, clients, seededRandom(1_000 * cluster.seed));
  for (const job of cluster.jobs) scheduler.deploy(job);
  return scheduler;
}
