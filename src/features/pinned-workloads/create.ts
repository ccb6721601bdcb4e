/** Builds the feature that starts and moves pinned workloads. README.md describes how its parts work together. */
import type { Logger } from "pino";
import type { NomadJobs } from "../../agents/nomad/api.js";
import { nomadSettingsFrom } from "../../agents/nomad/settings.js";
import { omitUndefined } from "../../base/omit-undefined.js";
import type { Core, Feature } from "../../feature.js";
import { every, type Loops } from "../../runtime/loops.js";
import { SettingsError } from "../../runtime/settings/settings.js";
import { removeDeadRecordsIfLeader } from "../../sidecar/watch/records/dead-records.js";
import { workloadApi } from "./api/calls.js";
import { createPeerCheck } from "./api/peer-call.js";
import { NodeSelection } from "./choose/node-selection.js";
import { ChosenNodeCheck } from "./choose/recheck.js";
import { ReservationStore } from "./choose/reservations.js";
import type { Placement } from "../placement/create.js";
import { JobPlacement } from "./job-placement.js";
import { JobLocks } from "./job/job-locks.js";
import { listTemplateFiles, loadTemplates } from "./job/job-template.js";
import { packagedDirectory } from "../placement/packaged-files.js";
import { withLargePolicies } from "./job/large-policies.js";
import { DRIVERS } from "./job/reference.js";
import { StopClaims } from "./job/stop-claims.js";
import { DownWorkloads, watchDownWorkloads } from "./move/down-workloads.js";
import { PlacementLeader } from "./move/placement-leader.js";
import { PlacementOutcomes } from "./move/placement-outcomes.js";
import { targetSourceOf } from "../placement/targets/read-targets.js";
import { PolicyWatch } from "./move/policy-watch.js";
import { Placer } from "./placer.js";
import type { PlacementSettings } from "../placement/settings.js";
import { WorkloadCalls } from "./workload-calls.js";
import { createWorkloadMetrics } from "./metrics.js";

const DEAD_RECORD_CLEANUP_INTERVAL_MS = 3_600_000;

/**
 * Without --enable-placement, the feature runs no loop and refuses Spawn and Stop, but still serves logs and the status
 * of workloads. Throws SettingsError.
 */
export function createPinnedWorkloads(core: Core, shared: Placement): Feature & Pick<WorkloadCalls, "rooms"> {
  const { agents, self, watch, view, tls } = core;
  const { clock, logger, random } = core.runtime;
  const { consul, consulHealth, leftOut } = agents;
  const { settings, clusterPolicy, nodes, decisions, stored, wasm, permissions, election, lock, pause } = shared;
  const metrics = createWorkloadMetrics(core.runtime.metrics.registry, core.settings);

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

  let placer: Placer | undefined;
  if (settings.placer) {
    checkJobSettings(settings);
    const templates = loadJobTemplates(settings, logger);
    const namespace = nomadSettingsFrom(core.settings.nomadEnv).namespace ?? "default";
    placer = new Placer({ nomad, namespace, placement, locks, outcomes, templates, settings, clock, logger });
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
  const down = new DownWorkloads({ clock, metrics });
  const leader = new PlacementLeader({
    nomad,
    consul,
    election,
    lock,
    pause,
    placement,
    stopClaims,
    selection,
    policies: new PolicyWatch({
      targets: targetSourceOf({ consul, userJobs: agents.nomad.userJobs }),
      nodes,
      cache: view.cache,
      clusterPolicy,
      wasm,
      clock,
      logger,
    }),
    outcomes,
    leftOut,
    health: consulHealth.health("placement"),
    settings,
    clock,
    random,
    metrics,
    logger,
  });
  lock.addReport(() => ({ down: down.report?.oldest, stuck: leader.stuckCounts }));
  // These loops act only while the sidecar holds the leader lock.
  const loops: Loops = {
    placement: election.releaseAfter((signal) => leader.run(signal)),
    "down workloads": watchDownWorkloads({ down, workloads, lock, leader, nodes, clock, logger }),
    "dead records": every(clock, DEAD_RECORD_CLEANUP_INTERVAL_MS, (signal) =>
      removeDeadRecordsIfLeader({ consul, clock, self, leader: election, logger }, signal),
    ),
  };
  return {
    loops: settings.placer ? loops : {},
    calls: [workloadApi(workloads)],
    rooms: (call) => workloads.rooms(call),
    publishes: { stateFields: () => omitUndefined({ workOutcomes: outcomes.list(), downWorkloads: down.report }) },
  };
}

/** Throws SettingsError if the directory of --job-templates cannot be read. */
export function checkTemplateDirectory({ jobTemplates }: PlacementSettings): void {
  if (jobTemplates !== "") listTemplateFiles(jobTemplates);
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
    logger.warn({ file }, "ignoring a file in --job-templates: its name must be DRIVER.json"),
  );
}
