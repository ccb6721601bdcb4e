/**
 * Follows docs/how-to/connect-clusters.md on three Consul datacenters of two nodes each, with ACLs and real delays. All
 * datacenters use the same node names. Each test builds on the one before.
 */
import { randomUUID } from "node:crypto";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { projectRoot } from "../../src/runtime/project-root.js";
import type { RunFolder } from "../../src/dev/run-folder.js";
import { eventually, policyOf, testRunFolder } from "../harness/cluster.js";
import { printedCommands } from "../harness/how-to-pages.js";
import { type Host, Lab, whyNoLab } from "../harness/lab.js";
import { testUnless } from "../harness/needs.js";

const test = testUnless(whyNoLab);
const WITHIN = { timeoutMs: 240_000, everyMs: 5_000 };
const TEST_MS = 600_000;
const ALL = ["--consul", "--datacenter", "all"];
const MANAGEMENT_TOKEN = randomUUID();

interface Listing {
  origin: string;
  datacenters: { name: string; status: string; distance: { ms: number } | null }[];
  verdict: { level: string };
  nodes: { node: string; trust: string; status: string }[];
}

let folder: RunFolder;
let lab: Lab;
let servers: [Host, Host, Host];
/** The commands run beside this Consul client of dc1. */
let client: Host;
let readerToken: string;

const serverOf = ({ number }: Host) => servers[(number - 1) % 3]!;
const hostsOf = (server: Host) => lab.hosts.filter((host) => serverOf(host) === server);
const metrics = () => client.json<Listing>("cluster", "metrics", ...ALL);
const check = () => client.run("cluster", "metrics", ...ALL, "--fail-on", "bad", "--format", "table");
const statusesOf = ({ datacenters }: Listing) => Object.fromEntries(datacenters.map((one) => [one.name, one.status]));

async function put(host: Host, path: string, body: object = {}): Promise<string> {
  const init = { method: "PUT", headers: { "X-Consul-Token": MANAGEMENT_TOKEN }, body: JSON.stringify(body) };
  const response = await host.agent.request(path, init);
  if (!response.ok) throw new Error(`${path}: ${await response.text()}`);
  return response.text();
}

async function tokenWith(Rules: string, Datacenters: string[] = []): Promise<string> {
  const [Name, SecretID] = [`policy-${randomUUID()}`, randomUUID()];
  await put(servers[0], "/v1/acl/policy", { Name, Rules, Datacenters });
  await put(servers[0], "/v1/acl/token", { SecretID, Policies: [{ Name }] });
  return SecretID;
}

async function startAgent(host: Host): Promise<void> {
  const server = serverOf(host);
  const tokens = { master: MANAGEMENT_TOKEN, agent: MANAGEMENT_TOKEN, replication: MANAGEMENT_TOKEN };
  Object.assign(host.consul, {
    node_name: host === server ? "server" : "client",
    datacenter: `dc${server.number}`,
    primary_datacenter: "dc1",
    retry_join: [server.address],
    acl: { enabled: true, default_policy: "deny", enable_token_replication: true, tokens },
    ...(host === server && {
      bootstrap_expect: 1,
      ports: { serf_wan: 8302 },
      retry_join_wan: [servers[0].address],
      retry_interval_wan: "1s",
      // The coordinates settle five times as fast as by default.
      gossip_wan: { probe_interval: "1s", probe_timeout: "800ms" },
    }),
  });
  await host.agent.start();
  await host.agent.waitReady();
}

async function startSidecar(host: Host): Promise<void> {
  const rules = policyOf("sidecar", String(host.consul["node_name"]), String(host.consul["datacenter"]));
  host.launcher = [`CONSUL_HTTP_TOKEN=${await tokenWith(rules)}`];
  host.flags = [`--beacon-price=${[0.09, 0.05, 0.01][serverOf(host).number - 1]}`];
  await host.sidecar.start();
}

