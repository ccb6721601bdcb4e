/**
 * Opens the source that commands read the cluster from: a sidecar, or Consul with --consul. The command verifies every
 * record itself. Modules are imported only when a source is opened, which keeps `--help` fast.
 */
import { clusterHealthOf } from "../../beacon/diagnosis/verdict.js";
import { ClusterCache } from "../../beacon/quality/cluster-cache.js";
import type { NodeView } from "../../beacon/trust/node-view.js";
import type { Listing } from "../../api/client/client.js";
import type { CallOptions } from "../../api/client/grpc-call.js";
import { ApiError } from "../../api/messages/api-error.js";
import type { DeniedPart, ReaderTrust } from "./consul-reader.js";
import type { ConsulConnection } from "../../agents/consul/connect.js";
import { outageLines } from "../faults/outages.js";
import { UsageError } from "../command/failure.js";
import type { SourceFlags, TrustFlags } from "../command/flags/flags.js";
import { warnIfTokenLeavesHost } from "../command/other-host.js";
import { readOptionsFromFlags } from "../command/flags/sidecar-flags.js";
import { MAX_SMALL_FILE_BYTES, readFileUpTo } from "../../base/node/read-file.js";
import { printNote, printWarning } from "../terminal/wrap.js";

export interface ClusterSource {
  /** Names the source in messages, for example "the sidecar at 127.0.0.1:8000". */
  readonly name: string;
  /**
   * Reads all nodes. A sidecar that cannot reach Consul returns stale nodes and lists the outages in `silent`, while a
   * direct read from Consul fails instead. Rejects with ApiError or ConsulError. With `onDenied`, a read from Consul
   * continues without the parts of KV that the token may not read.
   */
  read(
    signal: AbortSignal,
    onProgress: (step: string) => void,
    onDenied?: (part: DeniedPart) => void,
  ): Promise<Listing>;
  /**
   * Caches the links of the last read. Building them again from both nodes' link reports would take about 150 ms with
   * 1,000 nodes.
   */
  readonly cache: ClusterCache;
  /**
   * Exposes the connection to the sidecar or Consul agent, so that other modules, such as placement, can make their own
   * calls.
   */
  readonly endpoint: { kind: "sidecar"; options: CallOptions } | { kind: "consul"; consul: ConsulConnection };
  /** Set if --datacenter names several datacenters. `read` then covers only the agent's own. */
  readonly wan?: WanSource;
  close(): void;
}

export interface WanSource {
  consul: ConsulConnection;
  trust: ReaderTrust;
  /** `all`, or names with commas between them. */
  wanted: string;
}

/**
 * Reads the cluster once and prints any Consul outage to stderr, for commands whose own output does not show it.
 * Rejects like ClusterSource.read.
 */
export async function readNodesAndOutages(
  source: ClusterSource,
  signal: AbortSignal = new AbortController().signal,
): Promise<Listing> {
  const listing = await source.read(signal, () => {});
  for (const line of [...outageLines(listing.silent, Date.now()), ...(listing.warnings ?? [])])
    if (line !== "") printWarning(line);
  return listing;
}

/** Reads and diagnoses the cluster. Rejects like ClusterSource.read. */
export async function readWithVerdict(source: ClusterSource, signal: AbortSignal = new AbortController().signal) {
  const { views: nodes, silent } = await source.read(signal, () => {});
  const cluster = { nodes, silent, nowMs: Date.now() };
  return { ...cluster, verdict: clusterHealthOf({ ...cluster, links: source.cache.links(nodes, cluster.nowMs) }) };
}

/** Works like readNodesAndOutages, but returns only the nodes. */
export async function readNodes(source: ClusterSource, signal?: AbortSignal): Promise<NodeView[]> {
  return (await readNodesAndOutages(source, signal)).views;
}

/**
 * Opens the source, calls `use`, and closes it. The source connects on its first read. Rejects with UsageError, with
 * SettingsError if a CONSUL_* variable is invalid, and with the errors of `use`.
 */
export async function withSource<T>(flags: SourceFlags, use: (source: ClusterSource) => Promise<T>): Promise<T> {
  const readsConsul = flags.consul === true || (await flags.fallsBackToConsul?.());
  const source = await (readsConsul ? consulSource(flags) : sidecarSource(readOptionsFromFlags(flags)));
  try {
    return await use(source);
  } catch (error) {
    await rejectUnknownDatacenter(error, source, flags.datacenter);
    if (!(await mayReadConsulInstead(error, flags))) throw error;
  } finally {
    source.close();
  }
  printNote("The local sidecar needs a credential. Reading from Consul with your Consul token, as with --consul.");
  // A command can open several sources with these flags.
  flags.consul = true;
  return withSource(flags, use);
}

/** Returns true if a sidecar that the user has not named refuses a read, and the user has a Consul token. */
async function mayReadConsulInstead(error: unknown, { usesConsulIfRefused }: SourceFlags): Promise<boolean> {
  const hasToken = Boolean(process.env["CONSUL_HTTP_TOKEN"] || process.env["CONSUL_HTTP_TOKEN_FILE"]);
  const isRefused = error instanceof ApiError && (error.code === "private" || error.code === "unchecked-token");
  return isRefused && hasToken && (await usesConsulIfRefused?.()) === true;
}

