/**
 * A cluster of real Consul agents on this machine, each with a sidecar and, if wanted, a Nomad agent. `hypercore dev`
 * and the tests use it. It does not touch a Consul or Nomad that already runs, and deletes everything at the end.
 *
 *   ports reserved → folder → Consul agents (secured: servers, tokens, clients) → Nomad agents and sidecars → all ready
 *   `nomad: "later"`: all ready without Nomad → addNomad(): found, fetched or built → Nomad agents
 *   any failure, abort or stop(): sidecars by SIGTERM → everything else by SIGKILL → folder removed → ports released
 */
import { randomBytes } from "node:crypto";
import { join } from "node:path";
import { childController } from "../runtime/child-signal.js";
import { type Binary, findBinary } from "./binaries/binaries.js";
import { ConsulSecurity } from "./agents/consul-security.js";
import { assembleNode, type LocalNode, type NodeSettings } from "./cluster-nodes.js";
export { type LocalNode, withoutClusterVariables } from "./cluster-nodes.js";
import { type Death, DeathWatch, programsOf } from "./deaths.js";
import { execChroot } from "./agents/exec-chroot.js";
import type { ManagedService } from "./agents/managed-service.js";
import { type Addressing, defaultAddressing, nodeEndpoints, type PortSet, reservePorts } from "./ports.js";
import type { Progress } from "./progress.js";
import { RunFolder } from "./run-folder.js";

export interface LocalClusterOptions extends NodeSettings {
  nodes: number;
  /** Ignored with `placement`: each node then has the default ports at its own address. */
  addressing?: Addressing;
  /** Default 0: the well-known ports, if free. */
  firstShift?: number;
  folderPrefix?: string;
  env: NodeJS.ProcessEnv;
  progress: Progress;
  /** If aborted while the cluster starts, the cluster is stopped again. Later it has no effect. */
  signal?: AbortSignal;
}

export const DEV_FOLDER_PREFIX = "hypercore-dev";
const SIDECAR_GRACE_MS = 10_000;

/**
 * Resolves when every agent is in the catalog and every sidecar is ready. Rejects with DevError (see its codes) or the
 * signal's reason, leaving nothing behind.
 */
export async function startLocalCluster(options: LocalClusterOptions): Promise<LocalCluster> {
  const { env, progress, signal, folderPrefix = DEV_FOLDER_PREFIX } = options;
  const consulBinary = await findBinary("consul", { env, progress, signal });
  const nomadBinary = options.nomad === true ? await findBinary("nomad", { env, progress, signal }) : null;
  // Before the ports, because processes of an earlier run can use them.
  for (const folder of await RunFolder.cleanStale(folderPrefix))
    progress.note(`Cleaned up after an earlier run: ${folder}`);
  const portSet = await choosePorts(options);
  const run = RunFolder.create(folderPrefix);
  let cluster: LocalCluster | undefined;
  try {
    const { secured, datacenter = "dc1" } = options;
    const security = secured ? new ConsulSecurity(consulBinary, join(run.path, "security"), datacenter, secured) : null;
    await security?.create();
    const { endpoints } = portSet;
    const context = { endpoints, run, env, consulBinary, security, gossipKey: randomBytes(32).toString("base64") };
    const nodes = await Promise.all(endpoints.map((_, index) => assembleNode(options, context, index)));
    if (nomadBinary !== null) createNomads(nodes, nomadBinary);
    cluster = new LocalCluster(nodes, run, portSet, consulBinary, nomadBinary, security, env);
    await cluster.start(progress, signal);
    return cluster;
  } catch (error) {
    if (cluster !== undefined) await cluster.stop({ force: true });
    else await run.remove().finally(() => portSet.release());
    throw error;
  }
}

/** On each of these nodes, not started. */
function createNomads(nodes: readonly LocalNode[], binary: Binary): void {
  const servers = nodes.filter(({ consul }) => consul.isServer).length;
  // Only root has the exec driver.
  const chroot = process.platform === "linux" && process.geteuid?.() === 0 ? execChroot() : undefined;
  for (const node of nodes) node.nomad = node.createNomad({ binary, servers, chroot });
}

export class LocalCluster {
  #stopping: Promise<void> | null = null;
  readonly #ending = new AbortController();
  #adding: Promise<Binary> | null = null;
  #spawning: Promise<unknown> | null = null;
  #deaths: DeathWatch | null = null;

