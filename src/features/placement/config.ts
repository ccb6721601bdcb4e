/** Checks the settings of placement, and reads the files that they name. */
import { SELECTION_ENTRY_RULE, type SelectionEntries } from "../../agents/nomad/steering/selection.js";
import { POLICY_NAME_RULE } from "../../policy/stored-policy.js";
import type { Runtime } from "../../runtime/runtime.js";
import { SettingsError } from "../../runtime/settings/settings.js";
import { type ClusterPolicy, readClusterPolicy } from "./policies/cluster-policy.js";
import { wasLastClusterPolicy } from "./policies/last-policy-hash.js";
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
  checkRankedNames(settings.rankedPolicies);
  checkSelection(settings.selection);
  const metrics = createPlacementMetrics(runtime.metrics.registry);
  const clusterPolicy = readClusterPolicy(settings.clusterPolicy, metrics.wasmObserver, (hash) =>
    wasLastClusterPolicy(stateDir, hash),
  );
  return { settings, metrics, clusterPolicy };
}

/** Throws SettingsError for an entry of --nomad-policies that is neither a name nor a pattern. */
export function checkRankedNames(entries: readonly string[]): void {
  const notAName = entries.find((name) => name !== "*" && !POLICY_NAME_RULE.test(name.replace(/\*$/, "")));
  if (notAName !== undefined)
    throw new SettingsError(
      "--nomad-policies",
      `${JSON.stringify(notAName)} is not a policy name. Store a file with \`hypercore policy put FILE\`, and give its name, ` +
        "or a prefix followed by *",
    );
}

/** Throws SettingsError for an entry of --rebalance or --rebalance-except that has the wrong form. */
export function checkSelection({ include, except }: SelectionEntries): void {
  for (const [flag, entries] of Object.entries({ "--rebalance": include, "--rebalance-except": except })) {
    const invalid = entries.find((entry) => !SELECTION_ENTRY_RULE.test(entry));
    if (invalid !== undefined)
      throw new SettingsError(
        flag,
        `${JSON.stringify(invalid)} is not NAMESPACE or NAMESPACE/JOB. A namespace has only letters, digits and dashes, ` +
          "and * stands for any text, as in shop/web-*",
      );
  }
}