beforeAll(async () => {
  folder = testRunFolder();
  lab = await Lab.start(0, { spare: 6, servers: 3 });
  servers = lab.hosts.slice(0, 3) as typeof servers;
  client = lab.hosts[3]!;
  await servers[1].delay(40, servers[0]);
  await servers[2].delay(90, servers[0], servers[1]);
  await Promise.all(lab.hosts.map(startAgent));
  readerToken = await eventually(() => tokenWith(policyOf("reader")), WITHIN);
  await Promise.all(lab.hosts.map(startSidecar));
}, TEST_MS);
beforeEach(() => {
  client.env["CONSUL_HTTP_TOKEN"] = readerToken;
});
afterAll(async () => {
  await lab?.end();
  await folder?.remove();
}, 60_000);

test(
  "cluster metrics and list: verify each datacenter by its own pins, and give its distance",
  async () => {
    const names = ["client", "server"].flatMap((node) => [1, 2, 3].map((dc) => `${node}.dc${dc}`));
    await eventually(async () => {
      const { origin, nodes, datacenters, verdict } = await metrics();
      expect(nodes.map(({ node, trust }) => [node, trust])).toEqual(names.map((name) => [name, "pinned"]));
      expect([origin, verdict.level]).toEqual(["dc1", "good"]);
      for (const [i, ms] of [0, 40, 90].entries()) expect(Math.abs(datacenters[i]!.distance!.ms - ms)).toBeLessThan(9);
    }, WITHIN);
    const { code, stdout } = await check();
    expect(stdout).toMatch(/dc2 \(~\d+ ms\): The only link is good.*Not tested: loss between datacenters/s);
    expect(code).toBe(0);
    const some = await client.json<Listing>("cluster", "list", "--consul", "--datacenter", "dc3,dc2");
    expect(some.nodes.map(({ node }) => node)).toEqual(names.filter((name) => !name.endsWith("dc1")));
  },
  TEST_MS,
);

test(
  "policy rank: adds the distance from the agent's datacenter, but not for a single datacenter",
  async () => {
    const eligible = async (host: Host, ...args: string[]) => {
      const { nodes } = await host.json<Listing>("policy", "rank", ...args);
      return nodes.flatMap(({ node, status }) => (status === "eligible" ? node : [])).sort();
    };
    const near = join(folder.path, "near.json");
    writeFileSync(near, JSON.stringify({ version: 2, name: "near", mode: "enforce", rules: { max_latency_ms: 25 } }));
    servers[2].env["CONSUL_HTTP_TOKEN"] = readerToken;
    expect(await eligible(client, near, ...ALL)).toEqual(["client.dc1", "server.dc1"]);
    expect(await eligible(servers[2], near, ...ALL)).toEqual(["client.dc3", "server.dc3"]);
    expect(await eligible(client, near, "--consul", "--datacenter", "dc2")).toEqual(["client", "server"]);
    const { stdout } = await client.run("policy", "rank", "cost-optimized", ...ALL);
    expect(stdout).toMatch(/round trip from dc1.*1 +\w+\.dc3 +eligible/s);
  },
  TEST_MS,
);

test(
  "--datacenter: names the known datacenters after a wrong name, and one that denies the token",
  async () => {
    const { error } = await client.json<{ error: Error }>("cluster", "list", "--consul", "--datacenter", "dc9");
    expect(error.message).toBe('Consul knows no datacenter "dc9". Known: dc1, dc2, dc3.');
    expect(await client.run("cluster", "list", "--consul", "--datacenter=dc1,dc9", "--fail-on=bad")).toMatchObject({
      code: 3,
      stdout: expect.stringMatching(/dc9 is unreachable.*Known: dc1, dc2, dc3.*dc1 \(origin\)/s),
    });
    expect((await client.run("cluster", "links", ...ALL)).code).toBe(2);
    client.env["CONSUL_HTTP_TOKEN"] = await tokenWith(policyOf("reader"), ["dc1", "dc3"]);
    await eventually(
      async () => expect(statusesOf(await metrics())).toEqual({ dc1: "read", dc2: "denied", dc3: "read" }),
      WITHIN,
    );
  },
  TEST_MS,
);

