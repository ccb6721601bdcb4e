/** Builds the placement feature from its parts. README.md describes how they work together. */
import type { Logger } from "pino";
import type { NomadJobs } from "../../agents/nomad/api.js";
import { nomadSettingsFrom } from "../../agents/nomad/settings.js";
import { healthForWorkOf } from "../../beacon/diagnosis/verdict.js";
import { omitUndefined } from "../../beacon/omit-undefined.js";
import type { Core, Feature } from "../../feature.js";
import { every, type Loops } from "../../runtime/loops.js";
import { SettingsError } from "../../runtime/settings/settings.js";
import { removeDeadRecordsIfLeader } from "../../sidecar/watch/records/dead-records.js";
import { policyApi, workloadApi } from "./api/calls.js";
import { createPeerCheck } from "./api/peer-call.js";
import { createPolicyComponents } from "../placement/policies/create.js";
import { NodeSelection } from "./choose/node-selection.js";
import { ChosenNodeCheck } from "./choose/recheck.js";
import { ReservationStore } from "./choose/reservations.js";
import { EligibilityKeeper } from "../steering/eligibility/eligibility-keeper.js";
import { RankFollower } from "../steering/follow/rank-follower.js";
import { classifyNodes } from "../steering/eligibility/node-conditions.js";
import { createRankKeeper } from "../steering/ranks/create.js";
import type { PlacementConfig } from "../placement/config.js";
import { JobPlacement } from "./job-placement.js";
import { JobLocks } from "./job/job-locks.js";
import { loadTemplates } from "./job/job-template.js";
import { packagedDirectory } from "../placement/packaged-files.js";
import { withLargePolicies } from "./job/large-policies.js";
import { DRIVERS } from "./job/reference.js";
import { StopClaims } from "./job/stop-claims.js";
import { DownWorkloads, watchDownWorkloads } from "./move/down-workloads.js";
import { LeaderLock } from "../placement/leader/leader-lock.js";
import { OwnPermissions } from "../placement/leader/own-permissions.js";
import { PlacementLeader, type PlacementLeaderDeps } from "./move/placement-leader.js";
import { PlacementOutcomes } from "./move/placement-outcomes.js";
import { PolicyWatch, type PolicyWatchDeps } from "./move/policy-watch.js";
import { Placer } from "./placer.js";
import type { PlacementSettings } from "../placement/settings.js";
import { isPlacer, PLACER_CAPABILITY, WorkloadCalls } from "./workload-calls.js";

const DEAD_RECORD_CLEANUP_INTERVAL_MS = 3_600_000;

/**
 * Builds the placement feature. Without --enable-placement it runs no loop and refuses Spawn and Stop, but still serves
 * logs, workload status and policies. Throws SettingsError.
 */
export function createPlacement(core: Core, inputs: PlacementConfig): Feature {
  const { agents, self, watch, view, tls } = core;
  const { clock, logger } = core.runtime;
  const { consul, consulHealth, leftOut } = agents;
  const { settings, clusterPolicy } = inputs;
  const { decisions, stored, wasm, service, queries } = createPolicyComponents(core, inputs);

  // Nomad can place jobs only on this cluster's nodes.
  const nodes = async () => (await view.list()).filter(({ trust }) => trust !== "federated");
  const reservations = new ReservationStore({
    consul,
    self,
    clock,
    health: consulHealth.health("consul reservations"),
  });
  // Stop, Logs and Workloads use a Nomad client that does not load jobs' policies from KV, so that they keep working if
  // such a policy is lost.
  const nomadWithoutPolicies = withReservationReleaseOnStop(agents.nomad, reservations);
  const nomad = withLargePolicies(nomadWithoutPolicies, consul);

  const locks = new JobLocks({ consul, clock, self });
  const selection = new NodeSelection({ nodes, cache: core.view.cache, nomad, reservations, decisions, stored, clock });
  const checkPeer = tls && createPeerCheck({ tls: () => tls.client, clock });
  const stopClaims = new StopClaims({ consul, clock, self });
  const recheck = new ChosenNodeCheck({ consul, nomad, stopClaims, clock, settings, checkPeer });
  const placement = new JobPlacement({
    nomad,
    selection,
    recheck,
    decisions,
    reservations,
    stopClaims,
    locks,
    wasm,
    logger,
  });
  const outcomes = new PlacementOutcomes({
    keyOf: (node) => watch.registry.byNode(node)?.verified.key.hex,
    ownKey: () => self.key,
    clock,
  });

  const permissions = new OwnPermissions({
    consul,
    nomad: agents.nomad,
    self,
    clock,
    drivers: settings.jobDrivers,
    writesNodes: settings.eligibility === "on" || settings.rankedPolicies.length > 0,
    hasOtherPlacer: async () => (await nodes()).some((node) => node.name !== self.nodeRef?.node && isPlacer(node)),
  });

  let placer: Placer | undefined;
  if (settings.placer) {
    checkJobSettings(settings);
    const templates = loadJobTemplates(settings, logger);
    const namespace = nomadSettingsFrom(core.settings.nomadEnv).namespace ?? "default";
    placer = new Placer({ nomad, namespace, placement, locks, outcomes, templates, settings, clock, logger });
  } else {
    if (settings.eligibility !== "off")
      logger.warn({}, "--nomad-eligibility has no effect on this sidecar, because it lacks --enable-placement");
    if (settings.rankedPolicies.length > 0)
      logger.warn({}, "--nomad-policies has no effect on this sidecar, because it lacks --enable-placement");
  }

  const workloads = new WorkloadCalls({
    placer: placer && {
      spawn: (order, deadline) => permissions.checkFailover(placer.spawn(order, deadline), deadline.signal),
    },
    consul,
    nomad: nomadWithoutPolicies,
    self,
    locks,
    selection,
    nodes,
    clock,
    leftOut,
  });
  const down = new DownWorkloads({ clock, metrics: inputs.metrics });
  const shared = { nomad, nodes, selection, placement, stopClaims, outcomes, wasm, permissions, workloads, down };
  return {
    loops: settings.placer ? createLeaderLoops(core, inputs, shared) : {},
    calls: [workloadApi(workloads), policyApi(service, queries)],
    publishes: {
      get capabilities() {
        return settings.placer && permissions.missing === undefined ? [PLACER_CAPABILITY] : [];
      },
      stateFields: () =>
        omitUndefined({ policy: clusterPolicy?.context, workOutcomes: outcomes.list(), downWorkloads: down.report }),
    },
    readsWholeCluster: settings.placer,
    close: async () => clusterPolicy?.evaluator.close?.(),
  };
}

