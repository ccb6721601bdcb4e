/** Tests the Nomad client against a local server that misbehaves in many ways, over TCP and over a Unix socket. */
import { getEventListeners } from "node:events";
import { createServer, type RequestListener } from "node:http";
import { type AddressInfo, createServer as createTcpServer, type Server, type Socket } from "node:net";
import { text } from "node:stream/consumers";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type { NomadLimits } from "../../../../src/agents/nomad/calls/sender.js";
import { connectNomad, type NomadConnection } from "../../../../src/agents/nomad/connect.js";
import { nomadSettingsFrom } from "../../../../src/agents/nomad/settings.js";
import type { AgentErrorCode } from "../../../../src/agents/agent-error.js";
import { NomadError } from "../../../../src/agents/nomad/api.js";
import { tempDir } from "../../../harness/temp-dir.js";
import { cleanupsAfterEach } from "../../../harness/cleanups.js";

type Options = Parameters<typeof connectNomad>[1];

const TOKEN = "5ec2e7-token";
const LIMITS: NomadLimits = { timeoutMs: 10_000, maxBytes: 4_096 };
const SELF = { config: { ACL: { Enabled: true } }, stats: { client: { node_id: "n1", num_allocations: "2" } } };
const ALLOCATION = {
  ID: "a1",
  JobID: "web",
  Namespace: "default",
  NodeID: "n1",
  NodeName: "nomad-1",
  TaskGroup: "front",
  ClientStatus: "running",
  DesiredStatus: "run",
  CreateTime: Number("1795466308030704466"), // The time is in nanoseconds, rounded as JSON.parse would round it.
  ModifyTime: Number("1795466309030704466"),
  Job: {
    Version: 3,
    Meta: { owner: "web" },
    TaskGroups: [
      { Name: "back", Tasks: [{ Driver: "java" }] },
      { Name: "front", Tasks: [{ Driver: "exec" }, { Driver: "docker" }, { Driver: "exec" }] },
    ],
  },
};

const cleanups = cleanupsAfterEach();

/**
 * Starts the server and returns its address. The cleanup also destroys open connections, which many tests leave
 * hanging.
 */
async function listen(server: Server, path?: string): Promise<string> {
  const sockets = new Set<Socket>();
  server.on("connection", (socket: Socket) => {
    sockets.add(socket.on("error", () => {}));
  });
  await new Promise<void>((resolve) =>
    path === undefined ? server.listen(0, "127.0.0.1", resolve) : server.listen(path, resolve),
  );
  cleanups.push(async () => {
    for (const socket of sockets) socket.destroy();
    await new Promise((resolve) => server.close(resolve));
  });
  return path === undefined ? `http://127.0.0.1:${String((server.address() as AddressInfo).port)}` : `unix://${path}`;
}

function client(address: string, env: Record<string, string> = {}, limits: Options = {}): NomadConnection {
  return connectNomad(nomadSettingsFrom({ NOMAD_ADDR: address, NOMAD_TOKEN: TOKEN, ...env }), { ...LIMITS, ...limits });
}

async function clientOfServer(listener: RequestListener, limits: Options = {}): Promise<NomadConnection> {
  return client(await listen(createServer(listener)), {}, limits);
}

function json(value: unknown): RequestListener {
  return (_, response) => response.setHeader("content-type", "application/json").end(JSON.stringify(value));
}

async function failure(call: Promise<unknown>): Promise<NomadError> {
  const error = await call.then(
    () => new Error("it succeeded"),
    (e: unknown) => e,
  );
  expect(error).toBeInstanceOf(NomadError);
  const nomad = error as NomadError;
  expect(JSON.stringify([nomad.message, nomad.fields, nomad.stack])).not.toContain(TOKEN);
  return nomad;
}

