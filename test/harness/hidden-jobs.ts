/** Checks on an install with ACLs that only a caller with a credential sees the jobs and services of the second node. */
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { eventually } from "./cluster.js";
import type { InstallLab } from "./install-lab.js";
import { WAIT } from "./journey.js";

/** The names of the tenant's namespace, job, service and spawned workload all contain this word. */
const TENANT = "acme";
const ARGUMENT = "8639917";
const NO_TOKENS = "env -u NOMAD_TOKEN -u CONSUL_HTTP_TOKEN -u CONSUL_HTTP_TOKEN_FILE";
const JOB = `job "buy-acme" {
  namespace = "acme"
  constraint {
    attribute = "\${node.unique.name}"
    value     = "node-2"
  }
  task "main" {
    driver = "exec"
    config {
      command = "/usr/bin/sleep"
      args    = ["86400"]
    }
  }
}`;
const listJobsIn = (namespace: string) => `namespace "${namespace}" { capabilities = ["list-jobs"] }`;
const NOMAD_POLICIES = {
  everywhere: listJobsIn("*"),
  // The rule for one namespace replaces that for all.
  almost: `${listJobsIn("*")} namespace "acme" { capabilities = ["read-logs"] }`,
};

export class HiddenJobs {
  readonly #cleanUp: string[] = [];
  /** The first node's controller has these ports. */
  #controller = { grpc: 0, http: 0 };

  constructor(private readonly lab: InstallLab) {}

