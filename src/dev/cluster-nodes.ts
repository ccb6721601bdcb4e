/** Creates the programs of each node of a local cluster, without starting them. */
import { mkdirSync } from "node:fs";
import { join } from "node:path";
import { ConsulAgent } from "./agents/consul-agent.js";
import type { ConsulRules, ConsulSecurity } from "./agents/consul-security.js";
import type { HttpsAccess } from "./agents/https-access.js";
import { prepareJobClient } from "./agents/job-node.js";
import type { NodeHost } from "./agents/managed-service.js";
import { NomadAgent } from "./agents/nomad-agent.js";
import type { Program } from "./binaries/program.js";
import type { NodeEndpoints } from "./ports.js";
import type { RunFolder } from "./run-folder.js";
import { nodeEnvironment } from "./disturb-node.js";
import { FAULT_DIRECTORY_VARIABLE, faultDirectory } from "./packet-faults.js";
import { SidecarProcess } from "./agents/sidecar-process.js";

/** For nodes in a network namespace instead of on loopback. */
export interface Placement extends Pick<NodeHost, "prefix" | "forward"> {
  /** Bare; local to where `prefix` runs its programs. */
  address: string;
}

/** Functions of a node get its index, from 0. */
export interface NodeSettings {
  /** Default 1. The first nodes are the servers. */
  servers?: 1 | 3;
  /** Default true. */
  sidecars?: boolean;
  /** Default false. The last node has no sidecar, and can run it as a Nomad job. That replaces its `nomadConfig`. */
  jobNode?: boolean;
  /**
   * Default false. A Nomad client on each node, and a Nomad server on each Consul server. "later": by addNomad() of the
   * cluster.
   */
  nomad?: boolean | "later";
  /**
   * Consul with ACLs that deny by default, TLS, and these rules for the sidecars' and the reader's tokens. Default:
   * neither.
   */
  secured?: ConsulRules;
  /** Default "dc1". */
  datacenter?: string;
  /** Default "node-1", "node-2", … */
  nodeName?: (index: number) => string;
  /** Merged a level deep over the agent's configuration. */
  consulConfig?: (index: number) => Readonly<Record<string, unknown>>;
  nomadConfig?: (index: number) => Readonly<Record<string, unknown>>;
  /** If that enables TLS for Nomad's HTTP. */
  nomadAccess?: HttpsAccess;
  /** Further flags and variables of `hypercore sidecar`. */
  sidecarArgs?: (index: number) => readonly string[];
  sidecarEnv?: (index: number) => Readonly<Record<string, string>>;
  /** Default false. The sidecars load packet-hook.ts, so that disturbNode() can delay and drop their packets. */
  packetFaults?: boolean;
  placement?: (index: number) => Placement;
}

/** The same for each node. */
export interface NomadSetup {
  binary: Program;
  /** How many nodes have a Nomad server. */
  servers: number;
  /** Of the exec driver's tasks. */
  chroot?: Readonly<Record<string, string>> | undefined;
}

export interface LocalNode extends NodeEndpoints {
  /** From 0. */
  index: number;
  name: string;
  consul: ConsulAgent;
  /** Null without Nomad, or if it is not there yet. */
  nomad: NomadAgent | null;
  createNomad(setup: NomadSetup): NomadAgent;
  sidecar: SidecarProcess | null;
  /** CONSUL_* for a sidecar on this node. */
  sidecarEnv: Readonly<Record<string, string>>;
}

export interface NodeContext {
  endpoints: readonly NodeEndpoints[];
  run: RunFolder;
  /** Of this process; what points at other clusters is taken out. */
  env: NodeJS.ProcessEnv;
  consulBinary: Program;
  gossipKey: string;
  /** Where the cluster is secured. */
  security: ConsulSecurity | null;
}

/** With raw_exec, because it works without root. */
const DEV_DRIVERS = ["docker", "exec", "raw_exec", "java"].map((driver) => `--job-drivers=${driver}`);

/** Loopback has no limit that means anything. With one, promises of bandwidth can be tried. */
const DEV_BANDWIDTH = { IBRL_BANDWIDTH_LIMIT: "1000" };

/** Without the variables that would lead our programs to another cluster, or give them its tokens. */
export function withoutClusterVariables(env: NodeJS.ProcessEnv): NodeJS.ProcessEnv {
  return Object.fromEntries(Object.entries(env).filter(([name]) => !/^(CONSUL|NOMAD|IBRL)_/.test(name)));
}

export async function assembleNode(settings: NodeSettings, context: NodeContext, index: number): Promise<LocalNode> {
  const { endpoints, run, env, consulBinary, gossipKey } = context;
  const { servers = 1, sidecars = true, nomad = false, datacenter = "dc1", nodeName, placement } = settings;
  const { address, ports } = endpoints[index] as NodeEndpoints;
  const name = nodeName?.(index) ?? `node-${index + 1}`;
  const folder = join(run.path, name);
  const host: NodeHost = {
    run,
    env: { ...withoutClusterVariables(env), ...nodeEnvironment(folder) },
    ...placement?.(index),
  };
  const serverNodes = endpoints.slice(0, servers);
  const serversAt = (port: "consulSerf" | "nomadRpc" | "nomadSerf"): string[] =>
    serverNodes.map((server) => `${server.address}:${server.ports[port]}`);
  const agent = { nodeName: name, address, ports, datacenter, host };
  const isServer = index < servers;
  const isJobNode = settings.jobNode === true && index === endpoints.length - 1;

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
      client: true,
      serverSerf: serversAt("nomadSerf"),
      serverRpc: serversAt("nomadRpc"),
      consul: { address: consul.httpAddr, ...security?.nomadConsul },
      chroot,
      extraConfig: isJobNode
        ? { client: prepareJobClient(folder, address, ports.sidecarProbe) }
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
          // On every node, because any one of them can be killed.
          args: [
            ...(nomad === false ? [] : ["--enable-placement", ...DEV_DRIVERS]),
            ...(settings.sidecarArgs?.(index) ?? []),
          ],
          env: { ...DEV_BANDWIDTH, ...sidecarEnv, ...hook?.env, ...settings.sidecarEnv?.(index) },
          execArgv: hook?.execArgv ?? [],
        })
      : null;
  return { index, name, address, ports, consul, nomad: null, createNomad, sidecar, sidecarEnv };
}

/** Creates the node's fault directory. Returns the flags and variables with which Node.js loads packet-hook.ts. */
export function preparePacketHook(nodeFolder: string): { execArgv: string[]; env: Record<string, string> } {
  const directory = faultDirectory(nodeFolder);
  mkdirSync(directory, { recursive: true, mode: 0o700 });
  // scripts/bundle.mjs recognizes this expression, and puts the module into the package.
  const hook = new URL("./packet-hook.js", import.meta.url);
  return { execArgv: [`--import=${hook.href}`], env: { [FAULT_DIRECTORY_VARIABLE]: directory } };
}
