/**
 * Runs a lab as `hypercore install` leaves it: a sidecar with a price beside each Nomad client, and a controller that
 * leads. The operator's workstation has no agent, and only the variables CONSUL_HTTP_ADDR and NOMAD_ADDR.
 */
import { mkdirSync, symlinkSync } from "node:fs";
import { join } from "node:path";
import { ManagedProcess } from "../../src/dev/agents/managed-process.js";
import { findBinary } from "../../src/dev/binaries/binaries.js";
import { RunFolder } from "../../src/dev/run-folder.js";
import { builtProject, type Finished } from "./built-cli.js";
import { eventually, failureDiagnostics, quiet } from "./cluster.js";
import { FOLDER_PREFIX, newerNomad } from "./job-lab.js";
import { type Host, Lab } from "./lab.js";
import { ranksOf } from "./readers.js";
import { PATIENTLY, ZonedLab } from "./zoned-lab.js";

export interface PricedClient {
  /** The price is in US dollars per GB. */
  price: number;
  /** These settings are added to the `client` block of the host's Nomad agent. */
  client?: object;
}

export class PricedLab {
  readonly #controllers: ManagedProcess[] = [];

  private constructor(
    /** This object submits and lists the jobs. Its zones have no meaning here. */
    readonly jobs: ZonedLab,
    private readonly workstation: Host,
    private readonly controllerFlags: readonly string[],
  ) {}

  /** Uses Nomad 1.11.3, unless NOMAD_BIN names another. */
  static async start(clients: readonly PricedClient[], ...controllerFlags: string[]): Promise<PricedLab> {
    await RunFolder.cleanStale(FOLDER_PREFIX);
    // With the usual prefix, the path of an allocation's socket for Connect would be too long.
    const folder = RunFolder.create(FOLDER_PREFIX);
    const nomadPath = process.env["NOMAD_BIN"] ?? (await newerNomad()).path;
    const consul = await findBinary("consul", { env: process.env, progress: quiet });
    // Nomad runs `consul` for a job with Connect, and the workstation runs the other two.
    const programs = { consul: consul.path, nomad: nomadPath, hypercore: join(builtProject(), "bin/run.js") };
    const bin = join(folder.path, "bin");
    mkdirSync(bin);
    for (const [name, path] of Object.entries(programs)) symlinkSync(path, join(bin, name));
    const lab = await Lab.start(clients.length, {
      folder,
      spare: 1,
      nomad: clients.length,
      agentsEnv: { ...process.env, NOMAD_BIN: nomadPath },
      consul: { client_addr: "0.0.0.0", connect: { enabled: true }, ports: { grpc: 8502 } },
      before: (host) => {
        const { price, client } = clients[host.number - 1] ?? {};
        host.flags = [`--beacon-price=${price}`];
        host.nomadConfig["client"] = { network_interface: "eth0", cni_path: "/usr/lib/cni", ...client };
        host.env["PATH"] = `${bin}:${host.env["PATH"]}`;
      },
    });
    const [first, workstation] = [lab.hosts[0], lab.hosts.at(-1)] as [Host, Host];
    workstation.env["CONSUL_HTTP_ADDR"] = `${first.address}:8500`;
    workstation.env["NOMAD_ADDR"] = `http://${first.address}:4646`;
    const priced = new PricedLab(new ZonedLab(lab, nomadPath), workstation, controllerFlags);
    await priced.startController();
    return priced;
  }

  async end(): Promise<void> {
    for (const controller of this.#controllers) await controller.stop();
    await this.jobs.lab.end();
  }

  /** Adds a controller of the release in `project` on the first host. It waits for the lock until the older ones stop. */
  async startController(project = builtProject()): Promise<void> {
    const { leader: host, lab } = this.jobs;
    const name = `controller-${this.#controllers.length}`;
    const program = [process.execPath, join(project, "bin/run.js"), "controller"];
    const [command = "", ...args] = [...host.space.prefix, ...program, `--state-dir=${join(lab.folder.path, name)}`];
    const controller = new ManagedProcess({
      name,
      command,
      args: [...args, ...this.controllerFlags],
      env: host.env,
      cwd: lab.folder.path,
      logFile: join(lab.folder.path, `${name}.log`),
      run: lab.folder,
    });
    this.#controllers.push(controller);
    await controller.start();
    failureDiagnostics.add(async () => controller.tail(20));
    await eventually(() => expect(controller.tail(50)).toContain("controller ready"), PATIENTLY);
  }

  async stopOldestController(): Promise<void> {
    await this.#controllers.find(({ running }) => running)?.stop();
  }

  /** Returns one character for each client: the rank that Nomad shows, or "-". */
  async ranks(policy: string): Promise<string> {
    const hosts = this.jobs.lab.hosts.filter((host) => host !== this.workstation);
    const clients = await Promise.all(hosts.map((host) => this.jobs.client(host)));
    return ranksOf(clients, policy);
  }

  /** Runs a line of shell on the workstation, and rejects if it fails. */
  async shell(line: string): Promise<Finished> {
    const result = await this.workstation.exec("sh", "-c", line);
    if (result.code !== 0) throw new Error(`${line}: ${result.stdout}${result.stderr}`);
    return result;
  }
}
