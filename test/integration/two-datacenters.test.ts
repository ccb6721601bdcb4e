/**
 * Tests three Consul datacenters that are joined over the WAN, in network namespaces. nomad/routing/nearest.query.json
 * fails over to another datacenter if its own has no passing instance. IBRL stays within one datacenter, although all
 * three have a node of the same name.
 */
import { randomBytes } from "node:crypto";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { type LocalCluster, type LocalNode, startLocalCluster } from "../../src/dev/local-cluster.js";
import { projectRoot } from "../../src/runtime/project-root.js";
import { eventually, quiet, stopTestCluster, TEST_FOLDER_PREFIX } from "../harness/cluster.js";
import { missing, testUnless } from "../harness/needs.js";
import { whyNoNamespaces } from "../harness/netns.js";
import { listed, sidecarOf } from "../harness/observe.js";
import { Lab } from "../harness/lab.js";

const DATACENTERS = ["dc1", "dc2", "dc3"] as const;
type Datacenter = (typeof DATACENTERS)[number];
const SERF_WAN = 8302;
const PORT = 8080;
const WITHIN = { timeoutMs: 60_000, everyMs: 250 };
const clusters: LocalCluster[] = [];
let lab: Lab;

const at = (datacenter: Datacenter): number => DATACENTERS.indexOf(datacenter);
const node = (datacenter: Datacenter): LocalNode => clusters[at(datacenter)]?.nodes[0] as LocalNode;
const address = (datacenter: Datacenter): string => lab.space(at(datacenter)).address;

async function put(datacenter: Datacenter, path: string, body?: object): Promise<void> {
  expect(
    await node(datacenter).consul.request(path, { method: "PUT", ...(body && { body: JSON.stringify(body) }) }),
  ).toMatchObject({ ok: true });
}

/** Registers the service `web` with a check that passes until `setCheck` changes it. */
const registerWeb = (datacenter: Datacenter): Promise<void> =>
  put(datacenter, "/v1/agent/service/register", {
    ID: "web",
    Name: "web",
    Address: address(datacenter),
    Port: PORT,
    Check: { CheckID: "web", TTL: "1h", Status: "passing" },
  });
const setCheck = (datacenter: Datacenter, result: "pass" | "fail"): Promise<void> =>
  put(datacenter, `/v1/agent/check/${result}/web`);

interface QueryResponse {
  Datacenter: string;
  Failovers: number;
  Nodes: { Service: { Address: string } }[];
}
/** Executes the query over HTTP. Returns the responding datacenter, the number of failovers, and the addresses. */
async function byHttp(from: Datacenter): Promise<[string, number, ...string[]]> {
  const {
    Datacenter: datacenter,
    Failovers,
    Nodes,
  } = await node(from).consul.getJson<QueryResponse>("/v1/query/nearest-web/execute");
  return [datacenter, Failovers, ...Nodes.map(({ Service }) => Service.Address)];
}

/** Resolves the query by DNS at the datacenter's own agent. */
async function byDns(from: Datacenter, type: "A" | "SRV"): Promise<string[]> {
  const server = [`@${address(from)}`, "-p", String(node(from).consul.dnsPort)];
  const stdout = await lab.space(at(from)).exec("dig", ...server, "+short", "nearest-web.query.consul", type);
  return stdout
    .trim()
    .split("\n")
    .filter((line) => line !== "");
}

/** Waits until HTTP, A and SRV lookups all return the instance in `to`, or no instance if `to` is null. */
async function expectResolvesTo(from: Datacenter, to: Datacenter | null, failovers: number): Promise<void> {
  await eventually(async () => {
    if (to !== null) expect(await byHttp(from)).toEqual([to, failovers, address(to)]);
    else expect((await byHttp(from)).slice(1)).toEqual([failovers]);
    expect(await byDns(from, "A")).toEqual(to === null ? [] : [address(to)]);
    const services = await byDns(from, "SRV");
    if (to === null) expect(services).toEqual([]);
    else
      expect(services).toEqual([
        expect.stringMatching(new RegExp(`^1 1 ${String(PORT)} .*\\.addr\\.${to}\\.consul\\.$`)) as string,
      ]);
  }, WITHIN);
}

