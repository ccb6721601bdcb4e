/**
 * Checks the generated clusters' model of Nomad's scheduler against a real server, which NOMAD_BIN selects. The server
 * places the clusters' jobs on mock clients that have the real keeper's ranks.
 */
import { isGood, type Rank } from "../src/features/steering/ranks/rank.js";
import { bestChoice, gainPercent, meanCost, nodeCosts, sum } from "../test/harness/generated-clusters/costs.js";
import {
  FIRST_UNSEEN_SEED,
  type GeneratedCluster,
  generateCluster,
} from "../test/harness/generated-clusters/generate.js";
import { RunningCluster } from "../test/harness/generated-clusters/running-cluster.js";
import { type Client, type Job, Scheduler } from "../test/harness/generated-clusters/scheduler.js";
import { seededRandom } from "../test/harness/seeded-random.js";
import { type MockedServer, withServer } from "./rank-hits/mock-clients.js";
import { runBench } from "./report.js";
import { countsZeroAffinity, RealScheduler, tallyText } from "./scheduler-model/real-scheduler.js";

const THREE_BY_THREE = { size: 9, zoneCount: 3, hasEqualZones: true, hasDatacenters: true, boundShare: 0 };

/** A job with the spread then sees another datacenter become the near one, and each of its copies is stopped once. */
async function placeForReal(server: MockedServer, cluster: GeneratedCluster, clients: readonly Client[]) {
  const real = new RealScheduler(server, cluster, clients);
  let failovers = 0;
  const failOver = () => real.setClients(withSides(clients, failovers++));
  await failOver();
  for (const job of cluster.jobs) {
    await real.deploy(job);
    if (!job.hasSpread) continue;
    await failOver();
    for (let copy = 0; copy < job.count; copy++) await real.replace(job, copy);
  }
  return real;
}

/** The datacenters take turns as the near one. The ranks stay, so that they also pull against the sides. */
function withSides(clients: readonly Client[], turn: number): Client[] {
  const datacenters = [...new Set(clients.map(({ datacenter }) => datacenter))];
  const near = datacenters[turn % datacenters.length];
  return clients.map((one) =>
    isGood(one.rank as Rank) ? { ...one, side: one.datacenter === near ? "near" : "far" } : one,
  );
}

async function compare(server: MockedServer, cluster: GeneratedCluster) {
  const clients = await new RunningCluster(cluster).nextEpoch();
  const costs = nodeCosts(cluster) ?? [];
  const plain = { ...cluster, jobs: cluster.jobs.map((job) => ({ ...job, isRanked: false })) };
  const spread = { ...cluster, jobs: cluster.jobs.map((job) => ({ ...job, hasSpread: job.isRanked })) };
  const costOf = (scheduler: Scheduler) =>
    meanCost(
      scheduler,
      cluster.jobs.filter(({ isRanked }) => isRanked),
      costs,
    );
  const modelled = (jobs: readonly Job[], choiceFor?: typeof bestChoice) => {
    const scheduler = new Scheduler(cluster, clients, seededRandom(cluster.seed));
    for (const job of jobs)
      scheduler.deploy(job, job.isRanked ? choiceFor?.(scheduler, costs, cluster.lossy) : undefined);
    return costOf(scheduler);
  };
  const best = modelled(cluster.jobs, bestChoice);
  const { mirror, agreed } = await placeForReal(server, cluster, clients);
  return {
    agreed,
    agreedWithSpread: (await placeForReal(server, spread, clients)).agreed,
    real: { alone: costOf((await placeForReal(server, plain, clients)).mirror), ranked: costOf(mirror), best },
    model: { alone: modelled(plain.jobs), ranked: modelled(cluster.jobs), best },
  };
}

await runBench({ clusters: 12, seed: FIRST_UNSEEN_SEED }, (flags, signal) =>
  withServer(async (server) => {
    const results: Awaited<ReturnType<typeof compare>>[] = [];
    for (let seed = flags.seed; results.length < flags.clusters; seed++) {
      signal.throwIfAborted();
      const cluster = generateCluster(seed, {
        ...THREE_BY_THREE,
        countsZeroAffinity: countsZeroAffinity(server),
        algorithm: seed % 2 === 0 ? "binpack" : "spread",
      });
      if (nodeCosts(cluster) !== undefined) results.push(await compare(server, cluster));
    }
    const tally = (field: "agreed" | "agreedWithSpread") => tallyText(results.flatMap((one) => one[field]));
    return {
      title: `The model of the scheduler against Nomad ${server.version}`,
      method:
        `${flags.clusters} generated clusters of three datacenters with three nodes each, under both algorithms. ` +
        `${tally("agreed")} copies with the blocks went to a node that the model scores highest, ` +
        `and ${tally("agreedWithSpread")} with the spread too.`,
      columns: [
        { key: "scheduler", heading: "scheduler" },
        { key: "costAlone", heading: "cost without the blocks", digits: 2 },
        { key: "gainPercent", heading: "gain, % (target: 80)" },
      ],
      rows: (["real", "model"] as const).map((scheduler) => ({
        scheduler,
        costAlone: sum(results.map((one) => one[scheduler].alone)) / results.length,
        gainPercent: gainPercent(results.map((one) => one[scheduler])),
      })),
    };
  }, signal),
);
