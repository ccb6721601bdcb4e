/**
 * Changes and checks the settings of an install. They are kept as the sidecar's environment variables. A setting that
 * names a file is read on the workstation, and reaches the tasks through their Nomad variable.
 */
import { isUtf8 } from "node:buffer";
import { createSecureContext } from "node:tls";
import { consulSettingsFrom } from "../../../agents/consul/settings.js";
import { readPemFile, rethrowAsSettingsError } from "../../../base/node/pem.js";
import { readFileUpTo } from "../../../base/node/read-file.js";
import { CA_AND_PROXY_VARIABLES } from "../../../agents/settings.js";
import { checkBind } from "../../../api/guard/bind-address.js";
import { hostPortText } from "../../../base/text/figure-text.js";
import { nearestName } from "../../../base/text/nearest-name.js";
import { checkRankedNames, checkSelection } from "../../../features/placement/config.js";
import { shippedPolicies } from "../../../features/placement/packaged-files.js";
import { PLACEMENT_SETTINGS } from "../../../features/placement/settings.js";
import { readOperatorKeys } from "../../../runtime/settings/key-files.js";
import { SettingsError } from "../../../runtime/settings/settings.js";
import { appliesToController, resolveSettings, type SettingName, SETTINGS } from "../../../settings.js";
import { capabilityNameError } from "../../../sidecar/measure/capabilities.js";
import { parsePrice } from "../../../sidecar/measure/price.js";
import { parsePriceSchedule } from "../../../sidecar/measure/price-schedule.js";
import { parseTariff } from "../../../sidecar/measure/tariff.js";

export type Settings = Readonly<Record<string, string>>;
/** The keys are the names of the files in a task's directory /secrets. */
export type Files = ReadonlyMap<string, string>;

/** The names of the items that the old job file has too are the same as there. */
export const FILE_ITEMS: Settings = {
  CONSUL_CACERT: "consul_ca",
  CONSUL_CLIENT_CERT: "consul_cert",
  CONSUL_CLIENT_KEY: "consul_key",
  NOMAD_CACERT: "nomad_ca",
  NOMAD_CLIENT_CERT: "nomad_cert",
  NOMAD_CLIENT_KEY: "nomad_key",
  IBRL_NOTIFY_URL_FILE: "notify_url",
  IBRL_TLS_CERT_FILE: "tls_cert",
  IBRL_TLS_KEY_FILE: "tls_key",
  IBRL_TLS_CLIENT_CA_FILE: "tls_client_ca",
  IBRL_BEACON_CA_FILE: "beacon_ca",
  IBRL_BEACON_CERT_FILE: "beacon_cert",
  IBRL_BEACON_KEY_FILE: "beacon_key",
  IBRL_PROBE_KEY_FILE: "probe_secret",
  IBRL_ALLOW_LIST: "allow_list",
  IBRL_CLUSTER_POLICY: "cluster_policy",
};
/** Nomad stores at most 64 KiB in a variable. */
const MAX_FILE_BYTES = 48_000;
/** The install chooses these settings itself, or they would be wrong for all nodes but one. */
const FIXED_SETTINGS = new Set<SettingName>(["enable-placement", "node-name", "consul-datacenter", "nomad-namespace"]);
/** The plan and the controllers' permissions follow from these settings, so they must be the same on every client. */
const SELECTION_SETTINGS = new Set<SettingName>(["rebalance", "rebalance-except"]);
/** Nomad replaces such a text, as in `${attr.unique.network.ip-address}`, on each client. */
const INTERPOLATION = /\$\{[\w.-]+\}/g;
const DEFAULT_PROBE_PORT = 8_862;
const HEALTH_ADDRESS = "127.0.0.1:8002";

export const secretPath = (item: string) => `/secrets/${item}`;
export const specOf = (variable: string) => SETTINGS.find(({ env }) => env === variable);
export const isPlacementSetting = (variable: string) => PLACEMENT_SETTINGS.some(({ env }) => env === variable);
/** Returns the name by which the operator changes the setting. */
export const nameOf = (variable: string): string => specOf(variable)?.name ?? variable;

/** Returns the name of the setting with which the operator gives this file. */
export function settingOfFile(file: string): string {
  return nameOf(Object.keys(FILE_ITEMS).find((variable) => FILE_ITEMS[variable] === file) ?? file);
}

/** Returns the items of the files that the settings name. */
export function itemsOf(settings: Settings): string[] {
  return Object.entries(FILE_ITEMS).flatMap(([variable, item]) =>
    settings[variable] === secretPath(item) ? item : [],
  );
}

