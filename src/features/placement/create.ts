import { existsSync } from "node:fs";
import { dirname, join } from "node:path";
import { omitUndefined } from "../../beacon/omit-undefined.js";
import type { Core, Feature } from "../../feature.js";
import { every } from "../../runtime/loops.js";
import { removeAsLeader } from "../../sidecar/watch/dead-records.js";
import { SettingsError } from "../../runtime/settings.js";
import { policyApi, workloadApi } from "./api/calls.js";
import { peerCall } from "./api/peer-call.js";
import { createPolicies } from "./choose/create.js";
import type { PlacementInputs } from "./inputs.js";
import { PlacementOutcomes } from "./move/placement-outcomes.js";
import { NodeSelection } from "./choose/node-selection.js";
import { ReservationStore } from "./choose/reservations.js";
import { JobLocks } from "./job/job-locks.js";
import { withLargePolicies } from "./job/large-policies.js";
import { loadTemplates } from "./job/job-template.js";
import { PlacementLeader } from "./move/placement-leader.js";
import { LeaderLock } from "./move/leader-lock.js";
import { JobPlacement } from "./job-placement.js";
import { Placer } from "./placer.js";
import { PolicyWatch } from "./move/policy-watch.js";
import { Recheck } from "./choose/recheck.js";
import { DRIVERS } from "./job/reference.js";
import { PLACER_CAPABILITY, WorkloadCalls } from "./workload-calls.js";
import type { Parts } from "./parts.js";
import type { NomadJobs } from "../../agents/nomad/api.js";
import { verdictOf } from "../../beacon/diagnosis/verdict.js";
import { EligibilityKeeper } from "./eligibility/eligibility-keeper.js";
import { conditionsOf } from "./eligibility/host-conditions.js";

const HOUR_MS = 3_600_000;

/** Throws SettingsError. Without --enable-placement, only logs can be read. */
export function createPlacement(core: Core, inputs: PlacementInputs): Feature {
  const { agents, watch, view, tls } = core;
  const { settings } = inputs;
  const policies = createPolicies(core, inputs);
  const answers = tls && peerCall({ tls: () => tls.client, clock: core.runtime.clock });
  const { consul, self, clock, logger } = policies.parts;
  const { consulHealth: sources, leftOut } = agents;
  // Nomad places only on this cluster's nodes.
  const nodes = async () => (await view.list()).filter(({ trust }) => trust !== "federated");
  const outcomes = new PlacementOutcomes(
    (node) => watch.registry.byNode(node)?.verified.key.hex,
    () => self.key,
    clock,
  );
  const reservations = new ReservationStore({ consul, self, clock, health: sources.health("consul reservations") });
  const nomad: NomadJobs = {
    ...agents.nomad,
    stop: async (job, options) => {
      await agents.nomad.stop(job, options);
      await reservations.release(job, options?.signal);
    },
  };
  const given = {
    ...policies.parts,
    settings,
    nodes,
    outcomes,
    reservations,
    leftOut,
    nomad: withLargePolicies(nomad, consul),
  };
  const shared = { ...given, selection: new NodeSelection(given), locks: new JobLocks(given) };
  const parts = { ...shared, placement: new JobPlacement(shared, new Recheck(given, answers)) };
  const placer = settings.placer ? new Placer(parts, templatesOf(parts)) : undefined;
  const lock = new LeaderLock(parts);
  const leader =
    placer &&
    new PlacementLeader({
      ...parts,
      policies: new PolicyWatch(parts),
      lock,
      health: sources.health("placement"),
    });
  const eligibility =
    leader &&
    new EligibilityKeeper({
      mode: settings.eligibility,
      consul,
      nomad: agents.nomad.eligibility,
      clock,
      logger,
      onRound: sources.health("nomad eligibility").onResult,
      leads: () => (leader.isLeading ? self.nodeRef?.datacenter : undefined),
      stillLeads: (signal) => lock.stillHeld(signal),
      conditions: async () => {
        const views = await nodes();
        const nowMs = clock.nowMs();
        const links = view.cache.links(views, nowMs);
        return conditionsOf(views, verdictOf({ nodes: views, silent: view.silent(), nowMs, links }));
      },
    });
  if (!settings.placer && settings.eligibility !== "off")
    logger.warn({}, "--nomad-eligibility has no effect on this sidecar, because it lacks --enable-placement");
  // Stop, Logs and Workloads need no policy, so they keep working if a large policy is lost from KV.
  const workloads = new WorkloadCalls({ ...parts, nomad }, placer);
  return {
    loops:
      leader === undefined
        ? {}
        : {
            placement: (signal) => leader.run(signal),
            eligibility: (signal) => eligibility?.run(signal),
            "dead records": every(clock, HOUR_MS, (signal) =>
              removeAsLeader({ consul, clock, self, leader, logger }, signal),
            ),
          },
    calls: [workloadApi(workloads), policyApi(policies.service, policies.queries)],
    publishes: {
      capabilities: settings.placer ? [PLACER_CAPABILITY] : [],
      stateFields: () => omitUndefined({ policy: policies.context, workOutcomes: outcomes.list() }),
    },
    readsWholeCluster: settings.placer,
    close: policies.close,
  };
}

/** Also checks the other settings of jobs. */
function templatesOf({ settings, logger }: Pick<Parts, "settings" | "logger">) {
  const { jobTemplates, jobDrivers, stopOnClientAfterMs, nomadDownAfterMs } = settings;
  // Nomad's clients send a heartbeat at least every 20 s (twice min_heartbeat_ttl), and count from one to the next
  // (seen on 1.10.5).
  if (stopOnClientAfterMs <= nomadDownAfterMs)
    throw new SettingsError(
      "--stop-on-client-after",
      `${stopOnClientAfterMs}ms must be longer than --nomad-down-after (${nomadDownAfterMs}ms). ` +
        "Otherwise Nomad would stop healthy workloads between two heartbeats",
    );
  const unknown = jobDrivers.find((name) => !DRIVERS.some((driver) => driver === name));
  if (unknown !== undefined)
    throw new SettingsError("--job-drivers", `${JSON.stringify(unknown)} is not one of ${DRIVERS.join(", ")}`);
  return loadTemplates(packagedTemplates(import.meta.dirname), jobTemplates === "" ? undefined : jobTemplates, (file) =>
    logger.warn({ file }, "a file of --job-templates is not used: its name must be DRIVER.json"),
  );
}

/** Searches upwards from this file, because dist/ and the build/ of the tests have different depths. */
function packagedTemplates(from: string): string {
  for (let folder = from; ; folder = dirname(folder)) {
    const candidate = join(folder, "nomad", "templates");
    if (existsSync(join(candidate, "docker.json"))) return candidate;
    if (dirname(folder) === folder)
      throw new SettingsError("--job-templates", "the directory nomad/templates is missing in the installed package");
  }
}
