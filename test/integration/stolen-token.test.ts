/**
 * Tests what one node's stolen token allows on a Consul that denies by default, as listed in SECURITY.md. The thief has
 * node-2's token and the certificates, and can reach every agent. The victim is node-3.
 */
import { readFileSync } from "node:fs";
import { pinKey, stateKey } from "../../src/beacon/records/consul-documents.js";
import type { RejectReason } from "../../src/beacon/records/rejection.js";
import type { LocalCluster, LocalNode } from "../../src/dev/local-cluster.js";
import { runCli } from "../harness/built-cli.js";
import { eventually, SHIPPED_RULES, startTestCluster, stopTestCluster } from "../harness/cluster.js";
import { securedBy, securityOf } from "../harness/consul-security.js";
import { type Instance, instances, listed, listedNode, metric, sidecarOf } from "../harness/observe.js";
import { kvText } from "../harness/tampering.js";

const WITHIN = { timeoutMs: 60_000 };
let cluster: LocalCluster;
let reader: LocalNode;
let thief: LocalNode;
let victim: LocalNode;
let token: string;
let victimsBeaconId: unknown;

beforeAll(async () => {
  cluster = await startTestCluster({
    secured: securedBy(SHIPPED_RULES),
    sidecarArgs: () => ["--measure-interval=1s", "--publish-interval-min=3s", "--validity-min=300s"],
  });
  [reader, thief, victim] = cluster.nodes as [LocalNode, LocalNode, LocalNode];
  token = readFileSync(securityOf(cluster)?.tokenFile(thief.name) ?? "", "utf8");
  await eventually(async () => {
    const states = await listed(sidecarOf(reader));
    expect(states.map(({ node, trust, sealed_state }) => [node.name, trust, sealed_state !== undefined])).toEqual(
      cluster.nodes.map(({ name }) => [name, "pinned", true]),
    );
  }, WITHIN);
  victimsBeaconId = (await listedNode(sidecarOf(reader), victim.name)).beacon?.["beacon_node_id"];
}, 180_000);
afterAll(() => stopTestCluster(cluster), 60_000);

type Call = [method: "GET" | "PUT" | "DELETE", path: string, body?: object | string];

async function asThief([method, path, body]: Call, at = thief): Promise<{ status: number; text: string }> {
  const response = await at.consul.request(path, {
    method,
    token,
    ...(body !== undefined && { body: typeof body === "string" ? body : JSON.stringify(body) }),
  });
  return { status: response.status, text: await response.text() };
}

/**
 * Returns the victim's current catalog entry. Consul requires node:write only if a registration changes these values.
 */
async function victimsEntry(): Promise<Record<string, unknown>> {
  const { Node } = await victim.consul.getJson<{ Node: Record<string, unknown> }>(`/v1/catalog/node/${victim.name}`);
  return {
    ID: Node["ID"],
    Node: Node["Node"],
    Address: Node["Address"],
    TaggedAddresses: Node["TaggedAddresses"],
    NodeMeta: Node["Meta"],
  };
}

const instanceOf = async (node: LocalNode): Promise<Instance | undefined> =>
  (await instances(reader.consul)).find(({ Node }) => Node.Node === node.name);

const FOREIGN_SERVICE = { ID: "ibrl-beacon", Service: "ibrl-beacon" };

