/**
 * A lab without an install, whose jobs get requests through a real Traefik. node-1 is the server and the workstation. The
 * four clients are in zones of two, one and one, which are Nomad datacenters.
 */
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import type { ManagedProcess } from "../../src/dev/agents/managed-process.js";
import { newerNomad, whyNoNewerNomad } from "./job-lab.js";
import { whyNoLab } from "./lab.js";
import { missing } from "./needs.js";
import { OperatedLab } from "./operated-lab.js";
import { type Caller, startCaller } from "./service-caller.js";
import { startTraefik } from "./traefik.js";
import { taskBlock } from "./zoned-lab.js";

/** Traefik reads the catalog every 15 s, so its routes are up to date this long after a change. */
export const ROUTES_SETTLE_MS = 20_000;
export const ZONES = ["a", "a", "a", "b", "c"];
const CALLS_PER_S = 10;

export const whyNoRoutedLab = whyNoLab ?? whyNoNewerNomad ?? missing("/usr/bin/python3", "jq", "curl");

/** A job in the namespace shop, with neither a key nor a shutdown_delay. The caller uses Traefik for a name that ends in `-routed`. */
interface RoutedJob {
  name: string;
  count: number;
  datacenters: string[];
}

export function note(text: string): void {
  process.stderr.write(`${new Date().toISOString().slice(11, 19)} ${text}\n`);
}

export class RoutedLab extends OperatedLab {
  #traefik: ManagedProcess | undefined;
  #caller: Caller | undefined;

  static async create(): Promise<RoutedLab> {
    const lab = new RoutedLab(await newerNomad(), { nodes: ZONES.length, zones: ZONES, lacksPrices: true });
    for (const index of ZONES.keys()) lab.clients[index] = { network_interface: "eth0" };
    return lab;
  }

  override async end(): Promise<void> {
    await this.#caller?.stop();
    await this.#traefik?.stop();
    await super.end();
  }

  async startRouter(): Promise<void> {
    this.#traefik = await startTraefik(this);
  }

  async startCalls(jobs: Pick<RoutedJob, "name">[]): Promise<void> {
    this.#caller = await startCaller(this, jobs, CALLS_PER_S);
  }

  /** Returns a line for each request so far. */
  calls(): string[] {
    return this.#caller?.outcomes() ?? [];
  }

  failuresSince(firstCall: number): string[] {
    return this.calls()
      .slice(firstCall)
      .filter((line) => !line.endsWith(" ok"));
  }

  async runRoutedJob({ name, count, datacenters }: RoutedJob, spreadOver = "node.datacenter"): Promise<void> {
    const serve = "exec /usr/bin/python3 -m http.server --directory local $NOMAD_PORT_http 2> /dev/null";
    const job = `job "${name}" {
      namespace   = "shop"
      datacenters = ${JSON.stringify(datacenters)}
      spread { attribute = "\${${spreadOver}}" }
      group "web" {
        count = ${count}
        network {
          port "http" {}
        }
        service {
          name = "${name}"
          port = "http"
          tags = ["traefik.enable=true"]
          check {
            type     = "http"
            path     = "/"
            interval = "3s"
            timeout  = "3s"
          }
        }
        ${taskBlock(["/bin/sh", "-c", serve], { cpu: 100, memory: 64 })}
      }
    }`;
    writeFileSync(join(this.folder.path, "job.nomad.hcl"), job);
    await this.run("nomad job run -detach job.nomad.hcl");
  }

  /** Returns the services of which an instance is out of rotation for maintenance. */
  async markedServices(): Promise<string[]> {
    const checks = await this.node(0).consul.getJson<Record<string, string>[]>("/v1/health/state/critical");
    return checks.flatMap(({ CheckID, ServiceName = "" }) =>
      CheckID?.startsWith("_service_maintenance:") ? ServiceName : [],
    );
  }

  protected override async separateZones(): Promise<void> {}
  protected override async deploy(): Promise<void> {}
}
