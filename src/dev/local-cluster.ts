/**
 * Runs a cluster of real Consul agents on this machine, each with a sidecar and optionally a Nomad agent. `hypercore
 * dev` and the tests use it. It does not touch a Consul or Nomad that is already running.
 *
 * The start reserves ports, creates a directory, starts Consul, and then starts Nomad and the sidecars. With `nomad:
 * "later"`, Nomad waits for addNomad(). After a failure, an abort or stop(), the sidecars get SIGTERM and all other
 * processes SIGKILL. The directory is then removed and the ports are released.
 */
import { randomBytes } from "node:crypto";
import { join } from "node:path";
import { isVersionAtLeast } from "../base/text/version.js";
import { childController } from "../runtime/child-signal.js";
import { type Binary, findBinary } from "./binaries/binaries.js";
import { areSharedCgroupsInUse } from "./agents/nomad-leftovers.js";
import { DevError } from "./dev-error.js";
import type { ClusterSecurity } from "./agents/security.js";
import { assembleNode, type LocalNode, type NodeSettings } from "./cluster-nodes.js";
export { type LocalNode, withoutClusterVariables } from "./cluster-nodes.js";
import { type UnexpectedExit, ExitWatcher, programsOf } from "./exit-watcher.js";
import { execChroot } from "./agents/exec-chroot.js";
import type { ManagedService } from "./agents/managed-service.js";
import { type Addressing, defaultAddressing, nodeEndpoints, type PortSet, reservePorts } from "./ports.js";
import type { Progress } from "./progress.js";
import { DEV_FOLDER_PREFIX, RunFolder } from "./run-folder.js";

export interface LocalClusterOptions extends NodeSettings {
  nodes: number;
  /**
   * Whether nodes differ by address or by port. It is ignored with `placement`, where each node has the default ports
   * at its own address.
   */
  addressing?: Addressing;
  /** The first port set to try. The default, 0, is the set of well-known ports. */
  firstShift?: number;
  folderPrefix?: string;
  env: NodeJS.ProcessEnv;
  progress: Progress;
  /** Aborting this signal during the start stops the cluster again. After the start it has no effect. */
  signal?: AbortSignal;
}

const SIDECAR_GRACE_MS = 10_000;

/**
 * Resolves when every agent is in the catalog and every sidecar is ready. Rejects with DevError (see its codes) or the
 * signal's reason, leaving nothing behind.
 */
export async function startLocalCluster(options: LocalClusterOptions): Promise<LocalCluster> {
  const { env, progress, signal, folderPrefix = DEV_FOLDER_PREFIX } = options;
  const consulBinary = await findBinary("consul", { env, progress, signal });
  const nomadBinary = options.nomad === true ? await findBinary("nomad", { env, progress, signal }) : null;
  // The cleanup precedes the choice of ports, because processes of an earlier run may still hold them.
  for (const folder of await RunFolder.cleanStale(folderPrefix))
    progress.note(`Cleaned up after an earlier run: ${folder}`);
  const portSet = await choosePorts(options);
  const run = RunFolder.create(folderPrefix);
  let cluster: LocalCluster | undefined;
  try {
    const { secured, datacenter = "dc1" } = options;
    const security = secured ? await secured(consulBinary, join(run.path, "security"), datacenter) : null;
    const { endpoints } = portSet;
    const context = { endpoints, run, env, consulBinary, security, gossipKey: randomBytes(32).toString("base64") };
    const nodes = await Promise.all(endpoints.map((_, index) => assembleNode(options, context, index)));
    if (nomadBinary !== null) createNomadAgents(nodes, nomadBinary);
    cluster = new LocalCluster(nodes, run, portSet, consulBinary, nomadBinary, security, env);
    await cluster.start(progress, signal);
    return cluster;
  } catch (error) {
    if (cluster !== undefined) await cluster.stop({ force: true });
    else await run.remove().finally(() => portSet.release());
    throw error;
  }
}

/** Creates a Nomad agent on each of these nodes, without starting it. */
function createNomadAgents(nodes: readonly LocalNode[], binary: Binary): void {
  const servers = nodes.filter(({ consul }) => consul.isServer).length;
  // Nomad's exec driver needs root.
  const chroot = process.platform === "linux" && process.geteuid?.() === 0 ? execChroot() : undefined;
  for (const node of nodes) node.nomad = node.createNomad({ binary, servers, chroot });
}

