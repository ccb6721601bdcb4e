/**
 * Tests the Consul client against a real agent whose ACLs deny by default: tokens, token files and missing permissions.
 */
import { randomUUID } from "node:crypto";
import { rename, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { connectConsulAdmin } from "../../src/agents/consul/admin.js";
import type { ConsulApi } from "../../src/agents/consul/api.js";
import { NEVER_MARKED_SERVICES } from "../../src/agents/consul/marks.js";
import { consulSettingsFrom } from "../../src/agents/consul/settings.js";
import { usageKey } from "../../src/beacon/proofs/usage-record.js";
import { grantAccess, revokeAccess } from "../../src/cli/install/apply/access.js";
import type { Connections } from "../../src/cli/install/connections.js";
import type { Plan } from "../../src/cli/install/plan/plan.js";
import { type RightsInput, rightsOf } from "../../src/cli/install/plan/rights.js";
import { lookUpInstances } from "../../src/features/placement/targets/look-up.js";
import { TrafficReportPublisher } from "../../src/features/traffic/reports/traffic-report-publisher.js";
import { readRosterIfAllowed, rosterKey } from "../../src/sidecar/view/roster.js";
import { runCli } from "../harness/built-cli.js";
import { policyOf } from "../harness/cluster.js";
import { PERIOD_MS, START_MS, statement } from "../harness/usage.js";
import { type OneAgent, AGENT_START_TIMEOUT_MS, startOneAgent } from "./one-agent.js";

const MANAGEMENT = randomUUID();

describe("connectConsul with ACLs on a real agent", () => {
  let one: OneAgent;
  let serial = 0;

  beforeAll(async () => {
    one = await startOneAgent(() => ({
      acl: { enabled: true, default_policy: "deny", tokens: { initial_management: MANAGEMENT, agent: MANAGEMENT } },
    }));
  }, AGENT_START_TIMEOUT_MS);
  afterAll(() => one?.stop(), 60_000);

  /** Creates a token with one policy for each set of ACL rules, and returns its secret. */
  async function tokenWith(...policies: string[]): Promise<string> {
    const access = ["-http-addr", one.agent.httpAddr, "-token", MANAGEMENT];
    const flags: string[] = [];
    for (const rules of policies) {
      const name = `policy-${(serial += 1)}`;
      await one.consul("acl", "policy", "create", ...access, "-name", name, "-rules", rules);
      flags.push("-policy-name", name);
    }
    const made = await one.consul("acl", "token", "create", ...access, ...flags, "-format", "json");
    return (JSON.parse(made) as { SecretID: string }).SecretID;
  }

  const connectWith = (token: string): ConsulApi => one.connect({ CONSUL_HTTP_TOKEN: token });

  const service = {
    id: "ibrl-beacon",
    name: "ibrl-beacon",
    address: "127.0.0.1",
    port: 0,
    tags: [],
    meta: {},
    check: { id: "ibrl-beacon", name: "TTL", notes: "", ttlMs: 60_000, deregisterAfterMs: 60_000 },
  };
  const refusals: [string, (api: ConsulApi) => Promise<unknown>, string | RegExp][] = [
    ["agent.self", (api) => api.self(), /^agent:read on "contract-1"/],
    ["registering", (api) => api.registerService(service), 'service:write on "ibrl-beacon"'],
    ["writing a key", (api) => api.kvPut("ibrl/v1/x", "y"), 'key:write on "ibrl/v1/x"'],
    ["deleting a key", (api) => api.kvDelete("ibrl/v1/x"), 'key:write on "ibrl/v1/x"'],
    [
      "a transaction",
      (api) => api.kvTxn([{ set: "ibrl/v1/x", value: "y" }, { delete: "ibrl/v1/z" }]),
      'key:write on "ibrl/v1/x"',
    ],
    ["reading a key", (api) => api.kvGet("ibrl/v1/x"), 'key:read on "ibrl/v1/x"'],
    ["firing an event", (api) => api.fireEvent("ibrl", new Uint8Array(1)), 'event:write on "ibrl"'],
  ];

  it.each(refusals)("names the permission that is missing for %s", async (what, call, permission) => {
    const named = {
      code: "permission",
      transient: false,
      fields: expect.objectContaining({
        status: what === "a transaction" ? 409 : 403,
        permission: expect.stringMatching(permission),
      }),
    };
    await expect(call(connectWith(await tokenWith('key_prefix "other/" { policy = "read" }')))).rejects.toMatchObject(
      named,
    );
  });

  it("succeeds with a token that has exactly the permissions that the errors name", async () => {
    const read = 'agent_prefix "" { policy = "read" } node_prefix "" { policy = "read" }';
    const write =
      'service "ibrl-beacon" { policy = "write" } key_prefix "ibrl/" { policy = "write" } event "ibrl" { policy = "write" }';
    const rules = `${read} ${write}`;
    const api = connectWith(await tokenWith(rules));
    for (const [, call] of refusals) await expect(call(api)).resolves.not.toThrow();
    await api.passTtl("ibrl-beacon");
    await expect(api.events("ibrl")).resolves.toMatchObject({ value: [expect.objectContaining({ name: "ibrl" })] });
  });

  describe("marks", () => {
    const NODE = "marked-node";
    const connectMarker = async (policies = [policyOf("controller"), policyOf("rebalance")]) =>
      one.connect({ CONSUL_HTTP_TOKEN: await tokenWith(...policies) });

    const request = (path: string, init: RequestInit = {}) =>
      fetch(`http://${one.agent.httpAddr}${path}`, { headers: { "X-Consul-Token": MANAGEMENT }, ...init });

    afterAll(async () => {
      await request("/v1/catalog/deregister", { method: "PUT", body: JSON.stringify({ Node: NODE }) });
      expect((await connectWith(MANAGEMENT).nodes()).value).toMatchObject([{ node: "contract-1" }]);
    });

    /** The node has no agent, which could remove a mark during the test. */
    async function register(name: string, more: object = {}): Promise<void> {
      const body = JSON.stringify({ Node: NODE, Address: "127.0.0.9", Service: { ID: name, Service: name }, ...more });
      expect((await request("/v1/catalog/register", { method: "PUT", body })).status).toBe(200);
    }

    /** With `connect`, the lookup is that of a caller in the mesh, and finds the service's proxies. */
    async function isInRotation(name: string, kind: "service" | "connect" = "service"): Promise<boolean> {
      const response = await request(`/v1/health/${kind}/${name}?passing`);
      return ((await response.json()) as unknown[]).length > 0;
    }

    it("takes an instance and its Connect proxy out of rotation, and puts them back", async () => {
      const api = await connectMarker();
      const PROXY = "web-sidecar-proxy";
      const ids = ["web", PROXY];
      const rotation = () => Promise.all([isInRotation("web"), isInRotation("web", "connect")]);
      await register("web");
      const Proxy = { DestinationServiceName: "web", DestinationServiceID: "web" };
      await register(PROXY, { Service: { ID: PROXY, Service: PROXY, Kind: "connect-proxy", Port: 21_000, Proxy } });
      expect([await api.mayMark(), await rotation()]).toEqual([true, [true, true]]);
      await api.addMarks(NODE, ids);
      expect(await rotation()).toEqual([false, false]);
      expect(await api.nodeChecks(NODE)).toMatchObject(ids.map((serviceId) => ({ serviceId, isMark: true })));
      const marks = await api.marks();
      expect(marks).toEqual(ids.map((serviceId) => ({ node: NODE, serviceId })));
      for (const mark of [...marks, ...marks]) await api.removeMark(mark);
      expect(await rotation()).toEqual([true, true]);
      expect(await api.nodeEntry(NODE)).toMatchObject({ address: "127.0.0.9" });
    });

    it("does not change what a policy knows of its target, so that a mark starts no failover", async () => {
      const consul = await connectMarker();
      const lookUp = async () => (await lookUpInstances({ consul }, ["db"])).get("db");
      await register("db");
      const before = await lookUp();
      expect(before).toMatchObject([{ node: NODE, unusable: undefined }]);
      await consul.addMarks(NODE, ["db"]);
      expect([await isInRotation("db"), await lookUp()]).toEqual([false, before]);
      await consul.removeMark({ node: NODE, serviceId: "db" });
    });

    it("loses a mark together with its service, and then has nothing to remove", async () => {
      const api = await connectMarker();
      await register("cart");
      await api.addMarks(NODE, ["cart"]);
      const body = JSON.stringify({ Node: NODE, ServiceID: "cart" });
      await request("/v1/catalog/deregister", { method: "PUT", body });
      expect(await api.marks()).toEqual([]);
      await api.removeMark({ node: NODE, serviceId: "cart" });
    });

    it("does not take an operator's maintenance check for a mark", async () => {
      const api = await connectMarker();
      const Check = {
        CheckID: "_service_maintenance:cache",
        Name: "Maintenance",
        ServiceID: "cache",
        Notes: "Upgrade",
      };
      await register("cache", { Check });
      expect(await api.marks()).toEqual([]);
      expect((await api.serviceInstances("cache")).value).toMatchObject([{ checks: [{ status: "maintenance" }] }]);
    });

    it("marks no service if one of them is gone, or is one that the cluster depends on", async () => {
      const api = await connectMarker();
      for (const name of ["shop", ...NEVER_MARKED_SERVICES]) await register(name);
      await expect(api.addMarks(NODE, ["shop", "gone"])).rejects.toThrow("Unknown service ID");
      for (const name of NEVER_MARKED_SERVICES)
        await expect(api.addMarks(NODE, ["shop", name])).rejects.toMatchObject({ code: "permission" });
      expect(await api.marks()).toEqual([]);
    });

    it("refuses a controller that lacks the role rebalance", async () => {
      const api = await connectMarker([policyOf("controller")]);
      await register("mail");
      expect(await api.mayMark()).toBe(false);
      await expect(api.addMarks(NODE, ["mail"])).rejects.toMatchObject({ code: "permission" });
    });
  });

  it("TrafficReportPublisher reports the missing ACL rule, and writes its statements once the token has it", async () => {
    const rules = policyOf("sidecar", "node-1").split("\n");
    const without = rules.filter((line) => !line.includes("ibrl/v1/usage/"));
    expect(without).toHaveLength(rules.length - 1);
    const [withoutRule, withRule] = [
      connectWith(await tokenWith(without.join("\n"))),
      connectWith(await tokenWith(rules.join("\n"))),
    ];
    let api = withoutRule;
    const healthReports: unknown[] = [];
    const publisher = new TrafficReportPublisher({
      consul: {
        kvList: (...args) => api.kvList(...args),
        kvPut: (...args) => api.kvPut(...args),
        kvDelete: (...args) => api.kvDelete(...args),
      },
      clock: { monoMs: () => 0 },
      publishIntervalMs: () => 0,
      mayWrite: () => true,
      periodsInKv: () => 2,
      health: { up: () => healthReports.push("up"), down: (error) => healthReports.push(error) },
    });
    const of = (n: number) =>
      statement({ periodStartMs: START_MS + n * PERIOD_MS, untilMs: START_MS + (n + 1) * PERIOD_MS });
    const keys = async (): Promise<string[]> => (await withRule.kvList("ibrl/v1/usage/")).value.map(({ key }) => key);
    const offer = () => publisher.publishDue({ node: "node-1", datacenter: "dc1" }, new AbortController().signal);
    publisher.enqueue(of(0));
    await offer();
    expect(healthReports).toEqual([
      expect.objectContaining({
        code: "permission",
        fields: expect.objectContaining({ permission: `key:write on "${usageKey(of(0).record)}"` }) as unknown,
      }),
    ]);
    expect(await keys()).toEqual([]);
    api = withRule;
    await offer();
    expect(healthReports.at(-1)).toBe("up");
    // The two newest periods are kept, and older ones are deleted.
    publisher.enqueue(of(1));
    publisher.enqueue(of(2));
    await offer();
    expect(await keys()).toEqual([of(1), of(2)].map(({ record }) => usageKey(record)));
  });

  it("fails with `permission` if ACLs filter out the requested events", async () => {
    await connectWith(MANAGEMENT).fireEvent("secret", new Uint8Array(1));
    const api = connectWith(await tokenWith('event "other" { policy = "read" }'));
    await expect(api.events("secret")).rejects.toMatchObject({
      code: "permission",
      fields: { permission: 'event:read on "secret"' },
    });
    await expect(api.events("")).resolves.toMatchObject({ value: [], filteredByAcl: true });
  });

  it("sets filteredByAcl if the token can read only part of the catalog", async () => {
    const api = connectWith(await tokenWith('key_prefix "other/" { policy = "read" }'));
    await expect(api.nodes()).resolves.toMatchObject({ value: [], filteredByAcl: true });
    expect((await connectWith(MANAGEMENT).nodes()).filteredByAcl).toBeUndefined();
    // Consul does not flag filtered results for callers without a token.
    await expect(one.connect().nodes()).resolves.toMatchObject({ value: [], filteredByAcl: true });
  });

  it("reports an unknown token without quoting it", async () => {
    const token = randomUUID();
    const error = await connectWith(token)
      .nodes()
      .catch((reason: unknown) => reason);
    expect(error).toMatchObject({
      code: "permission",
      message: expect.stringContaining("does not know the ACL token"),
    });
    expect(`${String(error)} ${JSON.stringify(error)}`).not.toContain(token);
  });

  it("readRosterIfAllowed gives a reader the roster, and gives a token without the key no error", async () => {
    const roster = { voters: 3, servers: [], missingClients: [] };
    const writer = connectWith(await tokenWith('key_prefix "ibrl/" { policy = "write" }'));
    await writer.kvPut(`${rosterKey("dc9")}-clients`, "{}");
    const reader = connectWith(await tokenWith(policyOf("reader")));
    expect(await readRosterIfAllowed(reader, "dc9")).toBeUndefined();
    await writer.kvPut(rosterKey("dc9"), JSON.stringify(roster));
    expect(await readRosterIfAllowed(reader, "dc9")).toEqual(roster);
    const stranger = connectWith(await tokenWith('node_prefix "" { policy = "read" }'));
    expect(await readRosterIfAllowed(stranger, "dc9")).toBeUndefined();
  });

  // Consul merges a token's policies in the order of their random IDs, and only one order leaves the right in its cache.
  it.each(["a", "b", "c", "d", "e", "f", "g", "h"])(
    "takes the right to mark from install %s with its selection",
    async (installId) => {
      const settings = consulSettingsFrom({ CONSUL_HTTP_ADDR: one.agent.httpAddr, CONSUL_HTTP_TOKEN: MANAGEMENT });
      const connections = { consulAdmin: connectConsulAdmin(settings), consulHasAcls: true } as Connections;
      const cluster = {
        installId,
        datacenter: (await connectWith(MANAGEMENT).self()).datacenter,
        consulHasAcls: true,
        hasPlacement: true,
      };
      const planFor = (...include: string[]) => {
        const rights = rightsOf({ ...(cluster as RightsInput), selection: { include, except: [] } });
        return { rights, survey: { tokens: { sidecar: new Map(), controller: new Map() } } } as unknown as Plan;
      };
      const { controller } = await grantAccess(connections, planFor("shop"));
      const consul = one.connect({ CONSUL_HTTP_TOKEN: controller.get("consul_token") ?? "" });
      expect(await consul.mayMark()).toBe(true);
      await revokeAccess(connections, installId, planFor());
      expect(await consul.mayMark()).toBe(false);
      connections.consulAdmin.close();
    },
  );

  describe("hypercore acl render", () => {
    const render = (...args: string[]) => runCli(["acl", "render", ...args]);

    it("lets the placer role, but not the sidecar role, take the placement lock and write decisions and policies", async () => {
      const session = async (token: string) =>
        fetch(`${one.agent.httpUrl}/v1/session/create`, { method: "PUT", headers: { "X-Consul-Token": token } });
      const [placer, sidecar] = await Promise.all(
        ["placer", "sidecar"].map(async (role) =>
          tokenWith((await render("--role", role, "--node", "contract-1")).stdout),
        ),
      );
      expect((await session(sidecar ?? "")).status).toBe(403);
      const { ID } = (await (await session(placer ?? "")).json()) as { ID: string };
      for (const key of ["ibrl/v1/decisions/x", "ibrl/v1/policies/names/x", "ibrl/v1/policies/bytes/x"]) {
        await expect(connectWith(sidecar ?? "").kvPut(key, "y")).rejects.toMatchObject({
          code: "permission",
          fields: { permission: `key:write on "${key}"` },
        });
        await expect(connectWith(placer ?? "").kvPut(key, "y")).resolves.toBe(true);
      }
      const lock = `${one.agent.httpUrl}/v1/kv/ibrl/v1/placement/dc1/lock?acquire=${ID}`;
      const taken = await fetch(lock, { method: "PUT", headers: { "X-Consul-Token": placer ?? "" } });
      expect([taken.status, await taken.text()]).toEqual([200, "true"]);
    }, 60_000);

    it("lets the reader role read but not write", async () => {
      const api = connectWith(await tokenWith((await render("--role", "reader")).stdout));
      await expect(api.nodes()).resolves.toMatchObject({ value: [{ node: "contract-1" }] });
      await expect(api.kvList("ibrl/v1/")).resolves.not.toThrow();
      for (const name of ["registering", "writing a key", "firing an event"]) {
        const [, call] = refusals.find(([what]) => what === name) ?? [];
        await expect(call?.(api)).rejects.toMatchObject({ code: "permission" });
      }
    }, 60_000);

    it.each([
      [["--node", "web-1"], true],
      [["--role", "placer", "--node", "web-1"], true],
      [["--role", "shared"], true],
      [["--role", "reader"], false],
      [["--role", "operator"], true],
      [["--role", "services"], false],
      [["--role", "shared", "--datacenter", "dc1"], false],
      [["--role", "shared", "--datacenter", "lis2"], false],
    ])("with %j, warns that it has assumed dc1: %s", async (args, warns) => {
      const { code, stdout, stderr } = await render(...args);
      expect([code, stderr.includes("for the datacenter dc1"), stdout.includes("warning")]).toEqual([0, warns, false]);
    });

    it.each([
      [["--role", "sidecar"], "Missing flag --node"],
      [["--node", 'x" {'], '--node: "x\\" {" is not a valid name'],
      [["--node", "x", "--datacenter", "a/b"], '--datacenter: "a/b" is not a valid name'],
    ])("exits with code 2 for the missing or invalid name in %j", async (args, message) => {
      const { code, stdout, stderr } = await render(...args);
      expect({ code, stdout, stderr: stderr.replace(/\s+(›\s+)?/g, " ") }).toEqual({
        code: 2,
        stdout: "",
        stderr: expect.stringContaining(message),
      });
    });
  });

  describe("CONSUL_HTTP_TOKEN_FILE", () => {
    const rules = 'key_prefix "ibrl/" { policy = "write" }';
    const path = () => join(one.folder, `token-${serial}`);

    it("overrides CONSUL_HTTP_TOKEN, and its trailing newline is ignored", async () => {
      const file = path();
      await writeFile(file, `${await tokenWith(rules)}\n`);
      const api = one.connect({ CONSUL_HTTP_TOKEN: randomUUID(), CONSUL_HTTP_TOKEN_FILE: file });
      await expect(api.kvPut("ibrl/file", "1")).resolves.toBe(true);
    });

    it("falls back to CONSUL_HTTP_TOKEN if the file is empty", async () => {
      const file = path();
      await writeFile(file, "\n");
      const api = one.connect({ CONSUL_HTTP_TOKEN: MANAGEMENT, CONSUL_HTTP_TOKEN_FILE: file });
      await expect(api.kvPut("ibrl/file", "2")).resolves.toBe(true);
    });

    it("is read again after it is replaced, and its last token stays in use while it is missing", async () => {
      const file = path();
      const [weak, strong] = [await tokenWith('key_prefix "other/" { policy = "read" }'), await tokenWith(rules)];
      await writeFile(file, weak);
      const api = one.connect({ CONSUL_HTTP_TOKEN_FILE: file });
      await expect(api.kvPut("ibrl/file", "3")).rejects.toMatchObject({ code: "permission" });
      await writeFile(`${file}.new`, strong);
      await rename(`${file}.new`, file);
      await expect(api.kvPut("ibrl/file", "4")).resolves.toBe(true);
      await rename(file, `${file}.gone`);
      await expect(api.kvPut("ibrl/file", "5")).resolves.toBe(true);
    });

    it("is named in the error while it is missing, and is used once it exists", async () => {
      const file = join(one.folder, "later");
      const api = one.connect({ CONSUL_HTTP_TOKEN_FILE: file });
      await expect(api.self()).rejects.toMatchObject({
        code: "permission",
        message: expect.stringContaining(`CONSUL_HTTP_TOKEN_FILE: ${file}: does not exist`),
      });
      await writeFile(file, MANAGEMENT);
      await expect(api.self()).resolves.toMatchObject({ nodeName: "contract-1" });
    });

    it("is named in the error if it holds an invalid token, which is not quoted", async () => {
      const file = join(one.folder, "odd");
      await writeFile(file, "two words");
      const error = await one
        .connect({ CONSUL_HTTP_TOKEN_FILE: file })
        .self()
        .catch((reason: unknown) => reason);
      expect(error).toMatchObject({ code: "permission", message: expect.stringContaining("CONSUL_HTTP_TOKEN_FILE") });
      expect(String(error)).not.toContain("two words");
    });
  });
});
