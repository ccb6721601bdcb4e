/** Tests the plan of a run on a cluster that has an install or other jobs already. */
import { X509Certificate } from "node:crypto";
import { rootCertificates } from "node:tls";
import type { SubmittedJob } from "../../../../src/agents/nomad/admin/jobs.js";
import { SIDECAR_JOB, VARIABLES_OF_0_8 } from "../../../../src/cli/install/names.js";
import { programRefusals } from "../../../../src/cli/install/plan/refusals.js";
import { resolveDownloads } from "../../../../src/cli/install/program.js";
import { SETTINGS } from "../../../../src/settings.js";
import { client, DOWNLOAD, type Flags, installed, onNomad, planned } from "../../../harness/install-plans.js";

const set = { "consul-http-addr": "https://127.0.0.1:8501" };
const manyClients = (length: number, version = "1.11.3") => ({
  clients: Array.from({ length }, (_, index) => client(`c${index}`, { version })),
});

describe("planInstall: files and tokens", () => {
  const [first = "", second = ""] = rootCertificates;
  const cluster = installed({}, { set, consulCa: first });

  test("unchanged content gives the same jobs, and no change in the plan", () => {
    const again = planned(cluster, { consulCa: first });
    expect(again.jobs).toEqual(planned({}, { set, consulCa: first }).jobs);
    expect(again.text).not.toContain("Changes");
  });

  test("the workstation's other CA gets a new item, and the plan names both certificates", () => {
    const { tasks, text } = planned(cluster, { consulCa: second });
    expect(tasks.sidecar.items).toEqual({ consul_ca: "consul_ca_2", consul_token: "consul_token_1" });
    const [removed, added] = [first, second].map((pem) => new X509Certificate(pem).fingerprint256.slice(0, 11));
    expect(text).toMatch(
      new RegExp(`consul-ca-file is replaced.*CONSUL_CACERT.*Added: .*${added}.*Removed: .*${removed}`),
    );
  });

  test("a revoked token's successor gets a new item", () => {
    const { tasks, text } = planned({ ...cluster, tokens: { ...cluster.tokens, sidecar: new Map() } });
    expect(tasks.sidecar.items).toMatchObject({ consul_token: "consul_token_2" });
    expect(text).toContain("The sidecars get a new Consul token");
  });

  test("an item that a job names is not used again after the variable was deleted", () => {
    expect(planned({ ...cluster, variables: new Map() }).tasks.sidecar.items).toMatchObject({
      consul_ca: "consul_ca_2",
    });
  });

  test.each([
    { oldBytes: 30_000, newBytes: 31_000, refusal: /^$/ },
    { oldBytes: 45_000, newBytes: 45_000, refusal: /^$/ },
    { oldBytes: 45_000, newBytes: 21_000, refusal: /consul-ca-file is 21000 bytes/ },
  ])(
    "a file of $oldBytes bytes, and then one of $newBytes: the refusal is $refusal",
    ({ oldBytes, newBytes, refusal }) => {
      const before = installed({}, { set, consulCa: "x".repeat(oldBytes) });
      expect(planned(before, { consulCa: "x".repeat(newBytes) }).refusals).toMatch(refusal);
    },
  );

  test("after a run of the 0.8 command, its release and its files count", () => {
    const sidecarJob = { meta: new Map([["secrets_version", "12"]]) } as unknown as SubmittedJob;
    const variables = new Map([...cluster.variables, [VARIABLES_OF_0_8.sidecar, new Map([["consul_ca", second]])]]);
    expect(planned({ ...cluster, sidecarJob, variables }, { consulCa: first }).text).toMatch(
      /0.8.0 to 1.4.0.*consul-ca-file is replaced/,
    );
  });
});

describe("planInstall: the sidecars' memory", () => {
  test.each([
    { nodes: 400, recommended: undefined },
    { nodes: 401, recommended: "256" },
    { nodes: 1_000, recommended: "384" },
  ])("for $nodes nodes, an update recommends $recommended and changes nothing", ({ nodes, recommended }) => {
    const { text, jobs } = planned(installed(manyClients(nodes)));
    expect(/--sidecar-memory (\d+)/.exec(text)?.[1]).toBe(recommended);
    expect(jobs.sidecar.variables).toContain("memory = 192\n");
  });

  test.each([
    [192, /^$/],
    [300, /fit on b\./],
    [301, /fit on a and b\./],
  ])("growing to %d MB is refused with %s", (sidecarMemoryMb, refusal) => {
    const portUses = Object.entries({ a: 700, b: 900 }).flatMap(([name, memoryMb]) => [
      { clientId: `id-of-${name}`, jobId: "api", ports: [], memoryMb },
      { clientId: `id-of-${name}`, jobId: SIDECAR_JOB, ports: [], memoryMb: 192 },
    ]);
    expect(planned(installed({ portUses }), { sidecarMemoryMb }).refusals).toMatch(refusal);
  });

  test("the flag is shown as a change, and a later run keeps its value", () => {
    expect(planned(installed(), { sidecarMemoryMb: 300 }).text).toContain("memory changes from 192 to 300 MB");
    const later = planned(installed(manyClients(600), { sidecarMemoryMb: 300 }));
    expect(later.jobs.sidecar.variables).toContain("memory = 300\n");
    expect(later.text).not.toMatch(/recommend|memory changes/);
  });
});

