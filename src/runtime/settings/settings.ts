/**
 * Declares the settings of the sidecar's core. Each feature has its own table, and src/settings.ts joins them. Tokens
 * have no flag, because every user of the host can see a command line.
 */
import { isIP } from "node:net";
import { existsSync, statSync } from "node:fs";
import { homedir } from "node:os";
import { join } from "node:path";
import { CA_AND_PROXY_VARIABLES } from "../../agents/settings.js";
import { sanitizeText } from "../../base/fields.js";
import { TRUST_MODES, type TrustMode } from "../../beacon/trust/trust-policy.js";
import { settingGroup, type SettingValues } from "./setting-table.js";
import {
  type RawSetting,
  type HostPort,
  parseBoolean,
  parseHostPortSetting,
  parseNumberSetting,
  parseAdvertiseAddress,
  type SettingSources,
  type SettingSpec,
  SettingsError,
  parseTextSetting,
} from "./setting-values.js";

export { type HostPort, type SettingSpec, SettingsError };
export type { RawSettings } from "./setting-values.js";

const nodeSetting = settingGroup("Node");
const trustSetting = settingGroup("Trust");
const servingSetting = settingGroup("Serving");
const measuringSetting = settingGroup("Measuring");
const beaconSetting = settingGroup("Beacon");
const consulSetting = settingGroup("Consul", "");
const nomadSetting = settingGroup("Nomad", "");
const placementSetting = settingGroup("Placement");
const loggingSetting = settingGroup("Logging");
const timingSetting = settingGroup("Timing");

