import { writeFileSync } from "node:fs";
import { join } from "node:path";
import type { SubmittedJob } from "../../../../src/agents/nomad/admin/jobs.js";
import { applyRequest, defaultChoices } from "../../../../src/cli/install/plan/choices.js";
import type { Survey } from "../../../../src/cli/install/survey.js";
import {
  client,
  DOWNLOAD,
  type Flags,
  onNomad,
  planned,
  STATIC_VOLUME,
  surveyOf,
} from "../../../harness/install-plans.js";
import { tempDir } from "../../../harness/temp-dir.js";

describe("planInstall: rights", () => {
  test.each([
    { version: "1.10.5", mayCreateVolumes: false, task: "none" },
    { version: "1.11.3", mayCreateVolumes: false, task: "restores" },
    { version: "2.0.1", mayCreateVolumes: false, task: "restores" },
    { version: "1.11.3", mayCreateVolumes: true, task: "creates" },
    { version: "2.0.2+ent", mayCreateVolumes: false, task: "creates" },
  ])(
    "on Nomad $version with ACLs and a URL, --create-volumes=$mayCreateVolumes gives a task that $task",
    ({ version, mayCreateVolumes, task }) => {
      const plan = planned(onNomad(version), { downloads: [DOWNLOAD], mayCreateVolumes });
      expect(plan).toMatchObject({ volumeTask: task, newClientsJoin: task === "creates" });
      expect(plan.nomadRules).toEqual(
        (task === "creates" ? expect : expect.not).stringContaining("host-volume-create"),
      );
      expect(plan.nomadRules).not.toMatch(/alloc-exec|host-volume-(delete|write)/);
    },
  );

  test("one old client keeps the right to create volumes away, and gives the sidecars a token", () => {
    const clients = [client("a", { version: "2.0.5" }), client("b", { version: "1.11.0" })];
    const plan = planned({ serverVersions: ["2.0.5"], clients }, { downloads: [DOWNLOAD] });
    expect(plan.nomadRules).not.toContain("host-volume-create");
    expect(plan.tasks.sidecar.tokenItems).toEqual(["consul_token", "nomad_token"]);
  });

  test("--no-placement leaves no right to write in Nomad", () => {
    const plan = planned({}, { hasPlacement: false });
    expect(plan.nomadRules).not.toMatch(/write|submit-job|alloc-lifecycle/);
    expect([plan.controllers, plan.rights.consul.map(({ role }) => role)]).toEqual([0, ["sidecar"]]);
  });

  test("jobs can be moved only in the install's namespace and in the named ones", () => {
    const { nomadRules, refusals } = planned({}, { followNamespaces: ["shop", "shpo"] });
    expect(nomadRules.match(/"\S+(?=" \{.*submit-job)/g)).toEqual(['"shop', '"shpo', '"default']);
    expect(refusals).toBe("The Nomad namespace shpo does not exist.");
  });
});

describe("planInstall: clients", () => {
  test("leaves out each client that cannot run the job, with the reason", () => {
    const clients = [
      client("ok"),
      client("down", { isReady: false }),
      client("drained", { isEligible: false }),
      client("windows", { hasExecDriver: false }),
      client("alone", { consulDatacenter: undefined }),
      client("far", { consulDatacenter: "opo" }),
      client("arm", { architecture: "arm64" }),
      client("old", { hasVolumePlugin: false }),
      client("packaged"),
    ];
    const plan = planned({ clients, otherSidecars: ["packaged"] }, { downloads: [DOWNLOAD] });
    expect(plan.clients.leftOut.map(({ client: { name }, reason }) => `${name} ${reason}`)).toEqual([
      "down is down",
      "drained is not eligible",
      "windows lacks the driver exec",
      "alone has no Consul agent",
      "far is in the Consul datacenter opo",
      "arm needs a tarball for arm64",
      "old lacks the host volume hypercore-ibrl-state",
      "packaged has a sidecar of its own",
    ]);
    expect([plan.controllers, plan.choices.excluded]).toEqual([1, ["id-of-packaged"]]);
  });

  test("clients with a static volume join unattended, and without any volume the plan warns", () => {
    const withVolume = planned(onNomad("1.8.4", { hasVolumePlugin: false, volumes: STATIC_VOLUME }), {
      downloads: [DOWNLOAD],
    });
    expect([withVolume.choices.state, withVolume.volumeTask, withVolume.newClientsJoin]).toEqual([
      "volume",
      "none",
      true,
    ]);
    const without = planned(onNomad("1.8.4", { hasVolumePlugin: false }), { downloads: [DOWNLOAD] });
    expect(without.text).toContain("A key can be lost when its client is drained");
  });

  test.each<{ title: string; facts: Partial<Survey>; flags: Flags; text: string }>([
    {
      title: "a reserved port",
      facts: onNomad("1.11.3", { reservedPorts: [{ first: 8_800, last: 8_900 }] }),
      flags: {},
      text: "--probe-port",
    },
    { title: "all pools on Nomad 2.0.1", facts: onNomad("2.0.1"), flags: {}, text: "--node-pool" },
    { title: "a pool without clients", facts: {}, flags: { pool: "edge" }, text: "a is in the node pool default" },
    { title: "automatic volumes without a URL", facts: {}, flags: { mayCreateVolumes: true }, text: "needs --url" },
  ])("refuses $title", ({ facts, flags, text }) => {
    expect(planned(facts, flags).refusals).toContain(text);
  });
});

