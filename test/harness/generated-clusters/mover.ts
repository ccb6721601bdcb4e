/** Runs the real mover beside a cluster's keeper, against the model of Nomad's scheduler. */
import { steeringCalls, type NomadSteering } from "../../../src/agents/nomad/steering/calls.js";
import { inPhase, readLedger } from "../../../src/features/steering/ledger.js";
import { RoundLoop } from "../../../src/features/steering/round-loop.js";
import { MovePlanner } from "../../../src/features/steering/planner/move-planner.js";
import { DependentJobs } from "../../../src/features/steering/moves/dependent-jobs.js";
import { Marker } from "../../../src/features/steering/moves/marks/marker.js";
import { HealthReader } from "../../../src/features/steering/health/health-reader.js";
import { guardSpread, rankAffinities } from "../../../src/features/steering/ranks/blocks.js";
import { ModelMarks } from "../model-marks.js";
import type { RunningCluster } from "./running-cluster.js";
import type { Job, Scheduler } from "./scheduler.js";

/** The waits without --nomad-follow-after. */
const DELAYS = { usualMs: 300_000, afterFailoverMs: 60_000, awaitsRest: true };

export interface Stop {
  job: Job;
  allocation: number;
  from: number;
  to: number | undefined;
  /** Present if the leader gave crowding as its reason, and the client did run at least two and half of the group. */
  relief?: "gain" | "miss";
  /** The replacement is healthy from this monotonic time on. */
  healthyAtMs: number;
}

interface Behaviour {
  healthyAfterMs: number;
  /** Groups of one or two have the key ibrl_min_healthy. */
  smallGroupsFollow: boolean;
}

/** Lets the ranked jobs of three or more allocations follow for this long. A replacement is healthy at once. */
export async function follow(running: RunningCluster, scheduler: Scheduler, forMs: number): Promise<Stop[]> {
  const mover = startMover(running, scheduler, { healthyAfterMs: 0, smallGroupsFollow: false });
  await running.time.pass(forMs);
  return mover.end();
}

/** Lets the ranked jobs follow, also across datacenters. `end()` rejects if one of the mover's rounds has failed. */
export function startMover(running: RunningCluster, scheduler: Scheduler, behaviour: Behaviour) {
  const { time: clock, keeper, hosts, generated } = running;
  const stops: Stop[] = [];
  const errors: unknown[] = [];
  const nomad = nomadOf(running, scheduler, stops, behaviour);
  const logger = { info: () => {}, warn: () => {} };
  // The jobs declare no checks.
  const consul = Object.assign(new ModelMarks(), { nodeChecks: async () => [], nodeServices: async () => [] });
  const health = new HealthReader({ nomad, consul, clock });
  const dependents = new DependentJobs({ nomad, clock });
  const pause = { isPaused: false, allowsMoves: async () => true };
  const marker = new Marker({ consul, nomad, pause, clock, logger });
  const stopping = new AbortController();
  const ended = new RoundLoop({
    metrics: { setStays: () => {}, setMoves: () => {} },
    mode: "off",
    guard: { check: async () => [] },
    planner: new MovePlanner({
      nomad,
      health,
      dependents,
      marker,
      pause,
      ranks: () => keeper.current(),
      scopeOf: (policy) => keeper.scopeOf(policy),
      userJobs: { clientsOutside: async () => [] },
      readClients: async () => keeper.current() ?? [],
      valuesOf: () => () => undefined,
      targetOf: (policy) => keeper.targetOf(policy),
      areWritesBehind: () => keeper.areWritesBehind(),
      delays: DELAYS,
      clock,
      logger,
    }),
    consul: running.kv,
    nomad,
    health,
    marker,
    pause,
    clock,
    logger,
    onRound: (error) => {
      if (error !== undefined) errors.push(error);
    },
    leads: () => "dc1",
    stillLeads: async () => true,
    conditions: async () =>
      new Map(
        hosts.map(({ name }, i) => [name, { clientId: name, condition: i === generated.lossy ? "bad" : "good" }]),
      ),
  }).run(stopping.signal);
  return {
    async end(): Promise<Stop[]> {
      stopping.abort();
      await ended;
      if (errors.length > 0) throw errors[0];
      return stops;
    },
  };
}

