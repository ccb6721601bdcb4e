/**
 * Declares the settings of the sidecar's core. Each feature has its own table, and src/settings.ts joins them. Tokens
 * have no flag, because every user of the host can see a command line.
 */
import { isIP } from "node:net";
import { homedir } from "node:os";
import { join } from "node:path";
import { GENERAL_VARIABLES } from "../agents/settings.js";
import { TRUST_MODES, type TrustMode } from "../beacon/trust/trust-policy.js";
import { settingGroup, type SettingValues } from "./setting-table.js";
import {
  type RawSetting,
  type HostPort,
  hostPortOf,
  numberOf,
  advertiseAddressOf,
  type SettingSources,
  type SettingSpec,
  SettingsError,
  textOf,
} from "./setting-values.js";

export { type HostPort, type SettingSpec, SettingsError };
export type { RawSettings } from "./setting-values.js";

const node = settingGroup("Node");
const trust = settingGroup("Trust");
const serving = settingGroup("Serving");
const measuring = settingGroup("Measuring");
const beacon = settingGroup("Beacon");
const consul = settingGroup("Consul", "");
const nomad = settingGroup("Nomad", "");
const placement = settingGroup("Placement");
const logging = settingGroup("Logging");
const timing = settingGroup("Timing");

export const CORE_SETTINGS = [
  node(
    "state-dir",
    "path",
    "Directory for the node's key, start counter and pinned keys (mode 0700). Default: /var/lib/hypercore-ibrl for root, otherwise ~/.local/state/hypercore-ibrl.",
  ),
  node("node-name", "text", "Node name to use while there is no Consul agent. Default: the host name."),
  node(
    "advertise-addr",
    "text",
    "IP address at which other nodes reach this node. Default: the address of the Consul agent.",
  ),
  node(
    "capability",
    "list",
    "Capability to publish in addition to the detected ones: lower-case letters, digits, dots, dashes and underscores.",
    { env: "IBRL_CAPABILITIES" },
  ),
  trust(
    "trust-mode",
    "choice",
    "Which nodes to trust. first-use: those whose key is the pinned one. allow-list: only those on the operator's signed list. open: none, all are shown as unverified.",
    { default: "first-use", choices: TRUST_MODES },
  ),
  trust(
    "operator-key",
    "list",
    "Public key of an operator who signs allow-lists: 64 hex digits or a file. In first-use mode, nodes on the list are trusted by the key in the list.",
    { env: "IBRL_OPERATOR_KEYS", items: "keys" },
  ),
  trust(
    "allow-list",
    "path",
    "File with a signed allow-list from `hypercore trust allow`. An older list in Consul KV is then rejected, also at the first start.",
  ),
  serving("grpc-bind-addr", "text", "HOST:PORT of the gRPC server.", { default: "127.0.0.1:8000" }),
  serving("http-bind-addr", "text", "HOST:PORT of the HTTP server: /list, /metrics, /healthz, /readyz.", {
    default: "127.0.0.1:8001",
  }),
  serving(
    "http-host-name",
    "list",
    "Name under which browsers reach the HTTP server, such as that of a reverse proxy. IP addresses, localhost, the host name and its names in Consul's DNS always work.",
    { env: "IBRL_HTTP_HOST_NAMES" },
  ),
  measuring(
    "probe-bind-addr",
    "text",
    "IP address and port (UDP) to send and answer probes, such as 0.0.0.0:8862 for all addresses. off: no probes. Default: the address of the Consul agent, port 8862.",
  ),
  measuring("probe-interval", "duration", "Time between two probes to the same node.", {
    default: "1s",
    min: 50,
    max: 60_000,
  }),
  measuring(
    "probe-window",
    "duration",
    "Time window for latency, jitter and packet loss. A broken link shows after this time.",
    { default: "30s", min: 2_000, max: 600_000 },
  ),
  measuring(
    "probe-peers",
    "number",
    "How many other nodes to have links with. Four more are probed in turn, for reputation.",
    { default: "8", min: 1, max: 64 },
  ),
  measuring(
    "probe-scans",
    "choice",
    "on: test each link every two minutes with large packets, other source ports and TCP, and confirm loss with bursts of probes. off: neither send nor invite such scans.",
    { default: "on", choices: ["on", "off"] },
  ),
  measuring(
    "probe-source-ports",
    "text",
    "Range of UDP ports to send probes from, such as 40000-40199, for stateless firewalls. It needs 40 ports or more. Default: the kernel chooses.",
  ),
  measuring(
    "probe-key-file",
    "path",
    "File with a secret that all nodes share, to authenticate probes: raw bytes, or hex: and hex digits. Default: each pair of nodes agrees on its own key.",
  ),
  measuring(
    "probe-open-rate",
    "number",
    "How many unauthenticated probes from unknown hosts to answer per second, in total. 0: none.",
    { default: "0", min: 0, max: 1000 },
  ),
  serving("insecure-bind", "boolean", "Allow bind addresses other than loopback without TLS.", { default: "false" }),
  serving(
    "tls-cert-file",
    "path",
    "Certificate (PEM, with its chain) for mTLS on the gRPC and HTTP ports. Needs --tls-key-file and --tls-client-ca-file. If the files change, the sidecar reads them again within two seconds.",
  ),
  serving("tls-key-file", "path", "Private key (PEM) of the certificate."),
  serving(
    "tls-client-ca-file",
    "path",
    "CA certificates (PEM) that sign clients' certificates. Clients without a certificate are rejected.",
  ),
  serving("tls-ports", "choice", "Which ports use mTLS. The other one stays plain text.", {
    default: "both",
    choices: ["both", "grpc", "http"],
  }),
  serving(
    "tls-allow",
    "list",
    "Name in a client certificate (SPIFFE URI, DNS name or common name) that is allowed to make changes, such as spawn and stop. Default: none.",
    { items: "names" },
  ),
  beacon(
    "beacon-price",
    "text",
    "Price in US dollars per GB (10^9 bytes). If nobody sets it, people see no price, and programs get the default.",
    { default: "0.01" },
  ),
  beacon(
    "beacon-price-to",
    "text",
    "Prices for some destinations, such as same-zone=0,other-zone=0.01,other-datacenter=0.02,internet=0.09. For all others --beacon-price applies.",
  ),
  beacon(
    "beacon-price-schedule",
    "text",
    "Prices by time of day in UTC, such as 00:00-06:00=0.005,18:00-23:00=0.02. At other times --beacon-price applies.",
  ),
  beacon(
    "beacon-price-script",
    "path",
    "Program that prints the price. It runs every minute, without arguments, for at most 10 s. If it fails, its last price stays valid for an hour. Then the price is unknown.",
  ),
  beacon(
    "beacon-reputation",
    "number",
    "Reputation that the node declares for itself, 0 to 1. It is only shown, if it is less than 1, and never used.",
    { default: "1.0", min: 0, max: 1 },
  ),
  consul(
    "consul-http-addr",
    "text",
    "Address of the local Consul agent: HOST:PORT, URL or unix:///path. Default: 127.0.0.1:8500.",
  ),
  consul("consul-http-ssl", "text", "true: use HTTPS."),
  consul("consul-http-ssl-verify", "text", "false: do not check the agent's certificate."),
  consul("consul-ca-file", "path", "File with CA certificates.", { env: "CONSUL_CACERT" }),
  consul("consul-ca-path", "path", "Directory with CA certificates.", { env: "CONSUL_CAPATH" }),
  consul("consul-client-cert", "path", "File with the client certificate."),
  consul("consul-client-key", "path", "File with the client's private key."),
  consul("consul-tls-server-name", "text", "Expected name in the agent's certificate."),
  consul("consul-token", "text", "ACL token.", { env: "CONSUL_HTTP_TOKEN", secret: true }),
  consul("consul-token-file", "path", "File with the ACL token. Read again when it changes.", {
    env: "CONSUL_HTTP_TOKEN_FILE",
  }),
  consul("consul-http-auth", "text", "USER:PASSWORD for HTTP basic authentication.", { secret: true }),
  consul(
    "consul-datacenter",
    "text",
    "Datacenter to read, for commands with --consul. A sidecar is always in its agent's.",
  ),
  nomad("nomad-addr", "text", "Address of the local Nomad agent. Default: http://127.0.0.1:4646."),
  nomad("nomad-region", "text", "Nomad region."),
  nomad("nomad-namespace", "text", "Nomad namespace."),
  nomad("nomad-ca-file", "path", "File with CA certificates.", { env: "NOMAD_CACERT" }),
  nomad("nomad-ca-path", "path", "Directory with CA certificates.", { env: "NOMAD_CAPATH" }),
  nomad("nomad-client-cert", "path", "File with the client certificate."),
  nomad("nomad-client-key", "path", "File with the client's private key."),
  nomad("nomad-tls-server-name", "text", "Expected name in the agent's certificate."),
  nomad("nomad-skip-verify", "text", "true: do not check the agent's certificate."),
  nomad("nomad-token", "text", "ACL token.", { secret: true }),
  nomad("nomad-http-auth", "text", "USER:PASSWORD for HTTP basic authentication.", { secret: true }),
  placement(
    "nomad-metadata",
    "boolean",
    "Publish this node's values as metadata of its Nomad client, for constraints and affinities in any job. The Nomad token then needs node:write, which also allows draining nodes.",
    { default: "false" },
  ),
  logging("log-level", "choice", "Lowest level to log. debug logs every measurement.", {
    default: "info",
    choices: ["debug", "info", "warn", "error"],
  }),
  logging("log-format", "choice", "auto: text on a terminal, otherwise JSON.", {
    default: "auto",
    choices: ["auto", "json", "text"],
  }),
  timing("measure-interval", "duration", "How often to measure and to renew the health check in Consul.", {
    default: "5s",
    min: 200,
    max: 30_000,
  }),
  timing(
    "publish-interval-min",
    "duration",
    "Shortest time after which unchanged data is written to Consul again. It grows with the cluster.",
    { default: "100s", min: 1_000, max: 86_400_000 },
  ),
  timing(
    "validity-min",
    "duration",
    "Shortest time after which a signed record expires. It is always at least three publish intervals.",
    { default: "300s", min: 3_000, max: 86_400_000 },
  ),
] as const;

