/** Runs one real Consul server and one real Nomad server on a loopback address, with their default ports. */
import { execFileSync } from "node:child_process";
import { writeFileSync } from "node:fs";
import { Agent, type IncomingMessage, request } from "node:http";
import { networkInterfaces } from "node:os";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import { ManagedProcess } from "../../src/dev/agents/managed-process.js";
import { waitFor } from "../../src/dev/agents/readiness.js";
import type { RunFolder } from "../../src/dev/run-folder.js";
import { pathOfTool } from "../../test/harness/needs.js";

export type ServerName = "consul" | "nomad";
export type Servers = Record<ServerName, ServerApi>;

/** The node of the Consul server, beside which the one real sidecar runs. */
export const REAL_NODE = "node-0";

export class ServerApi {
  /** Both servers limit the connections from one address. */
  readonly #agent = new Agent({ keepAlive: true, maxSockets: 24 });

  constructor(
    readonly host: string,
    readonly port: number,
  ) {}

  /** Sends a GET below /v1/, or a PUT if there is a body. */
  open(path: string, body?: object): Promise<IncomingMessage> {
    const { host, port } = this;
    const options = { host, port, path: `/v1/${path}`, method: body ? "PUT" : "GET", agent: this.#agent };
    return new Promise((resolve, reject) => request(options, resolve).on("error", reject).end(JSON.stringify(body)));
  }

  async call<T>(path: string, body?: object): Promise<T> {
    const response = await this.open(path, body);
    const answer = await text(response);
    if (response.statusCode !== 200) throw new Error(`${path}: ${answer}`);
    return JSON.parse(answer) as T;
  }
}

/** The servers take the default ports, and the traffic meter adds rules to the firewall. */
export function prepareNamespace(): void {
  if (Object.keys(networkInterfaces()).length > 0) throw new Error("Run this benchmark as root with `unshare -n`.");
  execFileSync(pathOfTool("ip"), ["link", "set", "lo", "up"]);
}

export async function startServers(
  host: string,
  programs: Record<ServerName, string>,
  run: RunFolder,
  algorithm: "spread" | "binpack" = "spread",
): Promise<Servers> {
  const start = async (name: ServerName, flag: string, port: number, config: object) => {
    const base = join(run.path, name);
    const common = { data_dir: base, bind_addr: host, log_level: "warn", disable_update_check: true };
    writeFileSync(`${base}.json`, JSON.stringify({ ...common, ...config }));
    const server = new ManagedProcess({
      name,
      command: programs[name],
      args: ["agent", flag, `${base}.json`],
      // Rarer garbage collections let a small machine carry 500 nodes.
      env: { GOGC: "400", PATH: process.env["PATH"] },
      cwd: run.path,
      logFile: `${base}.log`,
      run,
    });
    await server.start();
    const api = new ServerApi(host, port);
    const leader = async () => (await api.call<string>("status/leader")) || undefined;
    await waitFor(`a leader of ${name}`, leader, { timeoutMs: 120_000, process: server });
    return api;
  };
  const nomad = await start("nomad", "-config", 4646, {
    advertise: { http: host, rpc: host, serf: host },
    consul: { auto_advertise: false, server_auto_join: false },
    server: {
      enabled: true,
      bootstrap_expect: 1,
      // The imitated clients send only one heartbeat.
      heartbeat_grace: "24h",
      event_buffer_size: 2_000,
      default_scheduler_config: { scheduler_algorithm: algorithm },
    },
  });
  // A client can register only once the new leader has a key to sign its identity.
  const firstKey = async () => (await nomad.call<object[]>("operator/keyring/keys"))[0];
  await waitFor("Nomad's first key", firstKey, { timeoutMs: 120_000 });
  const consul = await start("consul", "-config-file", 8500, {
    node_name: REAL_NODE,
    client_addr: host,
    server: true,
    bootstrap_expect: 1,
    node_meta: { zone: "a" },
  });
  return { consul, nomad };
}
