/** Tests what the plan and the messages of an install tell the operator to do. */
import { resolveDownloads } from "../../../../src/cli/install/program.js";
import type { Survey } from "../../../../src/cli/install/survey.js";
import { consulAdvice } from "../../../../src/cli/install/plan/agent-advice.js";
import {
  client,
  DOWNLOAD,
  type Flags,
  installed,
  onNomad,
  planned,
  STATIC_VOLUME,
  surveyOf,
} from "../../../harness/install-plans.js";
import { keyOf } from "../../../harness/links.js";

describe("planText: new clients", () => {
  const url = { downloads: [DOWNLOAD] };
  const withVolumes = onNomad("1.11.3", { volumes: STATIC_VOLUME });
  const mixed = { clients: [client("a", { volumes: STATIC_VOLUME }), client("b")] };

  test.each<[string, Partial<Survey>, Flags, RegExp]>([
    ["ACLs", {}, {}, /unless you add --url and put the empty host volume.*--create-volumes.*can be used to gain root/],
    ["ACLs and a URL", {}, url, /unless you put the empty host volume.*--create-volumes.*can be used to gain root/],
    ["a volume on only some clients", mixed, url, /unless you put the empty host volume/],
    [
      "a volume on all clients",
      withVolumes,
      url,
      /automatically if their machine image has the empty host volume \S+ Each/,
    ],
    ["no ACLs", { nomadHasAcls: false }, {}, /unless you add --url\. See \S+ Each/],
    ["Nomad 2.0.1", onNomad("2.0.1"), url, /With --create-volumes, the machine image does not need a host volume\./],
    ["Nomad 2.0.2", onNomad("2.0.2"), url, /automatically\. Each client needs .* the download URL and UDP port 8862/],
    [
      "an allow-list",
      {},
      { set: { "trust-mode": "allow-list", "operator-key": keyOf(1) } },
      /each new client's key with `hypercore trust allow NODE`/,
    ],
  ])("says what they need with %s", (_, facts, flags, text) => {
    expect(planned(facts, flags).text).toMatch(text);
  });

  test("a new install allows the reuse of names, and says how to turn that off", () => {
    const { jobs, text } = planned();
    expect(jobs.sidecar.variables).toContain('"IBRL_ALLOW_NAME_REUSE": "true"');
    expect(text).toMatch(/can reuse the node name of a removed machine.*--set allow-name-reuse=false/);
  });

  test("an update leaves the reuse of names off, and a plan that turns it off says how to turn it on", () => {
    const cluster = installed();
    const record = { ...cluster.record!, choices: { ...planned().choices, settings: {} } };
    const { jobs } = planned({ ...cluster, record });
    expect(jobs.sidecar.variables).not.toContain("NAME_REUSE");
    expect(planned(cluster, { set: { "allow-name-reuse": "false" } }).text).toContain("--set allow-name-reuse=true");
    expect(planned({ ...cluster, record }, { set: { "allow-name-reuse": "true" } }).parsed.allowNameReuse).toBe(true);
  });
});

describe("resolveDownloads: S3", () => {
  const resolve = (url: string, checksums = [DOWNLOAD.sha256]) =>
    resolveDownloads([url], checksums, { release: "1.4.0", stored: [] });

  test.each([
    ["s3://builds/ibrl.tar.gz", "s3::https://builds.s3.REGION.amazonaws.com/ibrl.tar.gz"],
    ["s3://builds.example/ibrl.tar.gz", "s3::https://s3-REGION.amazonaws.com/builds.example/ibrl.tar.gz"],
  ])("refuses %s with the form that Nomad reads", async (url, form) => {
    await expect(resolve(url)).rejects.toThrow(`${form} with --sha256`);
  });

  test("the plan warns of a name that can be a host or a bucket", () => {
    const downloads = [{ ...DOWNLOAD, url: "s3://builds/tools/ibrl.tar.gz" }];
    expect(planned({}, { downloads }).text).toContain("If it is a bucket name, use s3::https://");
  });

  test.each([
    "s3::https://builds.s3.eu-west-1.amazonaws.com/ibrl.tar.gz",
    "s3://builds.s3-eu-west-1.amazonaws.com/ibrl.tar.gz",
    "s3://storage.example.com/builds/ibrl.tar.gz",
    "s3://minio/builds/ibrl.tar.gz",
  ])("accepts %s with a checksum", async (url) => {
    expect(await resolve(url)).toMatchObject([{ url }]);
    await expect(resolve(url, [])).rejects.toThrow("so add --sha256");
  });
});

describe("the advice on the clients' agents", () => {
  const withoutExec = client("docker", { hasExecDriver: false });
  const listeningOn = (httpHosts: string[]) => ({
    consulAgent: { ...surveyOf().consulAgent, httpPort: 18_500, httpHosts },
  });
  const hostAddress = "http://${attr.unique.network.ip-address}:18500";

  test("names the setting that allows exec, unless the client is not wanted", () => {
    const clients = [client("a"), withoutExec];
    expect(planned({ clients: [withoutExec] }).refusals).toMatch(/driver\.allowlist.*Debian package/);
    expect(planned({ clients }).text).toContain("driver.allowlist");
    expect(planned({ clients }, { exclude: ["docker"] }).text).not.toContain("driver.allowlist");
  });

  test("warns of a Consul without loopback, until the operator has followed the advice", () => {
    const facts = listeningOn(["10.4.0.9"]);
    expect(planned(facts).text).toContain(`--client-consul-addr '${hostAddress}'`);
    expect(planned(facts, { set: { "consul-http-addr": hostAddress } }).text).not.toContain("loopback");
  });

  test.each([[["::"]], [["172.17.0.1", "127.0.0.1"]], [[]]])("does not warn of a Consul on %j", (hosts) => {
    expect(planned(listeningOn(hosts)).text).not.toContain("loopback");
  });

  test("names the host's address only if a task's connection to Consul is refused", () => {
    const plan = planned(listeningOn([]));
    const adviceFor = (cause: string) => consulAdvice(plan, `cannot reach Consul at http://127.0.0.1:18500: ${cause}`);
    expect(adviceFor("connect ECONNREFUSED")).toContain(hostAddress);
    expect(adviceFor("socket hang up")).toBe("Correct --client-consul-addr or --client-consul-ca.");
    expect(consulAdvice(plan, "gzip: not found")).toBeUndefined();
  });
});