/** These environment variables contain secrets, so they are not passed to child processes. */
export const SECRET_VARIABLES: ReadonlySet<string> = new Set(
  CORE_SETTINGS.filter(({ secret }) => secret === true).map(({ env }) => env),
);

type CoreSettingName = (typeof CORE_SETTINGS)[number]["name"];
export type CoreSettings = ReturnType<typeof coreSettings>;

export function defaultStateDir(isRoot: boolean): string {
  return isRoot ? "/var/lib/hypercore-ibrl" : join(homedir(), ".local/state/hypercore-ibrl");
}

/** Throws SettingsError for the first setting that is wrong. */
export function coreSettings(values: SettingValues<CoreSettingName>, sources: SettingSources) {
  const { get, text, list, number, isOn } = values;
  const advertiseAddr = advertiseAddressOf(get("advertise-addr"));
  /**
   * Returns a group's settings keyed by their CONSUL_* or NOMAD_* variable, even if a flag or the config file set them.
   */
  const agentEnv = (group: string, extraVariables: readonly string[] = []): Record<string, string | undefined> =>
    Object.fromEntries([
      ...[...extraVariables, ...GENERAL_VARIABLES].map((name) => [name, sources.env[name]]),
      ...CORE_SETTINGS.filter((spec) => spec.group === group).map(({ name, env }) => [env, text(name)]),
    ]);
  const settings = {
    defaults: values.defaults,
    places: values.origins,
    stateDir: text("state-dir") || defaultStateDir(sources.isRoot),
    nodeName: text("node-name") || sources.hostname,
    ...(advertiseAddr !== undefined && { advertiseAddr }),
    capabilities: list("capability"),
    trustMode: text("trust-mode") as TrustMode,
    /** Each entry is a public key in hex, or the path of a file that contains keys. */
    operatorKeys: list("operator-key"),
    allowListFile: text("allow-list"),
    grpcBind: hostPortOf(get("grpc-bind-addr")),
    httpBind: hostPortOf(get("http-bind-addr")),
    httpHostNames: list("http-host-name"),
    insecureBind: isOn("insecure-bind"),
    /** This adds the field `tls`, which is absent if no port uses mTLS. */
    ...parseTlsSettings(get),
    tlsAllow: list("tls-allow"),
    /** The value is null if probing is off, and undefined to use the Consul agent's address with the default port. */
    probeBind: parseProbeBind(get("probe-bind-addr")),
    probeIntervalMs: number("probe-interval"),
    probeWindowMs: number("probe-window"),
    probePeers: parseWholeNumber(get("probe-peers")),
    probeScans: text("probe-scans") === "on",
    /** The range is undefined if the kernel chooses the ports. */
    probeSourcePorts: parseSourcePorts(get("probe-source-ports")),
    probeKeyFile: text("probe-key-file"),
    probeOpenRate: parseWholeNumber(get("probe-open-rate")),
    beaconPrice: text("beacon-price"),
    beaconPriceTo: text("beacon-price-to"),
    /** The schedule and the script are never both set. */
    beaconPriceSchedule: text("beacon-price-schedule"),
    beaconPriceScript: text("beacon-price-script"),
    beaconReputation: number("beacon-reputation"),
    // These two variables are passed on only so that agents/consul/settings.ts can reject them.
    consulEnv: agentEnv("Consul", ["CONSUL_NAMESPACE", "CONSUL_PARTITION"]),
    nomadEnv: agentEnv("Nomad"),
    nomadMetadata: isOn("nomad-metadata"),
    logLevel: text("log-level") as "debug" | "info" | "warn" | "error",
    logFormat: text("log-format") as "auto" | "json" | "text",
    measureIntervalMs: number("measure-interval"),
    publishIntervalMinMs: number("publish-interval-min"),
    validityMinMs: number("validity-min"),
  };
  if (settings.beaconPriceSchedule !== "" && settings.beaconPriceScript !== "")
    throw new SettingsError(
      get("beacon-price-script").where,
      `cannot be used together with ${get("beacon-price-schedule").where}`,
    );
  if (settings.trustMode === "allow-list" && settings.operatorKeys.length === 0)
    throw new SettingsError(get("trust-mode").where, "allow-list needs --operator-key, the key that signs the list");
  return settings;
}