  constructor(
    readonly nodes: LocalNode[],
    private readonly run: RunFolder,
    private readonly portSet: PortSet,
    readonly consulBinary: Binary,
    /** Null without Nomad, or while it is not ready yet. */
    public nomadBinary: Binary | null,
    /** Null if Consul has no ACLs and TLS. */
    readonly security: ConsulSecurity | null,
    private readonly env: NodeJS.ProcessEnv,
  ) {}

  /** Contains all state directories and logs. */
  get folder(): string {
    return this.run.path;
  }

  /** 0: the default ports. Otherwise `taken` has the ports that were in use. */
  get shift(): number {
    return this.portSet.shift;
  }

  get taken(): string[] {
    return this.portSet.taken;
  }

  /**
   * Consul first, because the others need it. A sidecar finds Nomad at any time. In a secured Consul, a client agent
   * needs a token to register, and a leader must know the token.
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
   * CONSUL_HTTP_ADDR (and other CONSUL_* if needed), IBRL_GRPC_ADDR, IBRL_API_TOKEN_FILE and, with Nomad, NOMAD_ADDR,
   * for one node (default: the first).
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
   * For `nomad: "later"`: finds or gets Nomad, and starts it on each node that runs. Resolves when it is ready. If it
   * rejects, the cluster runs on without Nomad. stop() ends it.
   */
  addNomad(progress: Progress): Promise<Binary> {
    this.#adding = this.#addNomad(progress, this.#ending.signal);
    return this.#adding;
  }

  async #addNomad(progress: Progress, signal: AbortSignal): Promise<Binary> {
    const binary = await findBinary("nomad", { env: this.env, progress, signal });
    const nodes = this.nodes.filter(({ consul }) => consul.running); // the user can have killed one meanwhile
    createNomads(nodes, binary);
    const nomads = nodes.flatMap(({ nomad }) => nomad ?? []);
    try {
      await startTogether("Nomad agents", nomads, progress, signal);
    } catch (error) {
      for (const node of nodes) node.nomad = null;
      await Promise.all(nomads.map((nomad) => nomad.stop(0)));
      throw error;
    }
    for (const node of nodes) if (node.nomad !== null) this.#deaths?.watch(node, node.nomad);
    this.nomadBinary = binary;
    return binary;
  }

  /**
   * Starts those programs of the node that do not run, with the data that they had. Resolves with their number when they
   * are ready. If it rejects, the started programs keep running.
   */
  async startNode(node: LocalNode): Promise<number> {
    const { signal } = this.#ending;
    const ended = programsOf(node).filter(({ running }) => !running);
    for (const service of ended) {
      signal.throwIfAborted();
      const spawned = service.start();
      this.#spawning = Promise.allSettled([this.#spawning, spawned]);
      await spawned;
      this.#deaths?.watch(node, service);
    }
    await Promise.all(ended.map((service) => service.waitReady({ signal })));
    return ended.length;
  }

  /** Calls back when programs end unexpectedly, until stop(). Only startNode() may restart them. */
  onDeath(tell: (death: Death) => void): void {
    this.#deaths = new DeathWatch((death) => {
      if (this.#stopping === null) tell(death);
    });
    for (const node of this.nodes) for (const service of programsOf(node)) this.#deaths.watch(node, service);
  }

  /** Pids of the cluster that run. */
  survivors(): number[] {
    return this.run.survivors();
  }

  /** Resolves when no process and no directory is left. `force` kills what is still running. */
  async stop({ force = false }: { force?: boolean } = {}): Promise<void> {
    this.#stopping ??= this.#stop();
    if (force) await this.run.endProcesses();
    await this.#stopping;
  }

  /** Agents are killed, because leaving takes seconds and their data is deleted anyway. */
  async #stop(): Promise<void> {
    this.#ending.abort();
    await this.#spawning;
    await this.#adding?.catch(() => {}); // from now on nothing is started
    await Promise.all(this.nodes.map(async ({ sidecar }) => sidecar?.stop(SIDECAR_GRACE_MS)));
    await this.run.remove();
    this.portSet.release();
  }
}

/** The first failure stops the waiting for the others. It is thrown when none of them can start anything more. */
async function startTogether(
  title: string,
  services: readonly ManagedService[],
  progress: Progress,
  signal: AbortSignal | undefined,
): Promise<void> {
  if (services.length === 0) return;
  const step = progress.step(`Starting ${services.length} ${title}`);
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
  step.done(`${services.length} ${title} ready`);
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