describe("planInstall: settings", () => {
  test("a controller gets the policies but no price, and a sidecar the reverse", () => {
    const { tasks } = planned({}, { set: { "beacon-price": "0.04", IBRL_LOG_LEVEL: "warn" } });
    const common = {
      CONSUL_HTTP_ADDR: "http://127.0.0.1:8500",
      CONSUL_HTTP_TOKEN_FILE: "/secrets/ibrl_consul_token",
      IBRL_LOG_LEVEL: "warn",
      IBRL_PRIVATE_READS: "true",
    };
    expect(tasks.sidecar.settings).toEqual({
      ...common,
      IBRL_ALLOW_NAME_REUSE: "true",
      IBRL_BEACON_PRICE: "0.04",
      IBRL_BEACON_EVENTS: "off",
    });
    expect(tasks.controller.settings).toEqual({ ...common, IBRL_NOMAD_POLICIES: "cost-optimized,*" });
  });

  test.each([
    [{ consulHasAcls: true, nomadHasAcls: false }, {}, "true"],
    [{ consulHasAcls: false, nomadHasAcls: true }, {}, "true"],
    [{ consulHasAcls: false, nomadHasAcls: false }, {}, undefined],
    [{ consulHasAcls: true, nomadHasAcls: true }, { "private-reads": "false" }, "false"],
  ])("with %j and --set %j, both jobs have private-reads=%s", (facts, set, value) => {
    const { sidecar, controller } = planned(facts, { set }).tasks;
    expect([sidecar, controller].map(({ settings }) => settings["IBRL_PRIVATE_READS"])).toEqual([value, value]);
  });

  test("an empty value restores the default of a new install, and not that of a sidecar", () => {
    const survey = surveyOf();
    const choices = defaultChoices(survey);
    const chosen = {
      CONSUL_HTTP_ADDR: "http://10.0.0.1:18500",
      IBRL_ALLOW_NAME_REUSE: "false",
      IBRL_BEACON_EVENTS: "on",
      IBRL_NOMAD_POLICIES: "balanced",
      IBRL_BEACON_PRICE: "0.04",
    };
    const settings = new Map(Object.keys(chosen).map((name) => [name, ""]));
    const ports = { grpc: undefined, http: undefined, probe: undefined };
    const before = { choices: { ...choices, settings: chosen }, files: new Map() };
    expect(applyRequest(before, { settings, ports, release: "1.4.0", choices: {} }, survey).choices.settings).toEqual(
      choices.settings,
    );
  });

  test("a webhook reaches the sidecars' variable, and neither a job nor the plan", () => {
    const file = join(tempDir("ibrl-install-"), "url");
    writeFileSync(file, "\ufeff# Slack\r\nhttps://hooks.example.com/T0/very-secret\r\n");
    const { tasks, jobs, text } = planned({}, { set: { "notify-url-file": file } });
    expect([...tasks.sidecar.files]).toEqual([["notify_url", "https://hooks.example.com/T0/very-secret"]]);
    expect(JSON.stringify(jobs) + text).not.toContain("very-secret");
  });

  test("Nomad's interpolation survives the var file, and the health check follows the address", () => {
    const set = { "http-bind-addr": "${attr.unique.network.ip-address}:8001", "insecure-bind": "true" };
    const { jobs, listeners } = planned({}, { set, ports: { grpc: undefined, http: 9_001, probe: undefined } });
    expect(jobs.sidecar.variables).toContain('"IBRL_HTTP_BIND_ADDR": "$${attr.unique.network.ip-address}:9001"');
    expect(listeners.check).toEqual({ address: "${attr.unique.network.ip-address}", port: "http" });
  });

  test.each([
    { name: "beacon-prize", value: "1", text: "Did you mean beacon-price?" },
    { name: "beacon-price", value: "cheap", text: "--beacon-price" },
    { name: "beacon-price-to", value: "moon=1", text: "DESTINATION=PRICE" },
    { name: "nomad-policies", value: "policies/near.json", text: "is not a policy name" },
    { name: "traffic-meter", value: "on", text: "--traffic-meter" },
    { name: "http-bind-addr", value: "0.0.0.0:8001", text: "no TLS" },
    { name: "http-bind-addr", value: "127.0.0.1:8000", text: "must all be different" },
    { name: "consul-token", value: "secret", text: "anyone who can read the job" },
    { name: "HTTPS_PROXY", value: "http://me:secret@proxy:3128", text: "anyone who can read the job" },
    { name: "https_proxy", value: "me:secret@proxy:3128", text: "anyone who can read the job" },
    { name: "consul-http-addr", value: "unix:///run/consul.sock", text: "cannot be a socket" },
    { name: "job-templates", value: "/etc/templates", text: "a path on the host" },
    { name: "consul-client-cert", value: "/nowhere.pem", text: "/nowhere.pem" },
  ])("refuses $name=$value", ({ name, value, text }) => {
    expect(() => planned({}, { set: { [name]: value } })).toThrow(text);
  });

  test("the plan suggests datacenters as zones if zones have prices and no client has one", () => {
    const set = { "beacon-price-to": "other-zone=0.01" };
    expect(planned({}, { set }).text).toContain("--zone-from-datacenter");
    expect(planned().text).not.toContain("--zone-from-datacenter");
    expect(planned(onNomad("1.11.3", { zone: "z" }), { set }).text).not.toContain("--zone-from-datacenter");
  });

  test("the plan suggests several datacenters as zones, unless the clients have zones", () => {
    const clients = [client("a"), client("b", { datacenter: "lis-b" })];
    expect(planned({ clients }).text).toContain(
      "If the Nomad datacenters lis-a and lis-b are separate locations, add --zone-from-datacenter. Otherwise, IBRL cannot report an outage as the loss of a zone.",
    );
    for (const { text } of [
      planned({ clients: [...clients, client("c", { zone: "z" })] }),
      planned({ clients }, { set: { "fallback-zone": "${node.datacenter}" } }),
      planned({ clients }, { datacenters: ["lis-b"] }),
    ])
      expect(text).not.toContain("--zone-from-datacenter");
  });
});