function parseWholeNumber(setting: RawSetting): number {
  const number = numberOf(setting);
  if (Number.isInteger(number)) return number;
  throw new SettingsError(
    setting.where,
    `${number} is not a whole number. Write ${Math.floor(number)} or ${Math.ceil(number)}.`,
  );
}

function parseProbeBind(setting: RawSetting): HostPort | null | undefined {
  const value = textOf(setting);
  if (value === "") return undefined;
  if (value.toLowerCase() === "off") return null;
  const address = hostPortOf(setting);
  if (isIP(address.host) > 0) return address;
  throw new SettingsError(
    setting.where,
    `${JSON.stringify(value)} has a name. Write an IP address of this host, or 0.0.0.0 for all.`,
  );
}

/** A scan uses 32 source ports. The regular probes and `hypercore probe` need a few more. */
const MIN_SOURCE_PORTS = 40;

function parseSourcePorts(setting: RawSetting): { first: number; last: number } | undefined {
  const value = textOf(setting);
  if (value === "") return undefined;
  const [first = 0, last = 0] = /^(\d+) *[-:] *(\d+)$/.exec(value)?.slice(1).map(Number) ?? [];
  if (first >= 1_024 && last <= 65_535 && last - first + 1 >= MIN_SOURCE_PORTS) return { first, last };
  throw new SettingsError(
    setting.where,
    `${JSON.stringify(value)} is not a range of ${MIN_SOURCE_PORTS} ports or more from 1024 to 65535. Write it as 40000-40199.`,
  );
}

/** Returns an empty object if no TLS file is set. Throws SettingsError if only some of the three files are set. */
function parseTlsSettings(get: (name: CoreSettingName) => RawSetting) {
  const names = ["tls-cert-file", "tls-key-file", "tls-client-ca-file"] as const;
  const [certFile = "", keyFile = "", clientCaFile = ""] = names.map((name) => textOf(get(name)));
  const given = names.find((name) => get(name).value !== "");
  if (given === undefined) return {};
  const missing = names.find((name) => get(name).value === "");
  if (missing !== undefined)
    throw new SettingsError(
      get(given).where,
      `needs --${missing} too. mTLS uses a certificate, its key and the clients' CA.`,
    );
  const ports = textOf(get("tls-ports"));
  return { tls: { certFile, keyFile, clientCaFile, grpc: ports !== "http", http: ports !== "grpc" } };
}