export class LocalCluster {
  #stopping: Promise<void> | null = null;
  readonly #stopController = new AbortController();
  #addingNomad: Promise<Binary> | null = null;
  #pendingSpawns: Promise<unknown> | null = null;
  #exitWatcher: ExitWatcher | null = null;

  constructor(
    readonly nodes: LocalNode[],
    private readonly run: RunFolder,
    private readonly portSet: PortSet,
    readonly consulBinary: Binary,
    /** The Nomad program. It is null if the cluster has no Nomad, or until Nomad is ready. */
    public nomadBinary: Binary | null,
    /** The issuer of certificates and tokens. It is null if Consul runs without ACLs and TLS. */
    readonly security: ClusterSecurity | null,
    private readonly env: NodeJS.ProcessEnv,
  ) {}

  /** The directory that contains all state directories and logs of the cluster. */
  get folder(): string {
    return this.run.path;
  }

  /** Returns the number of the port set in use. Set 0 has the default ports, and each further set is 1,000 higher. */
  get shift(): number {
    return this.portSet.shift;
  }

  /** Returns the busy addresses, such as "127.0.0.1:8500", that ruled out the lower port sets. */
  get busyAddresses(): string[] {
    return this.portSet.taken;
  }

  /**
   * Starts Consul first, because the other programs need it. Nomad and the sidecars can start in any order. In a
   * secured cluster the Consul servers start before the clients, because a client needs a token to register and only a
   * leader can create it.
   */
  async start(progress: Progress, signal: AbortSignal | undefined): Promise<void> {
    const agents = this.nodes.map(({ consul }) => consul);
    const servers = agents.filter(({ isServer }) => isServer);
    const nomads = this.nodes.flatMap(({ nomad }) => nomad ?? []);
    const sidecars = this.nodes.flatMap(({ sidecar }) => sidecar ?? []);
    const start = (title: string, services: readonly ManagedService[]) =>
      startTogether(title, services, progress, signal);
    if (this.security === null) await start("Consul agents", agents);
    else {
      await start("Consul servers", servers);
      await this.security.provision(servers);
      await start(
        "Consul clients",
        agents.filter(({ isServer }) => !isServer),
      );
    }
    const kinds = [...(nomads.length > 0 ? ["Nomad agents"] : []), ...(sidecars.length > 0 ? ["sidecars"] : [])];
    await start(kinds.join(" and "), [...nomads, ...sidecars]);
  }

  /**
   * Returns the variables that point commands at one node: CONSUL_HTTP_ADDR (and other CONSUL_* if needed),
   * IBRL_GRPC_ADDR, IBRL_API_TOKEN_FILE and, with Nomad, NOMAD_ADDR.
   */
  environment(index = 0): Record<string, string> {
    const node = this.nodes[index];
    if (!node) throw new RangeError(`The cluster has no node ${index}`);
    return {
      ...(this.security === null
        ? { CONSUL_HTTP_ADDR: node.consul.httpAddr }
        : { CONSUL_HTTP_ADDR: node.consul.httpUrl, ...this.security.readerEnv }),
      IBRL_GRPC_ADDR: `${node.address}:${node.ports.sidecarGrpc}`,
      ...(node.sidecar && { IBRL_API_TOKEN_FILE: node.sidecar.apiTokenFile }),
      ...(node.nomad && { NOMAD_ADDR: node.nomad.httpUrl }),
    };
  }

  /**
   * Finds or fetches Nomad for a cluster with `nomad: "later"`, starts it on each running node, and resolves when it is
   * ready. If it rejects, the cluster continues without Nomad. stop() and the signal cancel it.
   */
  addNomad(progress: Progress, signal?: AbortSignal): Promise<Binary> {
    const adding = childController(this.#stopController.signal);
    signal?.addEventListener("abort", () => adding.abort(), { once: true });
    this.#addingNomad = this.#addNomad(progress, adding.signal);
    return this.#addingNomad;
  }

  async #addNomad(progress: Progress, signal: AbortSignal): Promise<Binary> {
    const binary = await findBinary("nomad", { env: this.env, progress, signal });
    if (process.geteuid?.() === 0 && isVersionAtLeast(binary.version, "1.7") && areSharedCgroupsInUse())
      throw new DevError(
        "cgroups-in-use",
        `As root, Nomad ${binary.version} would change the CPU sets of another Nomad's tasks on this machine. Start again without root.`,
      );
    const nodes = this.nodes.filter(({ consul }) => consul.running); // The user may have killed a node meanwhile.
    createNomadAgents(nodes, binary);
    const nomads = nodes.flatMap(({ nomad }) => nomad ?? []);
    try {
      await startTogether("Nomad agents", nomads, progress, signal);
    } catch (error) {
      for (const node of nodes) node.nomad = null;
      await Promise.all(nomads.map((nomad) => nomad.stop(0)));
      throw error;
    }
    for (const node of nodes) if (node.nomad !== null) this.#exitWatcher?.watch(node, node.nomad);
    this.nomadBinary = binary;
    return binary;
  }

