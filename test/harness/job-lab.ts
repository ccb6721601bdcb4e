/**
 * Runs nodes with Consul and Nomad in network namespaces, without sidecars, and a shell for the commands of
 * the manual's install pages. The first node has the shell and a web server. The last node's Nomad client
 * starts late, and one more namespace stays empty.
 */
import { spawn } from "node:child_process";
import { createHash } from "node:crypto";
import { copyFileSync, existsSync, mkdirSync, renameSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { execChroot, nodeJsLibraries } from "../../src/dev/agents/exec-chroot.js";
import { ManagedProcess } from "../../src/dev/agents/managed-process.js";
import { isCondaPlatform } from "../../src/dev/binaries/conda.js";
import { execute, findOnPath, type Program } from "../../src/dev/binaries/program.js";
import type { LocalCluster, LocalNode } from "../../src/dev/local-cluster.js";
import { builtProject, type Finished, finished, localEnvironment, plainEnvironment } from "./built-cli.js";
import { failureDiagnostics, SHIPPED_RULES, testRunFolder } from "./cluster.js";
import { type ConsulRules, securedBy } from "./consul-security.js";
import { TEST_CACHE } from "./needs.js";
import type { Namespace } from "./netns.js";
import { nomadTls } from "./nomad-tls.js";
import { beaconIn, instances, type ListedState } from "./observe.js";
import { type Host, Lab } from "./lab.js";

const NEWER_NOMAD = "1.11.3";
/** An uploaded program needs these, which Nomad's default chroot has. */
const UNPACKING_PROGRAMS = ["gzip", "tar", "sha256sum", "mkdir", "mv", "rm"].map((name) => `/usr/bin/${name}`);
const WEB_PORT = "8099";
/** The prefix is short, because the path of a task's socket has at most 107 bytes. */
export const FOLDER_PREFIX = "ibrl";

export interface Allocation {
  ID: string;
  JobID: string;
  NodeID: string;
  NodeName: string;
  TaskGroup: string;
  ClientStatus: string;
}

export interface Layout {
  nodes: number;
  servers: 1 | 3;
  rules: ConsulRules;
  nomadHasTls?: boolean;
  /** True if the Connect CA signs the certificates of Consul's clients. */
  usesAutoEncrypt?: boolean;
  /** True if jobs use Connect, for which Nomad needs Consul's gRPC port and the command `consul`. */
  runsProxies?: boolean;
  /** The Nomad agents of this many last nodes start only when a test starts them. */
  spareClients?: number;
  /** Each node has this zone in Consul's node meta, and as its Nomad datacenter. */
  zones?: readonly string[];
  /** True if the zones are only Nomad datacenters. */
  lacksZoneLabels?: boolean;
  /** True if a Journey gives its first clients no prices. */
  lacksPrices?: boolean;
  /** True if the tasks' chroot is that of a minimal host, which has no libatomic. */
  lacksLibatomic?: boolean;
  /** Added to the configuration of each Nomad agent. */
  nomadConfig?: Record<string, unknown>;
}

export const whyNoNewerNomad =
  isCondaPlatform() && findOnPath("micromamba", process.env) !== null ? null : "needs micromamba on x64";

/** Fetches a package once, and returns the path of the program that has its name. */
export async function fromCondaForge(name: string, version: string): Promise<string> {
  const prefix = join(TEST_CACHE, `${name}-${version}`);
  if (!existsSync(prefix)) {
    mkdirSync(TEST_CACHE, { recursive: true });
    const scratch = `${prefix}-${process.pid}`;
    const source = ["--override-channels", "--channel", "conda-forge", `${name}=${version}`];
    await execute("micromamba", ["create", "--yes", "--quiet", "--prefix", scratch, ...source]);
    // Another test file can have fetched it meanwhile.
    if (existsSync(prefix)) rmSync(scratch, { recursive: true });
    else renameSync(scratch, prefix);
  }
  return join(prefix, "bin", name);
}

/** Fetches the Nomad that README asks for. It stays out of the cache of agents, from which `npm start` takes its own. */
export async function newerNomad(): Promise<Program> {
  return { name: "nomad", path: await fromCondaForge("nomad", NEWER_NOMAD), version: NEWER_NOMAD };
}

/** Returns an environment in which `findBinary` finds the newer Nomad, or the usual one if this machine cannot fetch it. */
export async function preferringNewerNomad(): Promise<NodeJS.ProcessEnv> {
  const env = localEnvironment();
  return whyNoNewerNomad === null ? { NOMAD_BIN: (await newerNomad()).path, ...env } : env;
}

export class JobLab {
  readonly folder = testRunFolder();
  readonly env = plainEnvironment({
    ...this.folder.environment,
    PATH: `${join(this.folder.path, "bin")}:${process.env["PATH"]}`,
    HOME: this.folder.path,
    XDG_CONFIG_HOME: join(this.folder.path, ".config"),
  });
  /** These settings are added to a node's `client` block from the start of its Nomad agent. */
  readonly clients: Record<string, unknown>[] = [{}, {}, {}];
  /** The shell runs in this namespace. The one after the last node has no agent, like a workstation. */
  shellIndex = 0;
  #lab: Lab | undefined;
  #cluster: LocalCluster | undefined;

  /** If `secured`, both Consul and Nomad have ACLs, and Consul has mTLS. Gossip is always encrypted. */
  constructor(
    private readonly nomad: Program,
    private readonly secured: boolean,
    protected readonly layout: Layout = { nodes: 3, servers: 1, rules: SHIPPED_RULES },
  ) {}

  get cluster(): LocalCluster {
    return this.#cluster as LocalCluster;
  }

  node(index: number): LocalNode {
    return this.#cluster?.nodes[index] as LocalNode;
  }

  async start(): Promise<void> {
    const { nodes, servers, rules, zones, nomadHasTls = false, nomadConfig, runsProxies } = this.layout;
    this.#lab = await Lab.start(0, { spare: nodes + 1, folder: this.folder });
    const { addresses } = this.#lab;
    const tls = nomadHasTls ? await nomadTls(this.nomad.path, this.folder.path, addresses) : undefined;
    Object.assign(this.env, tls?.env);
    this.#cluster = await this.#lab.startCluster({
      nodes,
      servers,
      nomad: "later",
      sidecars: false,
      folderPrefix: FOLDER_PREFIX,
      // The shell of an unsecured lab has no token, so HYPERCORE_TEST_SECURED must not apply.
      secured: this.secured ? securedBy(rules, this.layout.usesAutoEncrypt) : undefined,
      ...(runsProxies && { env: { ...localEnvironment(), PATH: this.env["PATH"] } }),
      consulConfig: (index) => ({
        ...(runsProxies && { ports: this.secured ? { grpc_tls: 8503 } : { grpc: 8502 } }),
        ...(zones && !this.layout.lacksZoneLabels && { node_meta: { zone: zones[index] } }),
        client_addr: "0.0.0.0",
        connect: { enabled: true },
      }),
      ...(tls && { nomadAccess: tls.access }),
      nomadConfig: (index) => ({
        // The range is Nomad's default. In the local cluster's narrow one, a replacement often gets the port of the
        // allocation that is still stopping, and Nomad then places nothing else on that client.
        client: { min_dynamic_port: 20_000, max_dynamic_port: 32_000, ...this.clients[index] },
        ...(zones && { datacenter: zones[index] }),
        tls: tls?.config,
        // By default, Nomad reads the statistics of the host and of each task every second, which loads a shared CPU.
        telemetry: { collection_interval: "60s" },
        ...nomadConfig,
        ...(this.secured && { acl: { enabled: true } }),
      }),
    });
    const early = this.#cluster.nodes.slice(0, nodes - (this.layout.spareClients ?? 1));
    await Promise.all([...early.map(({ index }) => this.startNomad(index)), this.#startWebServer()]);
    await this.#prepareShell(this.#cluster);
    failureDiagnostics.add(this.#diagnostics);
  }

  async end(): Promise<void> {
    failureDiagnostics.delete(this.#diagnostics);
    await this.#lab?.end();
  }

  async startNomad(index: number, binary = this.nomad): Promise<void> {
    const node = this.node(index);
    const files = Object.entries(execChroot([...nodeJsLibraries(), "/usr/sbin/nft", ...UNPACKING_PROGRAMS])).filter(
      ([path]) => !path.includes("python") && !(this.layout.lacksLibatomic && path.includes("libatomic")),
    );
    node.nomad = node.createNomad({
      binary,
      servers: this.layout.servers,
      chroot: Object.fromEntries(files),
    });
    await node.nomad.start();
    await node.nomad.waitReady();
  }

  /** Puts the tarball on the web server, and sets $URL and $SHA256. */
  publish(tarball: Buffer): void {
    const SHA256 = createHash("sha256").update(tarball).digest("hex");
    writeFileSync(join(this.folder.path, "www", `${SHA256}.tar.gz`), tarball);
    Object.assign(this.env, { SHA256, URL: `http://${this.node(0).address}:${WEB_PORT}/${SHA256}.tar.gz` });
  }

  attempt(...commands: string[]): Promise<Finished> {
    // The local cluster serves HTTPS on Consul's usual HTTP port.
    const script = commands.join("\n").replace("127.0.0.1:8501", "127.0.0.1:8500");
    const [program = "", ...args] = [...this.space(this.shellIndex).prefix, "bash", "-eo", "pipefail", "-c", script];
    return finished(spawn(program, args, { cwd: this.folder.path, env: this.env, stdio: ["ignore", "pipe", "pipe"] }));
  }

  /** Returns the output of the commands. Throws if one fails. */
  async run(...commands: string[]): Promise<string> {
    const { code, stdout, stderr } = await this.attempt(...commands);
    if (code !== 0) throw new Error(`${commands.join("\n")}\nended with code ${code}:\n${stdout}${stderr}`);
    return stdout;
  }

  /** Uses curl, which needs far less CPU time than the `nomad` command. */
  async readNomad<T>(path: string): Promise<T> {
    const tls = "${NOMAD_CACERT:+--cacert $NOMAD_CACERT --cert $NOMAD_CLIENT_CERT --key $NOMAD_CLIENT_KEY}";
    const url = `\${NOMAD_ADDR:-http://127.0.0.1:4646}${path}`;
    return JSON.parse(await this.run(`curl -fsS ${tls} -H "X-Nomad-Token: $NOMAD_TOKEN" "${url}"`)) as T;
  }

  /** Returns the running allocations of the groups whose name starts with `group`, in the order of the nodes. */
  async running(group = "sidecar"): Promise<Allocation[]> {
    return (await this.readNomad<Allocation[]>("/v1/allocations"))
      .filter(({ TaskGroup, ClientStatus }) => TaskGroup.startsWith(group) && ClientStatus === "running")
      .sort((a, b) => a.NodeName.localeCompare(b.NodeName));
  }

  /** Returns the verified beacons in Consul's catalog, in the order of the nodes. */
  async beacons() {
    return (await instances(this.node(0).consul)).map((instance) => beaconIn(instance));
  }

  /** Returns the nodes as the first node's sidecar lists them. */
  async listed(): Promise<ListedState[]> {
    return (JSON.parse(await this.get(0, "/list")) as { response: { states: ListedState[] } }).response.states;
  }

  get(index: number, path: string): Promise<string> {
    return this.space(index).exec(
      "curl",
      "-s",
      "-H",
      `X-Nomad-Token: ${this.env["NOMAD_TOKEN"] ?? ""}`,
      `http://127.0.0.1:8001${path}`,
    );
  }

  space(index: number): Namespace {
    return this.#lab?.space(index) as Namespace;
  }

  /** Returns the hosts of these nodes, for the faults of lab-faults.ts. */
  hosts(indexes: readonly number[]): Host[] {
    return indexes.map((index) => this.#lab?.hosts[index] as Host);
  }

  #startWebServer(): Promise<void> {
    const { folder, env } = this;
    const cwd = join(folder.path, "www");
    mkdirSync(cwd);
    const [command = "", ...args] = [...this.space(0).prefix, "python3", "-m", "http.server", WEB_PORT];
    return new ManagedProcess({ name: "web", command, args, env, cwd, logFile: `${cwd}.log`, run: folder }).start();
  }

  async #prepareShell(cluster: LocalCluster): Promise<void> {
    const inHome = (name: string) => join(this.folder.path, name);
    mkdirSync(inHome("bin"));
    symlinkSync(this.nomad.path, inHome("bin/nomad"));
    symlinkSync(cluster.consulBinary.path, inHome("bin/consul"));
    symlinkSync(join(builtProject(), "bin/run.js"), inHome("bin/hypercore"));
    symlinkSync(join(builtProject(), "nomad"), inHome("nomad"));
    const { CONSUL_HTTP_TOKEN_FILE: _, IBRL_GRPC_ADDR: __, ...env } = cluster.environment();
    Object.assign(this.env, env);
    if (!this.secured) return;
    copyFileSync(env["CONSUL_CACERT"] ?? "", inHome("ca.pem"));
    copyFileSync(env["CONSUL_CLIENT_CERT"] ?? "", inHome("client.pem"));
    copyFileSync(env["CONSUL_CLIENT_KEY"] ?? "", inHome("client-key.pem"));
    const { SecretID } = await this.node(0).consul.getJson<{ SecretID: string }>("/v1/acl/token/self");
    this.env["CONSUL_HTTP_TOKEN"] = SecretID;
    this.env["NOMAD_TOKEN"] = await this.run("nomad acl bootstrap -json | jq -j .SecretID");
  }

  readonly #diagnostics = async (): Promise<string> => {
    const { stdout } = await this.attempt(
      "nomad job status hypercore-ibrl",
      "nomad job allocs -json hypercore-ibrl | jq -c '.[] | [.ID, .TaskStates[]?.Events[-4:][].DisplayMessage]'",
      `tail -n 4 ${this.#cluster?.folder}/*/nomad/data/alloc/*/alloc/logs/*.stderr.0`,
    );
    return stdout;
  };
}
