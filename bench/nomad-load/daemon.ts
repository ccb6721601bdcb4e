/** Runs a real sidecar or controller as the install does, with its memory limit, and measures what it uses. */
import { existsSync, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { basename, join } from "node:path";
import { ManagedProcess } from "../../src/dev/agents/managed-process.js";
import { CGROUP_ROOT } from "../../src/dev/agents/nomad-leftovers.js";
import type { RunFolder } from "../../src/dev/run-folder.js";
import { plainEnvironment } from "../../test/harness/built-cli.js";
import { freePort } from "../../test/harness/free-port.js";
import { clockTicksPerSecond, cpuTicks } from "../proc.js";
import type { ImitatedCluster } from "./cluster.js";
import { CountingProxy } from "./counting-proxy.js";

export const MEMORY_LIMITS_MIB = { sidecar: 192, controller: 384 };
export const INSTALLED_ENV = {
  NODE_ENV: "production",
  NODE_OPTIONS: "--max-semi-space-size=2 --v8-pool-size=1",
  MALLOC_ARENA_MAX: "1",
  IBRL_BEACON_EVENTS: "off",
};
export const CONTROLLER_FLAGS = ["--nomad-policies=cost-optimized,*"];
const SAMPLE_INTERVAL_MS = 200;

export class Daemon {
  readonly nomad: CountingProxy;
  readonly consul: CountingProxy;
  /** The most anonymous memory since the start. The kernel can reclaim the rest of the resident memory. */
  peakMib = 0;
  /** How often the process has ended, which it does if it runs out of memory. */
  restarts = 0;
  #ticks = 0;
  #lastSampleTicks = 0;

  constructor(
    readonly name: string,
    private readonly cluster: ImitatedCluster,
    private readonly run: RunFolder,
  ) {
    const { nomad, consul } = cluster.imitations();
    this.nomad = new CountingProxy(cluster.servers.nomad, nomad);
    this.consul = new CountingProxy(cluster.servers.consul, consul);
  }

  get stateDir(): string {
    return join(this.run.path, this.name);
  }

  get controlGroup(): string {
    return `${basename(this.run.path)}-${this.name}`;
  }

  get cpuSeconds(): number {
    return this.#ticks / clockTicksPerSecond();
  }

  async start(project: string, command: keyof typeof MEMORY_LIMITS_MIB, flags: readonly string[]): Promise<void> {
    const { name, run } = this;
    const members = limitMemory(this.controlGroup, MEMORY_LIMITS_MIB[command]);
    const child = new ManagedProcess({
      name,
      command: "sh",
      args: [
        "-c",
        'echo $$ > "$0" && exec "$@"',
        members,
        process.execPath,
        join(project, "bin/run.js"),
        command,
        ...flags,
      ],
      env: plainEnvironment({
        ...INSTALLED_ENV,
        NOMAD_ADDR: await this.nomad.listen(),
        CONSUL_HTTP_ADDR: await this.consul.listen(),
        IBRL_STATE_DIR: this.stateDir,
        IBRL_GRPC_BIND_ADDR: `127.0.0.1:${await freePort()}`,
        IBRL_HTTP_BIND_ADDR: `127.0.0.1:${await freePort()}`,
      }),
      cwd: run.path,
      logFile: `${this.stateDir}.log`,
      run,
    });
    await child.start();
    this.cluster.repeat(SAMPLE_INTERVAL_MS, async () =>
      child.pid === undefined ? this.#restart(child) : this.#sample(child.pid),
    );
  }

  /** Begins a new count of the requests and the CPU time. */
  resetCounts(): void {
    this.nomad.tallies.clear();
    this.consul.tallies.clear();
    this.#ticks = 0;
  }

  #sample(pid: number): void {
    const anonymousKib = /^RssAnon:\s+(\d+)/m.exec(readFileSync(`/proc/${pid}/status`, "utf8"))?.[1] ?? 0;
    this.peakMib = Math.max(this.peakMib, Number(anonymousKib) / 1_024);
    const ticks = cpuTicks(pid);
    this.#ticks += ticks - this.#lastSampleTicks;
    this.#lastSampleTicks = ticks;
  }

  async #restart(child: ManagedProcess): Promise<void> {
    const { code, signal } = await child.exited;
    console.error(`${this.stateDir} has ended with ${signal ?? code}:\n${child.tail(3)}`);
    this.restarts += 1;
    this.#lastSampleTicks = 0;
    await child.start();
  }
}

/** Creates a control group, of version 1 or 2, and returns the file to which its members are written. */
export function limitMemory(name: string, mib: number): string {
  const isVersion2 = existsSync(join(CGROUP_ROOT, "cgroup.procs"));
  const group = join(CGROUP_ROOT, isVersion2 ? "" : "memory", name);
  mkdirSync(group);
  writeFileSync(join(group, isVersion2 ? "memory.max" : "memory.limit_in_bytes"), `${mib}M`);
  return join(group, "cgroup.procs");
}