/** The placement leader shares these parts with Spawn, so that a failover chooses a node in the same way. */
type LeaderLoopDeps = Pick<PlacementLeaderDeps, "nomad" | "selection" | "placement" | "stopClaims" | "outcomes"> &
  Pick<PolicyWatchDeps, "nodes" | "wasm"> & {
    permissions: OwnPermissions;
    workloads: WorkloadCalls;
    down: DownWorkloads;
  };

/** Every sidecar with --enable-placement runs these loops, but they act only while it holds the leader lock. */
function createLeaderLoops(
  core: Core,
  inputs: PlacementConfig,
  { nomad, nodes, selection, placement, stopClaims, outcomes, wasm, permissions, workloads, down }: LeaderLoopDeps,
): Loops {
  const { agents, self, view, runtime } = core;
  const { settings, metrics, clusterPolicy } = inputs;
  const { clock, logger, random } = runtime;
  const { consul, consulHealth, leftOut } = agents;
  const lock: LeaderLock = new LeaderLock({
    consul,
    clock,
    self,
    eligibility: settings.eligibility,
    ranks: () => ranks.status(),
    mayLead: () => permissions.mayLead(),
  });
  const leader = new PlacementLeader({
    nomad,
    consul,
    lock,
    placement,
    stopClaims,
    selection,
    policies: new PolicyWatch({ consul, nodes, cache: view.cache, clusterPolicy, wasm, clock, logger }),
    outcomes,
    leftOut,
    health: consulHealth.health("placement"),
    settings,
    clock,
    random,
    metrics,
    logger,
  });
  const leads = () => (leader.isLeading ? self.nodeRef?.datacenter : undefined);
  const stillLeads = (signal: AbortSignal) => lock.stillHeld(signal);
  const ranks = createRankKeeper(core, inputs, { nodes, wasm, leads, stillLeads });
  const follower = new RankFollower({
    nomad: agents.nomad.eligibility,
    ranks: () => ranks.current(),
    followAfterMs: settings.followAfterMs,
    clock,
    logger,
  });
  const eligibility = new EligibilityKeeper({
    mode: settings.eligibility,
    follower: settings.rankedPolicies.length > 0 ? follower : undefined,
    consul,
    nomad: agents.nomad.eligibility,
    clock,
    logger,
    onRound: consulHealth.health("nomad eligibility").onResult,
    leads,
    stillLeads,
    conditions: async () => {
      const views = await nodes();
      const nowMs = clock.nowMs();
      const links = view.cache.links(views, nowMs);
      return classifyNodes(views, healthForWorkOf({ nodes: views, silent: view.outages(), nowMs, links }));
    },
  });
  return {
    "placer permissions": (signal) => permissions.run(signal),
    placement: (signal) => leader.run(signal),
    eligibility: (signal) => eligibility.run(signal),
    ranks: (signal) => ranks.run(signal),
    "down workloads": watchDownWorkloads({ down, workloads, lock, leader, nodes, clock, logger }),
    "dead records": every(clock, DEAD_RECORD_CLEANUP_INTERVAL_MS, (signal) =>
      removeDeadRecordsIfLeader({ consul, clock, self, leader, logger }, signal),
    ),
  };
}

/** Wraps the Nomad client so that stopping a job also releases the job's reservation. */
function withReservationReleaseOnStop(nomad: NomadJobs, reservations: ReservationStore): NomadJobs {
  return {
    ...nomad,
    stop: async (job, options) => {
      await nomad.stop(job, options);
      await reservations.release(job, options?.signal);
    },
  };
}

/** Throws SettingsError for an unknown driver, or for a stop timeout that would stop healthy workloads. */
function checkJobSettings({ jobDrivers, stopOnClientAfterMs, nomadDownAfterMs }: PlacementSettings): void {
  // A Nomad client sends a heartbeat at least every 20 s (twice min_heartbeat_ttl), and its stop timer runs from one
  // heartbeat to the next (observed on Nomad 1.10.5).
  if (stopOnClientAfterMs <= nomadDownAfterMs)
    throw new SettingsError(
      "--stop-on-client-after",
      `${stopOnClientAfterMs}ms must be longer than --nomad-down-after (${nomadDownAfterMs}ms). ` +
        "Otherwise Nomad would stop healthy workloads between two heartbeats",
    );
  const unknown = jobDrivers.find((name) => !DRIVERS.some((driver) => driver === name));
  if (unknown !== undefined)
    throw new SettingsError("--job-drivers", `${JSON.stringify(unknown)} is not one of ${DRIVERS.join(", ")}`);
}

function loadJobTemplates({ jobTemplates }: PlacementSettings, logger: Pick<Logger, "warn">) {
  const overrides = jobTemplates === "" ? undefined : jobTemplates;
  return loadTemplates(packagedDirectory("templates"), overrides, (file) =>
    logger.warn({ file }, "a file of --job-templates is not used: its name must be DRIVER.json"),
  );
}
