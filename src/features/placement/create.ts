/** Builds what steering and pinned workloads share: policies, signed decisions and the election of the leader. */
import { omitUndefined } from "../../base/omit-undefined.js";
import type { Core, Feature } from "../../feature.js";
import { every, type Loops } from "../../runtime/loops.js";
import { hasControllerNode } from "../../sidecar/self/controller-sessions.js";
import { policyApi } from "./api/calls.js";
import { createPolicyComponents } from "./create-policies.js";
import type { PlacementConfig } from "./config.js";
import { Election } from "./leader/election.js";
import { LeaderLock } from "./leader/leader-lock.js";
import { NOMAD_TEST_INTERVAL_MS, NomadAccess } from "./leader/nomad-access.js";
import { OwnPermissions } from "./leader/own-permissions.js";
import { PauseReader } from "./leader/pause.js";
import { PauseHistory } from "./leader/pause-history.js";
import { isPlacer, PLACER_CAPABILITY } from "./leader/placers.js";
import { probeWrites } from "./leader/write-probe.js";
import type { PolicyService } from "./api/policy-calls.js";

const PAUSE_READ_INTERVAL_MS = 2_000;

/** Steering lies above this layer, but reports through the leader's lock and the gRPC service Policies. */
export interface SteeringReports extends Pick<PolicyService, "rankedJob" | "removePolicy"> {
  rankStatus: () => readonly object[];
}

export type Placement = ReturnType<typeof createPlacement>;

/** Without --enable-placement, the feature runs no loop, but still stores and evaluates policies. */
export function createPlacement(core: Core, config: PlacementConfig, steering: SteeringReports) {
  const { agents, self, view } = core;
  const { clock, logger } = core.runtime;
  const { consul, consulHealth } = agents;
  const { settings, clusterPolicy, metrics } = config;
  const { decisions, stored, wasm, service, queries } = createPolicyComponents(core, config);
  // Nomad can place jobs only on this cluster's nodes.
  const nodes = async () => (await view.list()).filter(({ trust }) => trust !== "federated");
  const permissions = new OwnPermissions({
    consul,
    nomad: agents.nomad,
    self,
    clock,
    drivers: settings.jobDrivers,
    writesNodes: settings.eligibility === "on" || settings.rankedPolicies.length > 0,
    hasOtherPlacer: async () =>
      (await nodes()).some((node) => node.name !== self.nodeRef?.node && isPlacer(node)) ||
      (!core.settings.isController && (await hasControllerNode(consul).catch(() => false))),
  });
  const { isController } = core.settings;
  const host = () => consulHealth.agent?.nodeName ?? "";
  const nomadAccess = new NomadAccess({ nomad: agents.nomad, consul, self, host, isController, clock, logger });
  const lock = new LeaderLock({
    consul,
    clock,
    self,
    eligibility: settings.eligibility,
    ranks: () => steering.rankStatus(),
    mayLead: () => permissions.mayLead(),
    nomadAccess,
  });
  const election = new Election({ lock, clock, metrics, health: consulHealth.health("placement leader lock") });
  // The test has its own loop, so that a hanging Nomad does not delay the renewal of the lock.
  const testNomad = (signal: AbortSignal) => lock.isHeld && nomadAccess.testAsLeader(signal);
  const pause = new PauseReader({ consul, self, clock });
  const pauseHistory = new PauseHistory({ consul, clock });
  const allocationId = process.env["NOMAD_ALLOC_ID"];
  lock.addReport(() => ({ host: host(), allocationId, pausedUntilMs: pause.untilMs }));
  const confirmPause = async (signal: AbortSignal): Promise<void> => {
    if (!lock.isHeld) return pauseHistory.forget();
    await pause.refresh(signal);
    await lock.publish(signal);
    await pauseHistory.record(self.nodeRef?.datacenter ?? "", pause.untilMs, signal);
  };
  const loops: Loops = {
    "placer permissions": (signal) => permissions.run(signal),
    election: (signal) => election.run(signal),
    "nomad access": every(clock, NOMAD_TEST_INTERVAL_MS, testNomad, consulHealth.health("consul leader problem")),
    pause: every(clock, PAUSE_READ_INTERVAL_MS, confirmPause, consulHealth.health("consul pause")),
    "write probe": isController ? probeWrites({ consul, consulHealth, self, clock }) : undefined,
  };
  const feature: Feature = {
    loops: settings.placer ? loops : {},
    calls: [policyApi({ ...service, rankedJob: steering.rankedJob, removePolicy: steering.removePolicy }, queries)],
    publishes: {
      get capabilities() {
        return settings.placer && permissions.missing === undefined ? [PLACER_CAPABILITY] : [];
      },
      stateFields: () => omitUndefined({ policy: clusterPolicy?.context }),
    },
    readsWholeCluster: settings.placer,
    close: async () => clusterPolicy?.evaluator.close?.(),
  };
  return { feature, settings, clusterPolicy, nodes, decisions, stored, wasm, permissions, election, lock, pause };
}
