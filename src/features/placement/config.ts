/** Checks the settings of placement, and reads the files that they name. */
import { readdirSync } from "node:fs";
import type { Runtime } from "../../runtime/runtime.js";
import { SettingsError } from "../../runtime/settings.js";
import { type ClusterPolicy, readClusterPolicy } from "./choose/cluster-policy.js";
import { wasmObserver } from "./choose/policy-telemetry.js";
import { wasLastClusterPolicy } from "./earlier-releases.js";
import { createPlacementMetrics, type PlacementMetrics } from "./metrics.js";
import type { PlacementSettings } from "./settings.js";

export interface PlacementConfig {
  settings: PlacementSettings;
  /** The metrics are created here, because a WebAssembly policy reports to them from the moment it is opened. */
  metrics: PlacementMetrics;
  clusterPolicy: ClusterPolicy | undefined;
}

/** Writes nothing to disk. Throws SettingsError. */
export function loadPlacementConfig(
  { placement: settings, stateDir }: { placement: PlacementSettings; stateDir: string },
  runtime: Runtime,
): PlacementConfig {
  if (settings.jobTemplates !== "") checkDirectory("--job-templates", settings.jobTemplates);
  const metrics = createPlacementMetrics(runtime.metrics.registry);
  const clusterPolicy = readClusterPolicy(settings.clusterPolicy, wasmObserver(metrics), (hash) =>
    wasLastClusterPolicy(stateDir, hash),
  );
  return { settings, metrics, clusterPolicy };
}

function checkDirectory(flag: string, path: string): void {
  try {
    readdirSync(path);
  } catch (cause) {
    const { code = "unknown error" } = cause as NodeJS.ErrnoException;
    throw new SettingsError(flag, `${path}: is not a folder that can be read (${code})`, { cause });
  }
}
