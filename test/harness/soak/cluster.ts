/**
 * Runs the cluster of the long soak as an operator would. Three servers and a client stay, and two more clients take
 * turns. Consul has ACLs, mTLS and gossip encryption, and Nomad has ACLs. The sidecars have default timings and a webhook.
 */
import { join } from "node:path";
import { packTarball } from "../../../src/dev/agents/job-tarball.js";
import type { Program } from "../../../src/dev/binaries/program.js";
import { killNode } from "../../../src/dev/faults/disturb-node.js";
import type { LocalNode } from "../../../src/dev/local-cluster.js";
import { builtProject } from "../built-cli.js";
import { eventually, SHIPPED_RULES } from "../cluster.js";
import { CERTIFICATE_FLAGS, InstallLab } from "../install-lab.js";
import { FOLDER_PREFIX } from "../job-lab.js";
import { type Received, Webhook, webhookUrl } from "../webhook.js";
import { leaderOf } from "./servers.js";

const NODES = 6;
/** The two cheap nodes are those that lose packets, each in another round. */
const PRICES = ["0.09", "0.09", "0.01", "0.01", "0.09", "0.09"];

/** After a SIGTERM, Consul takes the SIGPIPE of a closed connection for a second signal, and exits without leaving. */
async function leaveConsul({ consul }: LocalNode): Promise<void> {
  await consul.request("/v1/agent/leave", { method: "PUT", signal: AbortSignal.timeout(30_000) });
  await consul.stop();
}

export class SoakCluster extends InstallLab {
  readonly #webhook = new Webhook(this.folder.path);
  #turns = 0;

  constructor(nomad: Program) {
    super(nomad, true, { nodes: NODES, spareClients: 1, servers: 3, rules: SHIPPED_RULES });
  }

  get servers(): LocalNode[] {
    return this.cluster.nodes.slice(0, 3);
  }

  get client(): LocalNode {
    return this.node(3);
  }

  /** Returns the client whose turn it is. */
  get visitor(): LocalNode {
    return this.node(4 + (this.#turns % 2));
  }

  get members(): LocalNode[] {
    return [...this.servers, this.client, this.visitor];
  }

  override async start(): Promise<void> {
    await super.start();
    await leaveConsul(this.node(NODES - 1));
    await this.#webhook.start(this.space(NODES));
  }

  override startNomad(index: number): Promise<void> {
    this.clients[index] = { meta: { ibrl_price: PRICES[index] } };
    return super.startNomad(index);
  }

  /** Installs a built release with that release's own command. With a URL, a new client gets its sidecar unattended. */
  async installRelease(release: string): Promise<void> {
    this.publish(await packTarball(release));
    const flags = `--url $URL --create-volumes --notify-url-file notify-url ${CERTIFICATE_FLAGS}`;
    await this.run(
      `echo ${webhookUrl(this.space(NODES))} > notify-url`,
      `${process.execPath} ${release}/bin/run.js install --yes ${flags}`,
    );
  }

  /** Updates the install to this checkout. */
  async update(): Promise<void> {
    this.publish(await packTarball(builtProject()));
    await this.install("--url $URL");
  }

  /** Starts a workload through a controller. */
  async spawn(flags: string): Promise<void> {
    const program = "--image-ref 'exec:///usr/bin/sleep?arg=infinity' --cpu 0.05 --mem 64";
    const controller = "-group controller -job hypercore-ibrl-controller";
    await this.run(`nomad alloc exec ${controller} /local/hypercore cluster spawn ${program} ${flags}`);
  }

  /** Drains the visitor and shuts it down, and starts the other one. */
  async swapVisitors(): Promise<void> {
    const idOf = ({ name }: LocalNode) => `$(nomad node status -quiet -filter 'Name == "${name}"')`;
    await this.run(`nomad node drain -enable -yes -deadline 1m ${idOf(this.visitor)}`);
    await this.visitor.nomad?.stop();
    await leaveConsul(this.visitor);
    this.#turns += 1;
    await this.cluster.startNode(this.visitor);
    if (this.visitor.nomad === null) await this.startNomad(this.visitor.index);
    else await this.run(`nomad node eligibility -enable ${idOf(this.visitor)}`);
  }

  leader(program: "consul" | "nomad"): Promise<LocalNode> {
    return eventually(() => leaderOf(this.servers, program));
  }

  async powerOff({ index, name }: LocalNode): Promise<void> {
    await this.space(index).cut();
    killNode(join(this.cluster.folder, name), FOLDER_PREFIX);
  }

  async powerOn(node: LocalNode): Promise<void> {
    await this.space(node.index).heal();
    await this.cluster.startNode(node);
  }

  messages(): Received[] {
    return this.#webhook.messages();
  }
}
