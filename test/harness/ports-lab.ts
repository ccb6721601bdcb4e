/** A routed lab whose clients can run bridged jobs, and can be closed to the other nodes in the usual ways. */
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { connectConsul } from "../../src/agents/consul/connect.js";
import { consulSettingsFrom } from "../../src/agents/consul/settings.js";
import { type Access, portAccessOf } from "../../src/beacon/diagnosis/reach/access.js";
import { readCluster } from "../../src/cli/sources/consul-reader.js";
import { eventually, failureDiagnostics } from "./cluster.js";
import { CERTIFICATE_FLAGS } from "./install-lab.js";
import { type Allocation, type Layout, newerNomad } from "./job-lab.js";
import { missing } from "./needs.js";
import { MINUTES } from "./operated-lab.js";
import { passingNodes } from "./readers.js";
import { note, RoutedLab, whyNoRoutedLab } from "./routed-lab.js";
import { ANY_CNI_VERSION, taskBlock } from "./zoned-lab.js";

export const whyNoPortsLab = whyNoRoutedLab ?? missing("nft", "iptables", "/usr/lib/cni/bridge");
export const DYNAMIC_PORTS = "20000-32000";
const CLIENT = { network_interface: "eth0", cni_path: "/usr/lib/cni" };

/** A web server with an HTTP check, which Traefik routes to. */
export interface PortsJob {
  name: string;
  /** The job runs once on each node with these indexes. With a number, Nomad places that many allocations. */
  on: readonly number[] | number;
  mode: "host" | "bridge";
  /** Added to the blocks of these names. */
  job?: string;
  group?: string;
  port?: string;
  service?: string;
}

export interface PortsFault {
  kind: string;
  level: string;
  nodes: string[];
  untilMs?: number | null;
}

/** Returns the shell command of a web server. */
export const serveOn = (port: string) =>
  `exec /usr/bin/python3 -IS -m http.server --directory local ${port} 2> /dev/null`;

export class PortsLab extends RoutedLab {
  /** The first zone is that of node-1, which has the servers and Traefik, and takes no work. */
  static async inZones(zones: readonly string[], layout: Partial<Layout> = {}): Promise<PortsLab> {
    // A busy machine must not cost a client its allocations.
    const nomadConfig = { server: { heartbeat_grace: "2m" } };
    const lab = new PortsLab(await newerNomad(), {
      nodes: zones.length,
      zones,
      lacksPrices: true,
      nomadConfig,
      ...layout,
    });
    for (const index of zones.keys()) lab.clients[index] = CLIENT;
    return lab;
  }

