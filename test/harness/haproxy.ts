/**
 * Runs the manual's HAProxy setup: HAProxy balances the service `web`, and nomad/routing/haproxy-backend.sh writes its
 * backend.
 */
import { once } from "node:events";
import { existsSync, writeFileSync } from "node:fs";
import { createServer, get } from "node:http";
import type { AddressInfo } from "node:net";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import type { ConsulAgent } from "../../src/dev/agents/consul-agent.js";
import { ManagedProcess } from "../../src/dev/agents/managed-process.js";
import { projectRoot } from "../../src/runtime/project-root.js";
import { eventually, testRunFolder } from "./cluster.js";
import { toolPath } from "./needs.js";

/** Registers an instance of `web` at the agent. */
export async function registerWeb(
  consul: ConsulAgent,
  service: { Port: number } & Record<string, unknown>,
): Promise<void> {
  const body = JSON.stringify({ Name: "web", ...service });
  const response = await consul.request("/v1/agent/service/register", { method: "PUT", body });
  if (!response.ok) throw new Error(`Consul refused the service: ${await response.text()}`);
}

/** Runs an instance of `web` that responds with its node's name. Returns a function that stops it. */
export async function serveName({ name, consul }: { name: string; consul: ConsulAgent }): Promise<() => Promise<void>> {
  const server = createServer((_, response) => response.end(name)).listen(0, "127.0.0.1");
  await once(server, "listening");
  await registerWeb(consul, { Address: "127.0.0.1", Port: (server.address() as AddressInfo).port });
  return async () => {
    await consul.request("/v1/agent/service/deregister/web", { method: "PUT" });
    server.close().closeAllConnections();
  };
}

export class Haproxy {
  readonly #run = testRunFolder();
  /** The frontend listens on a Unix socket, so that clients in any network namespace can reach it. */
  readonly #socketPath = join(this.#run.path, "front.sock");
  #script: ManagedProcess | undefined;
  readonly backendFile = join(this.#run.path, "web.cfg");

  /**
   * Starts the script and HAProxy. `env` tells the script how to reach Consul, and `prefix` is a command that enters a
   * namespace.
   */
  static async start(env: Readonly<Record<string, string>>, prefix: readonly string[] = []): Promise<Haproxy> {
    const proxy = new Haproxy();
    const { path: cwd } = proxy.#run;
    const start = async (name: string, ...line: string[]) => {
      const [command = "", ...args] = [...prefix, ...line];
      const options = { cwd, logFile: join(cwd, `${name}.log`), run: proxy.#run };
      const started = new ManagedProcess({ name, command, args, env: { PATH: toolPath(), ...env }, ...options });
      await started.start();
      return started;
    };
    const config = [
      "defaults\n  mode http\n  timeout connect 5s\n  timeout client 30s\n  timeout server 30s",
      `frontend callers\n  bind ${proxy.#socketPath}\n  default_backend web\n`,
    ];
    writeFileSync(join(cwd, "haproxy.cfg"), config.join("\n"));
    // As in Debian's unit, SIGUSR2 reloads the master process.
    const reload = ["sh", "-c", 'kill -USR2 "$(cat haproxy.pid)"'];
    try {
      proxy.#script = await start(
        "backend",
        "sh",
        join(projectRoot(), "nomad/routing/haproxy-backend.sh"),
        "web",
        "web.cfg",
        ...reload,
      );
      await eventually(() => existsSync(proxy.backendFile));
      await start("haproxy", "haproxy", "-W", "-p", "haproxy.pid", "-f", "haproxy.cfg", "-f", "web.cfg");
      return proxy;
    } catch (error) {
      await proxy.stop();
      throw error;
    }
  }

  /** Sends one request on a new connection, and resolves with the response body. */
  ask(): Promise<string> {
    return new Promise((resolve, reject) => {
      get({ socketPath: this.#socketPath, agent: false }, (response) => resolve(text(response))).on("error", reject);
    });
  }

  /** Sends 12 requests and returns the distinct responses, sorted. */
  async distinctResponses(): Promise<string[]> {
    return [...new Set(await Promise.all(Array.from({ length: 12 }, () => this.ask())))].sort();
  }

  /** Stops the backend script. HAProxy keeps running with its current backend. */
  async stopFeeding(): Promise<void> {
    await this.#script?.stop();
  }

  stop(): Promise<void> {
    return this.#run.remove();
  }
}