describe("planInstall: the jobs' interface", () => {
  test("names only the clients whose jobs do not use Consul's address", () => {
    const jobAddresses = { a: ["fd00::1", "10.0.0.1"], b: ["172.16.0.2"], c: [] };
    const { text } = planned({
      clients: Object.entries(jobAddresses).map(([name, own]) => client(name, { jobAddresses: own })),
      consulNodes: ["a", "b", "c"].map((node, index) => ({
        node,
        nodeId: node,
        datacenter: "lis",
        address: `10.0.0.${index + 1}`,
      })),
    });
    expect(text).toMatch(/On b, Nomad assigns .* 172.16.0.2 instead of 10.0.0.2. IBRL measures only/);
  });
});

describe("planInstall: an old client without a sidecar", () => {
  test.each([
    { old: {}, warns: true },
    { old: { isEligible: false }, warns: false },
    { old: { isReady: false }, warns: false },
    { old: { pool: "windows" }, warns: false },
  ])("with $old, it turns off Nomad's protection: $warns", ({ old, warns }) => {
    const clients = [...manyClients(100).clients, client("old", { version: "1.10.5", hasExecDriver: false, ...old })];
    const { maxParallel, text } = planned(installed({ clients }, { pool: "default" }));
    expect([maxParallel, text.includes("older than 1.11 on old")]).toEqual([warns ? 1 : 5, warns]);
  });
});

describe("planInstall: releases", () => {
  test.each([
    { older: "0.8.0", newer: "0.9.0" },
    { older: "0.9.3", newer: "0.10.0" },
    { older: "1.0.0-rc.2", newer: "1.0.0" },
    { older: "1.0.0-rc.2", newer: "1.0.0-rc.10" },
  ])("updates $older to $newer, and goes back only with --downgrade", ({ older, newer }) => {
    const update = planned(installed({}, { release: older }), { release: newer });
    expect(update).toMatchObject({ refusals: "", text: expect.stringContaining(`${older} to ${newer}`) });
    const updated = installed({}, { release: newer });
    expect(planned(updated, { release: older }).refusals).toContain("--downgrade");
    expect(planned(updated, { release: older, mayDowngrade: true }).refusals).toBe("");
  });

  test("a stored URL serves only its own release", () => {
    const cluster = installed({}, { downloads: [DOWNLOAD] });
    expect(planned(cluster).refusals).toBe("");
    expect(planned(cluster, { release: "1.5.0" }).refusals).toContain(
      "contains release 1.4.0, but this command is release 1.5.0",
    );
    expect(planned(cluster, { release: "1.5.0", downloads: [] }).refusals).toBe("");
  });

  test.each([
    { file: "latest.tar.gz", sha256: DOWNLOAD.sha256, release: "1.4.0" },
    { file: "hypercore-ibrl-1.3.2+2001-linux-x64.tar.gz", sha256: "b".repeat(64), release: "1.3.2" },
    { file: "latest.tar.gz", sha256: "b".repeat(64), release: "1.5.0" },
  ])("with --sha256, $file counts as release $release", async ({ file, sha256, release }) => {
    const known = { release: "1.5.0", stored: [DOWNLOAD] };
    expect(await resolveDownloads([`https://files.example.com/${file}`], [sha256], known)).toMatchObject([{ release }]);
  });
});

describe("refusalsOf: the rest of the cluster", () => {
  const job = {
    namespace: "shop",
    jobId: "nightly",
    pool: "default",
    datacenters: ["lis-*"],
    ports: [8_001],
  };

  test.each([
    { facts: { registeredJobs: [job] }, refusal: /8001 .* shop\/nightly.*--http-port/ },
    {
      facts: {
        registeredJobs: [
          { ...job, pool: "edge" },
          { ...job, datacenters: ["opo"] },
        ],
      },
      refusal: /^$/,
    },
    { facts: { otherInstall: [{ node: "far-1", namespace: "ops" }] }, refusal: /another install runs on far-1/ },
    {
      facts: { foreignVolumes: [{ name: "hypercore-ibrl-state", namespace: "ops", clientId: "id-of-b" }] },
      refusal: /namespace ops: hypercore-ibrl-state on b/,
    },
  ])("a new install gets $refusal, and an update is not refused", ({ facts, refusal }) => {
    expect(planned(facts).refusals).toMatch(refusal);
    const cluster = installed(facts);
    const own = { ...job, namespace: "default", jobId: SIDECAR_JOB };
    expect(planned({ ...cluster, registeredJobs: [...cluster.registeredJobs, own] }).refusals).toBe("");
  });
});

