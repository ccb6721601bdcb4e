/** Creates the programs of each node of a local cluster, without starting them. */
import { mkdirSync } from "node:fs";
import { join } from "node:path";
import { ConsulAgent } from "./agents/consul-agent.js";
import { prepareJobClient } from "./agents/job-node.js";
import type { NodeHost } from "./agents/managed-service.js";
import { NO_DOCKER_HOST, NomadAgent, type OptionalDriver } from "./agents/nomad-agent.js";
import type { ClusterSecurity, SecuredFetch } from "./agents/security.js";
import type { Program } from "./binaries/program.js";
import type { NodeEndpoints } from "./ports.js";
import type { RunFolder } from "./run-folder.js";
import { nodeEnvironment } from "./faults/disturb-node.js";
import { FAULT_DIRECTORY_VARIABLE, faultDirectory } from "./faults/packet-faults.js";
import { SidecarProcess } from "./agents/sidecar-process.js";

/** Puts a node into a network namespace instead of on loopback. */
export interface NamespacePlacement extends Pick<NodeHost, "prefix" | "forward"> {
  /** The node's IP address inside that namespace, without a port. */
  address: string;
}

/** Describes the nodes of a local cluster. Settings that are functions get the node's zero-based index. */
export interface NodeSettings {
  /** The number of Consul servers, 1 by default. The first nodes are the servers. */
  servers?: 1 | 3;
  /** Whether each node runs a sidecar. The default is true. */
  sidecars?: boolean;
  /** If true, the last node has no sidecar and can run one as a Nomad job. Its `nomadConfig` is then ignored. */
  jobNode?: boolean;
  /**
   * If true, each node runs a Nomad client, and each Consul server also a Nomad server. With "later", they start only
   * with LocalCluster.addNomad(). The default is false.
   */
  nomad?: boolean | "later";
  /** If false, the Nomad servers run no client, as in production. The default is true. */
  serversAreClients?: boolean;
  /** The task drivers that Nomad may use besides exec and raw_exec. */
  drivers?: readonly OptionalDriver[];
  /** Turns on TLS and ACLs in Consul. The function keeps the certificates and tokens in a new `directory`. */
  secured?: ((consul: Program, directory: string, datacenter: string) => Promise<ClusterSecurity>) | undefined;
  /** The datacenter's name, "dc1" by default. */
  datacenter?: string;
  /** Names each node. The default names are "node-1", "node-2" and so on. */
  nodeName?: (index: number) => string;
  /** Returns settings that are merged one level deep over the Consul agent's configuration. */
  consulConfig?: (index: number) => Readonly<Record<string, unknown>>;
  nomadConfig?: (index: number) => Readonly<Record<string, unknown>>;
  /** Requests to Nomad go through this function if `nomadConfig` enables TLS for Nomad's HTTP API. */
  nomadAccess?: SecuredFetch;
  /** Returns additional flags for `hypercore sidecar`. `sidecarEnv` returns additional environment variables. */
  sidecarArgs?: (index: number) => readonly string[];
  sidecarEnv?: (index: number, nodes: readonly NodeEndpoints[]) => Readonly<Record<string, string>>;
  /** If true, the sidecars load packet-hook.ts, so that disturbNode() can delay and drop their packets. */
  packetFaults?: boolean;
  placement?: (index: number) => NamespacePlacement;
}

/** The Nomad settings that all nodes of a local cluster share. */
export interface NomadSetup {
  binary: Program;
  /** How many nodes have a Nomad server. */
  servers: number;
  /** The chroot of the exec driver's tasks. If it is undefined, Nomad uses its default. */
  chroot?: Readonly<Record<string, string>> | undefined;
}

export interface LocalNode extends NodeEndpoints {
  /** The node's zero-based position in the cluster. */
  index: number;
  name: string;
  consul: ConsulAgent;
  /** The Nomad agent. It is null if the cluster has no Nomad, or not yet. */
  nomad: NomadAgent | null;
  createNomad(setup: NomadSetup): NomadAgent;
  sidecar: SidecarProcess | null;
  /** The CONSUL_* variables that a sidecar on this node needs in a secured cluster. */
  sidecarEnv: Readonly<Record<string, string>>;
}

export interface NodeContext {
  endpoints: readonly NodeEndpoints[];
  run: RunFolder;
  /** The environment of this process. Variables that point to other clusters are removed before it is passed on. */
  env: NodeJS.ProcessEnv;
  consulBinary: Program;
  gossipKey: string;
  /** The issuer of certificates and tokens. It is null unless the cluster is secured. */
  security: ClusterSecurity | null;
}

/** The local cluster also allows raw_exec, because that driver works without root. */
const JOB_DRIVER_FLAGS = ["docker", "exec", "raw_exec", "java"].map((driver) => `--job-drivers=${driver}`);