/** A controller gets only the settings that it reads, so that a new price does not restart it. */
export function splitSettings(settings: Settings): { sidecar: Settings; controller: Settings } {
  const only = (isWanted: (variable: string) => boolean) =>
    Object.fromEntries(Object.entries(settings).filter(([variable]) => isWanted(variable)));
  return {
    sidecar: only((variable) => !isPlacementSetting(variable)),
    controller: only((variable) => {
      const spec = specOf(variable);
      if (spec === undefined || spec.name === "private-reads") return true;
      return appliesToController(spec) && spec.group !== "Serving";
    }),
  };
}

/**
 * Applies values by setting name, and reads the files among them. An empty value restores the value in `defaults`, or
 * else the sidecar's own default.
 */
export function changeSettings(
  before: { settings: Settings; files: Files },
  changes: ReadonlyMap<string, string>,
  defaults: Settings,
) {
  const settings = { ...before.settings };
  const files = new Map(before.files);
  for (const [name, given] of changes) {
    const variable = variableOf(name);
    const value = given === "" ? (defaults[variable] ?? "") : given;
    const item = FILE_ITEMS[variable];
    if (value === "") delete settings[variable];
    else if (item === undefined || (item === "cluster_policy" && shippedPolicies().has(value)))
      settings[variable] = plainValue(variable, value);
    else {
      files.set(item, readSettingFile(nameOf(variable), item, value));
      settings[variable] = secretPath(item);
    }
  }
  return { settings, files };
}

/** Throws SettingsError unless the name is that of a setting's flag or variable, or of a proxy's variable. */
export function variableOf(name: string): string {
  if (CA_AND_PROXY_VARIABLES.some((variable) => variable === name)) return name;
  const spec = SETTINGS.find((one) => one.name === name || one.env === name);
  if (spec !== undefined) return spec.env;
  const meant = nearestName(
    name,
    SETTINGS.map((one) => one.name),
  );
  const advice = meant === undefined ? "docs/reference/settings.md lists them." : `Did you mean ${meant}?`;
  throw new SettingsError("--set", `${JSON.stringify(name)} is not a setting. ${advice}`);
}

function plainValue(variable: string, value: string): string {
  const spec = specOf(variable);
  const refuse = (problem: string) => new SettingsError(nameOf(variable), problem);
  if (spec?.name === "notify-url") throw refuse("is a secret. Write it to a file, and use --notify-url-file");
  if (variable === "CONSUL_HTTP_ADDR" && /^unix:/i.test(value))
    throw refuse("cannot be a socket, because the tasks do not see the host's sockets");
  const hasProxyPassword = /_proxy$/i.test(variable) && value.includes("@");
  if (spec?.secret === true || hasProxyPassword || /\/\/[^/]*@/.test(value))
    throw refuse("must not contain a token or password, because anyone who can read the job can see its settings");
  if (spec?.kind === "path") throw refuse("is a path on the host, which the job's tasks cannot access");
  if (spec !== undefined && FIXED_SETTINGS.has(spec.name))
    throw refuse("is managed by the install and cannot be changed");
  return spec?.name === "operator-key" ? [...readOperatorKeys([value])].join(",") : value;
}

function readSettingFile(name: string, item: string, path: string): string {
  if (item === "notify_url") {
    const url = resolve({ IBRL_NOTIFY_URL_FILE: path }).webhook?.url().href;
    if (url === undefined) throw new SettingsError(`--${name}`, `${path} is empty`);
    return url;
  }
  if (/_(ca|cert)$/.test(item)) return readPemFile(name, path, "certificate").toString();
  if (item.endsWith("_key")) return readPemFile(name, path, "private key").toString();
  const content = readFileUpTo(path, MAX_FILE_BYTES, name);
  if (isUtf8(content) && content.length > 0) return content.toString();
  throw new SettingsError(
    name,
    `${path} must be a non-empty text file, because it is sent to the clients in a Nomad variable`,
  );
}