describe("planText", () => {
  test.each([
    ["on", true],
    ["off", false],
  ])("with probe-scans %s, the job and its plan agree on the dynamic port", (value, hasPort) => {
    const { text, jobs } = planned({}, { set: { "probe-scans": value } });
    expect(text.includes("8862 (probes) and one dynamic port")).toBe(hasPort);
    expect(jobs.sidecar.variables).toContain(`has_dynamic_port = ${hasPort}\n`);
  });

  test.each([
    { clients: 3, version: "1.11.3", atOnce: 1 },
    { clients: 39, version: "1.11.3", atOnce: 1 },
    { clients: 500, version: "1.11.0", atOnce: 25 },
    { clients: 500, version: "1.10.5", atOnce: 1 },
  ])("$clients clients on Nomad $version are updated $atOnce at a time", ({ clients, version, atOnce }) => {
    const { text, jobs } = planned(installed(manyClients(clients, version)));
    expect(text).toContain(`restarts ${clients} sidecars, ${atOnce} at a time`);
    expect(jobs.sidecar.variables).toContain(`max_parallel = ${atOnce}\n`);
  });

  test("warns after a failed deployment, and then updates one client at a time", () => {
    const { text } = planned(installed({ ...manyClients(100), hasFailedDeployment: true }));
    expect(text).toMatch(/, 1 at a time.*will not stop a bad update.*nomad system gc/);
  });

  test.each([
    { serverVersions: ["2.0.6"], warns: true },
    { serverVersions: ["2.0.7", "2.0.6", "2.0.7"], warns: true },
    { serverVersions: ["2.0.7"], warns: false },
    { serverVersions: ["2.0.10+ent", "2.1.1"], warns: false },
  ])("after a failed deployment on servers with $serverVersions, warns: $warns", ({ serverVersions, warns }) => {
    const { text } = planned(installed({ ...manyClients(100), serverVersions, hasFailedDeployment: true }));
    expect(text).toContain(`, ${warns ? 1 : 5} at a time`);
    expect(/will not stop a bad update|nomad system gc/.test(text)).toBe(warns);
  });

  test("estimates only a long run, and says how to go back on an old Nomad", () => {
    expect(planned(manyClients(50)).text).not.toContain("takes about");
    expect(planned(manyClients(500)).text).toMatch(/27(.0+)? GB to 500 clients takes about 48 min.*--url/);
    expect(planned(installed(manyClients(100, "1.10.5"))).text).toMatch(
      /100 sidecars takes about 50 min.*To roll back/,
    );
  });

  test("names only a new namespace as a change", () => {
    const { text } = planned(installed({}, { followNamespaces: ["shop"] }), { followNamespaces: ["shop", "mail"] });
    expect(text).toContain("The controllers may now move jobs in mail.");
  });

  test("names a client that returns, and a download of Node.js", () => {
    const { text } = planned(installed({}, { exclude: ["a"] }), {
      exclude: ["b"],
      details: { nodeJsDownloads: ["arm64"] },
    });
    expect(text).toMatch(/a will get a sidecar again.*b will no longer.*download Node.js [\d.]+ for arm64/);
  });
});

