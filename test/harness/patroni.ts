/** Runs Debian's Patroni and PostgreSQL on nodes of a lab. They register the Consul service `postgres`. */
import { execFileSync } from "node:child_process";
import { copyFileSync, existsSync, readdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import type { ManagedProcess } from "../../src/dev/agents/managed-process.js";
import { eventually, testRunFolder } from "./cluster.js";
import type { JobLab } from "./job-lab.js";

const POSTGRES = "/usr/lib/postgresql";
const WAIT = { timeoutMs: 180_000, everyMs: 2_000 };

/** `npm run test:setup` does not install these packages, because Debian would start a database. */
export const whyNoPatroni = ["/usr/bin/patroni", "/usr/lib/python3/dist-packages/consul", POSTGRES].every(existsSync)
  ? null
  : "needs the Debian packages patroni, python3-consul and postgresql";

export class Patroni {
  /** PostgreSQL refuses to run as root, so this directory belongs to its own user. */
  readonly #folder = testRunFolder();
  readonly #members: ManagedProcess[] = [];

  constructor(private readonly lab: JobLab) {}

  /** The first member becomes the primary. */
  async add(index: number): Promise<void> {
    const { path } = this.#folder;
    const [space, { name }] = [this.lab.space(index), this.lab.node(index)];
    for (const file of this.lab.env["CONSUL_HTTP_TOKEN"] ? ["ca.pem", "client.pem", "client-key.pem"] : [])
      copyFileSync(join(this.lab.folder.path, file), join(path, file));
    const config = join(path, `${name}.yml`);
    writeFileSync(config, JSON.stringify(this.#config(name, space.address)));
    execFileSync("chown", ["-R", "postgres", path]);
    const asPostgres = ["--reuid=postgres", "--regid=postgres", "--clear-groups", "--reset-env", "env", "-C", path];
    const member = await space.start(`patroni-${name}`, "setpriv", ...asPostgres, "/usr/bin/patroni", config);
    this.#members.push(member);
    await eventually(async () => expect(member.tail(30)).toMatch(/no action\. I am/), WAIT);
  }

  async switchOver(from: number, to: number): Promise<void> {
    const space = this.lab.space(from);
    const body = JSON.stringify({ leader: this.lab.node(from).name, candidate: this.lab.node(to).name });
    await space.exec("curl", "-fsS", "-d", body, `http://${space.address}:8008/switchover`);
  }

  async end(): Promise<void> {
    await Promise.all(this.#members.map((member) => member.stop(30_000)));
    await this.#folder.remove();
  }

  #config(name: string, address: string) {
    const { path } = this.#folder;
    const at = (port: number) => ({ listen: `${address}:${port}`, connect_address: `${address}:${port}` });
    const token = this.lab.env["CONSUL_HTTP_TOKEN"];
    const tls = { scheme: "https", verify: true, cacert: "ca.pem", cert: "client.pem", key: "client-key.pem" };
    return {
      scope: "postgres",
      name,
      restapi: at(8008),
      consul: { host: "127.0.0.1:8500", register_service: true, ...(token && { token, ...tls }) },
      bootstrap: { dcs: { loop_wait: 5, ttl: 60 }, initdb: ["no-sync"] },
      watchdog: { mode: "off" },
      postgresql: {
        ...at(5432),
        data_dir: join(path, name),
        bin_dir: join(POSTGRES, readdirSync(POSTGRES)[0] ?? "", "bin"),
        pgpass: join(path, `${name}.pgpass`),
        authentication: { superuser: { username: "postgres" }, replication: { username: "replicator" } },
        pg_hba: ["host all all samenet trust", "host replication all samenet trust"],
        parameters: { unix_socket_directories: "", shared_buffers: "8MB", fsync: "off" },
      },
    };
  }
}
