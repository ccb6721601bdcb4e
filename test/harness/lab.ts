/**
 * Runs a lab of simulated hosts. Each has its own network namespace (netns.ts), a Consul agent at 127.0.0.1:8500, and
 * `hypercore sidecar` with default settings. A test degrades the network, changes a host's address or shifts its clock,
 * and then runs the commands that a user would run:
 *
 *   const lab = await Lab.start(3);
 *   const [one, two] = lab.hosts as [Host, Host];
 *   await two.lose(0.1);                                       // Drops 10 % of the packets to host-2.
 *   await eventually(async () => expect((await one.run("cluster", "links")).stdout).toContain("host-2"));
 *   await lab.end();
 *
 * Spare hosts can run the local cluster of cluster.ts instead, which has options for ACLs, TLS and Nomad's drivers:
 *
 *   const lab = await Lab.start(0, { spare: 3 });
 *   const cluster = await lab.startCluster({ nomad: true });
 *
 * Labs are isolated from each other. If a run is killed, the next run removes what it left behind.
 */
import { spawn } from "node:child_process";
import { chownSync, existsSync, mkdirSync, readFileSync, renameSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { ConsulAgent } from "../../src/dev/agents/consul-agent.js";
import { NomadAgent } from "../../src/dev/agents/nomad-agent.js";
import type { ManagedProcess } from "../../src/dev/agents/managed-process.js";
import { ManagedService, type NodeHost } from "../../src/dev/agents/managed-service.js";
import { findBinary } from "../../src/dev/binaries/binaries.js";
import type { Program } from "../../src/dev/binaries/program.js";
import type { LocalCluster, LocalClusterOptions } from "../../src/dev/local-cluster.js";
import { nodeEndpoints } from "../../src/dev/ports.js";
import { RunFolder } from "../../src/dev/run-folder.js";
import { WorkloadClient } from "../../src/features/pinned-workloads/api/workload-client.js";
import { builtProject, type Finished, finished, plainEnvironment } from "./built-cli.js";
import {
  quiet,
  TEST_FOLDER_PREFIX,
  testRunFolder,
  failureDiagnostics,
  startTestCluster,
  stopTestCluster,
} from "./cluster.js";
import { missing, notRoot } from "./needs.js";
import { type Namespace, NamespaceNetwork, whyNoNamespaces } from "./netns.js";
import { DockerEngine } from "./docker-engine.js";
import { sidecarOf } from "./observe.js";

const DEFAULT_PORTS = nodeEndpoints(1, "addresses")[0]!.ports;
/** An unprivileged sidecar runs with this user ID and group ID. */
export const NOBODY = 65_534;

/** Holds the reason why the lab cannot run on this machine, or null if it can. Pass it to `testUnless`. */
export const whyNoLab: string | null =
  notRoot ?? missing("cc", "/usr/include/stdio.h", "sysctl", "faketime") ?? (await whyNoNamespaces("iptables"));

export interface LabOptions {
  /** This many of the first hosts run a Consul server. The default is 1. */
  servers?: number;
  /** This many extra hosts are created, but run nothing until their `start()` is called. */
  spare?: number;
  /** This many of the first hosts also run Nomad and have placement enabled. The default is 0. */
  nomad?: number;
  /** These settings override the configuration of each Consul agent. */
  consul?: Readonly<Record<string, unknown>>;
  /** These variables choose the agents' programs, as IBRL_AGENTS does. The default is the environment. */
  agentsEnv?: NodeJS.ProcessEnv;
  /** This hook is called for each host before it starts, for example to set its flags, clock or release. */
  before?: (host: Host) => void;
  /** The lab takes over this directory, in which the test has prepared files. By default it creates one. */
  folder?: RunFolder;
}

export class Lab {
  readonly #clusters: LocalCluster[] = [];
  readonly #clients: WorkloadClient[] = [];
  readonly #engines = new Map<number, DockerEngine>();

  private constructor(
    readonly hosts: readonly Host[],
    readonly folder: RunFolder,
    private readonly network: NamespaceNetwork,
  ) {
    failureDiagnostics.add(this.#logs);
  }

  /**
   * Resolves when all agents are in the catalog and all sidecars are ready, but before they have measured each other.
   */
  static async start(
    hosts: number,
    { servers = 1, spare = 0, nomad = 0, consul = {}, agentsEnv = process.env, before, folder: given }: LabOptions = {},
  ): Promise<Lab> {
    const options = { env: agentsEnv, progress: quiet };
    const binary = await findBinary("consul", options);
    const nomadBinary = nomad > 0 ? await findBinary("nomad", options) : undefined;
    await RunFolder.cleanStale(TEST_FOLDER_PREFIX);
    const folder = given ?? testRunFolder();
    // The last namespace is the router for hosts that are delayed or behind NAT.
    const network = await NamespaceNetwork.create(hosts + spare + 1, folder);
    const lab = new Lab(
      network.nodes.slice(0, -1).map(
        (space, index) =>
          new Host(index + 1, space, network.nodes.at(-1) as Namespace, folder, binary, {
            servers: network.nodes.slice(0, servers).map(({ address }) => address),
            consul,
          }),
      ),
      folder,
      network,
    );
    for (const host of lab.hosts.slice(0, nomad)) host.placeWith((nomadBinary as Program).path);
    try {
      for (const host of lab.hosts) before?.(host);
      await Promise.all(lab.hosts.slice(0, hosts).map((host) => host.start()));
      return lab;
    } catch (error) {
      await lab.end();
      throw error;
    }
  }

  get addresses(): string[] {
    return this.hosts.map(({ address }) => address);
  }

  /** Returns the namespace of a host, counted from 0. */
  space(index: number): Namespace {
    return this.hosts[index]!.space;
  }

  /**
   * Makes TCP send each byte once, for tests that compare a meter with the bytes that a program sent. Two CPUs reorder a
   * burst on a veth pair, and with selective acknowledgements, TCP then repeats up to 5% of a transfer.
   */
  async preventRetransmissions(): Promise<void> {
    for (const space of this.network.nodes) await space.exec("sysctl", "-q", "-w", "net.ipv4.tcp_sack=0");
  }

  /** Call it before startCluster(), whose node must share the engine's mounts. */
  async startDocker(index: number): Promise<DockerEngine> {
    const engine = await DockerEngine.start(this.space(index), this.folder);
    this.#engines.set(index, engine);
    return engine;
  }

  /** Runs a local cluster on the first hosts, which must be spare. By default, it has a node on every host. */
  async startCluster(options: Partial<LocalClusterOptions>): Promise<LocalCluster> {
    const placement = (index: number) => {
      const { prefix } = this.#engines.get(index) ?? this.space(index);
      return { ...this.space(index).placement, prefix };
    };
    const cluster = await startTestCluster({ nodes: this.hosts.length, placement, ...options });
    this.#clusters.push(cluster);
    return cluster;
  }

  /** Makes the gRPC port of the cluster's node reachable, and returns its address and a client with the node's token. */
  async connect(index: number): Promise<{ address: string; client: WorkloadClient }> {
    const { grpcAddr, apiTokenFile } = sidecarOf(this.#clusters[0]?.nodes[index]);
    const address = await this.space(index).forward(Number(grpcAddr.split(":")[1]));
    const client = new WorkloadClient(address, { apiToken: readFileSync(apiTokenFile, "utf8").trim() });
    this.#clients.push(client);
    return { address, client };
  }

  async end(): Promise<void> {
    failureDiagnostics.delete(this.#logs);
    for (const client of this.#clients) client.close();
    for (const cluster of this.#clusters) await stopTestCluster(cluster);
    for (const engine of this.#engines.values()) await engine.stop();
    await this.network.remove();
  }

  /** Returns the last log lines of each sidecar, and of each Consul agent that has exited. */
  readonly #logs = async (): Promise<string> => {
    const programs = this.hosts
      .flatMap(({ sidecar, agent }) => (agent.running ? [sidecar] : [sidecar, agent]))
      .filter(({ logFile }) => existsSync(logFile));
    const logTails = programs.map(async (program) => {
      const state = program.running ? "runs" : `ended: ${JSON.stringify(await program.exited)}`;
      return `${program.name} ${state}\n${program.tail(program.running ? 6 : 30)}`;
    });
    return (await Promise.all(logTails)).join("\n\n");
  };
}

export class Host {
  readonly name: string;
  readonly agent: ConsulAgent;
  readonly sidecar: Sidecar;
  /** If this is false, `start()` starts only the agents. */
  hasSidecar = true;
  nomad: NomadAgent | undefined;
  /** These settings override the Nomad agent's configuration. By default, the sidecar connects to it at 127.0.0.1. */
  readonly nomadConfig: Record<string, unknown> = { bind_addr: "0.0.0.0" };
  /** These settings override the Consul agent's configuration from its next start. */
  readonly consul: Record<string, unknown>;
  /** The sidecar gets these extra flags and environment variables at its next start. */
  flags: string[] = [];
  readonly env: NodeJS.ProcessEnv;
  /** This prefix wraps the sidecar's command at its next start. It must exec the command, as `setpriv …` does. */
  launcher: string[] = [];
  /** The host runs the built project in this directory, which can hold another release. */
  project = builtProject();
  readonly #folder: string;
  readonly #clockFile: string;
  readonly #host: NodeHost;
  readonly #servers: readonly string[];
  #delayProcess: ManagedProcess | undefined;

  constructor(
    readonly number: number,
    readonly space: Namespace,
    readonly router: Namespace,
    run: RunFolder,
    binary: Program,
    { servers, consul }: { servers: readonly string[]; consul: Readonly<Record<string, unknown>> },
  ) {
    this.name = `host-${String(number)}`;
    this.#folder = join(run.path, this.name);
    this.#clockFile = join(this.#folder, "clock");
    this.env = plainEnvironment(run.environment);
    mkdirSync(this.#folder);
    const { prefix = [], forward } = space.placement;
    const host: NodeHost = { run, env: this.env, prefix, ...(forward && { forward }) };
    this.#host = host;
    this.#servers = servers;
    const isServer = number <= servers.length;
    this.consul = { bind_addr: space.address, leave_on_terminate: !isServer, ...consul };
    this.agent = new ConsulAgent({
      nodeName: this.name,
      address: "127.0.0.1",
      ports: DEFAULT_PORTS,
      bootstrapExpect: isServer ? servers.length : null,
      retryJoin: servers,
      gossipKey: Buffer.alloc(32, 1).toString("base64"),
      datacenter: "dc1",
      binary,
      folder: join(this.#folder, "consul"),
      host,
      extraConfig: this.consul,
    });
    this.sidecar = new Sidecar(this, join(this.#folder, "sidecar"), host);
  }

  /** Returns the address at which other hosts reach this host. */
  get address(): string {
    return String(this.consul["advertise_addr"] ?? this.consul["bind_addr"]);
  }

  /** Adds a Nomad agent and enables placement from the next start. The first host runs the Nomad server. */
  placeWith(binary: string, { isClient = true } = {}): void {
    const [server = ""] = this.#servers;
    this.nomad = new NomadAgent({
      nodeName: this.name,
      address: this.address,
      ports: DEFAULT_PORTS,
      bootstrapExpect: this.number === 1 ? 1 : null,
      client: isClient,
      serverSerf: [],
      serverRpc: [`${server}:${String(DEFAULT_PORTS.nomadRpc)}`],
      consul: { address: this.agent.httpAddr },
      datacenter: "dc1",
      binary,
      folder: join(this.#folder, "nomad"),
      host: this.#host,
      extraConfig: this.nomadConfig,
    });
    this.flags.push("--enable-placement", "--job-drivers=raw_exec");
  }

  /** Makes the sidecar run as `nobody`, without network capabilities. Call it before the host starts. */
  dropRoot(): void {
    const home = dirname(this.sidecar.stateFolder);
    mkdirSync(this.sidecar.stateFolder, { recursive: true, mode: 0o700 });
    for (const folder of [home, this.sidecar.stateFolder]) chownSync(folder, NOBODY, NOBODY);
    const user = [`--reuid=${String(NOBODY)}`, `--regid=${String(NOBODY)}`, "--clear-groups"];
    // The project and the run's folder can be in places that only root can read.
    const reading = ["--inh-caps=+dac_read_search", "--ambient-caps=+dac_read_search", "--securebits=+no_setuid_fixup"];
    this.launcher = ["env", `HOME=${home}`, "setpriv", ...user, ...reading];
  }

  /** Starts the agents and then the sidecar, and resolves when all are ready. */
  async start(): Promise<void> {
    for (const service of [this.agent, this.nomad, this.hasSidecar ? this.sidecar : undefined]) {
      await service?.start();
      await service?.waitReady();
    }
  }

  /** Runs a `hypercore` command on this host, with the sidecar's API token. */
  run(...args: string[]): Promise<Finished> {
    const token = `IBRL_API_TOKEN_FILE=${join(this.sidecar.stateFolder, "api.token")}`;
    return this.exec("env", token, process.execPath, join(this.project, "bin/run.js"), ...args);
  }

  /** Runs a command with --json and parses its output, even if the exit code is not 0. */
  async json<T>(...args: string[]): Promise<T> {
    const { stdout, stderr } = await this.run(...args, "--json");
    if (stdout === "") throw new Error(`${this.name}: ${args.join(" ")}: ${stderr}`);
    return JSON.parse(stdout) as T;
  }

  /** Runs any program in this host's network namespace. */
  exec(...command: [string, ...string[]]): Promise<Finished> {
    const [program = "", ...args] = [...this.space.prefix, ...command];
    return finished(spawn(program, args, { env: this.env, stdio: ["ignore", "pipe", "pipe"] }));
  }

  /** Disconnects the host from the network. */
  cut(): Promise<void> {
    return this.space.cut();
  }

  heal(): Promise<void> {
    return this.space.heal();
  }

  /**
   * Drops this share (0..1) of the packets that arrive from the given hosts, or from all hosts. A share of 0 ends the
   * loss.
   */
  async lose(share: number, ...from: Host[]): Promise<void> {
    await this.space.exec("iptables", "-F", "INPUT");
    if (share === 0) return;
    const dropped = ["-m", "statistic", "--mode", "random", "--probability", String(share), "-j", "DROP"];
    for (const source of from.length === 0 ? [[]] : from.map(({ address }) => ["-s", address]))
      await this.space.exec("iptables", "-A", "INPUT", "-i", "eth0", ...source, ...dropped);
  }

  /** Delays the packets to the given hosts, which lengthens round trips from either side. A delay of 0 ends it. */
  delay(ms: number, ...to: Host[]): Promise<void> {
    return this.delaySome(1, ms, ...to);
  }

  /** Delays only this share (0..1) of the packets to the given hosts. */
  async delaySome(share: number, ms: number, ...to: Host[]): Promise<void> {
    await this.#delayProcess?.stop();
    this.#delayProcess = undefined;
    if (ms === 0) return;
    this.#delayProcess = await this.space.delay(this.router, ms, share);
    await this.router.exec("sysctl", "-q", "-w", "net.ipv4.ip_forward=1");
    for (const { address } of to)
      await this.space.exec(
        "ip",
        "route",
        "replace",
        `${address}/32`,
        "dev",
        this.space.lateDevice,
        "src",
        this.address,
      );
  }

  /**
   * Changes the host's address to `10.77.0.N` or `fd77::N`, as DHCP would. The Consul agent uses it from its next
   * start.
   */
  async moveTo(address: string): Promise<void> {
    await this.space.exec("ip", "addr", "flush", "dev", "eth0", "scope", "global");
    // Without `nodad`, an IPv6 address cannot be used for a second.
    const added = address.includes(":") ? [`${address}/64`, "dev", "eth0", "nodad"] : [`${address}/24`, "dev", "eth0"];
    await this.space.exec("ip", "addr", "add", ...added);
    this.consul["bind_addr"] = address;
  }

  /**
   * Puts the host behind 1:1 NAT, with the private address 10.78.0.N and its previous address as the public one. Call
   * it before the host starts.
   */
  async goBehindNat(): Promise<void> {
    const [outside, inside, gateway] = [this.address, `10.78.0.${String(this.number)}`, "10.78.0.254"];
    await this.moveTo(inside);
    await this.space.exec("ip", "route", "add", "default", "via", gateway);
    const { router } = this;
    for (const address of [`${gateway}/24`, `${outside}/32`])
      await router.exec("ip", "addr", "replace", address, "dev", "eth0");
    const [all, eth0] = ["all", "eth0"].map((device) => `net.ipv4.conf.${device}.send_redirects=0`) as [string, string];
    await router.exec("sysctl", "-q", "-w", "net.ipv4.ip_forward=1", all, eth0);
    const nat = ["iptables", "-t", "nat", "-A"] as const;
    await router.exec(...nat, "PREROUTING", "-d", outside, "-j", "DNAT", "--to-destination", inside);
    await router.exec(...nat, "POSTROUTING", "-s", inside, "-j", "SNAT", "--to-source", outside);
    this.consul["advertise_addr"] = outside;
  }

  /**
   * Shifts the wall clock of the sidecar and of commands by an offset such as "+3h", "-2d" or "+0". The first call
   * takes effect at their next start, and later calls take effect immediately.
   */
  setClock(offset: string): void {
    // The rename is atomic, so libfaketime never reads a partial file.
    writeFileSync(`${this.#clockFile}.new`, offset);
    renameSync(`${this.#clockFile}.new`, this.#clockFile);
    Object.assign(this.env, {
      LD_PRELOAD: libfaketime(),
      FAKETIME_TIMESTAMP_FILE: this.#clockFile,
      FAKETIME_NO_CACHE: "1",
      FAKETIME_DONT_FAKE_MONOTONIC: "1",
    });
  }
}

class Sidecar extends ManagedService {
  readonly httpAddr = "127.0.0.1:8001";

  constructor(host: Pick<Host, "name" | "project" | "flags" | "launcher">, folder: string, nodeHost: NodeHost) {
    super({
      name: `sidecar ${host.name}`,
      folder,
      host: nodeHost,
      command: () => [
        "env",
        ...host.launcher,
        process.execPath,
        join(host.project, "bin/run.js"),
        "sidecar",
        `--state-dir=${this.dataFolder}`,
        ...host.flags,
      ],
    });
  }

  /** Returns the sidecar's state directory, which holds its key, epoch and pins. */
  get stateFolder(): string {
    return this.dataFolder;
  }

  protected async isReady(signal: AbortSignal): Promise<boolean> {
    const response = await this.request("/readyz", { signal });
    await response.body?.cancel();
    return response.ok;
  }
}

export function libfaketime(): string {
  const found = ["x86_64-linux-gnu", "aarch64-linux-gnu"]
    .map((triple) => `/usr/lib/${triple}/faketime/libfaketimeMT.so.1`)
    .find((path) => existsSync(path));
  if (found === undefined) throw new Error("The package faketime is installed, but not its library");
  return found;
}
