/**
 * What Consul agent, Nomad agent and sidecar have in common: a process with a configuration, a data directory and an
 * HTTP address. It can be restarted with or without its data.
 */
import { mkdir, rm, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { fetchOverTls, type HttpsAccess, type HttpsRequest } from "./https-access.js";
import { ManagedProcess } from "./managed-process.js";
import { waitFor, type WaitOptions } from "./readiness.js";
import type { RunFolder } from "../run-folder.js";

/** How a node's programs are started and reached. Differs only for nodes in network namespaces. */
export interface NodeHost {
  run: RunFolder;
  env: NodeJS.ProcessEnv;
  /** Put before every command: `nsenter …`. It must end in exec, so that the pid is the program's. */
  prefix?: readonly string[];
  /** An address (host:port) here that leads to that one there. */
  forward?: (address: string) => Promise<string>;
}

/** What the programs of a node are told alike. */
export interface NodeSpec {
  nodeName: string;
  /** For all listeners, without a port. */
  address: string;
  /** Of this service alone; made at start. */
  folder: string;
  host: NodeHost;
}

/** The same for Consul and Nomad. */
export interface AgentSpec extends NodeSpec {
  datacenter: string;
  /** Number of servers if this agent is one, otherwise null. */
  bootstrapExpect: number | null;
  /** Merged over the generated configuration: `{ acl: { enabled: true } }`. */
  extraConfig?: Readonly<Record<string, unknown>>;
}

export interface ServiceSpec extends Pick<NodeSpec, "folder" | "host"> {
  /** "consul node-1" */
  name: string;
  /** Program and arguments. */
  command: () => readonly [string, ...string[]];
  env?: Readonly<Record<string, string>>;
  /** If its address needs TLS and a token. */
  access?: HttpsAccess | undefined;
}

type ReadyOptions = Partial<Pick<WaitOptions, "timeoutMs" | "signal">>;

const READY_WITHIN_MS = 90_000;

export abstract class ManagedService extends ManagedProcess {
  /** "127.0.0.1:8500" */
  abstract readonly httpAddr: string;
  readonly dataFolder: string;

  protected constructor(private readonly service: ServiceSpec) {
    const { name, folder, host, env, command } = service;
    const line = () => [...(host.prefix ?? []), ...command()] as [string, ...string[]];
    super({
      name,
      // Read at each start, because a test can change them before a restart.
      get command() {
        return line()[0];
      },
      get args() {
        return line().slice(1);
      },
      get env() {
        return { ...host.env, ...env };
      },
      cwd: folder,
      logFile: join(folder, "log"),
      run: host.run,
    });
    this.dataFolder = join(folder, "data");
  }

  /** True if it works. Can also throw for "not yet". */
  protected abstract isReady(signal: AbortSignal): Promise<boolean>;
  /** By name, the JSON files that it reads at start, beside its flags and variables. */
  protected configFiles(): Record<string, object> {
    return {};
  }

  get httpUrl(): string {
    return `${this.service.access === undefined ? "http" : "https"}://${this.httpAddr}`;
  }

  /** Resolves when the process runs, not yet ready. */
  override async start(): Promise<void> {
    await mkdir(this.dataFolder, { recursive: true, mode: 0o700 });
    for (const [name, content] of Object.entries(this.configFiles()))
      await writeFile(join(this.service.folder, name), JSON.stringify(content, null, 2), { mode: 0o600 });
    await super.start();
  }

  /** Rejects with `not-ready` or `process-exited`, with its last log lines. */
  async waitReady({ timeoutMs = READY_WITHIN_MS, signal }: ReadyOptions = {}): Promise<void> {
    const isReady = async (attempt: AbortSignal) => (await this.isReady(attempt)) || undefined;
    await waitFor(`${this.name} ready`, isReady, { timeoutMs, signal, process: this });
  }

  /** Stops it, starts it again and waits until it is ready. `wipe` deletes its data in between. */
  async restart({ wipe = false, ...ready }: ReadyOptions & { wipe?: boolean } = {}): Promise<void> {
    await this.stop();
    if (wipe) await rm(this.dataFolder, { recursive: true, force: true });
    await this.start();
    await this.waitReady(ready);
  }

  /** GET of a path at its HTTP address, parsed. Throws on any status but 2xx. */
  async getJson<T>(path: string, signal?: AbortSignal): Promise<T> {
    return JSON.parse(await this.getText(path, signal)) as T;
  }

  /** Throws on any status but 2xx. */
  async getText(path: string, signal?: AbortSignal): Promise<string> {
    const response = await this.request(path, signal ? { signal } : {});
    if (!response.ok) throw new Error(`${this.name} answers ${response.status} to ${path}`);
    return response.text();
  }

  /** A request to its HTTP address, with the management token if it has ACLs. Rejects without an answer. */
  async request(path: string, init: HttpsRequest = {}): Promise<Response> {
    const { access, host } = this.service;
    const address = host.forward === undefined ? this.httpAddr : await host.forward(this.httpAddr);
    return access === undefined
      ? fetch(`http://${address}${path}`, init)
      : fetchOverTls(`https://${address}${path}`, init, access);
  }
}
