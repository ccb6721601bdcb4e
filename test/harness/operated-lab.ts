/**
 * Runs a secured cluster after `hypercore install`, with a webhook and a Prometheus that scrapes only the sidecars.
 * node-1 is the server and the workstation, and has no sidecar. node-2 is in zone a, 20 ms from the two clients of zone b.
 */
import type { LeaderStatus } from "../../src/cli/placement/jobs/leader.js";
import type { Program } from "../../src/dev/binaries/program.js";
import { eventually, SHIPPED_RULES } from "./cluster.js";
import { CERTIFICATE_FLAGS, InstallLab } from "./install-lab.js";
import type { Layout } from "./job-lab.js";
import { startPrometheus } from "./prometheus.js";
import { Webhook } from "./webhook.js";

export const MINUTES = { timeoutMs: 420_000, everyMs: 5_000 };
const ZONES = ["a", "a", "b", "b"];

export class OperatedLab extends InstallLab {
  readonly webhook = new Webhook(this.folder.path);
  query: (query: string) => Promise<string> = () => Promise.reject(new Error("Prometheus has not started"));

  /** Spare clients are in zone a, and run only Consul until a test starts their Nomad agent. */
  constructor(nomad: Program, layout: Partial<Layout> = {}) {
    const zones = [...ZONES, ...Array<string>(layout.spareClients ?? 0).fill("a")];
    super(nomad, true, { nodes: zones.length, servers: 1, rules: SHIPPED_RULES, nomadHasTls: true, zones, ...layout });
  }

  override async start(): Promise<void> {
    await super.start();
    await this.separateZones();
    const url = await this.webhook.start(this.space(0));
    await this.run("nomad node eligibility -disable $ID1", `echo ${url} > url`);
    await this.deploy();
  }

  protected async deploy(): Promise<void> {
    await this.install(
      `${CERTIFICATE_FLAGS} --notify-url-file url --set http-bind-addr=0.0.0.0:8001 --set insecure-bind=true`,
    );
    const sidecars = [1, 2, 3].map((index) => `${this.space(index).address}:8001`);
    this.query = await startPrometheus(this.space(0), this.folder, sidecars);
  }

  protected async separateZones(): Promise<void> {
    for (const index of [2, 3]) await this.space(index).delay(this.space(1), 20);
  }

  /** Returns each message about a problem that the webhook has got, as its status, its kind and its text on one line. */
  messages(): string[] {
    return this.#lines().filter((line) => !line.startsWith("info"));
  }

  /** Returns the messages about failovers, in the same form. */
  infos(): string[] {
    return this.#lines().filter((line) => line.startsWith("info"));
  }

  forgetMessages(): void {
    this.webhook.forget();
  }

  expectMessage(text: RegExp): Promise<void> {
    return eventually(() => expect(this.messages()).toContainEqual(expect.stringMatching(text)), MINUTES);
  }

  async statusLine(): Promise<string> {
    const { verdict } = JSON.parse(await this.run("hypercore cluster top --consul --json")) as {
      verdict: Record<"level" | "suspect" | "proof" | "advice", string>;
    };
    return `${verdict.level}: ${verdict.suspect} ${verdict.proof} ${verdict.advice}`;
  }

  expectStatus(text: RegExp): Promise<void> {
    return eventually(async () => expect(await this.statusLine()).toMatch(text), MINUTES);
  }

  async firingAlerts(): Promise<string[]> {
    const { data } = JSON.parse(await this.query('ALERTS{alertstate="firing"}')) as {
      data: { result: { metric: { alertname: string } }[] };
    };
    return data.result.map(({ metric }) => metric.alertname).sort();
  }

  async leader(): Promise<LeaderStatus> {
    return JSON.parse(await this.run("hypercore cluster leader --json")) as LeaderStatus;
  }

  /** Registers a managed database, or lets it fail over to the zone. */
  async putDatabase(name: string, zone: string): Promise<void> {
    const entry = { Node: `managed-${name}`, Address: "127.0.0.1", Service: { Service: name, Meta: { zone } } };
    await this.#putCatalog("register", entry);
  }

  async removeDatabase(name: string): Promise<void> {
    await this.#putCatalog("deregister", { Node: `managed-${name}` });
  }

  /** Returns the secret of a new Consul token with the shipped policies of these roles. */
  consulToken(...roles: string[]): Promise<string> {
    const name = roles.join("-");
    return this.run(
      ...roles.map((role) => `hypercore acl render --role ${role} --datacenter dc1 >> ${name}.hcl`),
      `consul acl policy create -name test-${name} -rules @${name}.hcl > /dev/null`,
      `consul acl token create -policy-name test-${name} -format json | jq -j .SecretID`,
    );
  }

  #lines(): string[] {
    return this.webhook
      .messages()
      .map(({ status, finding, text }) => `${status} ${finding?.kind}: ${text.replaceAll("\n", " ")}`);
  }

  async #putCatalog(action: string, body: object): Promise<void> {
    const access = '--cacert ca.pem --cert client.pem --key client-key.pem -H "X-Consul-Token: $CONSUL_HTTP_TOKEN"';
    await this.run(
      `curl -fsS -X PUT ${access} https://127.0.0.1:8500/v1/catalog/${action} -d '${JSON.stringify(body)}'`,
    );
  }
}