/**
 * Loopback has no meaningful bandwidth limit, so each node declares 1,000 Mbit/s. That lets users try bandwidth
 * reservations.
 */
const BANDWIDTH_LIMIT_ENV = { IBRL_BANDWIDTH_LIMIT: "1000" };

/** Removes the variables that would point our programs at another cluster, or give them its tokens. */
export function withoutClusterVariables(env: NodeJS.ProcessEnv): NodeJS.ProcessEnv {
  return Object.fromEntries(Object.entries(env).filter(([name]) => !/^(CONSUL|NOMAD|VAULT|HCP|IBRL)_/.test(name)));
}

export async function assembleNode(settings: NodeSettings, context: NodeContext, index: number): Promise<LocalNode> {
  const { endpoints, run, env, consulBinary, gossipKey } = context;
  const { servers = 1, sidecars = true, nomad = false, datacenter = "dc1", nodeName, placement } = settings;
  const { address, ports } = endpoints[index] as NodeEndpoints;
  const name = nodeName?.(index) ?? `node-${index + 1}`;
  const folder = join(run.path, name);
  const host: NodeHost = {
    run,
    env: {
      ...withoutClusterVariables(env),
      ...nodeEnvironment(folder),
      ...(!settings.drivers?.includes("docker") && { DOCKER_HOST: NO_DOCKER_HOST }),
    },
    ...placement?.(index),
  };
  const serverNodes = endpoints.slice(0, servers);
  const serversAt = (port: "consulSerf" | "nomadRpc" | "nomadSerf"): string[] =>
    serverNodes.map((server) => `${server.address}:${server.ports[port]}`);
  const agent = { nodeName: name, address, ports, datacenter, host };
  const isServer = index < servers;
  const isJobNode = settings.jobNode === true && index === endpoints.length - 1;
  const ownEnv = settings.sidecarEnv?.(index, endpoints);

  const security = await context.security?.issue(name, address, isServer);
  const consul = new ConsulAgent({
    ...agent,
    security,
    folder: join(folder, "consul"),
    binary: consulBinary,
    bootstrapExpect: isServer ? serverNodes.length : null,
    retryJoin: serversAt("consulSerf"),
    gossipKey,
    extraConfig: settings.consulConfig?.(index) ?? {},
  });
  const createNomad = ({ binary, servers: nomadServers, chroot }: NomadSetup): NomadAgent =>
    new NomadAgent({
      ...agent,
      folder: join(folder, "nomad"),
      binary: binary.path,
      bootstrapExpect: isServer ? nomadServers : null,
      client: !isServer || settings.serversAreClients !== false,
      serverSerf: serversAt("nomadSerf"),
      serverRpc: serversAt("nomadRpc"),
      consul: { address: consul.httpAddr, ...security?.nomadConsul },
      chroot,
      drivers: settings.drivers,
      extraConfig: isJobNode
        ? { client: prepareJobClient(folder, ownEnv?.["IBRL_BEACON_PRICE"]) }
        : (settings.nomadConfig?.(index) ?? {}),
      access: settings.nomadAccess,
    });
  const sidecarEnv = security === undefined ? {} : { CONSUL_HTTP_ADDR: consul.httpUrl, ...security.sidecarEnv };
  const hook = settings.packetFaults === true ? preparePacketHook(folder) : undefined;
  const sidecar =
    sidecars && !isJobNode
      ? new SidecarProcess({
          ...agent,
          folder: join(folder, "sidecar"),
          consulAddr: consul.httpAddr,
          nomadAddr: `${address}:${ports.nomadHttp}`,
          // Placement is enabled on every node, because any one of them can be killed.
          args: [
            ...(nomad === false ? [] : ["--enable-placement", ...JOB_DRIVER_FLAGS]),
            ...(settings.sidecarArgs?.(index) ?? []),
          ],
          env: { ...BANDWIDTH_LIMIT_ENV, ...sidecarEnv, ...hook?.env, ...ownEnv },
          execArgv: hook?.execArgv ?? [],
        })
      : null;
  return { index, name, address, ports, consul, nomad: null, createNomad, sidecar, sidecarEnv };
}

/** Creates the node's fault directory. Returns the flags and variables with which Node.js loads packet-hook.ts. */
export function preparePacketHook(nodeFolder: string): { execArgv: string[]; env: Record<string, string> } {
  const directory = faultDirectory(nodeFolder);
  mkdirSync(directory, { recursive: true, mode: 0o700 });
  // scripts/bundle.mjs puts this module next to the rest of the bundle.
  const hook = new URL("./packet-hook.js", import.meta.url);
  // The hook would miss packets that are sent through `node:ffi`, and the kernel's timestamps would miss its delays.
  return {
    execArgv: [`--import=${hook.href}`, "--no-experimental-ffi"],
    env: { [FAULT_DIRECTORY_VARIABLE]: directory },
  };
}
