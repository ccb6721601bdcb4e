/** Builds the feature that steers Nomad's scheduler, by the ranks and the eligibility of its clients. */
import { portAccessOf } from "../../beacon/diagnosis/reach/access.js";
import { healthForWorkOf, outageHidesNodeStates } from "../../beacon/diagnosis/verdict.js";
import type { Core, Feature } from "../../feature.js";
import { every, type Loops } from "../../runtime/loops.js";
import { RoundLoop } from "./round-loop.js";
import { MovePlanner } from "./planner/move-planner.js";
import { HealthReader } from "./health/health-reader.js";
import { classifyNodes } from "./round/node-conditions.js";
import { ClientMetadata } from "./ranks/client-metadata.js";
import { FailingClients } from "./ranks/failing-clients.js";
import { NamedPolicies } from "./ranks/policies/named-policies.js";
import { removePolicy } from "./ranks/policies/remove-policy.js";
import { RankKeeper } from "./ranks/rank-keeper.js";
import type { Placement, SteeringReports } from "../placement/create.js";
import { LostSidecars } from "../placement/install/lost-sidecars.js";
import { StoppedSidecars } from "../placement/install/stopped-sidecars.js";
import { lookUpInstances } from "../placement/targets/look-up.js";
import { storedRecordsInConsul } from "../placement/stored-records.js";
import { nomadRoute } from "./api/nomad-route.js";
import { placementRoute } from "./api/placement/route.js";
import { rankingRoutes, type ReadAvailability } from "./api/ranking-routes.js";
import { clusterFactsOf, readClientRanks } from "./explain/job-reader.js";
import { SharedJobReader } from "./explain/shared-job-reader.js";
import { DependentJobs } from "./moves/dependent-jobs.js";
import { Marker } from "./moves/marks/marker.js";
import { RANKED_JOB_DOCUMENT } from "./explain/ranked-job.js";
import { createSteeringMetrics } from "./metrics.js";
import { noticeLoops } from "./notices/create.js";
import { UpdateGuard } from "./update-guard.js";

const LOST_SIDECARS_INTERVAL_MS = 10_000;

export type Steering = Feature & SteeringReports;