describe("planText: an update", () => {
  const cluster = { ...installed(), ownsControllerJob: true };

  test("to a new release describes only the update", () => {
    expect(planned(cluster, { release: "1.5.0", details: { isNewProgram: true } }).text).toMatch(
      new RegExp(
        "^Cluster .* Release 1.4.0 to 1.5.0 Jobs hypercore-ibrl \\(updated\\). hypercore-ibrl-controller \\(updated\\). " +
          "The update restarts 3 sidecars, 1 at a time. Program This version will be uploaded [^.]*. Settings \\S+( \\S+=\\S+)*$",
      ),
    );
  });

  test("announces a restart only as possible while the programs cannot be compared", () => {
    const { text } = planned(cluster, {
      details: { nodeJsDownloads: ["x64"], differs: { sidecar: false, controller: false } },
    });
    expect(text).toContain("If the program differs, the update restarts 3 sidecars");
  });

  test.each<{ flags: Flags; shown: RegExp; hidden: string }>([
    {
      flags: { ports: { grpc: 8_100, http: undefined, probe: undefined } },
      shown: /Ports 8100.*static port 8100/,
      hidden: "Access",
    },
    {
      flags: { followNamespaces: ["shop"] },
      shown: /Access Controllers: .* default and shop/,
      hidden: "Sidecars: write",
    },
    {
      flags: { downloads: [DOWNLOAD], mayCreateVolumes: true },
      shown: /downloads https.*automatically.*CVE/,
      hidden: "share one",
    },
    {
      flags: { details: { changesAccess: true } },
      shown: /Access Sidecars: .*Controllers: .*share one Consul token/,
      hidden: "Disk",
    },
  ])("with $flags shows what follows from that, and not $hidden", ({ flags, shown, hidden }) => {
    const { text } = planned(cluster, flags);
    expect(text).toMatch(shown);
    expect(text).not.toContain(hidden);
  });

  test("that turns placement on describes the controllers and their risks", () => {
    expect(planned(installed({}, { hasPlacement: false }), { hasPlacement: true }).text).toMatch(
      /controller \(new\): 2 controllers.*can also drain any client.*exposed to root/,
    );
  });

  test("repeats the warnings about the cluster, and counts the new clients", () => {
    const clients = [...cluster.clients, client("d"), client("e", { hasExecDriver: false })];
    expect(planned({ ...cluster, clients, movingNamespaces: ["shop"] }).text).toMatch(
      /a sidecar on 1 client without one.*Left out e: .*will not warn about.*Jobs in shop /,
    );
  });

  test("that corrects a stored setting which this release refuses shows the whole install", () => {
    const { record } = installed();
    const settings = { ...record!.choices!.settings, IBRL_BEACON_PRICE: "cheap" };
    const broken = { ...cluster, record: { ...record!, choices: { ...record!.choices!, settings } } };
    expect(planned(broken, { set: { "beacon-price": "0.1" } }).text).toMatch(
      /from cheap to 0.1.*Each client needs about/,
    );
  });
});

describe("jobFilesOf", () => {
  test.each(["sidecar", "controller"] as const)(
    "the %s job sets every connection variable that the program reads",
    (role) => {
      const source = planned().jobs[role]?.source ?? "";
      const variables = SETTINGS.map(({ env }) => env).filter((name) => /^(CONSUL|NOMAD)_/.test(name));
      const inherited = variables.filter((name) => !new RegExp(`"${name}"|${name} +=`).test(source));
      // Nomad sets this one to the task's workload identity.
      expect(inherited).toEqual(["NOMAD_TOKEN"]);
    },
  );

  const count = (text: string | undefined, line: RegExp) => text?.match(line)?.length ?? 0;
  const ONCE = /^ *once = true$/gm;
  const besideClient = (more: Parameters<typeof client>[1]) => ({ clients: [client("a"), client("b", more)] });

  test.each(["1.10.2", "1.11.3", "2.0.5+ent"])("on Nomad %s, all templates of the sidecar render once", (version) => {
    const { sidecar, controller } = planned(onNomad(version)).jobs;
    expect(count(sidecar.source, ONCE)).toBe(count(sidecar.source, /^ *(template|dynamic "template") \{$/gm));
    expect(count(controller?.source, ONCE)).toBe(0);
  });

  test.each([
    ["an old cluster", onNomad("1.10.1")],
    ["one old server", { serverVersions: ["1.11.3", "1.9.7"] }],
    ["an old client that gets no sidecar", besideClient({ version: "1.6.3", hasExecDriver: false })],
    ["an old client that is down", besideClient({ version: "1.10.1", isReady: false })],
  ])("with %s, no template has `once`, and none restarts the sidecar", (_, cluster) => {
    const { source } = planned(cluster).jobs.sidecar;
    expect(count(source, ONCE)).toBe(0);
    expect(count(source, /^ *change_mode = "noop"$/gm)).toBe(count(source, /^ *(template|dynamic "template") \{$/gm));
  });
});

describe("programRefusals", () => {
  const cluster = installed();
  const groups = [{ tasks: [{ env: new Map([["SHA256_amd64", "running"]]) }] }];
  const sidecarJob = { ...cluster.sidecarJob, groups } as unknown as SubmittedJob;

  test.each([
    ["refuses a fallback that changes the program of the same release", {}, {}, 1],
    ["accepts the same program", { sha256: "running" }, {}, 0],
    ["accepts another build with the pinned Node.js", { isFallback: false }, {}, 0],
    ["accepts a new architecture", { architecture: "arm64" }, {}, 0],
    ["accepts an update", {}, { release: "1.3.0" }, 0],
    ["accepts the rest of an interrupted update", {}, { fallback: { ...cluster.record, release: "1.3.0" } }, 0],
    ["accepts a change from --url to --upload", {}, installed({}, { downloads: [DOWNLOAD] }).record, 0],
  ])("%s", (_, upload, record: object | undefined, count) => {
    const plan = { ...planned(cluster), survey: { ...cluster, sidecarJob, record: { ...cluster.record!, ...record } } };
    expect(
      programRefusals(plan, [{ architecture: "amd64", sha256: "other", isFallback: true, ...upload }]),
    ).toHaveLength(count);
  });
});
