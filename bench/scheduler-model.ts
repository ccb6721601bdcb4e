/**
 * Checks the generated clusters' model of Nomad's scheduler against a real server, which NOMAD_BIN selects. The server
 * places the clusters' jobs on mock clients that have the real keeper's ranks.
 */
import { randomUUID } from "node:crypto";
import type { NomadAgent } from "../src/dev/agents/nomad-agent.js";
import { rankAffinities } from "../src/features/steering/ranks/blocks.js";
import { isGood, type Rank, rankKey, sideKey } from "../src/features/steering/ranks/rank.js";
import { eventually } from "../test/harness/cluster.js";
import { bestChoice, gainPercent, meanCost, nodeCosts, sum } from "../test/harness/generated-clusters/costs.js";
import {
  FIRST_UNSEEN_SEED,
  type GeneratedCluster,
  generateCluster,
} from "../test/harness/generated-clusters/generate.js";
import { RunningCluster } from "../test/harness/generated-clusters/running-cluster.js";
import { type Client, type Job, NODE_CAPACITY, Scheduler } from "../test/harness/generated-clusters/scheduler.js";
import { evenSideSpread } from "../test/harness/released-blocks.js";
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

/** Makes a change, and returns the job's live allocations in the order of their placement. */
async function allocationsAfter(nomad: NomadAgent, jobId: string, path: string, body: object) {
  const { EvalID } = (await put(nomad, path, body)) as { EvalID: string };
  const status = async () => (await nomad.getJson<{ Status: string }>(`/v1/evaluation/${EvalID}`)).Status;
  await eventually(async () => (await status()) === "complete", { everyMs: 20 });
  type Listed = Record<"ID" | "Name" | "NodeID" | "DesiredStatus", string>;
  return (await nomad.getJson<Listed[]>(`/v1/job/${jobId}/allocations`))
    .filter(({ DesiredStatus }) => DesiredStatus === "run")
    .sort((a, b) => a.Name.localeCompare(b.Name, "en", { numeric: true }));
}

/** `prefix` sets a run apart from the others. */
function jobJson(prefix: string, job: Job, policy: string) {
  const group = groupOf(job.count, (job.size * CLIENT_SIZE) / NODE_CAPACITY, {
    Affinities: job.isRanked ? rankAffinities(policy) : [],
    Spreads: job.hasSpread ? [evenSideSpread(policy)] : [],
  });
  return {
    ID: `${prefix}-${job.id}`,
    Type: "service",
    Datacenters: [`${prefix}-${job.datacenter}`],
    TaskGroups: [group],
  };
}

/**
 * `agreed` says for each copy with the blocks whether Nomad chose a node that the model scores highest. A job with the
 * spread then sees another datacenter become the near one, and each of its copies is stopped once.
 */
async function placeForReal(server: MockedServer, cluster: GeneratedCluster, clients: readonly Client[]) {
  const { nomad, register, reportEnd } = server;
  const { policy } = cluster;
  const prefix = randomUUID();
  const ids: string[] = clients.map(() => randomUUID());
  const mirror = new Scheduler(cluster, clients, seededRandom(cluster.seed));
  const agreed: boolean[] = [];
  const record = (job: Job, copy: number, clientId = "") => {
    const chosen = ids.indexOf(clientId);
    const highest = Math.max(...mirror.feasible(job).map((client) => mirror.score(job, client)));
    if (job.isRanked) agreed.push(Math.abs(highest - mirror.score(job, chosen)) < ROUNDING_ERROR);
    mirror.assign(job, copy, chosen);
  };
  let failovers = 0;
  const failOver = () => {
    mirror.clients = withSides(clients, failovers++);
    return register(
      mirror.clients.map(({ datacenter, rank, side }, i) => ({
        id: ids[i] as string,
        datacenter: `${prefix}-${datacenter}`,
        meta: { [rankKey(policy)]: String(rank), ...(side && { [sideKey(policy)]: side }) },
      })),
    );
  };
  await failOver();
  await put(nomad, "/v1/operator/scheduler/configuration", { SchedulerAlgorithm: cluster.algorithm });
  for (const job of cluster.jobs) {
    const Job = jobJson(prefix, job, policy);
    const placed = await allocationsAfter(nomad, Job.ID, "/v1/jobs", { Job });
    placed.forEach(({ NodeID }, copy) => record(job, copy, NodeID));
    if (!job.hasSpread) continue;
    await failOver();
    for (const [copy, { ID, NodeID }] of placed.entries()) {
      const replaced = await allocationsAfter(nomad, Job.ID, `/v1/allocation/${ID}/stop`, {});
      await reportEnd({ ID, NodeID });
      mirror.assign(job, copy, undefined);
      record({ ...job, leaves: ids.indexOf(NodeID) }, copy, replaced[copy]?.NodeID);
    }
  }
  return { mirror, agreed };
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
    const tally = (field: "agreed" | "agreedWithSpread") => {
      const agreed = results.flatMap((one) => one[field]);
      return `${agreed.filter(Boolean).length} of ${agreed.length}`;
    };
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
