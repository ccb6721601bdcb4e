/**
 * Fills a generated cluster with its jobs, and redeploys each twice while nodes leave and return. The keeper does not
 * look at jobs, so one history of its ranks serves all runs of the scheduler.
 */
import { RANK } from "../../../src/features/steering/ranks/rank.js";
import { seededRandom, shuffled } from "../seeded-random.js";
import { bestChoice, type ByWay, meanCost, meanOverAllocations, nodeCosts, sum } from "./costs.js";
import type { GeneratedCluster } from "./generate.js";
import { RunningCluster } from "./running-cluster.js";
import { type Client, Scheduler } from "./scheduler.js";

/** Each job is deployed in one of this many epochs, and again in each later cycle. */
const EPOCHS_PER_CYCLE = 4;
const CYCLES = 3;
const ABSENT_SHARE = 0.05;
/** Small clusters vary more, so the scheduler runs until it has filled this many nodes. */
const NODES_PER_MEAN = 48;
/** A cluster is worse than with Nomad alone if its cost is this much higher, also over ten times as many runs. */
const WORSE_BY = 0.05;

interface Placement {
  cost: number;
  lossyShare: number;
  /** This share of the groups with several allocations has all of them in one zone. */
  oneZoneShare: number;
}

export interface Outcome extends ByWay<Placement> {
  cluster: GeneratedCluster;
  canGain: boolean;
  isWorseThanAlone: boolean;
  wasLossyNodeBest: boolean;
}

export async function playDeployments(cluster: GeneratedCluster): Promise<Outcome> {
  const history = await rankHistory(cluster);
  const meanOf = (way: keyof ByWay<never>, factor = 1) => {
    const runs = Array.from({ length: factor * Math.ceil(NODES_PER_MEAN / cluster.size) }, (_, run) => run);
    const placements = runs.flatMap((run) => deploy(cluster, history, way, run));
    const mean = (key: keyof Placement) => sum(placements.map((one) => one[key])) / placements.length;
    return { cost: mean("cost"), lossyShare: mean("lossyShare"), oneZoneShare: mean("oneZoneShare") };
  };
  const [alone, ranked, best] = [meanOf("alone"), meanOf("ranked"), meanOf("best")];
  return {
    cluster,
    alone,
    ranked,
    best,
    canGain: nodeCosts(cluster) !== undefined && cluster.jobs.some(({ isRanked }) => isRanked),
    isWorseThanAlone:
      ranked.cost > alone.cost + WORSE_BY / 2 && meanOf("ranked", 10).cost > meanOf("alone", 10).cost + WORSE_BY,
    wasLossyNodeBest: history.some((clients) => clients[cluster.lossy ?? -1]?.rank === RANK.best),
  };
}

/** Returns a healthy node outside the database's zone, or else the database's node. */
export function nodeInOtherZone({ nodes, database, lossy }: GeneratedCluster): number {
  return [...nodes.keys()].find((i) => i !== lossy && nodes[i]?.zone !== nodes[database]?.zone) ?? database;
}

async function rankHistory(cluster: GeneratedCluster): Promise<Client[][]> {
  const running = new RunningCluster(cluster);
  await running.storeSelectors();
  if (cluster.hasDatabaseMoved) {
    running.moveDatabase(nodeInOtherZone(cluster));
    await running.nextEpoch();
    running.moveDatabase(cluster.database);
  }
  const random = seededRandom(-cluster.seed);
  const others = [...cluster.nodes.keys()].filter((node) => node !== cluster.database);
  const history = [];
  for (let epoch = 0; epoch < CYCLES * EPOCHS_PER_CYCLE; epoch++) {
    const absent = epoch >= EPOCHS_PER_CYCLE && epoch % 2 === 1 ? Math.ceil(ABSENT_SHARE * cluster.size) : 0;
    history.push(await running.nextEpoch(shuffled(others, random).slice(0, absent)));
  }
  return history;
}

/** Returns the placement of the ranked jobs at the end of each epoch in which all jobs run. */
function deploy(
  cluster: GeneratedCluster,
  history: readonly Client[][],
  way: keyof ByWay<never>,
  run: number,
): Placement[] {
  const scheduler = new Scheduler(cluster, history[0] ?? [], seededRandom(1_000 * cluster.seed - run));
  const costs = nodeCosts(cluster) ?? [];
  const choice = way === "best" ? bestChoice(scheduler, costs, cluster.lossy) : undefined;
  const jobs = way === "alone" ? cluster.jobs.map((job) => ({ ...job, isRanked: false })) : cluster.jobs;
  return history.flatMap((clients, epoch) => {
    scheduler.clients = clients;
    for (const [index, job] of jobs.entries()) {
      const age = epoch - (index % EPOCHS_PER_CYCLE);
      if (age < 0) continue;
      for (const [allocation, node] of scheduler.nodesOf(job).entries())
        if (age % EPOCHS_PER_CYCLE === 0 || node === undefined || clients[node]?.isDown)
          scheduler.replace(job, allocation, job.isRanked ? choice : undefined);
    }
    return epoch < EPOCHS_PER_CYCLE - 1 ? [] : placementOf(cluster, scheduler, costs);
  });
}

function placementOf(
  { jobs, nodes, lossy }: GeneratedCluster,
  scheduler: Scheduler,
  costs: readonly number[],
): Placement {
  const ranked = jobs.filter(({ isRanked }) => isRanked);
  const zoneCounts = ranked
    .filter(({ count }) => count > 1)
    .map((job) => new Set(scheduler.nodesOf(job).map((node) => nodes[node ?? -1]?.zone)).size);
  return {
    cost: meanCost(scheduler, ranked, costs),
    lossyShare: meanOverAllocations(scheduler, ranked, (node) => Number(node !== undefined && node === lossy)),
    oneZoneShare: zoneCounts.filter((count) => count === 1).length / Math.max(1, zoneCounts.length),
  };
}