/** Every sidecar with --enable-placement runs the loops, but they act only while it is the placement leader. */
export function createSteering(core: Core, placement: Placement, availability: ReadAvailability): Steering {
  const { agents, self, view, runtime } = core;
  const { clock, logger } = runtime;
  const { consul, nomad, consulHealth } = agents;
  const { settings, clusterPolicy, nodes, wasm, election, lock, pause } = placement;
  if (!settings.placer) {
    if (settings.eligibility !== "off")
      logger.warn({}, "--nomad-eligibility has no effect on this sidecar, because it runs without --enable-placement");
    if (settings.rankedPolicies.length > 0)
      logger.warn({}, "--nomad-policies has no effect on this sidecar, because it runs without --enable-placement");
    if (settings.selection.include.length > 0)
      logger.warn({}, "--rebalance has no effect on this sidecar, because it runs without --enable-placement");
  }
  const leads = () => (election.isLeading ? self.nodeRef?.datacenter : undefined);
  const stillLeads = (signal: AbortSignal) => lock.stillHeld(signal);
  const metrics = createSteeringMetrics(runtime.metrics.registry);
  const metadata = new ClientMetadata({ nomad, clock });
  const guard = new UpdateGuard({ stuckJobs: nomad.stuckJobs, clock });
  const ranks = new RankKeeper({
    guard,
    names: settings.rankedPolicies,
    policies: new NamedPolicies({ stored: storedRecordsInConsul(consul), wasm }),
    clusterPolicy,
    failingClients: new FailingClients({ nomad: { ...nomad.userJobs, ...nomad.steering }, clock }),
    metadata,
    consul,
    nomad,
    userJobs: nomad.userJobs,
    nodes: async () => {
      const views = await nodes();
      const outages = view.outages();
      return outages.some((outage) => outageHidesNodeStates(outage, outages)) ? undefined : views;
    },
    cache: view.cache,
    leads,
    term: () => election.term,
    stillLeads,
    onRound: consulHealth.health("nomad ranks").onResult,
    clock,
    metrics,
    logger,
  });
  const health = new HealthReader({ consul, nomad: nomad.steering, clock });
  const dependents = new DependentJobs({
    nomad: nomad.steering,
    clock,
    onSkipped: ({ namespace, jobId }, { message }) =>
      logger.warn({ namespace, job: jobId, reason: message }, "cannot read a job, so moves ignore its templates"),
  });
  const marker = new Marker({ consul, nomad: nomad.steering, pause, clock, logger });
  election.onChange(() => (election.isLeading ? marker.takeOver() : marker.resign()));
  lock.addReport(() => ({ mayMark: marker.mayMark }));
  const selection = () => ({ ...settings.selection, targetServices: ranks.targetServices() });
  lock.addReport(() => ({ selection: selection() }));
  const planner = new MovePlanner({
    selection,
    nomad: nomad.steering,
    health,
    dependents,
    marker,
    pause,
    ranks: () => ranks.current(),
    scopeOf: (policy) => ranks.scopeOf(policy),
    userJobs: nomad.userJobs,
    readClients: (datacenter, signal) => metadata.read(datacenter, signal),
    valuesOf: (id) => metadata.valuesOf(id),
    targetOf: (policy) => ranks.targetOf(policy),
    areWritesBehind: () => ranks.areWritesBehind(),
    delays: settings.followDelays,
    clock,
    logger,
  });
  const rounds = new RoundLoop({
    metrics,
    guard,
    mode: settings.eligibility,
    planner,
    consul,
    nomad: nomad.steering,
    health,
    marker,
    pause,
    clock,
    logger,
    onRound: consulHealth.health("nomad eligibility").onResult,
    leads,
    stillLeads,
    conditions: async () => {
      const views = await nodes();
      // Without the answer, a node that has no sidecar only does not count as alive.
      const needsLiveness = views.some(({ trust }) => trust === "no-sidecar");
      const failed = needsLiveness ? await consul.failedNodes().catch(() => undefined) : undefined;
      const nowMs = clock.nowMs();
      const links = view.cache.links(views, nowMs);
      return classifyNodes(
        views,
        healthForWorkOf({ nodes: views, silent: view.outages(), nowMs, links }),
        failed?.value,
        portAccessOf(views, nowMs),
      );
    },
  });
  const lostSidecars = new LostSidecars({
    stopped: new StoppedSidecars({ consul, nomad, clock }),
    holdsOn: (clients, signal) => guard.check(clients, signal),
    nodes,
    nomad,
    leads,
    clock,
    logger,
  });
  const loops: Loops = {
    "lost sidecars": every(
      clock,
      LOST_SIDECARS_INTERVAL_MS,
      (signal) => lostSidecars.round(signal),
      consulHealth.health("nomad lost sidecars"),
    ),
    eligibility: (signal) => rounds.run(signal),
    ranks: (signal) => ranks.run(signal),
    ...noticeLoops(core, placement, { ranks, planner, rounds, guard, health, leads }),
  };
  const facts = async () => clusterFactsOf(await nodes(), await placement.stored.eligibility());
  const jobReader = new SharedJobReader({ ...nomad, health, dependents, facts, clock });
  return {
    loops: settings.placer ? loops : {},
    calls: [{ routes: pageRoutes(core, placement, availability) }],
    rankStatus: () => ranks.status(),
    removePolicy: (name, signal) =>
      removePolicy(
        { consul, stored: placement.stored, userJobs: nomad.userJobs, names: settings.rankedPolicies },
        name,
        signal,
      ),
    rankedJob: async (name, signal) => {
      const job = await jobReader.read(name, signal);
      return job && { name: RANKED_JOB_DOCUMENT, value: Buffer.from(JSON.stringify(job)) };
    },
  };
}

function pageRoutes(
  { agents, settings, runtime, view }: Core,
  { stored, clusterPolicy, nodes }: Placement,
  availability: ReadAvailability,
) {
  const { consul, nomad } = agents;
  return {
    ...rankingRoutes({
      stored,
      availability,
      services: (names, options) => lookUpInstances({ consul, userJobs: nomad.userJobs }, names, options),
      clientRanks: (policy, signal) => readClientRanks(nomad.steering, policy, { signal }),
      clusterEvaluator: clusterPolicy?.evaluator,
    }),
    ...nomadRoute(stored),
    ...placementRoute({
      stored,
      nodes,
      nomad: { ...nomad.steering, ...nomad.userJobs },
      // A sidecar's token may read every job, but the visitors of its page may not.
      scope: settings.isViewer && settings.nomadEnv["NOMAD_ADDR"] ? "all" : "following",
      cache: view.cache,
      clock: runtime.clock,
    }),
  };
}