export const CORE_SETTINGS = [
  nodeSetting(
    "state-dir",
    "path",
    "Directory for the node's private key, its epoch counter and the pinned keys of other nodes (mode 0700). " +
      "Default: /var/lib/hypercore-ibrl for root, otherwise ~/.local/state/hypercore-ibrl.",
  ),
  nodeSetting(
    "node-name",
    "text",
    "Node name to use until the sidecar has found its Consul agent. Default: the host name.",
  ),
  nodeSetting(
    "advertise-addr",
    "text",
    "IP address at which other nodes reach this node. Default: the address of the Consul agent.",
  ),
  nodeSetting(
    "fallback-zone",
    "text",
    "Zone of this node if neither Consul nor Nomad names one. The zone decides the prices of --beacon-price-to.",
  ),
  nodeSetting(
    "capability",
    "list",
    "Capability to publish for this node, such as gpu, in addition to the detected capabilities. A name can " +
      "contain lower-case letters, digits, dots, dashes and underscores.",
    { env: "IBRL_CAPABILITIES" },
  ),
  trustSetting(
    "trust-mode",
    "choice",
    "Which nodes the sidecar trusts. With first-use, it trusts a node that signs with its pinned key. With " +
      "allow-list, it trusts only the nodes on the operator's allow-list. With open, it trusts no node and " +
      "shows all nodes as unverified.",
    { default: "first-use", choices: TRUST_MODES },
  ),
  trustSetting(
    "operator-key",
    "list",
    "Public key of an operator who signs allow-lists, as 64 hex digits or a file. In trust mode first-use, a " +
      "node's key on the allow-list overrides its pinned key.",
    { env: "IBRL_OPERATOR_KEYS", items: "keys" },
  ),
  trustSetting(
    "allow-list",
    "path",
    "File with a signed allow-list from `hypercore trust allow NODE`. The sidecar rejects any allow-list in Consul " +
      "KV that is older than this file's, even on its first start.",
  ),
  trustSetting(
    "allow-name-reuse",
    "boolean",
    "Let a later machine take this node's name with a new key, if Consul's catalog shows another node ID for the " +
      "name. SECURITY.md describes the risks.",
    { default: "false" },
  ),
  servingSetting("grpc-bind-addr", "text", "Address that the gRPC server listens on, as HOST:PORT.", {
    default: "127.0.0.1:8000",
  }),
  servingSetting(
    "http-bind-addr",
    "text",
    "Address that the HTTP server listens on, as HOST:PORT. The HTTP server serves the web UI, /list, " +
      "/metrics, /healthz and /readyz.",
    {
      default: "127.0.0.1:8001",
    },
  ),
  servingSetting(
    "health-bind-addr",
    "text",
    "Loopback address, as HOST:PORT, that serves only /healthz and /readyz without TLS, for checks that have no client certificate.",
  ),
  servingSetting(
    "http-host-name",
    "list",
    "Additional host name that the HTTP server accepts in requests, such as the name of a reverse proxy. The " +
      "server always accepts IP addresses, localhost, the host's own name, and the node's names in Consul DNS.",
    { env: "IBRL_HTTP_HOST_NAMES" },
  ),
  measuringSetting(
    "probe-bind-addr",
    "text",
    "IP address and UDP port for sending and receiving probes, such as 0.0.0.0:8862 for all addresses. The " +
      "value off disables probes. Default: the address of the Consul agent, with port 8862.",
  ),
  measuringSetting("probe-interval", "duration", "Time between two regular probes to the same peer.", {
    default: "1s",
    min: 50,
    max: 60_000,
  }),
  measuringSetting(
    "probe-window",
    "duration",
    "Time window over which the sidecar computes this node's self-reported latency, jitter and packet loss. A " +
      "broken link shows in these values after this time.",
    { default: "30s", min: 2_000, max: 600_000 },
  ),
  measuringSetting(
    "probe-peers",
    "number",
    "Number of peers that this node probes continuously. The sidecar also probes the remaining nodes in " +
      "rotation, four at a time, to compute their reputation.",
    { default: "8", min: 1, max: 64 },
  ),
  measuringSetting(
    "probe-scans",
    "choice",
    "Whether to scan each link with large packets, other source ports and TCP, and to " +
      "confirm a suspected fault with up to 10 probes per second. With off, the sidecar neither sends nor accepts scans, " +
      "nor tests workloads' ports.",
    { default: "on", choices: ["on", "off"] },
  ),
  measuringSetting(
    "probe-source-ports",
    "text",
    "Range of UDP source ports for probes, such as 40000-40199, if a stateless firewall needs fixed ports. " +
      "The range must contain at least 40 ports. Default: the kernel chooses the ports.",
  ),
  measuringSetting(
    "probe-key-file",
    "path",
    "File with a secret that all nodes share to authenticate probes. The file contains raw bytes, or the " +
      "prefix hex: followed by hex digits. Default: each pair of nodes derives its own key.",
  ),
  measuringSetting(
    "probe-open-rate",
    "number",
    "Maximum number of unauthenticated probes per second that the sidecar replies to, from all unknown " +
      "senders together. With 0, the sidecar ignores unauthenticated probes.",
    { default: "0", min: 0, max: 1000 },
  ),
  servingSetting(
    "insecure-bind",
    "boolean",
    "Allow the gRPC and HTTP servers to listen without TLS on an address other than loopback.",
    { default: "false" },
  ),
  servingSetting(
    "private-reads",
    "boolean",
    "Show jobs and Consul's services only to a caller with a credential (docs/reference/api.md). " +
      "Default: on if the sidecar has a Consul or Nomad token.",
  ),
  servingSetting(
    "tls-cert-file",
    "path",
    "Server certificate (PEM, with its chain) that turns on mTLS for the gRPC and HTTP ports. It requires " +
      "--tls-key-file and --tls-client-ca-file. The sidecar reloads these three files within two seconds of a " +
      "change.",
  ),
  servingSetting("tls-key-file", "path", "Private key (PEM) of the certificate in --tls-cert-file."),
  servingSetting(
    "tls-client-ca-file",
    "path",
    "CA certificates (PEM) for verifying client certificates. The sidecar rejects a client that has no " +
      "certificate from one of these CAs.",
  ),
  servingSetting(
    "tls-ports",
    "choice",
    "Ports that use mTLS if --tls-cert-file is set. With grpc or http, the other port stays unencrypted.",
    {
      default: "both",
      choices: ["both", "grpc", "http"],
    },
  ),
  servingSetting(
    "tls-allow",
    "list",
    "Name in a client certificate (SPIFFE URI, DNS name or common name) that allows the client to make " +
      "changes, such as starting and stopping workloads. Default: no certificate allows changes.",
    { items: "names" },
  ),
  beaconSetting(
    "beacon-price",
    "text",
    "Price of this node's network traffic, in US dollars per GB (10^9 bytes), or as 0.02/GiB or 90/TB. " +
      "If you set no price, the default appears only in JSON and in piped output.",
    { default: "0.01" },
  ),
  beaconSetting(
    "beacon-price-to",
    "text",
    "Traffic prices by destination or address range, such as same-zone=0,other-zone=0.01,internet=0.09," +
      "10.8.0.0/16=0.02. Traffic to any other destination has the price of --beacon-price.",
  ),
  beaconSetting(
    "beacon-price-from",
    "text",
    "Prices of incoming traffic by its source, such as other-zone=0.01 or all=0. Without a price here, " +
      "downloads from the internet are free, and other incoming traffic costs the same as outgoing traffic.",
  ),
  beaconSetting(
    "beacon-ranges",
    "text",
    "Names of address ranges for traffic prices, such as db=10.8.0.0/24,db=10.8.1.0/24,other-datacenter=10.9.0.0/16. " +
      "With a name such as region:aws, the Consul members in that range get its price instead of their zone's.",
  ),
  beaconSetting(
    "beacon-price-schedule",
    "text",
    "Traffic prices by time of day in UTC, such as 00:00-06:00=0.005,18:00-23:00=0.02. Outside these times, " +
      "traffic has the price of --beacon-price.",
  ),
  beaconSetting(
    "beacon-price-script",
    "path",
    "Program that prints this node's current traffic price. The sidecar runs the program every minute, " +
      "without arguments and with a timeout of 10 s. If the program keeps failing, its last price stays valid " +
      "for an hour, and then the price is unknown.",
  ),
  beaconSetting(
    "beacon-reputation",
    "number",
    'Self-reported reputation of this node, from 0 to 1. Only policies that contain "reputation": "declared" ' +
      "use this value. Listings show it only if it is below 1.",
    { default: "1.0", min: 0, max: 1 },
  ),
  beaconSetting(
    "beacon-events",
    "choice",
    "Whether to send this node's beacon as a Consul user event between its writes to Consul. Events show small " +
      "changes sooner, but they enlarge Consul's gossip, even after you uninstall. Faults are reported as fast " +
      "with off.",
    { default: "on", choices: ["on", "off"] },
  ),
  consulSetting(
    "consul-http-addr",
    "text",
    "Address of the local Consul agent: HOST:PORT, URL or unix:///path. Default: 127.0.0.1:8500.",
  ),
  consulSetting("consul-http-ssl", "text", "Whether to connect to the Consul agent with HTTPS (true or false)."),
  consulSetting(
    "consul-http-ssl-verify",
    "text",
    "Whether to verify the Consul agent's TLS certificate. Set it to false to skip the verification.",
  ),
  consulSetting(
    "consul-ca-file",
    "path",
    "File with CA certificates for verifying the Consul agent's TLS certificate.",
    {
      env: "CONSUL_CACERT",
    },
  ),
  consulSetting(
    "consul-ca-path",
    "path",
    "Directory with CA certificates for verifying the Consul agent's TLS certificate.",
    {
      env: "CONSUL_CAPATH",
    },
  ),
  consulSetting("consul-client-cert", "path", "File with the client certificate to present to the Consul agent."),
  consulSetting("consul-client-key", "path", "File with the private key of the certificate in --consul-client-cert."),
  consulSetting("consul-tls-server-name", "text", "Server name to expect in the Consul agent's TLS certificate."),
  consulSetting("consul-token", "text", "ACL token for requests to Consul.", {
    env: "CONSUL_HTTP_TOKEN",
    secret: true,
  }),
  consulSetting(
    "consul-token-file",
    "path",
    "File with the ACL token for requests to Consul. The file is reloaded when it changes.",
    {
      env: "CONSUL_HTTP_TOKEN_FILE",
    },
  ),
  consulSetting(
    "consul-http-auth",
    "text",
    "Credentials for HTTP basic authentication to the Consul agent, as USER:PASSWORD.",
    { secret: true },
  ),
  consulSetting(
    "consul-datacenter",
    "text",
    "Consul datacenter that commands with --consul read. A sidecar always uses the datacenter of its own " +
      "Consul agent.",
  ),
  nomadSetting("nomad-addr", "text", "Address of the local Nomad agent. Default: http://127.0.0.1:4646."),
  nomadSetting("nomad-region", "text", "Region for requests to Nomad."),
  nomadSetting("nomad-namespace", "text", "Namespace for requests to Nomad."),
  nomadSetting("nomad-ca-file", "path", "File with CA certificates for verifying the Nomad agent's TLS certificate.", {
    env: "NOMAD_CACERT",
  }),
  nomadSetting(
    "nomad-ca-path",
    "path",
    "Directory with CA certificates for verifying the Nomad agent's TLS certificate.",
    {
      env: "NOMAD_CAPATH",
    },
  ),
  nomadSetting("nomad-client-cert", "path", "File with the client certificate to present to the Nomad agent."),
  nomadSetting("nomad-client-key", "path", "File with the private key of the certificate in --nomad-client-cert."),
  nomadSetting("nomad-tls-server-name", "text", "Server name to expect in the Nomad agent's TLS certificate."),
  nomadSetting(
    "nomad-skip-verify",
    "text",
    "Whether to skip the verification of the Nomad agent's TLS certificate (true or false).",
  ),
  nomadSetting("nomad-token", "text", "ACL token for requests to Nomad.", { secret: true }),
  nomadSetting(
    "nomad-http-auth",
    "text",
    "Credentials for HTTP basic authentication to the Nomad agent, as USER:PASSWORD.",
    {
      secret: true,
    },
  ),
  placementSetting(
    "nomad-metadata",
    "boolean",
    "Publish this node's measurements as Nomad client metadata, so that any job can use them in constraints " +
      "and affinities. The sidecar's Nomad token then needs the permission node:write, which also allows " +
      "draining nodes.",
    { default: "false" },
  ),
  loggingSetting(
    "log-level",
    "choice",
    "Lowest level of messages to log. At the level debug, the sidecar logs every measurement.",
    {
      default: "info",
      choices: ["debug", "info", "warn", "error"],
    },
  ),
  loggingSetting(
    "log-format",
    "choice",
    "Format of the log. With auto, the sidecar writes text on a terminal and JSON otherwise.",
    {
      default: "auto",
      choices: ["auto", "json", "text"],
    },
  ),
  timingSetting(
    "measure-interval",
    "duration",
    "How often the sidecar updates this node's measurements and renews its health check in Consul.",
    {
      default: "5s",
      min: 200,
      max: 30_000,
    },
  ),
  timingSetting(
    "publish-interval-min",
    "duration",
    "Minimum publish interval, which is the time after which the sidecar rewrites unchanged records in " +
      "Consul. Large clusters automatically use a longer interval.",
    { default: "100s", min: 1_000, max: 86_400_000 },
  ),
  timingSetting(
    "validity-min",
    "duration",
    "Minimum lifetime of this node's signed records. The actual lifetime is always at least three publish " +
      "intervals.",
    { default: "300s", min: 3_000, max: 86_400_000 },
  ),
] as const;