/** Jobs and allocations pass through the real decoders. */
function nomadOf(running: RunningCluster, scheduler: Scheduler, stops: Stop[], behaviour: Behaviour): NomadSteering {
  const { generated, hosts, time } = running;
  const { healthyAfterMs, smallGroupsFollow } = behaviour;
  const jobs = new Map(generated.jobs.filter(({ isRanked }) => isRanked).map((job) => [job.id, job]));
  const responding = (document: unknown) => steeringCalls(async (_, decode) => decode(document));
  const allocationsOf = (job: Job) =>
    scheduler.nodesOf(job).flatMap((now, allocation) => {
      const former = stops.filter((stop) => stop.job === job && stop.allocation === allocation);
      return [...former.map(({ from }) => from), ...(now === undefined ? [] : [now])].map((node, generation) => ({
        ID: `${job.id}/${allocation}/${generation}`,
        Name: `${job.id}.web[${allocation}]`,
        NodeID: hosts[node]?.name,
        TaskGroup: "web",
        JobVersion: 0,
        CreateIndex: generation,
        DesiredStatus: generation < former.length ? "stop" : "run",
        ClientStatus: generation < former.length ? "complete" : "running",
        DeploymentStatus: { Healthy: time.monoMs() >= (former[generation - 1]?.healthyAtMs ?? 0) || null },
      }));
    });
  const documentOf = ({ id, count, datacenter }: Job) => ({
    Namespace: "default",
    ID: id,
    Type: "service",
    Version: 0,
    Datacenters: [datacenter],
    Meta: { ibrl_follow_ranks: "true", ibrl_cross_datacenters: "true" },
    TaskGroups: [
      {
        Name: "web",
        Count: count,
        Meta: smallGroupsFollow && count < 3 ? { ibrl_min_healthy: String(count - 1) } : {},
        Affinities: rankAffinities(generated.policy),
        Spreads: [guardSpread(generated.policy)],
      },
    ],
  });
  return {
    ...steeringCalls(({ operation }) => Promise.reject(new Error(`The model lacks the call "${operation}"`))),
    movableJobs: async () => [...jobs.keys()].map((jobId) => ({ namespace: "default", jobId })),
    job: (name) => responding(documentOf(jobs.get(name.jobId) as Job)).job(name),
    allocations: (name) => responding(allocationsOf(jobs.get(name.jobId) as Job)).allocations(name),
    deployingGroups: async () => ({ all: [], unplaced: [] }),
    planAllocations: async ({ jobId }, { count, clientIds }) => {
      scheduler.clients = running.clients();
      const withRoom = scheduler
        .feasible(jobs.get(jobId) as Job)
        .filter((node) => clientIds?.includes(hosts[node]?.name ?? "") ?? true);
      return withRoom.length >= count ? [] : ["memory exhausted"];
    },
    stopAllocation: async (_, id) => {
      const [jobId = "", index] = id.split("/");
      const [job, allocation] = [jobs.get(jobId) as Job, Number(index)];
      const from = scheduler.nodesOf(job)[allocation] as number;
      const [move] = inPhase((await readLedger(running.kv, "dc1")).ledger, "stopping");
      const crowd = scheduler.countOn(from, job);
      const isRelief = move?.goal === "crowding" && crowd >= 2 && 2 * crowd >= job.count;
      scheduler.replace(job, allocation);
      const to = scheduler.nodesOf(job)[allocation];
      const hasEvenedOut = to !== undefined && scheduler.countOn(to, job) < crowd;
      stops.push({
        job,
        allocation,
        from,
        to,
        ...(isRelief && { relief: hasEvenedOut ? "gain" : "miss" }),
        healthyAtMs: time.monoMs() + healthyAfterMs,
      });
    },
  };
}