describe("refusalsOf: other placers", () => {
  const beside = (...policies: string[]): Partial<Survey> => ({
    otherPlacers: ["db-1"],
    leaderLock: Buffer.from(JSON.stringify({ node: "db-1", ranks: policies.map((policy) => ({ policy })) })),
  });

  test.each([
    { ours: "cost-optimized,*", theirs: ["cost-optimized"], isRefused: true },
    { ours: "cost-optimized,*", theirs: [], isRefused: true },
    { ours: "cost-optimized,*", theirs: ["cost-optimized", "near-pg", "*"], isRefused: false },
    { ours: "low-latency,*", theirs: ["cost-optimized", "near-pg", "*"], isRefused: true },
    { ours: "near-*,low-latency", theirs: ["low-latency", "near-pg", "near-*"], isRefused: false },
    { ours: "near-*", theirs: ["low-latency", "near-*"], isRefused: true },
  ])("--nomad-policies $ours beside a lock with $theirs: refused is $isRefused", ({ ours, theirs, isRefused }) => {
    expect(planned(beside(...theirs), { set: { "nomad-policies": ours } }).refusals).toMatch(isRefused ? /db-1/ : /^$/);
  });
});

describe("refusalsOf: a sidecar job that the install has not submitted", () => {
  const beside = (meta: Record<string, string>) => ({
    sidecarJob: { meta: new Map(Object.entries(meta)) } as unknown as SubmittedJob,
    otherInstall: [{ node: "far-1", namespace: "ops" }],
  });

  test("for a job file, names the install of 0.13 and the systemd service, and nothing else", () => {
    expect(planned(beside({})).refusals).toMatch(
      /^[^\n]*`hypercore install` of release 0.13[^\n]*systemd service[^\n]*$/,
    );
  });

  test("for an install whose record is lost, says how to install again", () => {
    expect(planned(beside({ install_id: "89abcdef" })).refusals).toContain("nomad job stop -purge hypercore-ibrl");
  });
});
