/** Runs Debian's Redis and Sentinel on nodes of a lab, with the manual's recipe that publishes the primary in Consul. */
import { existsSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import type { ManagedProcess } from "../../src/dev/agents/managed-process.js";
import { printedBlock } from "./how-to-pages.js";
import type { JobLab } from "./job-lab.js";

/** `npm run test:setup` does not install these packages, because Debian would start a database. */
export const whyNoRedis = ["/usr/bin/redis-server", "/usr/bin/redis-sentinel"].every(existsSync)
  ? null
  : "needs the Debian packages redis-server and redis-sentinel";

/** All programs end with their namespaces. */
export class Redis {
  #firstPrimary: ManagedProcess | undefined;

  constructor(private readonly lab: JobLab) {}

  /** Restarts the node's Consul agent with the service `redis-role`, so call it before anything else uses that agent. */
  async addRecipe(index: number): Promise<void> {
    const { lab } = this;
    const recipe = printedBlock("run-near-a-database.md", "hcl", "redis-role");
    const withToken = recipe.replace("service {", `$&\ntoken = "${lab.env["CONSUL_HTTP_TOKEN"] ?? ""}"`);
    const { consul } = lab.node(index);
    await consul.stop();
    const files = [join(dirname(consul.dataFolder), "config.json"), this.#save("redis-role.hcl", [withToken])];
    const flags = files.map((file) => `-config-file=${file}`);
    await lab.space(index).start(`consul-${index}`, lab.cluster.consulBinary.path, "agent", ...flags);
  }

  /** The third Sentinel runs on the first node. */
  async start(primary: number, replica: number): Promise<void> {
    const address = `${this.lab.space(primary).address} 6379`;
    this.#firstPrimary = await this.#run(primary, "redis-server", []);
    await this.#run(replica, "redis-server", [`replicaof ${address}`]);
    for (const index of [0, primary, replica])
      await this.#run(index, "redis-sentinel", [
        `sentinel monitor shop ${address} 2`,
        "sentinel down-after-milliseconds shop 10000",
        "sentinel failover-timeout shop 15000",
      ]);
  }

  /** Sentinel then promotes the replica. */
  async stopPrimary(): Promise<void> {
    await this.#firstPrimary?.stop();
  }

  #run(index: number, program: string, lines: readonly string[]): Promise<ManagedProcess> {
    const name = `${program}-${index}`;
    const common = ["protected-mode no", `dir ${this.lab.folder.path}`, `dbfilename ${name}.rdb`];
    return this.lab.space(index).start(name, program, this.#save(`${name}.conf`, [...common, ...lines]));
  }

  #save(name: string, lines: readonly string[]): string {
    const path = join(this.lab.folder.path, name);
    writeFileSync(path, lines.join("\n"));
    return path;
  }
}