describe("what a stolen node token cannot do", () => {
  test.each<[string, Call, string]>([
    ["write another node's record", ["PUT", `/v1/kv/${stateKey("node-3")}`, "x"], "key:write"],
    [
      "write the record of a node whose name begins like its own",
      ["PUT", `/v1/kv/${stateKey("node-20")}`, "x"],
      "key:write",
    ],
    ["delete another node's record", ["DELETE", `/v1/kv/${stateKey("node-3")}`], "key:write"],
    ["delete all node records at once", ["DELETE", "/v1/kv/ibrl/v1/nodes/?recurse=true"], "key:write"],
    ["write another node's pinned key", ["PUT", `/v1/kv/${pinKey("dc1", "node-3")}`, "x"], "key:write"],
    ["pin a key for a node that has not joined yet", ["PUT", `/v1/kv/${pinKey("dc1", "node-20")}`, "x"], "key:write"],
    ["write its own pinned key in another datacenter", ["PUT", `/v1/kv/${pinKey("dc2", "node-2")}`, "x"], "key:write"],
    ["write the allow-list", ["PUT", "/v1/kv/ibrl/v1/trust/allow", "x"], "key:write"],
    ["silence its own fault", ["PUT", "/v1/kv/ibrl/v1/silences/dc1/a5442a76", "x"], "key:write"],
    ["write another node's key rotation", ["PUT", "/v1/kv/ibrl/v1/rotations/dc1/node-3/1", "x"], "key:write"],
    ["read any other key", ["GET", "/v1/kv/secrets/database"], "key:read"],
    ["register another service", ["PUT", "/v1/agent/service/register", { ID: "web", Name: "web" }], "service:write"],
    [
      "add a node",
      ["PUT", "/v1/catalog/register", { Node: "node-9", Address: "192.0.2.9", Service: FOREIGN_SERVICE }],
      "node:write",
    ],
    ["remove a node", ["PUT", "/v1/catalog/deregister", { Node: "node-3" }], "node:write"],
    ["put its agent into maintenance", ["PUT", "/v1/agent/maintenance?enable=true"], "node:write"],
    ["make its agent leave", ["PUT", "/v1/agent/leave"], "agent:write"],
    ["force-leave a node", ["PUT", "/v1/agent/force-leave/node-3"], "operator:write"],
    ["take a lock", ["PUT", "/v1/session/create", {}], "session:write"],
    ["create a token", ["PUT", "/v1/acl/token", { Policies: [{ Name: "global-management" }] }], "acl:write"],
    ["read policies", ["GET", "/v1/acl/policies"], "acl:read"],
    ["fire another event", ["PUT", "/v1/event/fire/deploy", "x"], "Permission denied"],
  ])("%s", async (_, call, permission) => {
    expect(await asThief(call)).toMatchObject({ status: 403, text: expect.stringContaining(permission) });
  });

  test("change another node's address, or mark it as dead", async () => {
    const entry = await victimsEntry();
    const check = { Node: victim.name, CheckID: "serfHealth", Name: "Serf Health Status", Status: "critical" };
    for (const body of [
      { ...entry, Address: "192.0.2.1", Service: FOREIGN_SERVICE },
      { ...entry, Check: check },
    ]) {
      expect(await asThief(["PUT", "/v1/catalog/register", body])).toMatchObject({
        status: 403,
        text: expect.stringContaining('node:write\' on "node-3"'),
      });
    }
  });

  test("read /v1/agent/self of another node's agent", async () => {
    expect(await asThief(["GET", "/v1/agent/self"], victim)).toMatchObject({
      status: 403,
      text: expect.stringContaining("agent:read"),
    });
  });
});

