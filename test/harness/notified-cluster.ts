/**
 * Runs four nodes in network namespaces, with ACLs, TLS, the shipped policies and default timings. A webhook in a fifth
 * namespace records what it is sent. node-1 runs the Consul server and has no URL, so another node writes incidents.
 */
import { spawn } from "node:child_process";
import { existsSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import type { LocalCluster, LocalClusterOptions, LocalNode } from "../../src/dev/local-cluster.js";
import { builtProject, type Finished, finished, plainEnvironment } from "./built-cli.js";
import { eventually, policyOf, SHIPPED_RULES, testRunFolder } from "./cluster.js";
import { securedBy } from "./consul-security.js";
import { type Host, Lab } from "./lab.js";
import type { Namespace } from "./netns.js";
import { sidecarOf } from "./observe.js";
import { type Received, Webhook } from "./webhook.js";

const NODES = 4;
export const URL_SECRET = "s3cret-of-the-hook";

export class NotifiedCluster {
  readonly folder = testRunFolder();
  readonly webhook = new Webhook(this.folder.path);
  #lab: Lab | undefined;
  #cluster: LocalCluster | undefined;

  async start(options: Partial<LocalClusterOptions> = {}): Promise<void> {
    this.#lab = await Lab.start(0, { spare: NODES + 1, folder: this.folder });
    const url = await this.webhook.start(this.space(NODES + 1));
    writeFileSync(this.path("url"), `${url}hooks/${URL_SECRET}\n`);
    const role = options.nomad === true ? "placer" : "sidecar";
    this.#cluster = await this.#lab.startCluster({
      nodes: NODES,
      secured: securedBy({ ...SHIPPED_RULES, sidecar: (node, datacenter) => policyOf(role, node, datacenter) }),
      sidecarArgs: (index) => ["--insecure-bind", ...(index === 0 ? [] : [`--notify-url-file=${this.path("url")}`])],
      ...options,
    });
  }

  async end(): Promise<void> {
    await this.#lab?.end();
  }

  get cluster(): LocalCluster {
    return this.#cluster as LocalCluster;
  }

  path(name: string): string {
    return join(this.folder.path, name);
  }

  /** Nodes and namespaces are numbered from 1. */
  node(number: number): LocalNode {
    return this.cluster.nodes[number - 1] as LocalNode;
  }

  space(number: number): Namespace {
    return this.#lab?.space(number - 1) as Namespace;
  }

  /** Returns the nodes in the form that lab-faults.ts needs to drop packets. */
  hosts(...numbers: number[]): Host[] {
    return numbers.map((number) => ({ space: this.space(number), address: this.space(number).address }) as Host);
  }

  hostsExcept(number: number): Host[] {
    return this.hosts(...[1, 2, 3, 4].filter((other) => other !== number));
  }

  /** Runs `hypercore` on a node with the reader's token. */
  run(number: number, args: readonly string[], env: Record<string, string> = {}): Promise<Finished> {
    const line = [...this.space(number).prefix, process.execPath, join(builtProject(), "bin/run.js"), ...args];
    const all = plainEnvironment({ ...this.cluster.environment(number - 1), ...env });
    return finished(spawn(line[0] ?? "", line.slice(1), { env: all, stdio: ["ignore", "pipe", "pipe"] }));
  }

  async json<T>(number: number, ...args: string[]): Promise<T> {
    return JSON.parse((await this.run(number, [...args, "--json"])).stdout) as T;
  }

  /** Waits until a sidecar with the URL holds the writer's lease, and returns its node's number. */
  writer(): Promise<number> {
    const read = () =>
      this.node(1).consul.getJson<{ writer: { node: string; canNotify: boolean } }>(
        "/v1/kv/ibrl/v1/incidents/dc1/writer?raw",
      );
    return eventually(
      async () => {
        const { writer } = await read();
        if (!writer.canNotify) throw new Error(`${writer.node} cannot notify`);
        return Number(writer.node.slice("node-".length));
      },
      { timeoutMs: 120_000, everyMs: 1_000 },
    );
  }

  messages(): Received[] {
    return this.webhook.messages();
  }

  logs(): string {
    const files = (this.#cluster?.nodes ?? []).map((node) => sidecarOf(node).logFile).filter(existsSync);
    return files.map((file) => readFileSync(file, "utf8")).join("");
  }
}