/** Parses the settings as a sidecar does at its start. Throws SettingsError or BindError, which name the flag. */
export function parseSettings(settings: Settings, files: Files) {
  const missing = Object.entries(FILE_ITEMS).find(([, item]) => itemsOf(settings).includes(item) && !files.has(item));
  if (missing !== undefined)
    throw new SettingsError(
      nameOf(missing[0]),
      "the file for this setting is no longer stored in Nomad. Pass the file again",
    );
  const known = Object.entries(settings).flatMap(([variable, value]): [string, string][] => {
    if (variable.endsWith("_ADDR")) return [[variable, value.replace(INTERPOLATION, "127.0.0.1")]];
    return variable === "IBRL_NOTIFY_URL_FILE" ? [] : withoutVariables(variable, value).map((rest) => [variable, rest]);
  });
  const parsed = resolve(Object.fromEntries(known));
  parsePrice("--beacon-price", parsed.beaconPrice);
  parseTariff(parsed);
  if (parsed.beaconPriceSchedule !== "") parsePriceSchedule(parsed.beaconPriceSchedule);
  const problem = parsed.capabilities.map(capabilityNameError).find(Boolean);
  if (problem !== undefined) throw new SettingsError("--capability", problem);
  checkRankedNames(parsed.placement.rankedPolicies);
  checkSelection(parsed.placement.selection);
  for (const [server, bind] of [
    ["grpc", parsed.grpcBind],
    ["http", parsed.httpBind],
  ] as const)
    checkBind(
      server,
      bind,
      { insecureBind: parsed.insecureBind, mtls: parsed.tls?.[server] === true },
      { warn: () => {} },
    );
  consulSettingsFrom(parsed.consulEnv);
  for (const owner of ["consul", "nomad", "tls", "beacon"]) {
    const [cert, key] = [`${owner}_cert`, `${owner}_key`].map((item) => files.get(item));
    if (itemsOf(settings).includes(`${owner}_key`))
      rethrowAsSettingsError(`${owner}_key`, "does not match its certificate", () =>
        createSecureContext({ cert, key }),
      );
  }
  return parsed;
}

/** Returns what can be checked of a setting before Nomad fills in its variables, or nothing. Throws SettingsError. */
function withoutVariables(variable: string, value: string): string[] {
  const spec = specOf(variable);
  if (spec !== undefined && SELECTION_SETTINGS.has(spec.name) && value.includes("${"))
    throw new SettingsError(
      `--${spec.name}`,
      `${JSON.stringify(value)} has a variable that was not expanded. Write out the namespace and the job`,
    );
  const parts = spec?.kind === "list" ? value.split(",") : [value];
  const known = parts.filter((part) => part.search(INTERPOLATION) < 0);
  return known.length === 0 ? [] : [known.join(",")];
}

/** The values are passed as flags, so that an error has the name that the operator has typed. */
function resolve(settings: Settings) {
  const flags = Object.fromEntries(Object.entries(settings).map(([variable, value]) => [nameOf(variable), value]));
  return resolveSettings({ flags, env: {}, hostname: "", isRoot: false });
}

/** Nomad's health check has no client certificate, so an HTTP port with mTLS needs a second one without. */
export function withHealthPort(settings: Settings): Settings {
  const hasTls = "IBRL_TLS_CERT_FILE" in settings && settings["IBRL_TLS_PORTS"] !== "grpc";
  return hasTls ? { IBRL_HEALTH_BIND_ADDR: HEALTH_ADDRESS, ...settings } : settings;
}

/** Returns the change that moves a listener to another port of the same address. */
export function portChange(settings: Settings, listener: "grpc" | "http" | "probe", port: number): [string, string] {
  const variable = `IBRL_${listener.toUpperCase()}_BIND_ADDR`;
  const address = settings[variable] ?? hostPortText(listener === "probe" ? "0.0.0.0" : "127.0.0.1", port);
  return [variable, address.replace(/:\d+$/, `:${port}`)];
}

export interface Listeners {
  /** The ports that the job reserves, by name. */
  ports: Readonly<Record<string, number>>;
  /** True if the job also has a dynamic port, which the peers call (features/reach/). */
  hasDynamicPort: boolean;
  /** The address and the port's name for Nomad's health check. */
  check: { address: string; port: string };
}

export function listenersOf(
  settings: Settings,
  { grpcBind, httpBind, healthBind, probeBind, probeScans }: ParsedSettings,
): Listeners {
  const ports: Record<string, number> = {
    grpc: grpcBind.port,
    http: httpBind.port,
    ...(probeBind !== null && { probe: probeBind?.port ?? DEFAULT_PROBE_PORT }),
    ...(healthBind !== undefined && { health: healthBind.port }),
  };
  if (new Set(Object.values(ports)).size < Object.keys(ports).length || Object.values(ports).includes(0))
    throw new SettingsError("ports", `must all be different and not 0, but are ${Object.values(ports).join(", ")}`);
  const { host } = healthBind ?? httpBind;
  const interpolated =
    healthBind === undefined ? settings["IBRL_HTTP_BIND_ADDR"]?.match(INTERPOLATION)?.[0] : undefined;
  const address = interpolated ?? (["0.0.0.0", "::", ""].includes(host) ? "127.0.0.1" : host);
  const hasDynamicPort = probeScans && probeBind !== null;
  return { ports, hasDynamicPort, check: { address, port: healthBind === undefined ? "http" : "health" } };
}

export type ParsedSettings = ReturnType<typeof parseSettings>;