  /** Starts the tenant's work, and sets $everywhere and $almost to Nomad tokens. */
  async start(): Promise<void> {
    const { lab } = this;
    writeFileSync(join(lab.folder.path, "acme.nomad.hcl"), JOB);
    await lab.run(
      "nomad namespace apply acme; nomad job run -detach acme.nomad.hcl",
      "consul services register -name acme-web -port 8080",
    );
    this.#cleanUp.push(
      "consul services deregister -id acme-web",
      "nomad job stop -purge -detach -namespace acme buy-acme",
    );
    for (const [name, rules] of Object.entries(NOMAD_POLICIES)) {
      await lab.run(`echo '${rules}' | nomad acl policy apply ${name} -`);
      const created = await lab.run(`nomad acl token create -json -policy ${name}`);
      const { AccessorID, SecretID } = JSON.parse(created) as { AccessorID: string; SecretID: string };
      lab.env[name] = SecretID;
      this.#cleanUp.push(`nomad acl token delete ${AccessorID}`, `nomad acl policy delete ${name}`);
    }
    const [{ ID: controller } = { ID: "" }] = await lab.running("controller");
    const { AllocatedResources } = await lab.readNomad<{
      AllocatedResources: { Shared: { Ports: { Label: string; Value: number }[] } };
    }>(`/v1/allocation/${controller}`);
    const portOf = (label: string) => AllocatedResources.Shared.Ports.find(({ Label }) => Label === label)?.Value ?? 0;
    this.#controller = { grpc: portOf("grpc"), http: portOf("http") };
    const spawned = await lab.run(
      `nomad alloc exec -i=false ${controller} /local/hypercore cluster spawn --json --cpu 1 --mem 32 --name acme-spawn ` +
        `--image-ref 'exec:///usr/bin/sleep?arg=${ARGUMENT}'`,
    );
    this.#cleanUp.push(`nomad job stop -purge -detach ${(JSON.parse(spawned) as { id: string }).id}`);
    await eventually(async () => expect(await lab.get(0, "/list")).toContain("acme-spawn"), WAIT);
    await eventually(async () => expect(await lab.run("hypercore cluster list --json")).toContain("buy-acme"), WAIT);
  }

  async end(): Promise<void> {
    await this.lab.run(...this.#cleanUp);
  }

  /** Requests every path that the sidecar and the controller name, so that a new route is checked too. */
  async expectPathsHideJobs(): Promise<void> {
    for (const port of [8001, this.#controller.http]) {
      const get = async (path: string) =>
        (await this.lab.attempt(`curl -s -m 3 -w ' %{http_code}' http://127.0.0.1:${port}${path}`)).stdout;
      const open: string[] = [];
      for (const path of (await get("/paths")).match(/(?<= )\/[^,"]*/g) ?? []) {
        const response = await get(path);
        expect([path, response.includes(TENANT)]).toEqual([path, false]);
        if (response.endsWith(" 200") && !path.includes(".")) open.push(path);
      }
      // A controller lacks these two paths.
      expect(open.filter((path) => path !== "/incidents" && path !== "/page/zones").sort()).toEqual([
        "/",
        "/healthz",
        "/metrics",
        "/page/day",
        "/page/live",
        "/readyz",
      ]);
      expect(await get("/page/live")).toMatch(/"name":"node-2".*"links":\[\{/);
    }
  }

  async expectCommandsNeedCredential(): Promise<void> {
    const { lab } = this;
    for (const port of [8000, this.#controller.grpc]) {
      const run = (token: string, command: string) =>
        lab.attempt(`${NO_TOKENS} NOMAD_TOKEN=${token} hypercore ${command} --json --grpc-addr 127.0.0.1:${port}`);
      const refusal = async (token: string, command: string) =>
        JSON.parse((await run(token, command)).stdout) as object;
      const error = (reason: string) => ({ error: { code: "private", message: expect.stringMatching(reason) } });
      expect(await refusal("", "policy list")).toMatchObject(error("no credential[^]*NOMAD_TOKEN[^]*--consul"));
      expect(await refusal("$almost", "cluster list")).toMatchObject(error("may not list"));
      expect((await run("$everywhere", "cluster list")).stdout).toContain("buy-acme");
    }
    for (const command of ["cluster faults", "trust attest", "policy rank cost-optimized"])
      await lab.run(`${NO_TOKENS} NOMAD_TOKEN=$everywhere hypercore ${command}`);
    // Without the meter there is no bill, but the call must be admitted.
    const usage = await lab.attempt(`${NO_TOKENS} NOMAD_TOKEN=$everywhere hypercore cluster usage --json`);
    expect(usage.stdout).toMatch(/^(?![^]*"private")[^]*schemaVersion/);
    const [sidecar] = await lab.sidecarIds();
    expect(await lab.run(`nomad alloc exec -i=false ${sidecar} /local/hypercore cluster list --json`)).toContain(
      "buy-acme",
    );
  }

  /** The proxy asks the sidecar with a Nomad token. The script has only a Consul token, so its command reads from Consul. */
  async expectRoutingWorks(): Promise<void> {
    const untilPrinted = (name: string, command: string, text: string) =>
      this.lab.run(
        `${command} > ${name}.log 2>&1 &`,
        `timeout 120 sh -c 'until grep -q "${text}" ${name}.log; do sleep 0.5; done' || true`,
        `sleep 2; kill $!; cat ${name}.log`,
      );
    const proxy = "NOMAD_TOKEN=$everywhere node nomad/routing/tcp-proxy.mjs 127.0.0.1:9000 acme-web cost-optimized";
    expect(await untilPrinted("proxy", proxy, "upstreams")).toMatch(/^(?![^]*Reading)[^]*upstreams: \S+:8080\n/);
    const script = "env -u NOMAD_TOKEN nomad/routing/haproxy-backend.sh acme-web web.cfg cat web.cfg";
    const output = await untilPrinted("script", script, "Reading");
    expect([output.includes(":8080 check"), output.includes("Reading"), /error/i.test(output)]).toEqual([
      true,
      true,
      false,
    ]);
  }

  async expectNoArguments(): Promise<void> {
    const stored = await this.lab.run("consul kv get -recurse ibrl/v1/ | tr -d '\\0'");
    const listed = await this.lab.get(0, "/list");
    expect([listed.includes("exec:///usr/bin/sleep"), `${stored}${listed}`.includes(ARGUMENT)]).toEqual([true, false]);
  }
}
