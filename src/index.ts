/**
 * What `import { readCluster } from "hypercore-ibrl"` gives. Types are written out here, since only this file's are
 * published.
 */
import { connectConsul } from "./agents/consul/connect.js";
import { consulSettingsFrom } from "./agents/consul/settings.js";
import type { Workload } from "./beacon/records/record.js";
import { workloadName } from "./beacon/records/workload-name.js";
import { isCurrent, type NodeView } from "./beacon/trust/node-view.js";
import { readCluster as readViews } from "./cli/sources/consul-reader.js";
import { figuresOf } from "./cli/terminal/figures.js";

/**
 * By default as Consul's own command line has it: `CONSUL_HTTP_ADDR`, `CONSUL_HTTP_TOKEN`, `CONSUL_CACERT` and so on.
 */
export interface ReadClusterOptions {
  /** Of a Consul agent: `host:port`, `https://host:port` or `unix:///path/to/socket`. */
  consulAddress?: string;
  consulToken?: string;
  /** Default: the agent's own. */
  datacenter?: string;
  signal?: AbortSignal;
}

/** A Consul node, and the values that its sidecar signed. An unknown value is absent, never 0. */
export interface ClusterNode {
  name: string;
  /** Consul's node ID, a UUID. */
  id: string;
  address: string;
  datacenter: string;
  /**
   * `pinned`: the signature is good, and the key is the one that is pinned for this node. `first-use`: the signature is
   * good, but the Consul token may not read the pins. All others are not trusted, and have no values:
   * docs/explain/trust.md.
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
  /** For people: why it is not trusted. */
  detail?: string;
  /** False: the node or its sidecar is down, and the values are its last. */
  current: boolean;
  /** Lower-case hex of the ed25519 key that signed the values. */
  publicKey?: string;
  /** When the values were signed, in Unix milliseconds by the node's clock. */
  signedAtMs?: number;
  /** Median round trip to its peers. */
  latencyMs?: number;
  jitterMs?: number;
  /** 0..1. */
  lossRatio?: number;
  /** Latency, jitter and loss: `itself` until another node has measured them. */
  measuredBy?: "others" | "itself";
  queueDepth?: number;
  /** US dollars for 10^9 bytes. */
  pricePerGbUsd?: number;
  /** Nobody set the price. */
  priceIsDefault?: true;
  /** 0..1, from what other nodes observed. */
  reputation?: number;
  /** What the node can send, and how much of it is neither in use nor promised. */
  bandwidthLimitMbit?: number;
  bandwidthFreeMbit?: number;
  /** Such as `docker` or `kvm`. */
  capabilities?: readonly string[];
  workloads?: readonly ClusterWorkload[];
  /** Of its sidecar. `earlier`: a release that does not say so. */
  version?: string;
}

export interface ClusterWorkload {
  id: string;
  /** The name that it was given, else its image or command, else its Nomad job. */
  name?: string;
  /** Of Nomad. */
  job: string;
  namespace: string;
  taskGroup: string;
  status: string;
  createdAtMs: number;
}

/**
 * Reads all nodes of a cluster from Consul, and checks each signature and each key. It needs no sidecar on this host.
 * Rejects with an Error whose `code` says why Consul could not be read, such as `unreachable` or `permission`.
 */
export async function readCluster({ consulAddress, consulToken, datacenter, signal }: ReadClusterOptions = {}): Promise<
  ClusterNode[]
> {
  const settings = consulSettingsFrom({
    ...process.env,
    ...(consulAddress !== undefined && { CONSUL_HTTP_ADDR: consulAddress }),
    ...(consulToken !== undefined && { CONSUL_HTTP_TOKEN: consulToken, CONSUL_HTTP_TOKEN_FILE: undefined }),
    ...(datacenter !== undefined && { CONSUL_DATACENTER: datacenter }),
  });
  const consul = connectConsul(settings, { retriesRateLimit: true });
  try {
    return (await readViews(consul, { datacenter: settings.datacenter ?? undefined, signal })).map(clusterNode);
  } finally {
    consul.close();
  }
}

function clusterNode(view: NodeView): ClusterNode {
  const { name, id, address, datacenter, trust, detail, beacon } = view;
  const { publicKey, pricePerGb, setPricePerGb, bandwidth, workloads, ...figures } = figuresOf(view);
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
