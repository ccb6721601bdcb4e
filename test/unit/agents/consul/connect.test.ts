/** Tests the Consul client against a server that misbehaves, or that is not Consul at all. */
import { setTimeout as sleep } from "node:timers/promises";
import { type ConsulApi, ConsulError } from "../../../../src/agents/consul/api.js";
import type { ConsulSessions } from "../../../../src/agents/consul/api.js";
import type { ConsulConnection } from "../../../../src/agents/consul/connect.js";
import {
  type Behaviour,
  MisbehavingServer,
  respondWithJson,
  respondWithText,
} from "../../../harness/misbehaving-server.js";
import { noIpv6, testUnless } from "../../../harness/needs.js";

const LEADER_LIMIT = "rate limit exceeded for operation that can only be performed by the leader, try again later";
const PAGE = "<!DOCTYPE html><html><body>Sign in</body></html>";
const SERVICE = {
  id: "s",
  name: "s",
  address: "",
  port: 0,
  tags: [],
  meta: {},
  check: { id: "c", name: "c", notes: "", ttlMs: 1, deregisterAfterMs: 1 },
};
/** Each entry makes one call of the client with valid arguments. */
const CALLS: [keyof ConsulApi | keyof ConsulSessions, (api: ConsulApi & ConsulSessions) => Promise<unknown>][] = [
  ["self", (api) => api.self()],
  ["members", (api) => api.members()],
  ["registerService", (api) => api.registerService(SERVICE)],
  ["deregisterService", (api) => api.deregisterService("s")],
  ["localService", (api) => api.localService("s")],
  ["passTtl", (api) => api.passTtl("c")],
  ["updateTtl", (api) => api.updateTtl("c", { status: "warning", output: "a → b" })],
  ["serviceInstances", (api) => api.serviceInstances("s")],
  ["nodes", (api) => api.nodes()],
  ["coordinate", (api) => api.coordinate("n")],
  ["kvGet", (api) => api.kvGet("k")],
  ["kvList", (api) => api.kvList("k/")],
  ["kvPut", (api) => api.kvPut("k", "v")],
  ["kvDelete", (api) => api.kvDelete("k")],
  ["fireEvent", (api) => api.fireEvent("e", new Uint8Array(1))],
  ["events", (api) => api.events("e")],
  ["createSession", (api) => api.createSession({ name: "s", ttlMs: 10_000, lockDelayMs: 0 })],
  ["renewSession", (api) => api.renewSession("s")],
  ["destroySession", (api) => api.destroySession("s")],
  ["acquireLock", (api) => api.acquireLock("k", "s", "v")],
];