/**
 * Returns the other datacenters in dc1's failover order. Consul's coordinates decide it, so either can be first on one
 * machine.
 */
async function failoverOrder(): Promise<[Datacenter, Datacenter]> {
  return eventually(async () => {
    const [datacenter, failovers] = await byHttp("dc1");
    expect([["dc2", "dc3"].includes(datacenter), failovers]).toEqual([true, 1]);
    return datacenter === "dc2" ? ["dc2", "dc3"] : ["dc3", "dc2"];
  }, WITHIN);
}

const test = testUnless(missing("dig") ?? (await whyNoNamespaces()));

beforeAll(async () => {
  lab = await Lab.start(0, { spare: DATACENTERS.length });
  const encrypt = randomBytes(32).toString("base64");
  const wan = lab.addresses.map((one) => `${one}:${String(SERF_WAN)}`);
  clusters.push(
    ...(await Promise.all(
      DATACENTERS.map((datacenter, index) =>
        startLocalCluster({
          nodes: 1,
          datacenter,
          folderPrefix: TEST_FOLDER_PREFIX,
          env: process.env,
          progress: quiet,
          placement: () => lab.space(index).placement,
          consulConfig: () => ({
            encrypt,
            ports: { serf_wan: SERF_WAN },
            retry_join_wan: wan,
            retry_interval_wan: "1s",
          }),
          sidecarArgs: () => ["--measure-interval=1s", "--insecure-bind"],
        }),
      ),
    )),
  );
  await eventually(async () => {
    for (const datacenter of DATACENTERS)
      expect((await node(datacenter).consul.getJson<string[]>("/v1/catalog/datacenters")).sort()).toEqual([
        ...DATACENTERS,
      ]);
  }, WITHIN);
  const body = readFileSync(join(projectRoot(), "nomad/routing/nearest.query.json"), "utf8");
  // A prepared query exists only in the datacenter where it was created.
  for (const datacenter of ["dc1", "dc2"] as const)
    expect(await node(datacenter).consul.request("/v1/query", { method: "POST", body })).toMatchObject({ ok: true });
  for (const datacenter of DATACENTERS) await registerWeb(datacenter);
}, 180_000);
afterAll(async () => {
  for (const cluster of clusters) await stopTestCluster(cluster);
  await lab?.end();
}, 60_000);

test("shipped prepared query: prefers its own datacenter, fails over to the others in order, and returns", async () => {
  await expectResolvesTo("dc1", "dc1", 0);
  await setCheck("dc1", "fail");
  const [nearest, next] = await failoverOrder();
  await expectResolvesTo("dc1", nearest, 1);
  await setCheck(nearest, "fail");
  await expectResolvesTo("dc1", next, 2);
  await setCheck(next, "fail");
  await expectResolvesTo("dc1", null, 2);
  for (const datacenter of DATACENTERS) await setCheck(datacenter, "pass");
  await expectResolvesTo("dc1", "dc1", 0);
}, 120_000);

test("WAN-joined datacenters: each sidecar lists only its own node, although all nodes have the same name", async () => {
  await eventually(async () => {
    for (const datacenter of DATACENTERS) {
      const states = await listed(sidecarOf(node(datacenter)));
      expect(states.map(({ node: { name, datacenter: of, ip }, trust }) => [name, of, ip, trust])).toEqual([
        ["node-1", datacenter, address(datacenter), "pinned"],
      ]);
    }
  }, WITHIN);
}, 90_000);

test("shipped prepared query: skips a datacenter whose server is dead", async () => {
  await setCheck("dc1", "fail");
  const [nearest, next] = await failoverOrder();
  node(nearest).consul.kill();
  await eventually(
    async () => expect([(await byHttp("dc1"))[0], await byDns("dc1", "A")]).toEqual([next, [address(next)]]),
    WITHIN,
  );
}, 90_000);
