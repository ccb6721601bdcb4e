/**
 * Runs the cluster of the long soak as an operator would. Three servers and a client stay, and two more clients take
 * turns. Consul has ACLs with a token for each node, mTLS and gossip encryption, and Nomad has ACLs. The sidecars run as
 * the Nomad job, with default timings, placement, ranks and a webhook.
 */
import { chownSync, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { packTarball } from "../../../src/dev/agents/job-tarball.js";
import type { Program } from "../../../src/dev/binaries/program.js";
import { killNode } from "../../../src/dev/faults/disturb-node.js";
import type { LocalNode } from "../../../src/dev/local-cluster.js";
import { eventually, PLACER_RULES } from "../cluster.js";
import { FOLDER_PREFIX, JobLab } from "../job-lab.js";
import { NOBODY } from "../lab.js";
import { type Received, WEBHOOK } from "../notified-cluster.js";
import { taskBlock } from "../zoned-lab.js";
import { leaderOf } from "./servers.js";

const NODES = 6;
const SETTINGS = { "enable-placement": true, "job-drivers": ["raw_exec"] };
/** The two cheap nodes are those that lose packets, each in another round. */
const PRICES = ["0.09", "0.09", "0.01", "0.01", "0.09", "0.09"];
const CREDENTIALS = {
  "consul-token": "CONSUL_HTTP_TOKEN_FILE",
  "ca.pem": "CONSUL_CACERT",
  "client.pem": "CONSUL_CLIENT_CERT",
  "client-key.pem": "CONSUL_CLIENT_KEY",
};

export class SoakCluster extends JobLab {
  readonly #messageFile = join(this.folder.path, "messages");
  #turns = 0;

  constructor(nomad: Program) {
    super(nomad, true, { nodes: NODES, servers: 3, rules: PLACER_RULES });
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
    await this.node(NODES - 1).consul.stop();
    writeFileSync(this.#messageFile, "");
    const receiver = this.space(NODES);
    await receiver.start("webhook", process.execPath, "-e", WEBHOOK, this.#messageFile, "", "");
    await this.run(
      "nomad acl policy apply ibrl-placer nomad/acl/nomad-placer.hcl",
      "nomad acl policy apply ibrl-eligibility nomad/acl/nomad-eligibility.hcl",
      "nomad acl token create -policy=ibrl-placer -policy=ibrl-eligibility -json | jq -j .SecretID |",
      `nomad var put -out=none nomad/jobs/hypercore-ibrl nomad_token=- notify_url=http://${receiver.address}:8080/`,
    );
  }

  /** Prepares a static host volume first, which has the node's own token and price. */
  override startNomad(index: number): Promise<void> {
    const path = join(this.folder.path, `state-${index}`);
    mkdirSync(path, { mode: 0o700 });
    chownSync(path, NOBODY, NOBODY);
    writeFileSync(join(path, "settings.json"), JSON.stringify({ ...SETTINGS, "beacon-price": PRICES[index] }));
    for (const [name, variable] of Object.entries(CREDENTIALS)) {
      writeFileSync(join(path, name), readFileSync(this.node(index).sidecarEnv[variable] ?? ""), { mode: 0o400 });
      chownSync(join(path, name), NOBODY, NOBODY);
    }
    this.clients[index] = { host_volume: [{ "hypercore-ibrl-state": [{ path }] }] };
    return super.startNomad(index);
  }

  /** Runs the job file and tarball of a built project, and waits until Nomad has replaced every sidecar. */
  async deploy(project: string, settings: Record<string, string> = {}): Promise<void> {
    const replaced = (await this.running()).map(({ ID }) => ID);
    this.publish(await packTarball(project));
    await this.run(
      "nomad job run -detach -var tarball_url=$URL -var tarball_sha256=$SHA256 -var settings_file=settings.json " +
        "-var consul_http_addr=https://127.0.0.1:8501 -var consul_client_certificate=true " +
        `-var 'settings=${JSON.stringify(settings)}' ` +
        `-var release=${Date.now()} ${join(project, "nomad/sidecar.nomad.hcl")}`,
    );
    const started = async () => (await this.running()).filter(({ ID }) => !replaced.includes(ID));
    await eventually(async () => expect(await started()).toHaveLength(this.members.length), {
      timeoutMs: 360_000,
      everyMs: 3_000,
    });
  }

  /** Runs three copies of the group `api`, which follow the ranks of the policy. */
  async runFollower(policy: string): Promise<void> {
    const job = `job "api" {
      meta { ibrl_follow_ranks = "true" }
      ${await this.run(`hypercore policy render ${policy} --count 3`)}
      group "api" {
        count = 3
        ${taskBlock(["/bin/sleep", "infinity"])}
      }
    }`;
    writeFileSync(join(this.folder.path, "api.nomad.hcl"), job);
    await this.run("nomad job run -detach api.nomad.hcl");
  }

  /** Drains the visitor and shuts it down, and starts the other one. */
  async swapVisitors(): Promise<void> {
    const idOf = ({ name }: LocalNode) => `$(nomad node status -quiet -filter 'Name == "${name}"')`;
    await this.run(`nomad node drain -enable -yes -deadline 1m ${idOf(this.visitor)}`);
    await this.visitor.nomad?.stop();
    await this.visitor.consul.stop();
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
    const lines = readFileSync(this.#messageFile, "utf8").split("\n").slice(0, -1);
    return lines.map((line) => JSON.parse(line) as Received);
  }
}