/** These environment variables contain secrets, so they are not passed to child processes. */
export const SECRET_VARIABLES: ReadonlySet<string> = new Set(
  CORE_SETTINGS.filter(({ secret }) => secret === true).map(({ env }) => env),
);

type CoreSettingName = (typeof CORE_SETTINGS)[number]["name"];
export type CoreSettings = ReturnType<typeof coreSettings>;

/** `hypercore dev` sets this variable for its sidecars, so that commands can tell them from a real cluster's. */
export const DEV_CLUSTER_VARIABLE = "HYPERCORE_DEV_CLUSTER";

export function defaultStateDir(isRoot: boolean): string {
  return isRoot ? "/var/lib/hypercore-ibrl" : join(homedir(), ".local/state/hypercore-ibrl");
}

/**
 * The systemd unit always names a token file, which is empty without ACLs. A task's workload identity (a JWT) does not
 * count either, because Nomad issues it even without ACLs.
 */
function hasAgentToken({ text }: SettingValues<CoreSettingName>): boolean {
  const [nomadToken, tokenFile] = [text("nomad-token"), text("consul-token-file")];
  if (text("consul-token") !== "" || (nomadToken !== "" && !nomadToken.includes("."))) return true;
  return tokenFile !== "" && !(existsSync(tokenFile) && statSync(tokenFile).size === 0);
}