  /**
   * Restarts the node's stopped programs with their existing data, and resolves with their number when they are ready.
   * If it rejects, the programs that it started keep running.
   */
  async startNode(node: LocalNode): Promise<number> {
    const { signal } = this.#stopController;
    const ended = programsOf(node).filter(({ running }) => !running);
    for (const service of ended) {
      signal.throwIfAborted();
      const spawned = service.start();
      this.#pendingSpawns = Promise.allSettled([this.#pendingSpawns, spawned]);
      await spawned;
      this.#exitWatcher?.watch(node, service);
    }
    await Promise.all(ended.map((service) => service.waitReady({ signal })));
    return ended.length;
  }

  /**
   * Calls the listener when programs exit unexpectedly, until stop() is called. A program that has exited is watched
   * again only if startNode() restarts it.
   */
  onUnexpectedExit(listener: (death: UnexpectedExit) => void): void {
    this.#exitWatcher = new ExitWatcher((death) => {
      if (this.#stopping === null) listener(death);
    });
    for (const node of this.nodes) for (const service of programsOf(node)) this.#exitWatcher.watch(node, service);
  }

  /** Returns the PIDs of the cluster's processes that are still running. */
  survivors(): number[] {
    return this.run.survivors();
  }

  /** Resolves when no process and no directory is left. `force` kills the sidecars without a grace period. */
  async stop({ force = false }: { force?: boolean } = {}): Promise<void> {
    this.#stopping ??= this.#stop();
    if (force) await this.run.endProcesses();
    await this.#stopping;
  }

  /** Kills the agents, because a graceful leave takes seconds and their data is deleted anyway. */
  async #stop(): Promise<void> {
    this.#stopController.abort();
    await this.#pendingSpawns;
    await this.#addingNomad?.catch(() => {}); // Once addNomad() has settled, no further process is started.
    await Promise.all(this.nodes.map(async ({ sidecar }) => sidecar?.stop(SIDECAR_GRACE_MS)));
    await this.run.remove();
    this.portSet.release();
  }
}

/**
 * Starts the services in parallel. The first failure cancels the wait for the others, and is thrown once none of them
 * can still spawn a process.
 */
async function startTogether(
  title: string,
  services: readonly ManagedService[],
  progress: Progress,
  signal: AbortSignal | undefined,
): Promise<void> {
  if (services.length === 0) return;
  const counted = `${services.length} ${services.length === 1 ? title.replace(/s$/, "") : title}`;
  const step = progress.step(`Starting ${counted}`);
  const starting = childController(signal);
  let ready = 0;
  step.update("0 ready");
  await Promise.all(
    services.map(async (service) => {
      try {
        await service.start();
        await service.waitReady({ signal: starting.signal });
        step.update(`${(ready += 1)} ready`);
      } catch (error) {
        starting.abort(error);
      }
    }),
  );
  if (starting.signal.aborted) {
    step.fail(`Starting the ${title} failed`);
    throw starting.signal.reason;
  }
  starting.abort();
  step.done(`${counted} ready`);
}

async function choosePorts({
  nodes,
  addressing = defaultAddressing(),
  placement,
  firstShift = 0,
}: LocalClusterOptions): Promise<PortSet> {
  if (!placement) return reservePorts(nodes, addressing, firstShift);
  const endpoints = nodeEndpoints(nodes, "addresses").map(({ ports }, index) => ({
    ports,
    address: placement(index).address,
  }));
  return { shift: 0, endpoints, taken: [], release: () => {} };
}
