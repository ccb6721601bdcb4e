/** Starts the sidecar, the controller or the web UI. Each one runs the core (core.ts) with some optional features. */
import { type Logger, pino } from "pino";
import { pageServer } from "./api/server/create.js";
import { createCore } from "./core.js";
import type { Core, Feature } from "./feature.js";
import { createBandwidth } from "./features/bandwidth/create.js";
import { withEarlierDefaults } from "./features/stored-defaults.js";
import { createFederation, loadFederationConfig } from "./features/federation/create.js";
import { createIncidents } from "./features/incidents/create.js";
import { checkTemplateDirectory, createPinnedWorkloads } from "./features/pinned-workloads/create.js";
import { createPlacement } from "./features/placement/create.js";
import { loadPlacementConfig, type PlacementConfig } from "./features/placement/config.js";
import { createControllerMembership, joinAsViewer } from "./features/placement/leader/controller.js";
import { createPruning } from "./features/pruning.js";
import { createReach } from "./features/reach/create.js";
import { createRunRecords } from "./features/run-records/create.js";
import { createSteering, type Steering } from "./features/steering/create.js";
import { createHandshakes } from "./features/steering/hosts/create.js";
import { createTraffic } from "./features/traffic/create.js";
import { createWatchdog } from "./features/watchdog/create.js";
import { createZoneHistory } from "./features/zone-history/create.js";
import { createRuntime } from "./runtime/runtime.js";
import { mistypedVariables, type SidecarSettings } from "./settings.js";
import { readInterfaces } from "./sidecar/measure/interfaces.js";
import type { FormerKeySource } from "./sidecar/publish/own-key/key-recovery.js";

/**
 * Runs the sidecar until the signal aborts, then leaves the cluster and resolves. Rejects with SettingsError,
 * StateError or BindError before anything is published. If a loop fails, it leaves the cluster and rejects with
 * LoopError.
 */
export async function runSidecar(
  settings: SidecarSettings,
  logger: Logger,
  signal: AbortSignal,
  version?: string,
  formerKey?: FormerKeySource,
): Promise<void> {
  for (const fields of mistypedVariables(process.env)) logger.warn(fields, "an unknown variable has no effect");
  const runtime = createRuntime(logger, async () => (await readInterfaces()).value, version);
  // The features check their settings first, because the core writes to the state directory.
  checkTemplateDirectory(settings.placement);
  const placementConfig = loadPlacementConfig(settings, runtime);
  const federationConfig = loadFederationConfig(settings);

  const core = await createCore(settings, runtime, signal, formerKey);
  const effectiveSettings = withEarlierDefaults(settings, logger);
  const traffic = createTraffic(core, effectiveSettings);
  const placement = createPlacementFeatures(core, placementConfig);
  const incidents = createIncidents(core, settings);
  await core.run([
    incidents,
    createZoneHistory(core, incidents),
    createPruning(core, incidents.isWriter),
    ...placement,
    createWatchdog(core),
    createHandshakes(core),
    createReach(core),
    createRunRecords(core, settings, traffic.totals),
    traffic,
    createBandwidth(core, effectiveSettings, traffic.totals),
    createFederation(core, federationConfig),
  ]);
}

/** Runs only the features of placement, without being a node. It ends and rejects as `runSidecar` does. */
export async function runController(
  settings: SidecarSettings,
  logger: Logger,
  signal: AbortSignal,
  version?: string,
): Promise<void> {
  for (const fields of mistypedVariables(process.env)) logger.warn(fields, "an unknown variable has no effect");
  const runtime = createRuntime(logger, async () => (await readInterfaces()).value, version);
  checkTemplateDirectory(settings.placement);
  const placementConfig = loadPlacementConfig(settings, runtime);
  const core = await createCore(settings, runtime, signal);
  await core.run([createControllerMembership(core), ...createPlacementFeatures(core, placementConfig)]);
}

/**
 * Serves the web UI until the signal aborts. The features contribute only their routes, and run none of their loops, so
 * nothing is written to Consul or Nomad. Rejects as `runSidecar` does, or with ConsulError.
 */
export async function runViewer(
  settings: SidecarSettings,
  onOpen: (url: string) => void,
  signal: AbortSignal,
): Promise<void> {
  // The page reports outages itself, and the core's log messages are written for the operator of a sidecar.
  const runtime = createRuntime(pino({ enabled: false }), async () => (await readInterfaces()).value);
  const core = await createCore(settings, runtime, signal);
  const incidents = createIncidents(core, settings);
  const features = [
    incidents,
    createZoneHistory(core, incidents),
    ...createPlacementFeatures(core, loadPlacementConfig(settings, runtime)),
    createTraffic(core, settings),
  ];
  const routes: Feature = { loops: {}, calls: features.flatMap(({ calls }) => calls ?? []), readsWholeCluster: true };
  await core.run([await joinAsViewer(core, signal), routes], pageServer(onOpen));
}

export function createPlacementFeatures(core: Core, config: PlacementConfig): Feature[] {
  const placement = createPlacement(core, config, {
    rankStatus: () => steering.rankStatus(),
    rankedJob: (...query) => steering.rankedJob(...query),
    removePolicy: (...request) => steering.removePolicy(...request),
  });
  const pinnedWorkloads = createPinnedWorkloads(core, placement);
  const steering: Steering = createSteering(core, placement, (signal) => pinnedWorkloads.rooms({ signal }));
  return [placement.feature, pinnedWorkloads, steering];
}
