/**
 * Checks the generated clusters' model of Nomad's scheduler against a real server, which NOMAD_BIN selects. The server
 * places the clusters' jobs on mock clients that have the real keeper's ranks.
 */
import { randomUUID } from "node:crypto";
import type { NomadAgent } from "../src/dev/agents/nomad-agent.js";
import { rankAffinities } from "../src/features/steering/ranks/blocks.js";
import { rankKey } from "../src/features/steering/ranks/rank.js";
import { eventually } from "../test/harness/cluster.js";
import { bestChoice, gainPercent, meanCost, nodeCosts, sum } from "../test/harness/generated-clusters/costs.js";
import {
  FIRST_UNSEEN_SEED,
  type GeneratedCluster,
  generateCluster,
} from "../test/harness/generated-clusters/generate.js";
import { RunningCluster } from "../test/harness/generated-clusters/running-cluster.js";
import { type Client, type Job, NODE_CAPACITY, Scheduler } from "../test/harness/generated-clusters/scheduler.js";
import { seededRandom } from "../test/harness/seeded-random.js";
import { CLIENT_SIZE, groupOf, type MockedServer, withServer } from "./rank-hits/mock-clients.js";
import { runBench } from "./report.js";

const THREE_BY_THREE = { size: 9, zoneCount: 3, hasEqualZones: true, hasDatacenters: true, boundShare: 0 };
const ROUNDING_ERROR = 1e-6;

async function put(nomad: NomadAgent, path: string, body: object): Promise<unknown> {
  const response = await nomad.request(path, { method: "PUT", body: JSON.stringify(body) });
  if (!response.ok) throw new Error(await response.text());
  return response.json();
}

/** Returns the IDs of the copies' clients, in the order of their placement. `prefix` sets a run apart from the others. */
async function place(nomad: NomadAgent, prefix: string, job: Job, policy: string): Promise<string[]> {
  const ID = `${prefix}-${job.id}`;
  const group = groupOf(job.count, (job.size * CLIENT_SIZE) / NODE_CAPACITY, {
    Affinities: job.isRanked ? rankAffinities(policy) : [],
  });
  const Job = { ID, Type: "service", Datacenters: [`${prefix}-${job.datacenter}`], TaskGroups: [group] };
  const { EvalID } = (await put(nomad, "/v1/jobs", { Job })) as { EvalID: string };
  await eventually(
    async () => (await nomad.getJson<{ Status: string }>(`/v1/evaluation/${EvalID}`)).Status === "complete",
    { everyMs: 20 },
  );
  const allocations = await nomad.getJson<{ Name: string; NodeID: string }[]>(`/v1/job/${ID}/allocations`);
  return allocations.sort((a, b) => a.Name.localeCompare(b.Name, "en", { numeric: true })).map(({ NodeID }) => NodeID);
}

/** `agreed` says for each copy with the blocks whether Nomad chose a node that the model scores highest. */
async function placeForReal({ nomad, register }: MockedServer, cluster: GeneratedCluster, clients: readonly Client[]) {
  const prefix = randomUUID();
  const mocks = clients.map(({ datacenter, rank }) => ({
    id: randomUUID(),
    datacenter: `${prefix}-${datacenter}`,
    meta: { [rankKey(cluster.policy)]: String(rank) },
  }));
  await register(mocks);
  await put(nomad, "/v1/operator/scheduler/configuration", { SchedulerAlgorithm: cluster.algorithm });
  const mirror = new Scheduler(cluster, clients, seededRandom(cluster.seed));
  const agreed: boolean[] = [];
  for (const job of cluster.jobs) {
    for (const [copy, clientId] of (await place(nomad, prefix, job, cluster.policy)).entries()) {
      const chosen = mocks.findIndex(({ id }) => id === clientId);
      const highest = Math.max(...mirror.feasible(job).map((client) => mirror.score(job, client)));
      if (job.isRanked) agreed.push(Math.abs(highest - mirror.score(job, chosen)) < ROUNDING_ERROR);
      mirror.assign(job, copy, chosen);
    }
  }
  return { mirror, agreed };
}

async function compare(server: MockedServer, cluster: GeneratedCluster) {
  const clients = await new RunningCluster(cluster).nextEpoch();
  const costs = nodeCosts(cluster) ?? [];
  const plain = { ...cluster, jobs: cluster.jobs.map((job) => ({ ...job, isRanked: false })) };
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
    real: { alone: costOf((await placeForReal(server, plain, clients)).mirror), ranked: costOf(mirror), best },
    model: { alone: modelled(plain.jobs), ranked: modelled(cluster.jobs), best },
  };
}

await runBench({ clusters: 12, seed: FIRST_UNSEEN_SEED }, (flags, signal) =>
  withServer(async (server) => {
    const countsZeroAffinity = server.version.localeCompare("1.10.2", "en", { numeric: true }) >= 0;
    const results: Awaited<ReturnType<typeof compare>>[] = [];
    for (let seed = flags.seed; results.length < flags.clusters; seed++) {
      signal.throwIfAborted();
      const cluster = generateCluster(seed, {
        ...THREE_BY_THREE,
        countsZeroAffinity,
        algorithm: seed % 2 === 0 ? "binpack" : "spread",
      });
      if (nodeCosts(cluster) !== undefined) results.push(await compare(server, cluster));
    }
    const agreed = results.flatMap((one) => one.agreed);
    return {
      title: `The model of the scheduler against Nomad ${server.version}`,
      method:
        `${flags.clusters} generated clusters of three datacenters with three nodes each, under both algorithms. ` +
        `${agreed.filter(Boolean).length} of ${agreed.length} copies with the blocks went to a node that the model scores highest.`,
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