describe("what a stolen node token can do", () => {
  const rejectionCount = (reason: RejectReason, carrier: string): Promise<number | undefined> =>
    metric(sidecarOf(reader), "hypercore_ibrl_records_rejected_total", { reason, carrier });

  /** Waits until the victim's catalog entry is its own again, and the reader trusts it with its original key. */
  async function expectVictimUnharmed(): Promise<void> {
    await eventually(
      async () => {
        const own = await victim.consul.getJson<{ Meta: Record<string, string> }>("/v1/agent/service/ibrl-beacon");
        const instance = await instanceOf(victim);
        expect(instance?.Service.Meta).toEqual(own.Meta);
        expect(instance?.Service.Meta["ibrl-beacon"]).toBeDefined();
        expect(instance?.Checks.map(({ CheckID, Status }) => `${CheckID} ${Status}`).sort()).toEqual([
          "ibrl-network passing",
          "serfHealth passing",
          "service:ibrl-beacon passing",
        ]);
        expect(await listedNode(sidecarOf(reader), victim.name)).toMatchObject({
          trust: "pinned",
          alive: true,
          beacon: { beacon_node_id: victimsBeaconId },
        });
      },
      { timeoutMs: 150_000 },
    );
  }

  test("put its own beacon in the victim's catalog entry, which is rejected as wrong-node and overwritten by the victim", async () => {
    const before = (await rejectionCount("wrong-node", "meta")) ?? NaN;
    await eventually(async () => {
      // The victim may register again before the reader has read the forgery, so the attempt is repeated.
      const Meta = (await instanceOf(thief))?.Service.Meta;
      expect(
        await asThief([
          "PUT",
          "/v1/catalog/register",
          { ...(await victimsEntry()), Service: { ...FOREIGN_SERVICE, Meta } },
        ]),
      ).toMatchObject({ status: 200 });
      await eventually(async () => expect(await rejectionCount("wrong-node", "meta")).toBeGreaterThan(before), {
        timeoutMs: 3_000,
      });
    }, WITHIN);
    await expectVictimUnharmed();
  }, 240_000);

  test("remove the victim's service from the catalog, until the victim's next registration", async () => {
    expect(
      await asThief(["PUT", "/v1/catalog/deregister", { Node: victim.name, ServiceID: "ibrl-beacon" }]),
    ).toMatchObject({ status: 200 });
    await expectVictimUnharmed();
  }, 180_000);

  test("deregister the service at the victim's agent, until the sidecar registers again", async () => {
    expect(await asThief(["PUT", "/v1/agent/service/deregister/ibrl-beacon"], victim)).toMatchObject({ status: 200 });
    await expectVictimUnharmed();
  }, 180_000);

  test("fire the ibrl event with arbitrary bytes, which are rejected", async () => {
    const before = (await rejectionCount("malformed-envelope", "event")) ?? NaN;
    expect(await asThief(["PUT", "/v1/event/fire/ibrl", "no record"])).toMatchObject({ status: 200 });
    await eventually(
      async () => expect(await rejectionCount("malformed-envelope", "event")).toBeGreaterThan(before),
      WITHIN,
    );
    await expectVictimUnharmed();
  }, 240_000);

  test("write its own node record and pinned key, and read those of all nodes", async () => {
    const own = pinKey("dc1", thief.name);
    expect(await asThief(["PUT", `/v1/kv/${own}`, await kvText(reader.consul, own)])).toMatchObject({
      status: 200,
      text: "true",
    });
    expect(
      await asThief(["PUT", `/v1/kv/${stateKey(thief.name)}`, await kvText(reader.consul, stateKey(thief.name))]),
    ).toMatchObject({ status: 200, text: "true" });
    const { text } = await asThief(["GET", "/v1/kv/ibrl/v1/?keys=true"]);
    expect(JSON.parse(text)).toEqual(expect.arrayContaining([stateKey(victim.name), pinKey("dc1", victim.name)]));
  });

  test("fill its own KV prefix beyond the read limit, which hides only its own node record", async () => {
    const filled = Array.from({ length: 60 }, (_, i) => `ibrl/v1/nodes/${thief.name}/fill-${String(i)}`);
    const rotated = Array.from({ length: 60 }, (_, i) => `ibrl/v1/rotations/dc1/${thief.name}/${String(i)}`);
    for (const key of [...filled, ...rotated])
      expect(await asThief(["PUT", `/v1/kv/${key}`, "x".repeat(512 * 1024)])).toMatchObject({ status: 200 });
    await eventually(async () => {
      const states = await listed(sidecarOf(reader));
      expect(states.map(({ node, trust, sealed_state }) => [node.name, trust, sealed_state !== undefined])).toEqual([
        ["node-1", "pinned", true],
        ["node-2", "pinned", false],
        ["node-3", "pinned", true],
      ]);
    }, WITHIN);
    const { stdout } = await runCli(["cluster", "list", "--json", "--consul"], cluster.environment());
    const { nodes } = JSON.parse(stdout) as { nodes: { node: string; trust: string; detail: string | null }[] };
    expect(nodes.map(({ node, trust, detail }) => [node, trust, detail])).toEqual([
      ["node-1", "pinned", null],
      [
        "node-2",
        "pinned",
        "its state in KV: oversized: the data below ibrl/v1/nodes/node-2/ exceeds the limit for one node",
      ],
      ["node-3", "pinned", null],
    ]);
    for (const folder of [`nodes/${thief.name}/fill-`, `rotations/dc1/${thief.name}/`])
      expect(await asThief(["DELETE", `/v1/kv/ibrl/v1/${folder}?recurse`])).toMatchObject({ status: 200 });
    await eventually(
      async () =>
        expect(await listedNode(sidecarOf(reader), thief.name)).toMatchObject({
          trust: "pinned",
          sealed_state: expect.any(String) as string,
        }),
      WITHIN,
    );
  }, 180_000);

  // This test comes last, because only Consul's full anti-entropy sync repairs the check, after about 97 s here.
  test("set the victim's check to critical, after which the victim is still alive and trusted", async () => {
    const Check = {
      Node: victim.name,
      CheckID: "service:ibrl-beacon",
      ServiceID: "ibrl-beacon",
      Name: "IBRL sidecar",
      Status: "critical",
    };
    expect(await asThief(["PUT", "/v1/catalog/register", { ...(await victimsEntry()), Check }])).toMatchObject({
      status: 200,
    });
    await eventually(
      async () =>
        expect(await listedNode(sidecarOf(reader), victim.name)).toMatchObject({
          trust: "pinned",
          alive: true,
          fault: "unhealthy",
          beacon: { beacon_node_id: victimsBeaconId },
        }),
      WITHIN,
    );
  }, 90_000);
});
