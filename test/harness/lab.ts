/**
 * Hosts in miniature: each has a network of its own (netns.ts) with an address, a Consul agent at 127.0.0.1:8500, and
 * `hypercore sidecar` with its default settings. A test makes the network bad, moves a host or sets its clock, and
 * types the commands that a user would type there:
 *
 *   const lab = await Lab.start(3);
 *   const [one, two] = lab.hosts as [Host, Host];
 *   await two.lose(0.1);                                       // a tenth of the packets that reach host-2
 *   await eventually(async () => expect((await one.run("cluster", "links")).stdout).toContain("host-2"));
 *   await lab.end();
 *
 * Labs do not see each other. What a killed run leaves is removed by the next one, as with any other test cluster.
 */
import { spawn } from "node:child_process";
import { chownSync, existsSync, mkdirSync, renameSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { ConsulAgent } from "../../src/dev/agents/consul-agent.js";
import { NomadAgent } from "../../src/dev/agents/nomad-agent.js";
import type { ManagedProcess } from "../../src/dev/agents/managed-process.js";
import { ManagedService, type NodeHost } from "../../src/dev/agents/managed-service.js";
import { findBinary } from "../../src/dev/binaries/binaries.js";
import type { Program } from "../../src/dev/binaries/program.js";
import { nodeEndpoints } from "../../src/dev/ports.js";
import { RunFolder } from "../../src/dev/run-folder.js";
import { builtProject, type Finished, finished, plainEnvironment } from "./built-cli.js";
import { quiet, TEST_FOLDER_PREFIX, testRunFolder, witnesses } from "./cluster.js";
import { missing, notRoot } from "./needs.js";
import { type Namespace, NamespaceNetwork, whyNoNamespaces } from "./netns.js";

const DEFAULT_PORTS = nodeEndpoints(1, "addresses")[0]!.ports;
/** The user and the group of a sidecar that is not root. */
export const NOBODY = 65_534;

/** For `testUnless`: null if hosts in miniature can be had here. */
export const whyNoLab: string | null =
  notRoot ?? missing("cc", "/usr/include/stdio.h", "sysctl", "faketime") ?? (await whyNoNamespaces("iptables"));

export interface LabOptions {
  /** How many of the hosts, the first ones, have a Consul server. Default 1. */
  servers?: number;
  /** So many more hosts are there, with nothing running on them until `start()`. */
  spare?: number;
  /** So many, the first ones, also have a Nomad agent, and their sidecars place work. Default 0. */
  nomad?: number;
  /** Merged over the configuration of each Consul agent. */
  consul?: Readonly<Record<string, unknown>>;
  /** Of each host, before anything runs on it: for flags, a clock or another version. */
  before?: (host: Host) => void;
}

export class Lab {
  private constructor(
    readonly hosts: readonly Host[],
    private readonly network: NamespaceNetwork,
  ) {
    witnesses.add(this.#logs);
  }

  /** Resolves when all agents are in the catalog and all sidecars are ready: they have not measured each other yet. */
  static async start(
    hosts: number,
    { servers = 1, spare = 0, nomad = 0, consul = {}, before }: LabOptions = {},
  ): Promise<Lab> {
    const options = { env: process.env, progress: quiet };
    const binary = await findBinary("consul", options);
    const nomadBinary = nomad > 0 ? await findBinary("nomad", options) : undefined;
    await RunFolder.cleanStale(TEST_FOLDER_PREFIX);
    const folder = testRunFolder();
    // The last one is the router, for hosts that are slow or behind NAT.
    const network = await NamespaceNetwork.create(hosts + spare + 1, folder);
    const lab = new Lab(
      network.nodes.slice(0, -1).map(
        (space, index) =>
          new Host(index + 1, space, network.nodes.at(-1) as Namespace, folder, binary, {
            servers: network.nodes.slice(0, servers).map(({ address }) => address),
            consul,
          }),
      ),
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

  async end(): Promise<void> {
    witnesses.delete(this.#logs);
    await this.network.remove();
  }

  /** Of each sidecar, and of each agent that has ended. */
  readonly #logs = async (): Promise<string> => {
    const programs = this.hosts
      .flatMap(({ sidecar, agent }) => (agent.running ? [sidecar] : [sidecar, agent]))
      .filter(({ logFile }) => existsSync(logFile));
    const said = programs.map(async (program) => {
      const state = program.running ? "runs" : `ended: ${JSON.stringify(await program.exited)}`;
      return `${program.name} ${state}\n${program.tail(program.running ? 6 : 30)}`;
    });
    return (await Promise.all(said)).join("\n\n");
  };
}

export class Host {
  readonly name: string;
  readonly agent: ConsulAgent;
  readonly sidecar: Sidecar;
  nomad: NomadAgent | undefined;
  /** Over its agent's configuration, from the next start on. */
  readonly consul: Record<string, unknown>;
  /** Further flags and variables of its sidecar, from the next start on. */
  flags: string[] = [];
  readonly env: NodeJS.ProcessEnv;
  /** Put before its sidecar's command, from the next start on. It must end in exec, such as `setpriv …`. */
  launcher: string[] = [];
  /** Whose program it runs: the folder of another version, built. */
  project = builtProject();
  readonly #folder: string;
  readonly #clockFile: string;
  readonly #host: NodeHost;
  readonly #servers: readonly string[];
  #late: ManagedProcess | undefined;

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

  /** Where other hosts reach it. */
  get address(): string {
    return String(this.consul["advertise_addr"] ?? this.consul["bind_addr"]);
  }

  /** Nomad from the next start on: the first host has its server. */
  placeWith(binary: string): void {
    const [server = ""] = this.#servers;
    this.nomad = new NomadAgent({
      nodeName: this.name,
      address: this.address,
      ports: DEFAULT_PORTS,
      bootstrapExpect: this.number === 1 ? 1 : null,
      client: true,
      serverSerf: [],
      serverRpc: [`${server}:${String(DEFAULT_PORTS.nomadRpc)}`],
      consul: { address: this.agent.httpAddr },
      datacenter: "dc1",
      binary,
      folder: join(this.#folder, "nomad"),
      host: this.#host,
      // Its sidecar asks it at 127.0.0.1, as it does by default.
      extraConfig: { bind_addr: "0.0.0.0" },
    });
    this.flags.push("--enable-placement", "--job-drivers=raw_exec");
  }

  /** Its sidecar runs as `nobody`, without any right over the network. Before its start. */
  dropRoot(): void {
    const home = dirname(this.sidecar.stateFolder);
    mkdirSync(this.sidecar.stateFolder, { recursive: true, mode: 0o700 });
    for (const folder of [home, this.sidecar.stateFolder]) chownSync(folder, NOBODY, NOBODY);
    const user = [`--reuid=${String(NOBODY)}`, `--regid=${String(NOBODY)}`, "--clear-groups"];
    // The project and the run's folder can be in places that only root can read.
    const reading = ["--inh-caps=+dac_read_search", "--ambient-caps=+dac_read_search", "--securebits=+no_setuid_fixup"];
    this.launcher = ["env", `HOME=${home}`, "setpriv", ...user, ...reading];
  }

  /** Its agents, then the sidecar; resolves when all are ready. */
  async start(): Promise<void> {
    for (const service of [this.agent, ...(this.nomad === undefined ? [] : [this.nomad]), this.sidecar]) {
      await service.start();
      await service.waitReady();
    }
  }

  /** `hypercore …`, typed on this host by who may place work there. */
  run(...args: string[]): Promise<Finished> {
    const token = `IBRL_API_TOKEN_FILE=${join(this.sidecar.stateFolder, "api.token")}`;
    return this.exec("env", token, process.execPath, join(this.project, "bin/run.js"), ...args);
  }

  /** What a command prints with --json. Also if it ends with an exit code of its own. */
  async json<T>(...args: string[]): Promise<T> {
    const { stdout, stderr } = await this.run(...args, "--json");
    if (stdout === "") throw new Error(`${this.name}: ${args.join(" ")}: ${stderr}`);
    return JSON.parse(stdout) as T;
  }

  /** Any program. */
  exec(...command: [string, ...string[]]): Promise<Finished> {
    const [program = "", ...args] = [...this.space.prefix, ...command];
    return finished(spawn(program, args, { env: this.env, stdio: ["ignore", "pipe", "pipe"] }));
  }

  /** The cable is out. */
  cut(): Promise<void> {
    return this.space.cut();
  }

  heal(): Promise<void> {
    return this.space.heal();
  }

  /** This share (0..1) of the packets that come from these hosts, or from all, does not arrive. 0 ends it. */
  async lose(share: number, ...from: Host[]): Promise<void> {
    await this.space.exec("iptables", "-F", "INPUT");
    if (share === 0) return;
    const dropped = ["-m", "statistic", "--mode", "random", "--probability", String(share), "-j", "DROP"];
    for (const source of from.length === 0 ? [[]] : from.map(({ address }) => ["-s", address]))
      await this.space.exec("iptables", "-A", "INPUT", "-i", "eth0", ...source, ...dropped);
  }

  /** What it sends to these hosts takes so much longer, and so does each round trip, whoever began it. 0 ends it. */
  delay(ms: number, ...to: Host[]): Promise<void> {
    return this.delaySome(1, ms, ...to);
  }

  /** The same for this share (0..1) of the packets. */
  async delaySome(share: number, ms: number, ...to: Host[]): Promise<void> {
    await this.#late?.stop();
    this.#late = undefined;
    if (ms === 0) return;
    this.#late = await this.space.delay(this.router, ms, share);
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

  /** Another address, as DHCP gives it: `10.77.0.N`, or `fd77::N`. Its agent takes it at its next start. */
  async moveTo(address: string): Promise<void> {
    await this.space.exec("ip", "addr", "flush", "dev", "eth0", "scope", "global");
    // Without `nodad`, an IPv6 address cannot be used for a second.
    const added = address.includes(":") ? [`${address}/64`, "dev", "eth0", "nodad"] : [`${address}/24`, "dev", "eth0"];
    await this.space.exec("ip", "addr", "add", ...added);
    this.consul["bind_addr"] = address;
  }

  /** 1:1 NAT: its own address is 10.78.0.N, and others reach it at the one that it had. Before its start. */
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
   * The wall clock of its sidecar and commands: "+3h", "-2d", "+0". The first call counts from their next start on,
   * later ones at once.
   */
  setClock(offset: string): void {
    // Whoever reads it finds the old or the new one, never half of it.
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

  /** Its key, epoch, pins and what else it keeps. */
  get stateFolder(): string {
    return this.dataFolder;
  }

  protected async isReady(signal: AbortSignal): Promise<boolean> {
    const response = await this.request("/readyz", { signal });
    await response.body?.cancel();
    return response.ok;
  }
}

function libfaketime(): string {
  const found = ["x86_64-linux-gnu", "aarch64-linux-gnu"]
    .map((triple) => `/usr/lib/${triple}/faketime/libfaketimeMT.so.1`)
    .find((path) => existsSync(path));
  if (found === undefined) throw new Error("The package faketime is installed, but not its library");
  return found;
}