/** Runs lines of the manual in the test's directory, with the management token. */
async function shell(host: Host, lines: string[]): Promise<void> {
  const script = [
    `cd ${folder.path}; export CONSUL_HTTP_TOKEN=${MANAGEMENT_TOKEN}`,
    `hypercore() { ${process.execPath} ${host.project}/bin/run.js "$@"; }`,
    ...lines.map((line) => line.replaceAll("10.0.0.1", servers[0].address)),
  ];
  expect(await host.exec("sh", "-ec", script.join("\n"))).toMatchObject({ code: 0 });
}

test(
  "a federation: works as printed, and --federated admits its nodes to any policy",
  async () => {
    const [one, two] = servers;
    for (const host of [one, two])
      await shell(
        host,
        printedCommands("connect-clusters.md", "--new-key").map((line) => line.replaceAll("dc1", `dc${host.number}`)),
      );
    const leaf = printedCommands("secure-consul.md", "/CN=node-1");
    await shell(one, [
      ...printedCommands("monitor.md", "/CN=ibrl-ca").slice(0, 3),
      ...["server", "member"].flatMap((name) => leaf.map((line) => line.replaceAll("node-1", name))),
    ]);
    const [serve = ""] = printedCommands("connect-clusters.md", "hypercore beacon serve");
    await shell(one, ["exec > serve.log 2>&1", `${serve} --state-dir federation &`]);
    const key = await eventually(
      async () => /networkKey\W+(\w{64})/.exec(readFileSync(join(folder.path, "serve.log"), "utf8"))![1]!,
      WITHIN,
    );
    const [member = ""] = printedCommands("connect-clusters.md", "hypercore sidecar");
    const flags = member
      .replace("10.0.0.1", one.address)
      .replace("KEY", key)
      .replace(/\S+\.pem/g, `${folder.path}/$&`);
    for (const host of [one, two]) {
      host.flags.push(...flags.split(/[\s\\]+/).slice(2));
      await host.sidecar.restart();
    }
    const rank = async (...args: string[]) => (await two.run("policy", "rank", ...args)).stdout;
    for (const policy of ["cost-optimized", join(projectRoot(), "nomad/policies/wasm/low-latency.wasm")]) {
      await eventually(
        async () =>
          expect(await rank(policy, "--federated")).toMatch(/server\.dc1 +eligible.*measured within its own cluster/s),
        WITHIN,
      );
      expect(await rank(policy)).toMatch(/server\.dc1 +excluded.*policy rank --federated/s);
    }
  },
  TEST_MS,
);

test(
  "a cut: is named at once, fails --fail-on, and hides no other datacenter",
  async () => {
    await servers[1].lose(1, ...hostsOf(servers[0]), ...hostsOf(servers[2]));
    const { code, stdout } = await check();
    expect(stdout).toMatch(/^dc2 .*unreachable.*client\.dc1.*client\.dc3/s);
    expect(code).toBe(3);
    await eventually(async () => {
      const listing = await metrics();
      expect(statusesOf(listing)).toEqual({ dc1: "read", dc2: "unreachable", dc3: "read" });
      expect(listing.verdict.level).toBe("bad");
    }, WITHIN);
    expect((await client.run("policy", "rank", "balanced", ...ALL)).stdout).toMatch(/^dc2 .*unreachable.*client\.dc3/s);
    await eventually(async () => {
      expect((await servers[1].run("cluster", "metrics")).stdout).toContain("no connection to the federation server");
    }, WITHIN);
  },
  TEST_MS,
);

test(
  "a repair: brings the datacenter and the federation back",
  async () => {
    await servers[1].lose(0);
    await eventually(
      async () => expect(await check()).toMatchObject({ code: 0, stdout: expect.stringContaining("client.dc2") }),
      WITHIN,
    );
    await eventually(
      async () => expect(await servers[1].json("cluster", "list")).not.toHaveProperty("warnings"),
      WITHIN,
    );
  },
  TEST_MS,
);

test(
  "a datacenter that leaves: is not reported as lost",
  async () => {
    await put(servers[2], "/v1/agent/leave");
    await eventually(async () => expect(statusesOf(await metrics())).toEqual({ dc1: "read", dc2: "read" }), WITHIN);
    expect((await check()).code).toBe(0);
  },
  TEST_MS,
);