/** Throws SettingsError for the first setting that is wrong. */
export function coreSettings(values: SettingValues<CoreSettingName>, sources: SettingSources) {
  const { get, text, list, number, isOn } = values;
  const advertiseAddr = parseAdvertiseAddress(get("advertise-addr"));
  /**
   * Returns a group's settings keyed by their CONSUL_* or NOMAD_* variable, even if a flag or the config file set them.
   */
  const agentEnv = (group: string, extraVariables: readonly string[] = []): Record<string, string | undefined> =>
    Object.fromEntries([
      ...[...extraVariables, ...CA_AND_PROXY_VARIABLES].map((name) => [name, sources.env[name]]),
      ...CORE_SETTINGS.filter((spec) => spec.group === group).map(({ name, env }) => [env, text(name)]),
    ]);
  const settings = {
    defaults: values.defaults,
    places: values.origins,
    stateDir: text("state-dir") || defaultStateDir(sources.isRoot),
    nodeName: text("node-name") || sources.hostname,
    ...(advertiseAddr !== undefined && { advertiseAddr }),
    /** The text is empty if there is no fallback. */
    fallbackZone: parseZone(get("fallback-zone")),
    capabilities: list("capability"),
    trustMode: text("trust-mode") as TrustMode,
    /** Each entry is a public key in hex, or the path of a file that contains keys. */
    operatorKeys: list("operator-key"),
    allowListFile: text("allow-list"),
    allowNameReuse: isOn("allow-name-reuse"),
    grpcBind: parseHostPortSetting(get("grpc-bind-addr")),
    httpBind: parseHostPortSetting(get("http-bind-addr")),
    healthBind: text("health-bind-addr") ? parseHostPortSetting(get("health-bind-addr")) : undefined,
    httpHostNames: list("http-host-name"),
    insecureBind: isOn("insecure-bind"),
    hasPrivateReads: values.defaults.has("private-reads") ? hasAgentToken(values) : isOn("private-reads"),
    /** The field `tls`, which is absent if no port uses mTLS. */
    ...parseTlsSettings(get),
    tlsAllow: list("tls-allow"),
    /** Null if probing is off, and undefined to use the Consul agent's address with the default port. */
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
    beaconPriceFrom: text("beacon-price-from"),
    beaconRanges: text("beacon-ranges"),
    /** A price comes from a schedule or a script, so this setting and `beaconPriceScript` are never both set. */
    beaconPriceSchedule: text("beacon-price-schedule"),
    beaconPriceScript: text("beacon-price-script"),
    beaconReputation: number("beacon-reputation"),
    beaconEvents: text("beacon-events") === "on",
    // These two variables are passed on only so that agents/consul/settings.ts can reject them.
    consulEnv: agentEnv("Consul", ["CONSUL_NAMESPACE", "CONSUL_PARTITION"]),
    nomadEnv: agentEnv("Nomad"),
    /** A controller leads the placement without being a node. It neither measures nor publishes. */
    isController: false,
    /** `hypercore ui` runs a controller's core on a workstation, but only reads. */
    isViewer: false,
    isDevCluster: sources.env[DEV_CLUSTER_VARIABLE] !== undefined,
    isNomadTask: sources.env["NOMAD_ALLOC_ID"] !== undefined,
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
  const number = parseNumberSetting(setting);
  if (Number.isInteger(number)) return number;
  throw new SettingsError(
    setting.where,
    `${number} is not a whole number. Write ${Math.floor(number)} or ${Math.ceil(number)}.`,
  );
}

function parseZone(setting: RawSetting): string {
  const zone = parseTextSetting(setting);
  if (sanitizeText(zone) === zone) return zone;
  throw new SettingsError(setting.where, "is too long for a zone, or has control characters");
}

function parseProbeBind(setting: RawSetting): HostPort | null | undefined {
  const value = parseTextSetting(setting);
  if (value === "") return undefined;
  if (parseBoolean(value) === false) return null;
  const address = parseHostPortSetting(setting);
  if (isIP(address.host) > 0) return address;
  throw new SettingsError(
    setting.where,
    `${JSON.stringify(value)} contains a host name. Write an IP address of this host, or 0.0.0.0 for all.`,
  );
}

/**
 * The scan of each link holds up to three source ports at once. The regular probes and `hypercore probe` need a few
 * more.
 */
const MIN_SOURCE_PORTS = 40;

function parseSourcePorts(setting: RawSetting): { first: number; last: number } | undefined {
  const value = parseTextSetting(setting);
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
  const [certFile = "", keyFile = "", clientCaFile = ""] = names.map((name) => parseTextSetting(get(name)));
  const given = names.find((name) => get(name).value !== "");
  if (given === undefined) return {};
  const missing = names.find((name) => get(name).value === "");
  if (missing !== undefined)
    throw new SettingsError(
      get(given).where,
      `needs --${missing} too. mTLS uses a certificate, its key and the clients' CA.`,
    );
  const ports = parseTextSetting(get("tls-ports"));
  return { tls: { certFile, keyFile, clientCaFile, grpc: ports !== "http", http: ports !== "grpc" } };
}
