/**
 * The package's public API: `import { readCluster } from "hypercore-ibrl"`. The types are spelled out here because only
 * this file's declarations are published.
 */
import { connectConsul } from "./agents/consul/connect.js";
import { type ConsulSettings, consulSettingsFrom } from "./agents/consul/settings.js";
import { SettingsError } from "./base/node/setting-text.js";
import type { Workload } from "./beacon/records/record.js";
import { workloadName } from "./beacon/records/workload-name.js";
import { isCurrent, type NodeView } from "./beacon/trust/node-view.js";
import { readCluster as readViews } from "./cli/sources/consul-reader.js";
import { nodeDisplayValues } from "./cli/terminal/figures.js";

/** The defaults come from the same variables as in Consul's CLI, such as `CONSUL_HTTP_ADDR` and `CONSUL_HTTP_TOKEN`. */
export interface ReadClusterOptions {
  /** The Consul agent's address is `host:port`, `https://host:port` or `unix:///path/to/socket`. */
  consulAddress?: string;
  consulToken?: string;
  /** The default is the agent's own datacenter. */
  datacenter?: string;
  signal?: AbortSignal;
}

/** Describes a Consul node and the values that its sidecar signed. An unknown value is absent, never 0. */
export interface ClusterNode {
  name: string;
  /** Holds Consul's node ID, a UUID. */
  id: string;
  address: string;
  datacenter: string;
  /**
   * `pinned` means that the signature is valid and the key is the one pinned for this node. `first-use` means that the
   * signature is valid, but the Consul token may not read the pins. In every other state the node is not trusted and
   * has no values (docs/reference/trust-states.md).
   */
  trust:
    | "pinned"
    | "first-use"
    | "expired"
    | "pin-conflict"
    | "id-collision"
    | "equivocation"
    | "unlisted"
    | "unverified"
    | "no-sidecar"
    | "federated";
  /** Explains in words why the node is not trusted. */
  detail?: string;
  /** False if the node or its sidecar is down, so that the values are only the last known ones. */
  current: boolean;
  /** Holds the Ed25519 key that signed the values, in lower-case hex. */
  publicKey?: string;
  /** Gives the time of signing in Unix milliseconds, by the node's clock. */
  signedAtMs?: number;
  /** Gives the median round-trip time to the node's peers. */
  latencyMs?: number;
  jitterMs?: number;
  /** The ratio ranges from 0 to 1. */
  lossRatio?: number;
  /** Says who measured latency, jitter and loss. It is `itself` until another node has measured them. */
  measuredBy?: "others" | "itself";
  queueDepth?: number;
  /** The price is in US dollars per 10^9 bytes. */
  pricePerGbUsd?: number;
  /** Set if no price was configured for the node. */
  priceIsDefault?: true;
  /** The score ranges from 0 to 1 and is computed from other nodes' observations. */
  reputation?: number;
  /** The node's outgoing capacity in Mbit/s, and the part that is neither in use nor reserved. */
  bandwidthLimitMbit?: number;
  bandwidthFreeMbit?: number;
  /** Lists what the node can run, such as `docker` or `kvm`. */
  capabilities?: readonly string[];
  workloads?: readonly ClusterWorkload[];
  version?: string;
}

export interface ClusterWorkload {
  id: string;
  /** The display name is the name given by the user, or else the image or command, or else the Nomad job. */
  name?: string;
  /** Holds the ID of the workload's Nomad job. */
  job: string;
  namespace: string;
  taskGroup: string;
  status: string;
  createdAtMs: number;
}

/**
 * Reads all nodes of a cluster from Consul and verifies each signature and key. It needs no sidecar on this host.
 * Rejects with an Error whose `code` says why Consul could not be read, such as `unreachable` or `permission`.
 */
export async function readCluster({ signal, ...options }: ReadClusterOptions = {}): Promise<ClusterNode[]> {
  const settings = settingsFrom(options);
  const consul = connectConsul(settings, { retriesRateLimit: true });
  try {
    return (await readViews(consul, { datacenter: settings.datacenter ?? undefined, signal })).map(clusterNode);
  } finally {
    consul.close();
  }
}

const OPTION_BY_VARIABLE = new Map<string, keyof ReadClusterOptions>([
  ["CONSUL_HTTP_ADDR", "consulAddress"],
  ["CONSUL_HTTP_TOKEN", "consulToken"],
  ["CONSUL_DATACENTER", "datacenter"],
]);

/** The error for a malformed value has a `code`, and names the option if the value came from one. */
function settingsFrom(options: ReadClusterOptions): ConsulSettings {
  const { consulAddress, consulToken, datacenter } = options;
  try {
    return consulSettingsFrom({
      ...process.env,
      ...(consulAddress !== undefined && { CONSUL_HTTP_ADDR: consulAddress }),
      ...(consulToken !== undefined && { CONSUL_HTTP_TOKEN: consulToken, CONSUL_HTTP_TOKEN_FILE: undefined }),
      ...(datacenter !== undefined && { CONSUL_DATACENTER: datacenter }),
    });
  } catch (error) {
    if (!(error instanceof SettingsError)) throw error;
    const option = OPTION_BY_VARIABLE.get(error.where);
    if (option && options[option] !== undefined) error.message = error.message.replace(error.where, option);
    throw Object.assign(error, { code: option === "consulToken" ? "permission" : "unreachable" });
  }
}

function clusterNode(view: NodeView): ClusterNode {
  const { name, id, address, datacenter, trust, detail, beacon } = view;
  const { publicKey, pricePerGb, setPricePerGb, bandwidth, workloads, ...figures } = nodeDisplayValues(view);
  const { latencyMs, jitterMs, lossRatio, measuredBy, queueDepth, reputation, capabilities, version } = figures;
  const node: { [name in keyof Required<ClusterNode>]: ClusterNode[name] | undefined } = {
    name,
    id,
    address,
    datacenter,
    trust,
    detail,
    current: isCurrent(view),
    publicKey,
    signedAtMs: publicKey === undefined ? undefined : beacon?.record.issuedAtMs,
    latencyMs,
    jitterMs,
    lossRatio,
    measuredBy,
    queueDepth,
    pricePerGbUsd: pricePerGb,
    priceIsDefault: pricePerGb !== undefined && setPricePerGb === undefined ? true : undefined,
    reputation,
    bandwidthLimitMbit: bandwidth.limitMbit,
    bandwidthFreeMbit: bandwidth.freeMbit,
    capabilities,
    workloads: workloads?.map(clusterWorkload),
    version,
  };
  return Object.fromEntries(Object.entries(node).filter(([, value]) => value !== undefined)) as unknown as ClusterNode;
}

function clusterWorkload({ id, job, namespace, taskGroup, status, createdAtMs, source }: Workload): ClusterWorkload {
  return { id, name: workloadName({ job, source }), job, namespace, taskGroup, status, createdAtMs };
}