describe("connectNomad", () => {
  test("sends the token, region and namespace, and allows a stale read", async () => {
    const seen: unknown[] = [];
    const address = await listen(
      createServer((request, response) => {
        seen.push([request.method, request.url, request.headers["x-nomad-token"]]);
        json(SELF)(request, response);
      }),
    );
    const nomad = client(address, { NOMAD_REGION: "eu west", NOMAD_NAMESPACE: "team" });
    expect(await nomad.self()).toEqual({ aclEnabled: true, isClient: true, nodeId: "n1", heldAllocations: 2 });
    expect(seen).toEqual([["GET", "/v1/agent/self?stale=true&region=eu+west&namespace=team", TOKEN]]);
  });

  test("lists running and complete drains, but not a cancelled one", async () => {
    const times = { StartedAt: "1970-01-01T00:00:01Z", UpdatedAt: "1970-01-01T00:00:09Z" };
    const clients = ["draining", "complete", "canceled"].map((Status) => ({
      ID: Status,
      LastDrain: { Status, ...times },
    }));
    const nomad = await clientOfServer(json([...clients, { ID: "never", LastDrain: null }]));
    expect(await nomad.drainedClients()).toEqual([
      { clientId: "draining", startedAtMs: 1_000 },
      { clientId: "complete", startedAtMs: 1_000, endedAtMs: 9_000 },
    ]);
  });

  test("connects over a Unix socket", async () => {
    const folder = tempDir("ibrl-nomad-");
    const nomad = client(await listen(createServer(json(SELF)), join(folder, "nomad.sock")));
    expect(await nomad.self()).toMatchObject({ nodeId: "n1" });
  });

  test("self returns no node ID for an agent that is only a server", async () => {
    const nomad = await clientOfServer(json({ config: {}, stats: { nomad: {} } }));
    expect(await nomad.self()).toEqual({ aclEnabled: false, isClient: false });
  });

  test("node decodes drivers and attributes of any name", async () => {
    const body = `{"ID":"n1","Name":"x","Status":"ready","Drivers":{"__proto__":{"Detected":true,"Healthy":true},"docker":{"Detected":true,"Healthy":false},"odd":{}},"StatusUpdatedAt":1,"Attributes":{"unique.consul.name":"web-1","empty":"","odd":1}}`;
    const node = await (
      await clientOfServer((_, response) => response.setHeader("x-nomad-index", "7").end(body))
    ).node("n1");
    expect([...node.drivers]).toEqual([
      ["__proto__", { detected: true, healthy: true }],
      ["docker", { detected: true, healthy: false }],
      ["odd", { detected: false, healthy: false }],
    ]);
    expect(Object.fromEntries(node.attributes)).toEqual({ "unique.consul.name": "web-1", empty: "" });
  });

  test("returns index 1 instead of 0, so that the next query blocks", async () => {
    const nomad = await clientOfServer((_, response) => response.setHeader("x-nomad-index", "0").end("[]"));
    expect(await nomad.allocations("n1")).toEqual({ index: "1", value: [], skipped: 0, sizeBytes: 2 });
  });

  test("allocations lists only the drivers of the allocation's own task group", async () => {
    const nomad = clientOfServer((_, response) =>
      response.setHeader("x-nomad-index", "7").end(JSON.stringify([ALLOCATION])),
    );
    expect(await (await nomad).allocations("n1")).toEqual({
      index: "7",
      skipped: 0,
      sizeBytes: JSON.stringify([ALLOCATION]).length,
      value: [
        {
          id: "a1",
          modifyIndex: 0,
          jobId: "web",
          namespace: "default",
          nodeId: "n1",
          nodeName: "nomad-1",
          taskGroup: "front",
          jobVersion: 3,
          clientStatus: "running",
          desiredStatus: "run",
          createdAtMs: 1_795_466_308_030,
          modifiedAtMs: 1_795_466_309_030,
          tasks: new Map(),
          jobHash: expect.stringMatching(/^[\da-f]{64}$/),
          network: expect.objectContaining({ mode: "host" }),
          drivers: ["docker", "exec"],
          reservedKbit: 0,
          endpoints: [],
          dynamicPorts: [],
        },
      ],
    });
  });

  test("escapes a node ID in the request path", async () => {
    const urls: (string | undefined)[] = [];
    const nomad = await clientOfServer((request, response) => {
      urls.push(request.url);
      response.writeHead(404).end("node not found");
    });
    expect((await failure(nomad.node("../jobs?x#y", { stale: true }))).code).toBe("not-found");
    expect(urls).toEqual(["/v1/node/..%2Fjobs%3Fx%23y?stale=true"]);
  });

  test.each<[number, string, AgentErrorCode, boolean]>([
    [400, "bad", "rejected", false],
    [403, "Permission denied", "permission", false],
    [404, "node not found", "not-found", false],
    [429, "slow down", "rate-limited", true],
    [500, "No cluster leader", "no-leader", true],
    [500, "rpc error: No path to region", "no-leader", true],
    [500, "no servers", "no-leader", true],
    [500, "boom", "server", true],
    [503, "", "server", true],
    [204, "", "protocol", true],
    [301, "", "protocol", true],
  ])("maps status %d with body %j to the error code %s", async (status, body, code, transient) => {
    const nomad = await clientOfServer((_, response) =>
      response.writeHead(status, { location: "http://127.0.0.1:1/" }).end(body),
    );
    const error = await failure(nomad.self());
    expect([error.code, error.transient, error.fields.status, error.absent]).toEqual([code, transient, status, false]);
  });

  test("names the ACL rules that a refused call needs", async () => {
    const nomad = await clientOfServer((_, response) => response.writeHead(403).end("Permission denied"));
    expect((await failure(nomad.self())).fields.permission).toBe("agent:read");
    expect((await failure(nomad.node("n1"))).fields.permission).toBe("node:read");
    expect((await failure(nomad.allocations("n1"))).message).toContain("namespace:read-job");
  });

  test("maySubmit is true after an index conflict, and false for a token that may only plan jobs", async () => {
    const nomad = await clientOfServer((request, response) => {
      if (request.url?.includes("/plan")) return json({ JobModifyIndex: 0 })(request, response);
      if (request.headers["x-nomad-token"] === "planner") return response.writeHead(403).end("Permission denied");
      return response.writeHead(500).end("Enforcing job modify index 9007199254740991: job does not exist");
    });
    const { signal } = new AbortController();
    expect(await Promise.all(["planner", "submitter"].map((token) => nomad.maySubmit(token, [], signal)))).toEqual([
      false,
      true,
    ]);
  });

  test("maySubmit tries the next driver if the namespace forbids one, and fails if it forbids all", async () => {
    const nomad = await clientOfServer(
      (request, response) =>
        void text(request).then((body) => {
          const [, driver] = /"Driver":"(\w+)"/.exec(body) ?? [];
          if (driver !== "java")
            return response.writeHead(500).end(`used task driver "${driver}" is not allowed in namespace "apps"`);
          if (request.headers["x-nomad-token"] === "reader") return response.writeHead(403).end("Permission denied");
          return response.writeHead(500).end("Enforcing job modify index 9007199254740991: job does not exist");
        }),
    );
    const { signal } = new AbortController();
    expect(await nomad.maySubmit("submitter", ["docker", "java"], signal)).toBe(true);
    expect(await nomad.maySubmit("reader", ["docker", "java"], signal)).toBe(false);
    const { transient, message } = await failure(nomad.maySubmit("submitter", ["docker"], signal));
    expect([transient, message]).toEqual([false, expect.stringMatching(/drivers docker, raw_exec.*--job-drivers/)]);
  });

  test("skips a malformed allocation in a list of many jobs, but fails for the list of its own job", async () => {
    const skipped: unknown[] = [];
    const good = { ...ALLOCATION, JobVersion: 3 };
    const body = JSON.stringify([{ ...good, ID: "a0", CreateTime: -1 }, good]);
    const nomad = await clientOfServer((_, response) => response.setHeader("x-nomad-index", "7").end(body), {
      onSkipped: (_, entry) => skipped.push(entry),
    });
    expect(await nomad.allocations("n1")).toMatchObject({ value: [{ id: "a1" }], skipped: 1 });
    expect((await nomad.allocationsOf("w")).value).toMatchObject([{ id: "a1" }]);
    expect(skipped).toEqual([0, 1].map(() => ({ item: "a0", reason: "CreateTime is not a time" })));
    expect((await failure(nomad.jobAllocations("web"))).code).toBe("protocol");
  });

  test("allocations reads a list above the size limit, and skips only an oversized job", async () => {
    const large = { ...ALLOCATION, ID: "a0", Job: { ...ALLOCATION.Job, Meta: { filler: "x".repeat(5_000) } } };
    const body = JSON.stringify([large, ...Array.from({ length: 20 }, () => ALLOCATION)]);
    const skipped: unknown[] = [];
    const nomad = await clientOfServer((_, response) => response.setHeader("x-nomad-index", "7").end(body), {
      onSkipped: (_, entry) => skipped.push(entry),
    });
    expect(await nomad.allocations("n1")).toMatchObject({ value: { length: 20 }, index: "7", skipped: 1 });
    expect(skipped).toEqual([{ item: "an entry", reason: "it has more than 4096 bytes" }]);
  });

  test("allocations fails with `protocol` if the response is HTML", async () => {
    const nomad = await clientOfServer((_, response) => response.end("<html>Welcome</html>"));
    expect((await failure(nomad.allocations("n1"))).code).toBe("protocol");
  });

  test("shortens an error response to one line and redacts the token", async () => {
    const nomad = await clientOfServer((request, response) => {
      response.writeHead(500).end(`boom\n\x1b[31m ${String(request.headers["x-nomad-token"])} ${"x".repeat(2_000)}`);
    });
    const { message } = await failure(nomad.self());
    expect(message).toMatch(/^self: Nomad answered 500: boom \[31m <token> x+…$/);
    expect(message.length).toBeLessThan(450);
  });

  test.each<[string, string]>([
    ["HTML", "<html>Welcome</html>"],
    ["nothing", ""],
    ["cut JSON", '{"config":'],
    ["bytes that are no UTF-8", "\xff"],
    ["a list", "[]"],
    ["null", "null"],
    ["no statistics", '{"config":{}}'],
    ["a node ID that is no text", '{"config":{},"stats":{"client":{"node_id":7,"num_allocations":"0"}}}'],
    ["a count that is none", '{"config":{},"stats":{"client":{"node_id":"n","num_allocations":"-1"}}}'],
  ])("self fails with `protocol` if the response is %s", async (_, body) => {
    const nomad = await clientOfServer((__, response) => response.end(Buffer.from(body, "latin1")));
    expect((await failure(nomad.self())).code).toBe("protocol");
  });

  test.each(Object.keys(ALLOCATION))(
    "allocations fails with `protocol` and names the field if %s is missing",
    async (field) => {
      const nomad = await clientOfServer(json([{ ...ALLOCATION, [field]: undefined }]));
      const error = await failure(nomad.allocations("n1"));
      expect([error.code, error.message.includes(field)]).toEqual(["protocol", true]);
    },
  );

  test.each([
    ["announced", { "content-length": "999999999" }],
    ["sent without end", {}],
  ])("fails with `too-large` for a response over the limit that is %s", async (_, headers) => {
    const nomad = await clientOfServer((__, response) => {
      response.writeHead(200, headers);
      const pour = (): void => {
        while (!response.destroyed && response.write("x".repeat(1_024)));
        if (!response.destroyed) response.once("drain", pour);
      };
      pour();
    });
    expect((await failure(nomad.self())).code).toBe("too-large");
  });

  test.each<[string, RequestListener]>([
    ["never answers", () => {}],
    ["stops in the middle of its answer", (_, response) => void response.writeHead(200).write("{")],
    [
      "sends a byte now and then",
      (_, response) => {
        const drip = setInterval(() => response.write(" "), 5);
        response.on("close", () => clearInterval(drip));
      },
    ],
  ])("times out if the server %s", async (_, listener) => {
    const nomad = await clientOfServer(listener);
    const error = await failure(nomad.self({ timeoutMs: 50 }));
    expect([error.code, error.transient]).toEqual(["timeout", true]);
  });

  test("fails with `aborted` if the signal aborts during or before the call", async () => {
    const controller = new AbortController();
    const nomad = await clientOfServer(() => controller.abort());
    expect((await failure(nomad.self({ signal: controller.signal }))).code).toBe("aborted");
    expect((await failure(nomad.self({ signal: controller.signal }))).code).toBe("aborted");
  });

  test("leaves no listeners on a long-lived abort signal", async () => {
    const { signal } = new AbortController();
    const nomad = await clientOfServer(json(SELF));
    await Promise.all([nomad.self({ signal }), nomad.self({ signal }), failure(nomad.node("n1", { signal }))]);
    expect(getEventListeners(signal, "abort")).toEqual([]);
  });

  test("does not report Nomad as absent if the server closes the connection or speaks another protocol", async () => {
    const closes = client(await listen(createTcpServer((socket) => socket.destroy())));
    const closed = await failure(closes.self());
    expect([closed.code, closed.absent]).toEqual(["unreachable", false]);

    const babbles = client(await listen(createTcpServer((socket) => socket.end("SSH-2.0-OpenSSH\r\n"))));
    expect((await failure(babbles.self())).code).toBe("protocol");

    const halfway = await clientOfServer((_, response) => {
      response.writeHead(200, { "content-length": "100" }).write("{", () => response.destroy());
    });
    expect((await failure(halfway.self())).code).toBe("unreachable");
  });

  test("reports Nomad as absent if nothing listens on the port or the socket is missing", async () => {
    const server = createTcpServer();
    const address = await listen(server);
    await cleanups.pop()?.();
    for (const nomad of [client(address), client(`unix://${join(tmpdir(), "ibrl-no-such.sock")}`)]) {
      const error = await failure(nomad.self());
      expect([error.code, error.absent, error.transient]).toEqual(["unreachable", true, true]);
    }
  });

  test("fails with `unreachable` for TLS to a plain HTTP server", async () => {
    const plain = await listen(createServer(json(SELF)));
    const error = await failure(client(plain.replace("http:", "https:")).self());
    expect([error.code, error.absent]).toEqual(["unreachable", false]);
  });

  test("allocations returns the address of an allocation in bridge mode, and skips one with an invalid ID", async () => {
    const body = JSON.stringify([
      { ...ALLOCATION, NetworkStatus: { Address: "172.26.64.2" } },
      { ...ALLOCATION, ID: "a\n2" },
    ]);
    const nomad = await clientOfServer((_, response) => response.setHeader("x-nomad-index", "7").end(body));
    expect(await nomad.allocations("n1")).toMatchObject({ value: [{ ownAddress: "172.26.64.2" }], skipped: 1 });
  });

  test("reservedWork sums the tasks' resources, and adds the bandwidth of the job in the same namespace", async () => {
    const task = { Cpu: { CpuShares: 100 }, Memory: { MemoryMB: 64 } };
    const Ports = [
      { HostIP: "127.0.0.2", Value: 80 },
      { HostIP: "192.0.2.1", Value: 81 },
    ];
    const AllocatedResources = { Tasks: { a: task, b: task }, Shared: { Ports } };
    const allocations = ["team", "other"].map((Namespace) => ({
      NodeID: "n1",
      JobID: "web",
      Namespace,
      AllocatedResources,
    }));
    const jobs = [{ ID: "web", Namespace: "team", Meta: { ibrl_bandwidth_mbit: "2.5" } }];
    const nomad = await clientOfServer((request, response) =>
      json(request.url?.startsWith("/v1/jobs") ? jobs : allocations)(request, response),
    );
    const reserved = { nodeId: "n1", jobId: "web", cpuMhz: 200, memoryMb: 128, loopbackPorts: [80] };
    expect(await nomad.reservedWork()).toEqual([
      { ...reserved, namespace: "team", promisedKbit: 2_500 },
      { ...reserved, namespace: "other", promisedKbit: 0 },
    ]);
  });

  test("reservedWork has the bandwidth of a job that is registered just before Nomad lists the allocations", async () => {
    const jobs: object[] = [];
    const nomad = await clientOfServer((request, response) => {
      if (request.url?.startsWith("/v1/jobs")) return json(jobs)(request, response);
      jobs.push({ ID: "web", Namespace: "default", Meta: { ibrl_bandwidth_mbit: "200" } });
      json([{ NodeID: "n1", JobID: "web", Namespace: "default", AllocatedResources: { Tasks: {} } }])(
        request,
        response,
      );
    });
    expect(await nomad.reservedWork()).toMatchObject([{ jobId: "web", promisedKbit: 200_000 }]);
  });

  test("maySubmit fails instead of deciding if Nomad has no leader", async () => {
    const nomad = await clientOfServer((_, response) => response.writeHead(500).end("No cluster leader"));
    expect((await failure(nomad.maySubmit("submitter", [], new AbortController().signal))).code).toBe("no-leader");
  });

  const LOG = { allocationId: "a1", task: "web", stream: "stdout", follow: true } as const;

  test.each([
    ["before", true],
    ["during", false],
  ])("logs fails with `aborted` if the signal aborts %s the reading of the log", async (_, isBefore) => {
    const controller = new AbortController();
    const nomad = await clientOfServer((__, response) => void response.write("line\n"));
    const log = (await nomad.logs(LOG, { signal: controller.signal }))[Symbol.asyncIterator]();
    if (!isBefore) expect(String((await log.next()).value)).toBe("line\n");
    controller.abort();
    expect((await failure(log.next())).code).toBe("aborted");
    expect(getEventListeners(controller.signal, "abort")).toEqual([]);
  });

  test("logs names the missing ACL rule instead of streaming the refusal as a log", async () => {
    const nomad = await clientOfServer((_, response) => response.writeHead(403).end("Permission denied"));
    expect((await failure(nomad.logs(LOG))).fields.permission).toBe("namespace:read-logs");
  });

  test("fails with `rejected` if a caller's token cannot be sent in a header", async () => {
    const nomad = await clientOfServer(json(SELF));
    expect((await failure(nomad.self({ token: "two\nlines" }))).code).toBe("rejected");
  });
});

describe("a plan with a workload identity, which Nomad before 2.0.4 cannot look up", () => {
  const LOOKUP_ERROR = "rpc error: acl token lookup failed: index error: UUID must be 36 characters";
  const job = { namespace: "shop", jobId: "web", version: 0, groups: new Map(), document: { TaskGroups: [] } };
  const nomadThat = (answersUuid: RequestListener) =>
    clientOfServer((request, response) => {
      if (request.headers["x-nomad-token"]?.length === 36) answersUuid(request, response);
      else response.writeHead(500).end(LOOKUP_ERROR);
    });

  test("succeeds without ACLs, for a spawn and for a move", async () => {
    const nomad = await nomadThat(json({ FailedTGAllocs: null }));
    expect((await nomad.plan({ ID: "web" })).problems).toEqual([]);
    expect(await nomad.steering.planExtraAllocation(job, "front")).toEqual([]);
  });

  test("asks for a token with ACLs", async () => {
    const nomad = await nomadThat((_, response) => response.writeHead(403).end("Forbidden"));
    await expect(nomad.plan({ ID: "web" })).rejects.toMatchObject({
      code: "permission",
      message: expect.stringContaining("give the placers a nomad_token"),
    });
  });
});
