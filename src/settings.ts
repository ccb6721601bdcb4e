/**
 * Joins the settings of the core and of all features. The flags of `hypercore sidecar` and docs/reference/settings.md
 * are generated from this table.
 */
import { nearestName } from "./beacon/text/nearest-name.js";
import { BANDWIDTH_SETTINGS, bandwidthSettings } from "./features/bandwidth/settings.js";
import { FEDERATION_SETTINGS, federationSettings } from "./features/federation/settings.js";
import { INCIDENT_SETTINGS, readWebhook } from "./features/incidents/settings.js";
import { PLACEMENT_SETTINGS, placementSettings } from "./features/placement/settings.js";
import { RUN_RECORD_SETTINGS, runRecordSettings } from "./features/run-records/settings.js";
import { TRAFFIC_SETTINGS, trafficSettings } from "./features/traffic/settings.js";
import { readSettingValues } from "./runtime/settings/setting-table.js";
import type { SettingSources } from "./runtime/settings/setting-values.js";
import { CORE_SETTINGS, coreSettings } from "./runtime/settings/settings.js";

export const SETTINGS = [
  ...CORE_SETTINGS,
  ...INCIDENT_SETTINGS,
  ...PLACEMENT_SETTINGS,
  ...RUN_RECORD_SETTINGS,
  ...TRAFFIC_SETTINGS,
  ...BANDWIDTH_SETTINGS,
  ...FEDERATION_SETTINGS,
] as const;

export type SettingName = (typeof SETTINGS)[number]["name"];
export type SidecarSettings = ReturnType<typeof resolveSettings>;

/** Throws SettingsError for the first setting that is wrong. */
export function resolveSettings(sources: SettingSources) {
  const values = readSettingValues<SettingName>(SETTINGS, sources);
  return {
    ...coreSettings(values, sources),
    incidents: values.isOn("incidents"),
    webhook: readWebhook(values, sources.env),
    placement: placementSettings(values),
    ...runRecordSettings(values),
    ...trafficSettings(values),
    ...bandwidthSettings(values),
    ...federationSettings(values),
  };
}

/** Returns the unknown IBRL_* variables that resemble a known one, each with the variable that was probably meant. */
export function mistypedVariables(env: SettingSources["env"]): { variable: string; meant: string }[] {
  const ours = (names: readonly string[]) =>
    names.filter((name) => name.startsWith("IBRL_")).map((name) => name.slice("IBRL_".length));
  const known = ours(SETTINGS.map((spec) => spec.env));
  return ours(Object.keys(env))
    .filter((name) => !known.includes(name))
    .flatMap((name) => {
      const meant = nearestName(name, known);
      return meant === undefined ? [] : [{ variable: `IBRL_${name}`, meant: `IBRL_${meant}` }];
    });
}
