/**
 * Runs the cluster that the Nomad job leaves: dedicated Consul servers without sidecars, and clients in zones whose
 * sidecars have default settings and a webhook. The servers are the first hosts of the lab.
 */
import { join } from "node:path";
import { type StatusLine, statusLineOf } from "../../src/cli/faults/status-line.js";
import { pageOf } from "./lab-outputs.js";
import { type Host, Lab, type LabOptions } from "./lab.js";
import { type Received, Webhook, webhookUrl } from "./webhook.js";

export interface UsualClusterOptions extends Omit<LabOptions, "nomad"> {
  clients?: number;
  /** The clients get these zones in turn. */
  zones?: readonly string[];
  /** This hook runs when the network exists and no agent has started, for example to set up a firewall. */
  prepare?: (cluster: UsualCluster) => Promise<void>;
}

export class UsualCluster {
  private constructor(
    readonly lab: Lab,
    readonly servers: readonly Host[],
    readonly clients: readonly Host[],
  ) {}

  /** Starts three servers and three clients by default. Resolves before the sidecars have measured each other. */
  static async start(options: UsualClusterOptions = {}): Promise<UsualCluster> {
    const { servers = 3, clients = 3, spare = 0, zones = ["east", "west"], before, prepare, ...rest } = options;
    const setUp = (host: Host): void => {
      host.hasSidecar = host.number > servers;
      if (host.hasSidecar) host.consul["node_meta"] = { zone: zones[(host.number - servers - 1) % zones.length] };
      host.env["IBRL_NOTIFY_URL"] = webhookUrl(host.router);
      before?.(host);
    };
    const lab = await Lab.start(0, { ...rest, servers, spare: servers + clients + spare, before: setUp });
    const cluster = new UsualCluster(lab, lab.hosts.slice(0, servers), lab.hosts.slice(servers, servers + clients));
    try {
      await cluster.#webhook.start(cluster.host(1).router);
      await prepare?.(cluster);
      await Promise.all([...cluster.servers, ...cluster.clients].map((host) => host.start()));
      return cluster;
    } catch (error) {
      await lab.end();
      throw error;
    }
  }

  end(): Promise<void> {
    return this.lab.end();
  }

  /** Hosts are numbered from 1, as in their names. */
  host(number: number): Host {
    return this.lab.hosts[number - 1] as Host;
  }

  /** Returns the status line of the host's web UI, which costs less than a command. */
  async statusLine(host: Host): Promise<StatusLine> {
    const { verdict, atMs } = await pageOf(host);
    return statusLineOf(verdict, atMs);
  }

  /** Returns what the webhook has received, oldest first. */
  messages(): Received[] {
    return this.#webhook.messages();
  }

  get #webhook(): Webhook {
    return new Webhook(join(this.host(1).agent.dataFolder, "../.."));
  }
}