/** Consul says "No path to datacenter" of a wrong name too, so this rejects with an error that has the known names. */
async function rejectUnknownDatacenter(error: unknown, { endpoint }: ClusterSource, name: string | undefined) {
  if (name === undefined || endpoint.kind !== "consul" || (error as { code?: unknown }).code !== "server") return;
  const { chooseDatacenters } = await import("./wan-reader.js");
  const known = await endpoint.consul.datacenters().catch(() => undefined);
  if (known !== undefined) chooseDatacenters(name, known);
}

function namesSeveral(datacenter = ""): boolean {
  return datacenter.toLowerCase() === "all" || datacenter.includes(",");
}

async function sidecarSource(sidecar: CallOptions): Promise<ClusterSource> {
  const { listCluster } = await import("../../api/client/client.js");
  const cache = new ClusterCache();
  return {
    name: `the sidecar at ${sidecar.address}`,
    read: (signal) => listCluster({ ...sidecar, signal, cache }),
    cache,
    endpoint: { kind: "sidecar", options: sidecar },
    close: () => {},
  };
}

async function consulSource(flags: SourceFlags): Promise<ClusterSource> {
  const wanted = flags.acceptsDatacenters && namesSeveral(flags.datacenter) ? flags.datacenter : undefined;
  const [{ readCluster }, trust, { consul, datacenter }] = await Promise.all([
    import("./consul-reader.js"),
    readerTrustFromFlags(flags),
    openConsul(wanted === undefined ? flags.datacenter : undefined),
  ]);
  const cache = new ClusterCache();
  return {
    name: `Consul at ${consul.address}`,
    read: async (signal, onProgress, onDenied) => {
      try {
        const views = await readCluster(consul, { datacenter, trust, cache, signal, onProgress, onDenied });
        return { views, silent: [] };
      } catch (error) {
        const { withDownServers } = await import("../../sidecar/view/lost-quorum.js");
        throw await withDownServers(error, consul, datacenter, signal);
      }
    },
    cache,
    endpoint: { kind: "consul", consul },
    ...(wanted !== undefined && { wan: { consul, trust, wanted } }),
    close: () => consul.close(),
  };
}

/**
 * Creates a Consul client from the CONSUL_* variables. It connects on its first call. If neither `datacenter` nor the
 * variables name a datacenter, the agent's own is used. Rejects with UsageError or SettingsError.
 */
export async function openConsul(
  datacenter: string | undefined,
): Promise<{ consul: ConsulConnection; datacenter: string | undefined }> {
  if (namesSeveral(datacenter))
    throw new UsageError(
      "--datacenter: this command takes one name. `cluster metrics`, `cluster list` and `policy rank` take several.",
    );
  const [{ connectConsul }, { consulSettingsFrom }] = await Promise.all([
    import("../../agents/consul/connect.js"),
    import("../../agents/consul/settings.js"),
  ]);
  const settings = consulSettingsFrom(process.env);
  const { address, token, tokenFile } = settings;
  if ((token ?? tokenFile) !== null && !address.secure && address.socketPath === null)
    warnIfTokenLeavesHost("the Consul token", address.host, "Set CONSUL_HTTP_ADDR to an https:// address.");
  const chosen = datacenter ?? settings.datacenter;
  const consul = connectConsul({ ...settings, datacenter: chosen }, { retriesRateLimit: true });
  return { consul, datacenter: chosen ?? undefined };
}

/** Builds the trust configuration from the flags. Rejects with UsageError or SettingsError. */
export async function readerTrustFromFlags(flags: TrustFlags): Promise<ReaderTrust> {
  const { readOperatorKeys } = await import("../../runtime/settings/key-files.js");
  const mode = flags["trust-mode"] ?? "first-use";
  const operators = readOperatorKeys(flags["operator-key"] ?? []);
  if (mode === "allow-list" && operators.size === 0)
    throw new UsageError("--trust-mode allow-list needs --operator-key, the key that signs the list");
  const path = flags["allow-list"];
  return { mode, operators, ...(path !== undefined && { file: await readAllowListFile(path, operators) }) };
}

/**
 * Reads the --allow-list file. An unusable file is an error, because ignoring it would let an older list in KV apply.
 */
async function readAllowListFile(path: string, operators: ReadonlySet<string>): Promise<Uint8Array> {
  const { verifyAllowList } = await import("../../beacon/trust/allow-list.js");
  const file = readFileUpTo(path, MAX_SMALL_FILE_BYTES, "--allow-list");
  const result = verifyAllowList(file, undefined);
  if (!result.ok) throw new UsageError(`--allow-list: ${path}: ${result.reason}: ${result.detail}`);
  const { hex } = result.signed.key;
  if (operators.has(hex)) return file;
  throw new UsageError(
    `--allow-list: ${path} is signed with the key ${hex}. Add --operator-key with it, if it is yours`,
  );
}
