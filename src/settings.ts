/**
 * Joins the settings of the core and of all features. The flags of `hypercore sidecar` and docs/reference/settings.md
 * are generated from this table.
 */
import { nearestName } from "./base/text/nearest-name.js";
import { BANDWIDTH_SETTINGS, bandwidthSettings } from "./features/bandwidth/settings.js";
import { FEDERATION_SETTINGS, federationSettings } from "./features/federation/settings.js";
import { INCIDENT_SETTINGS, incidentSettings } from "./features/incidents/settings.js";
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
    ...incidentSettings(values, sources.env),
    placement: placementSettings(values),
    ...runRecordSettings(values),
    ...trafficSettings(values),
    ...bandwidthSettings(values),
    ...federationSettings(values),
  };
}

const CONTROLLER_GROUPS = new Set(["Trust", "Consul", "Nomad", "Policy", "Placement", "Logging", "Timing"]);
const CONTROLLER_NAMES = new Set<SettingName>([
  "state-dir",
  "grpc-bind-addr",
  "http-bind-addr",
  "http-host-name",
  "insecure-bind",
  "private-reads",
  "probe-scans",
]);

/** Returns false for a setting that concerns only a node, such as a price or the probe port. */
export function appliesToController({ name, group }: (typeof SETTINGS)[number]): boolean {
  if (name === "enable-placement" || name === "nomad-metadata" || name === "allow-name-reuse") return false;
  return CONTROLLER_GROUPS.has(group) || CONTROLLER_NAMES.has(name);
}

/**
 * A controller can be given all settings of a sidecar. It does not even check those of a node, because they can name
 * files that its host lacks. Throws SettingsError.
 */
export function resolveControllerSettings({ flags, env, file, ...host }: SettingSources): SidecarSettings {
  const ignored = new Set(
    SETTINGS.filter((spec) => !appliesToController(spec)).flatMap(({ name, env }) => [name, env]),
  );
  const kept = <T>(values: Readonly<Record<string, T>>) =>
    Object.fromEntries(Object.entries(values).filter(([key]) => !ignored.has(key)));
  const settings = resolveSettings({
    ...host,
    flags: kept(flags),
    env: kept(env),
    ...(file && { file: { path: file.path, content: kept(file.content) } }),
  });
  // The defaults of the directory and the ports must not be those of a sidecar on the same host.
  const { defaults, stateDir } = settings;
  const anyPort = { host: "127.0.0.1", port: 0 };
  return {
    ...settings,
    ...(defaults.has("state-dir") && { stateDir: `${stateDir}-controller` }),
    ...(defaults.has("grpc-bind-addr") && { grpcBind: anyPort }),
    ...(defaults.has("http-bind-addr") && { httpBind: anyPort }),
    isController: true,
    probeBind: null,
    placement: { ...settings.placement, placer: true },
  };
}

/** `hypercore ui` ignores the IBRL_* variables, which could switch on a sidecar's work. Throws SettingsError. */
export function resolveViewerSettings({ env, ...sources }: SettingSources): SidecarSettings {
  const agentVariables = Object.fromEntries(Object.entries(env).filter(([name]) => !name.startsWith("IBRL_")));
  return {
    ...resolveSettings({ ...sources, env: agentVariables }),
    isController: true,
    isViewer: true,
    probeBind: null,
    probeScans: false,
    incidents: false,
    countTraffic: false,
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
