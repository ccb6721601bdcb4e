/**
 * Reads nodes from a sidecar or from Consul. Every record is verified here. Modules are loaded when a source is opened,
 * so that `--help` is fast.
 */
import type { NodeView } from "../../beacon/trust/node-view.js";
import { omitUndefined } from "../../beacon/omit-undefined.js";
import type { Listing } from "../../api/client/client.js";
import type { NodeRoom, ServiceNodes } from "../../policy/evaluate/candidates.js";
import type { StoredDocument, StoredRecords } from "../../features/placement/choose/stored-records.js";
import type { WorkloadStatus } from "../../features/placement/workload-status.js";
import type { ReaderTrust } from "./consul-reader.js";
import type { ConsulConnection } from "../../agents/consul/connect.js";
import { silenceLines } from "../views/nodes/silence.js";
import { UsageError } from "../command/failure.js";
import type { SourceFlags } from "../flags/flags.js";
import { type SidecarAddress, sidecarAt } from "../flags/sidecar-flags.js";

export interface Source {
  /** For people: "the sidecar at 127.0.0.1:8000". */
  readonly name: string;
  /**
   * `silent`: what did not answer the sidecar, so that the nodes are as old. Read from Consul, that is an error instead.
   * Rejects with ApiError or ConsulError.
   */
  read(signal: AbortSignal, onProgress: (step: string) => void): Promise<Listing>;
  /**
   * What became of one workload, or without an ID of all that should run and do not. The sidecar reads it from Nomad.
   * Undefined if read from Consul. Rejects with ApiError, also if Nomad does not answer.
   */
  workloads(id?: string, signal?: AbortSignal): Promise<WorkloadStatus[] | undefined>;
  /** What each node has free for work. None if that is unknown, as from Consul or without Nomad. */
  rooms(): Promise<NodeRoom[]>;
  /** Decisions and policies of KV, unverified. */
  readonly stored: StoredRecords;
  /** Where Consul's services run. Rejects with ApiError or ConsulError. */
  services(names: readonly string[]): Promise<ServiceNodes>;
  /** The sidecar's policy of the cluster, unverified; undefined if it has none, or if read from Consul. */
  clusterPolicy(): Promise<StoredDocument | undefined>;
  close(): void;
}

/**
 * For commands that do not list the nodes: prints on stderr what does not answer the sidecar. Rejects as the source
 * does.
 */
export async function listOnce(source: Source, signal: AbortSignal = new AbortController().signal): Promise<Listing> {
  const listing = await source.read(signal, () => {});
  for (const line of silenceLines(listing.silent, Date.now()))
    if (line !== "") process.stderr.write(`warning: ${line}\n`);
  return listing;
}

/** The same, if only the nodes are of interest. */
export async function readOnce(source: Source, signal?: AbortSignal): Promise<NodeView[]> {
  return (await listOnce(source, signal)).views;
}

/** Nomad can be slow or away. The nodes are listed without it then. */
const NOMAD_MS = 3_000;

/**
 * Opens the source for `use`, and closes it. It connects at the first read. Rejects with UsageError, with SettingsError
 * if a CONSUL_* variable is wrong, and as `use` does.
 */
export async function withSource<T>(flags: SourceFlags, use: (source: Source) => Promise<T>): Promise<T> {
  const source = await (flags.consul === true ? consulSource(flags) : sidecarSource(sidecarAt(flags)));
  try {
    return await use(source);
  } finally {
    source.close();
  }
}

async function sidecarSource({ address, tls }: SidecarAddress): Promise<Source> {
  const [{ listCluster, nodeRooms, workloadStatuses }, { askForClusterPolicy, findServices, storedAt }] =
    await Promise.all([import("../../api/client/client.js"), import("../../features/placement/api/policy-client.js")]);
  const sidecar = { address, tls, quiet: true };
  return {
    name: `the sidecar at ${address}`,
    read: (signal) => listCluster({ ...sidecar, signal }),
    workloads: (id, signal) => workloadStatuses(id, { ...sidecar, timeoutMs: NOMAD_MS, ...omitUndefined({ signal }) }),
    rooms: () => nodeRooms({ ...sidecar, timeoutMs: NOMAD_MS }).catch(() => []),
    stored: storedAt(sidecar),
    services: (names) => findServices(names, sidecar),
    clusterPolicy: () => askForClusterPolicy(sidecar),
    close: () => {},
  };
}

async function consulSource(flags: SourceFlags): Promise<Source> {
  const [{ readCluster }, { storedIn }, { serviceNodes }, trust, { consul, datacenter }] = await Promise.all([
    import("./consul-reader.js"),
    import("../../features/placement/choose/stored-records.js"),
    import("../../features/placement/choose/service-nodes.js"),
    trustFrom(flags),
    openConsul(flags.datacenter),
  ]);
  return {
    name: `Consul at ${consul.address}`,
    read: async (signal, onProgress) => ({
      views: await readCluster(consul, { datacenter, trust, signal, onProgress }),
      silent: [],
    }),
    workloads: async () => undefined,
    rooms: async () => [],
    stored: storedIn(consul),
    services: (names) => serviceNodes(consul, names),
    clusterPolicy: async () => undefined,
    close: () => consul.close(),
  };
}

/**
 * Connects at the first call. All calls are for this datacenter; undefined is the agent's. Rejects with SettingsError.
 */
export async function openConsul(
  datacenter: string | undefined,
): Promise<{ consul: ConsulConnection; datacenter: string | undefined }> {
  const [{ connectConsul }, { consulSettingsFrom }] = await Promise.all([
    import("../../agents/consul/connect.js"),
    import("../../agents/consul/settings.js"),
  ]);
  const settings = consulSettingsFrom(process.env);
  const chosen = datacenter ?? settings.datacenter;
  const consul = connectConsul({ ...settings, datacenter: chosen }, { retriesRateLimit: true });
  return { consul, datacenter: chosen ?? undefined };
}

/** Rejects with UsageError or SettingsError. */
async function trustFrom(flags: SourceFlags): Promise<ReaderTrust> {
  const { readOperatorKeys } = await import("../../runtime/key-files.js");
  const mode = flags["trust-mode"] ?? "first-use";
  const operators = readOperatorKeys(flags["operator-key"] ?? []);
  if (mode === "allow-list" && operators.size === 0)
    throw new UsageError("--trust-mode allow-list needs --operator-key, the key that signs the list");
  const path = flags["allow-list"];
  return { mode, operators, ...(path !== undefined && { file: await allowListAt(path, operators) }) };
}

/** Without this file an older list in Consul KV would count, so one that cannot be used is refused. */
async function allowListAt(path: string, operators: ReadonlySet<string>): Promise<Uint8Array> {
  const [{ readUpTo, SMALL_FILE_BYTES }, { verifyAllowList }] = await Promise.all([
    import("../../agents/read-file.js"),
    import("../../beacon/trust/allow-list.js"),
  ]);
  const file = readUpTo(path, SMALL_FILE_BYTES, "--allow-list");
  const result = verifyAllowList(file, undefined);
  if (!result.ok) throw new UsageError(`--allow-list: ${path}: ${result.reason}: ${result.detail}`);
  const { hex } = result.signed.key;
  if (operators.has(hex)) return file;
  throw new UsageError(
    `--allow-list: ${path} is signed with the key ${hex}. Add --operator-key with it, if it is yours`,
  );
}