  override async start(): Promise<void> {
    await super.start();
    await this.startRouter();
    failureDiagnostics.add(this.#state);
  }

  override async end(): Promise<void> {
    failureDiagnostics.delete(this.#state);
    await super.end();
  }

  installWithWebhook(flags = ""): Promise<string> {
    return this.install(`${CERTIFICATE_FLAGS} --notify-url-file url ${flags}`);
  }

  /** Waits until each allocation passes its check. */
  async runPortsJob({ name, on, mode, job = "", group = "", port = "", service = "" }: PortsJob): Promise<void> {
    const count = typeof on === "number" ? on : on.length;
    const file = `job "${name}" {
      ${job}
      group "${name}" {
        count = ${count}
        ${typeof on === "number" ? "" : this.#oneOnEach(on)}
        ${mode === "bridge" ? ANY_CNI_VERSION.join("\n") : ""}
        ${group}
        network {
          mode = "${mode}"
          port "http" {
            ${port}
          }
        }
        service {
          name = "${name}"
          port = "http"
          tags = ["traefik.enable=true"]
          check {
            type     = "http"
            path     = "/"
            interval = "5s"
            timeout  = "5s"
          }
          ${service}
        }
        ${taskBlock(["/bin/sh", "-c", serveOn("$NOMAD_PORT_http")], { cpu: 50, memory: 64 })}
      }
    }`;
    writeFileSync(join(this.folder.path, `${name}.nomad.hcl`), file);
    await this.run(`nomad job run -detach ${name}.nomad.hcl`);
    await eventually(async () => expect(await this.servingNodes(name)).toHaveLength(count), {
      ...MINUTES,
      everyMs: 1_000,
    });
  }

  async stopJob(name: string): Promise<void> {
    await this.run(`nomad job stop -detach ${name}`);
    await eventually(async () => expect(await this.running(name)).toEqual([]), { ...MINUTES, everyMs: 1_000 });
  }

  servingNodes(service: string): Promise<string[]> {
    return passingNodes(this.node(0).consul, service);
  }

  /** Includes the allocations that have ended. */
  allocationsOf(job: string): Promise<Allocation[]> {
    return this.readNomad(`/v1/job/${job}/allocations`);
  }

  /** Returns the nodes whose instance of the service answers node-1, whatever Consul's checks say. */
  async answeringNodes(service: string): Promise<string[]> {
    type Instance = { Node: string; ServiceAddress: string; ServicePort: number };
    const answering = [];
    for (const one of await this.node(0).consul.getJson<Instance[]>(`/v1/catalog/service/${service}`))
      if ((await this.attempt(`curl -fsS -m 3 http://${one.ServiceAddress}:${one.ServicePort}/`)).code === 0)
        answering.push(one.Node);
    return answering.sort();
  }

  /** Drops new connections before they reach the host or its containers, as a security group does. `match` is for nftables. */
  async closePorts(index: number, match = `tcp dport ${DYNAMIC_PORTS}`): Promise<void> {
    const rules = [
      "add table inet ports",
      "add chain inet ports before { type filter hook prerouting priority -300; }",
      "flush chain inet ports before",
      `add rule inet ports before iif eth0 ${match} tcp flags & (syn|ack) == syn drop`,
    ];
    await this.space(index).exec("nft", rules.join("; "));
  }

  async openPorts(index: number): Promise<void> {
    await this.space(index).exec("nft", "delete table inet ports");
  }

  async setForwarding(index: number, isOn: boolean): Promise<void> {
    await this.space(index).exec("sysctl", "-q", "-w", `net.ipv4.ip_forward=${Number(isOn)}`);
  }

  /** Restarts a Nomad agent with further settings in its `client` block. Its allocations keep running. */
  async reconfigure(index: number, client: object): Promise<void> {
    await this.node(index).nomad?.stop();
    this.clients[index] = { ...this.clients[index], ...client };
    await this.startNomad(index);
  }

  /** Waits until the signed results say this of each node's own port, and of its containers. */
  async expectAccess(byNode: Record<string, `${Access} ${Access}`>): Promise<void> {
    const address = await this.space(0).forward(8_500, "127.0.0.1");
    const consul = connectConsul(consulSettingsFrom({ ...this.env, CONSUL_HTTP_ADDR: `https://${address}` }));
    const read = async () => {
      const access = [...portAccessOf(await readCluster(consul), Date.now())];
      return Object.fromEntries(access.map(([node, { host, containers }]) => [node, `${host} ${containers}`]));
    };
    await eventually(async () => expect(await read()).toMatchObject(byNode), MINUTES).finally(() => consul.close());
  }

  /** Returns the faults of the kind `workload-ports` that `cluster faults` lists, also the ended ones. */
  async portFaults(): Promise<PortsFault[]> {
    const { faults } = JSON.parse(await this.run("hypercore cluster faults --consul --json")) as {
      faults: PortsFault[];
    };
    return faults.filter(({ kind }) => kind === "workload-ports");
  }

  portMessages(): string[] {
    return this.messages().filter((line) => /^\w+ workload-ports:/.test(line));
  }

  /** Repeats the check for this long. */
  async expectFor(seconds: number, check: () => Promise<void>): Promise<void> {
    const endMs = Date.now() + seconds * 1_000;
    do {
      await sleep(10_000);
      await check();
    } while (Date.now() < endMs);
  }

  #oneOnEach(indexes: readonly number[]): string {
    return `constraint { distinct_hosts = true }
      constraint {
        attribute = "\${node.unique.name}"
        operator  = "set_contains_any"
        value     = "${indexes.map((index) => this.node(index).name).join()}"
      }`;
  }

  readonly #state = async (): Promise<string> => {
    const { stdout } = await this.attempt(
      "for view in faults explain; do hypercore cluster $view --consul || true; done",
    );
    return [stdout, ...this.messages()].join("\n");
  };
}

/** Notes how long something has taken, for bench/README.md, and returns the seconds. */
export function noteTime(what: string, sinceMs: number, atMs = Date.now()): number {
  const seconds = Math.round((atMs - sinceMs) / 1_000);
  note(`${what} after ${seconds} s`);
  return seconds;
}
