import { existsSync } from "node:fs";
import { dirname, join } from "node:path";
import { every, type Loops } from "../../runtime/loops.js";
import type { Agents } from "../../sidecar/self/agents.js";
import type { Watch } from "../../sidecar/watch/create.js";
import { removeAsLeader } from "../../sidecar/watch/dead-records.js";
import type { Policies } from "./choose/create.js";
import { SettingsError, type SidecarSettings } from "../../runtime/settings.js";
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
import { type PeerAnswers, Recheck } from "./choose/recheck.js";
import { DRIVERS } from "./job/reference.js";
import { PLACER_CAPABILITY, WorkloadCalls } from "./workload-calls.js";
import type { Parts } from "./parts.js";
import type { NomadJobs } from "../../agents/nomad/api.js";
import type { ClusterView } from "../../sidecar/view/cluster-view.js";
import { verdictOf } from "../../beacon/diagnosis/verdict.js";
import { EligibilityKeeper } from "./eligibility/eligibility-keeper.js";
import { conditionsOf } from "./eligibility/host-conditions.js";

interface PlacementDeps {
  settings: Pick<SidecarSettings, "placement">;
  agents: Agents;
  watch: Pick<Watch, "registry">;
  view: Pick<ClusterView, "list" | "silent">;
  policies: Policies;
  /** Asks peers over mTLS; undefined if this sidecar has no certificate. */
  answers: PeerAnswers | undefined;
}

export type Placement = ReturnType<typeof createPlacement>;

const HOUR_MS = 3_600_000;

/** Throws SettingsError. Without --enable-placement, only logs can be read. */
export function createPlacement({
  settings: { placement: settings },
  agents,
  watch,
  view,
  policies,
  answers,
}: PlacementDeps) {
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
        return conditionsOf(views, verdictOf({ nodes: views, silent: view.silent(), nowMs: clock.nowMs() }));
      },
    });
  if (!settings.placer && settings.eligibility !== "off")
    logger.warn({}, "--nomad-eligibility has no effect on this sidecar, because it lacks --enable-placement");
  return {
    // Stop, Logs and Workloads need no policy, and go on if a large one is lost.
    workloads: new WorkloadCalls({ ...parts, nomad }, placer),
    /** How the workloads went that this sidecar placed, by node, for its node record. */
    outcomes: () => outcomes.list(),
    capabilities: settings.placer ? [PLACER_CAPABILITY] : [],
    loops: {
      placement: (until) => leader?.run(until),
      eligibility: (until) => eligibility?.run(until),
      "dead records":
        leader && every(clock, HOUR_MS, (until) => removeAsLeader({ consul, clock, self, leader, logger }, until)),
    } satisfies Loops,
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