describe("connectConsul against a misbehaving server", () => {
  let server: MisbehavingServer;
  let api: ConsulConnection;
  let skipped: [string, string][];

  beforeEach(async () => {
    server = new MisbehavingServer();
    await server.start();
    skipped = [];
    api = server.connect({}, { onSkipped: (operation, { item }) => skipped.push([operation, item]) });
  });
  afterEach(() => server.stop());

  async function failure(
    behaviour: Behaviour,
    call: (api: ConsulApi & ConsulSessions) => Promise<unknown> = (consul) => consul.self(),
  ): Promise<ConsulError> {
    server.behave = behaviour;
    const reason = await call(api).then(
      (value) => new Error(`resolved with ${JSON.stringify(value)}`),
      (error: unknown) => error,
    );
    expect(reason).toBeInstanceOf(ConsulError);
    return reason as ConsulError;
  }

  it.each([
    [429, "Your IP is issuing too many concurrent connections", "rate-limited", true],
    [500, "rpc error making call: EOF", "server", true],
    [500, "No cluster leader", "no-leader", true],
    [500, "rpc error getting client: failed to get conn: No known Consul servers", "no-leader", true],
    [503, "rate limit exceeded, try again later or against a different server", "rate-limited", true],
    [503, LEADER_LIMIT, "rate-limited", true],
    [503, "", "server", true],
    [502, PAGE, "server", true],
    [403, "Permission denied: token with AccessorID 'a1' lacks permission 'agent:read' on \"n1\"", "permission", false],
    [403, "Access is restricted", "permission", false],
    [500, "rpc error making call: Permission denied", "permission", false],
    [400, "Invalid index", "rejected", false],
    [405, "method GET not allowed", "rejected", false],
    [404, "404 page not found", "protocol", true],
    [404, 'Unknown check ID "c". Ensure that the check ID is passed, not the check name.', "not-found", false],
    [500, 'CheckID "c" does not have associated TTL', "not-found", false],
    [307, "", "protocol", true],
  ])("maps status %i with body %p to the error code %s", async (status, text, code, transient) => {
    const error = await failure(respondWithText(status, text));
    expect(error).toMatchObject({ code, transient, operation: "agent.self", fields: { status } });
    expect(server.requests).toHaveLength(1);
  });

  it("retries after a rate limit if retriesRateLimit is set, but after no other error", async () => {
    const answers = [
      respondWithText(429, "slow down"),
      respondWithText(503, LEADER_LIMIT),
      respondWithJson("[]"),
      respondWithText(500, ""),
    ];
    server.behave = (...args) => answers.shift()?.(...args);
    const patient = server.connect({}, { retriesRateLimit: true });
    expect((await patient.nodes()).value).toEqual([]);
    await expect(patient.nodes()).rejects.toMatchObject({ code: "server" });
    expect(server.requests).toHaveLength(4);
  });

  it("requests the members of all network segments", async () => {
    server.behave = respondWithJson("[]");
    await api.members();
    expect(server.requests.map(({ url }) => url)).toEqual(["/v1/agent/members?segment=_all"]);
  });

  it.each(CALLS)("maps statuses for %s", async (_name, call) => {
    expect(await failure(respondWithText(429, "slow down"), call)).toMatchObject({ code: "rate-limited" });
    expect(await failure(respondWithText(500, "No cluster leader"), call)).toMatchObject({ code: "no-leader" });
    expect(await failure(respondWithText(403, "Permission denied"), call)).toMatchObject({
      code: "permission",
      fields: { permission: expect.stringMatching(/^\w+:(read|write)/) },
    });
  });

  it.each(CALLS)("fails %s with `protocol` if the response is an HTML page", async (_name, call) => {
    const error = await failure(respondWithText(200, PAGE, "text/html"), call);
    expect(error.code).toBe("protocol");
    expect(error.message.length).toBeLessThan(400);
  });

  const WRONG_SHAPES = [
    "null",
    "7",
    '"text"',
    "{}",
    "[null]",
    "[[]]",
    '[{"Key":7}]',
    '{"Config":null}',
    '{"__proto__":{"ID":"x"}}',
    "[",
    "",
    "\u0000",
    '[{"Node":{"Node":null}}]',
  ];
  it.each(WRONG_SHAPES)("fails every call with `protocol` for the body %p", async (body) => {
    const mayBeEmpty: (typeof CALLS)[number][0][] = ["registerService", "deregisterService", "passTtl", "updateTtl"];
    for (const [name, call] of CALLS) {
      if (mayBeEmpty.includes(name) && (body === "" || body === "null")) continue;
      expect([name, (await failure(respondWithJson(body), call)).code]).toEqual([name, "protocol"]);
    }
  });

  it("skips and names a malformed entry, and keeps the others", async () => {
    const node = (name: unknown) => ({ ID: "", Node: name, Address: "10.0.0.1", Datacenter: "dc1" });
    server.behave = respondWithJson(JSON.stringify([node("a"), { ...node("c"), Address: 7 }, null, node("b")]));
    expect((await api.nodes()).value.map((entry) => entry.node)).toEqual(["a", "b"]);
    expect(skipped).toEqual([
      ["catalog.nodes", "c"],
      ["catalog.nodes", "an unnamed entry"],
    ]);
  });

  it("skips a service instance that has a malformed check", async () => {
    const instance = (status: string) => ({
      Node: { ID: "i", Node: status, Address: "10.0.0.1", Datacenter: "dc1" },
      Service: { ID: "s", Address: "", Tags: null, Meta: null },
      Checks: [{ CheckID: "c", Status: status }],
    });
    server.behave = respondWithJson(JSON.stringify([instance("passing"), instance("splendid")]));
    const { value } = await api.serviceInstances("s");
    expect(value).toEqual([
      expect.objectContaining({
        node: "passing",
        port: 0,
        tags: [],
        meta: {},
        checks: [{ id: "c", status: "passing" }],
      }),
    ]);
  });

  it("reads only the LAN segment's coordinate, and skips one that is not finite", async () => {
    const at = (Node: string, Segment: string, Height = "1e-5") =>
      `{"Node":"${Node}","Segment":"${Segment}","Coord":{"Vec":[0.1,-2e-3],"Error":1.5,"Adjustment":-1e-4,"Height":${Height}}}`;
    server.behave = respondWithJson(`[${at("a", "other")},${at("a", "")},${at("a", "", "1e999")}]`);
    expect(await api.coordinate("a")).toEqual({
      node: "a",
      vector: [0.1, -0.002],
      error: 1.5,
      adjustment: -0.0001,
      height: 0.00001,
    });
    expect(skipped).toEqual([["coordinate.node", "a"]]);
  });

  it("keeps indexes above 2^53 exact", async () => {
    const index = "18446744073709551615";
    server.behave = respondWithJson(`[{"Key":"k","Value":null,"ModifyIndex":9007199254740993}]`, { index });
    await expect(api.kvGet("k")).resolves.toMatchObject({ index, value: { modifyIndex: "9007199254740993" } });
    server.behave = respondWithJson("[]", { index });
    await expect(api.events("e", { index, waitMs: 10 })).resolves.toMatchObject({ index });
    expect(server.requests.at(-1)?.url).toContain(`index=${index}`);
  });

  it.each(["", "-1", "1e3", "0x10", "123456789012345678901"])(
    "fails with `protocol` for the index %p",
    async (index) => {
      expect((await failure(respondWithJson("[]", { index }), (consul) => consul.nodes())).code).toBe("protocol");
    },
  );

  it("does not mistake another server's 404 for a missing key", async () => {
    expect((await failure(respondWithText(404, "404 page not found"), (consul) => consul.kvGet("k"))).code).toBe(
      "protocol",
    );
    expect(
      (await failure(respondWithText(404, PAGE, "text/html"), (consul) => consul.deregisterService("k"))).code,
    ).toBe("protocol");
    server.behave = respondWithJson("", { status: 404 });
    await expect(api.kvGet("k")).resolves.toMatchObject({ value: null, index: "7" });
  });

  it("times out and closes the connection if no response arrives", async () => {
    const error = await failure(
      () => {},
      (consul) => consul.self({ timeoutMs: 30 }),
    );
    expect(error).toMatchObject({ code: "timeout", transient: true });
    await server.socketsClosed();
    expect(server.openSockets).toBe(0);
  });

  it("applies the timeout to the whole call if the response trickles", async () => {
    const trickle: Behaviour = (_request, response, socket) => {
      response.writeHead(200, { "Content-Type": "application/json" });
      void (async () => {
        for (; !socket.destroyed; await sleep(2)) response.write(" ");
      })();
    };
    expect((await failure(trickle, (consul) => consul.self({ timeoutMs: 60 }))).code).toBe("timeout");
    await server.socketsClosed();
  });

  it("times out a blocking query after its wait time plus the timeout", async () => {
    const error = await failure(
      () => {},
      (consul) => consul.nodes({ index: "1", waitMs: 20, timeoutMs: 10 }),
    );
    expect(error.code).toBe("timeout");
  });

  it("sends the wait time of a blocking query", async () => {
    await failure(
      (_, response) => void response.writeHead(500).end(),
      (consul) => consul.nodes({ index: "1", waitMs: 20 }),
    );
    expect(server.requests[0]?.url).toContain("wait=20ms");
  });

  it.each([
    ["before the head", (socket: { end(): void }) => socket.end()],
    [
      "in the middle of the body",
      (socket: { end(data: string): void }) => socket.end("HTTP/1.1 200 OK\r\nContent-Length: 100\r\n\r\n["),
    ],
    [
      "in the middle of a chunk",
      (socket: { end(data: string): void }) =>
        socket.end("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n5\r\n["),
    ],
  ])("fails before its timeout if the server half-closes the connection %s", async (_when, close) => {
    const error = await failure(
      (_request, _response, socket) => close(socket),
      (consul) => consul.self({ timeoutMs: 600_000 }),
    );
    expect(error).toMatchObject({ code: "unreachable", transient: true });
  });

  it("stops reading an endless response at the size limit", async () => {
    const endless: Behaviour = (_request, response) => {
      response.writeHead(200, { "Content-Type": "application/json" });
      const chunk = Buffer.alloc(64 * 1024, " ");
      const more = () => {
        while (!response.destroyed && response.write(chunk));
      };
      response.on("drain", more);
      more();
    };
    const error = await failure(endless, (consul) => consul.events("e"));
    expect(error).toMatchObject({ code: "too-large", transient: false });
    await server.socketsClosed();
    // The two socket buffers bound the data that is in flight when the client stops.
    expect(server.sentBytes).toBeLessThan(32 * 1024 * 1024);
  });

  it("reads only the start of a long error response", async () => {
    const endless: Behaviour = (_request, response) => {
      response.writeHead(500, { "Content-Type": "text/plain" });
      response.write("No cluster leader ");
      response.write("x".repeat(1024 * 1024));
    };
    const error = await failure(endless, (consul) => consul.self({ timeoutMs: 600_000 }));
    expect(error).toMatchObject({ code: "no-leader", fields: { status: 500 } });
    expect(error.message.length).toBeLessThan(400);
  });

  it("fails with `protocol` if the server does not speak HTTP", async () => {
    expect((await failure((_request, _response, socket) => socket.end("SSH-2.0-OpenSSH_9.2\r\n"))).code).toBe(
      "protocol",
    );
  });

  it("fails with `unreachable` after the server has stopped", async () => {
    const gone = new MisbehavingServer();
    await gone.start();
    const connection = gone.connect();
    await gone.stop();
    await expect(connection.self()).rejects.toMatchObject({
      code: "unreachable",
      message: expect.stringContaining("ECONNREFUSED"),
    });
  });

  it("keeps the token and the password out of its errors", async () => {
    const secrets = { CONSUL_HTTP_TOKEN: "token-secret", CONSUL_HTTP_AUTH: "user:password-secret" };
    const connection = server.connect(secrets);
    server.behave = respondWithText(500, "boom");
    const error = (await connection.self().catch((reason: unknown) => reason)) as ConsulError;
    expect(server.requests[0]?.headers).toMatchObject({
      "x-consul-token": "token-secret",
      authorization: `Basic ${btoa("user:password-secret")}`,
    });
    const { inspect } = await import("node:util");
    expect(inspect(error, { depth: 20, showHidden: true })).not.toMatch(/token-secret|password-secret/);
  });

  it("keeps the path prefix of a reverse proxy", async () => {
    const connection = server.connect({ CONSUL_HTTP_ADDR: `http://127.0.0.1:${server.port}/behind/proxy/` });
    server.behave = respondWithJson("[]");
    await connection.nodes();
    expect(server.requests[0]?.url).toBe("/behind/proxy/v1/catalog/nodes");
  });

  testUnless(noIpv6)("connects to an IPv6 address", async () => {
    const six = new MisbehavingServer();
    await six.start("::1");
    six.behave = respondWithJson("[]");
    await expect(six.connect({ CONSUL_HTTP_ADDR: `[::1]:${six.port}` }).nodes()).resolves.toMatchObject({ value: [] });
    expect(six.requests[0]?.headers.host).toBe(`[::1]:${six.port}`);
    await six.stop();
  });

  it("rejects an empty or malformed key without sending a request", async () => {
    await expect(api.kvGet("")).rejects.toMatchObject({ code: "rejected" });
    await expect(api.kvGet("\ud800")).rejects.toMatchObject({ code: "rejected" });
    expect(server.requests).toHaveLength(0);
  });

  const SELF = {
    Config: { NodeName: "n", NodeID: "id", Datacenter: "dc1", Version: "1.20.6", Server: false },
    Member: { Addr: "192.0.2.1" },
    Stats: { serf_lan: { intent_queue: "1", event_queue: "2", query_queue: "3", members: "9", left: "4" } },
  };

  it("reads the agent's zone, rack, DNS domain and ACL mode, and does not count members that left", async () => {
    const DebugConfig = { ACLsEnabled: true, DNSDomain: "example.", Locality: { Zone: "a" } };
    const Meta = { zone: "b", rack: "r1" };
    server.behave = respondWithJson(JSON.stringify({ ...SELF, DebugConfig, Meta }));
    expect(await api.self()).toMatchObject({
      hasAcls: true,
      zone: "a",
      rack: "r1",
      dnsDomain: "example",
      serfQueues: { intent: 1, event: 2, query: 3 },
      lanMembers: 5,
    });
    server.behave = respondWithJson(JSON.stringify({ ...SELF, Meta }));
    expect((await api.self()).zone).toBe("b");
  });

  it("reports a maintenance check as `maintenance`, and skips an instance with an invalid port", async () => {
    const instance = (Node: string, Port: number) => ({
      Node: { ID: "i", Node, Address: "10.0.0.1", Datacenter: "dc1" },
      Service: { ID: "s", Address: "", Port, Tags: ["t"], Meta: { k: "v" } },
      Checks: ["_node_maintenance", "_service_maintenance:s", "c"].map((CheckID) => ({ CheckID, Status: "critical" })),
    });
    server.behave = respondWithJson(JSON.stringify([instance("a", 65_535), instance("b", 65_536)]));
    const checks = ["maintenance", "maintenance", "critical"].map((status) => ({ status }));
    expect((await api.serviceInstances("s")).value).toMatchObject([
      { node: "a", tags: ["t"], meta: { k: "v" }, checks },
    ]);
    expect(skipped).toEqual([["health.service", "b"]]);
  });

  it("escapes special bytes of a node name in the filter", async () => {
    server.behave = respondWithJson("[]");
    await api.serviceInstances("s", { serviceId: "s", node: 'ä"' });
    expect(new URLSearchParams(server.requests[0]?.url.split("?")[1]).get("filter")).toBe(
      'Service.ID == "s" and Node.Node == "\\xc3\\xa4\\x22"',
    );
  });

  it.each<[string, string, (api: ConsulApi) => Promise<unknown>]>([
    ["another key", '[{"Key":"other","Value":null,"ModifyIndex":1}]', (consul) => consul.kvGet("k")],
    ["an index that is no number", '[{"Key":"k","Value":null,"ModifyIndex":"x"}]', (consul) => consul.kvGet("k")],
    ["a value that is not base64", '[{"Key":"k","Value":"a!","ModifyIndex":1}]', (consul) => consul.kvGet("k")],
    ["a refused write without check-and-set", "false", (consul) => consul.kvPut("k", "v")],
    ["errors in a successful transaction", '{"Errors":[{}]}', (consul) => consul.kvTxn([{ delete: "k" }])],
    ["a role that is no boolean", JSON.stringify({ ...SELF, Config: { Server: "no" } }), (consul) => consul.self()],
    ["a statistic that is no count", JSON.stringify(SELF).replace('"9"', '"-9"'), (consul) => consul.self()],
    ["an unknown member status", '[{"Name":"n","Addr":"a","Port":1,"Status":5}]', (consul) => consul.members()],
    [
      "an empty coordinate",
      '[{"Node":"n","Coord":{"Vec":[],"Error":0,"Adjustment":0,"Height":0}}]',
      (consul) => consul.coordinate("n"),
    ],
  ])("fails with `protocol` for %s", async (_name, body, call) => {
    expect((await failure(respondWithJson(body), call)).code).toBe("protocol");
  });
});
