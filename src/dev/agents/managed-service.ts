/**
 * Provides what the Consul agent, the Nomad agent and the sidecar have in common: a process with a configuration, a
 * data directory and an HTTP address. It can be restarted with or without its data.
 */
import { mkdir, rm, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { ManagedProcess } from "./managed-process.js";
import { waitFor, type WaitOptions } from "./readiness.js";
import type { SecuredFetch, ServiceRequest } from "./security.js";
import type { RunFolder } from "../run-folder.js";

/** Says how a node's programs are started and reached. Only nodes in network namespaces need `prefix` and `forward`. */
export interface NodeHost {
  run: RunFolder;
  env: NodeJS.ProcessEnv;
  /**
   * A wrapper such as `nsenter …` that precedes every command. It must exec the program, so that the PID is the
   * program's.
   */
  prefix?: readonly string[];
  /** Returns a local address (host:port) that forwards to the given address in the node's network namespace. */
  forward?: (address: string) => Promise<string>;
}

/** The settings that all programs of a node take. */
export interface NodeSpec {
  nodeName: string;
  /** The IP address on which all of the program's listeners are bound. */
  address: string;
  /** The program's own directory, which is created when it starts. */
  folder: string;
  host: NodeHost;
}

/** The settings that Consul and Nomad agents have in common. */
export interface AgentSpec extends NodeSpec {
  datacenter: string;
  /** The number of servers if this agent is a server, or null if it is a client. */
  bootstrapExpect: number | null;
  /** Settings that are merged over the generated configuration, such as `{ acl: { enabled: true } }`. */
  extraConfig?: Readonly<Record<string, unknown>>;
}

export interface ServiceSpec extends Pick<NodeSpec, "folder" | "host"> {
  /** The name used in messages, such as "consul node-1". */
  name: string;
  /** Returns the program and its arguments. */
  command: () => readonly [string, ...string[]];
  env?: Readonly<Record<string, string>>;
  /** Requests go through this function if the service's HTTP address needs TLS and a token. */
  access?: SecuredFetch | undefined;
}

type ReadyOptions = Partial<Pick<WaitOptions, "timeoutMs" | "signal">>;

const READY_TIMEOUT_MS = 90_000;

export abstract class ManagedService extends ManagedProcess {
  /** The host and port of the service's HTTP API, such as "127.0.0.1:8500". */
  abstract readonly httpAddr: string;
  readonly dataFolder: string;

  protected constructor(private readonly service: ServiceSpec) {
    const { name, folder, host, env, command } = service;
    const line = () => [...(host.prefix ?? []), ...command()] as [string, ...string[]];
    super({
      name,
      // These are getters, because a test can change the command and environment before a restart.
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

  /** Checks once whether the service is ready. An exception also counts as not ready. */
  protected abstract isReady(signal: AbortSignal): Promise<boolean>;
  /** Returns the JSON configuration files to write before each start, keyed by file name. */
  protected configFiles(): Record<string, object> {
    return {};
  }

  get httpUrl(): string {
    return `${this.service.access === undefined ? "http" : "https"}://${this.httpAddr}`;
  }

  /** Writes the configuration and starts the process. It does not wait until the service is ready. */
  override async start(): Promise<void> {
    await mkdir(this.dataFolder, { recursive: true, mode: 0o700 });
    for (const [name, content] of Object.entries(this.configFiles()))
      await writeFile(join(this.service.folder, name), JSON.stringify(content, null, 2), { mode: 0o600 });
    await super.start();
  }

  /**
   * Waits until the service is ready. Rejects with `not-ready` or `process-exited`, and includes the last log lines.
   */
  async waitReady({ timeoutMs = READY_TIMEOUT_MS, signal }: ReadyOptions = {}): Promise<void> {
    const isReady = async (attempt: AbortSignal) => (await this.isReady(attempt)) || undefined;
    await waitFor(`${this.name} ready`, isReady, { timeoutMs, signal, process: this });
  }

  /** Restarts the service and waits until it is ready. `wipe` deletes its data in between. */
  async restart({ wipe = false, ...ready }: ReadyOptions & { wipe?: boolean } = {}): Promise<void> {
    await this.stop();
    if (wipe) await rm(this.dataFolder, { recursive: true, force: true });
    await this.start();
    await this.waitReady(ready);
  }

  /** Fetches a path from the service and parses the JSON. Throws on any status other than 2xx. */
  async getJson<T>(path: string, signal?: AbortSignal): Promise<T> {
    return JSON.parse(await this.getText(path, signal)) as T;
  }

  /** Fetches a path from the service as text. Throws on any status other than 2xx. */
  async getText(path: string, signal?: AbortSignal): Promise<string> {
    const response = await this.request(path, signal ? { signal } : {});
    if (!response.ok) throw new Error(`${this.name} answers ${response.status} to ${path}`);
    return response.text();
  }

  /** Sends a request to the service, with the management token if it has ACLs. Rejects if there is no response. */
  async request(path: string, init: ServiceRequest = {}): Promise<Response> {
    const { access, host } = this.service;
    const address = host.forward === undefined ? this.httpAddr : await host.forward(this.httpAddr);
    return access === undefined ? fetch(`http://${address}${path}`, init) : access(`https://${address}${path}`, init);
  }
}
