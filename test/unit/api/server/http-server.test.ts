/** Tests the HTTP server over real sockets: Vistara Hypercore's JSON, authentication and limits. */
import { once } from "node:events";
import { request } from "node:http";
import { connect, type LookupFunction } from "node:net";
import { pino } from "pino";
import { Gauge, Registry } from "prom-client";
import type { NodeView } from "../../../../src/beacon/trust/node-view.js";
import type { ReadyStatus } from "../../../../src/api/server/cluster-reader.js";
import type { HttpResponse } from "../../../../src/api/server/http-route.js";
import { HttpApi, type HttpApiOptions } from "../../../../src/api/server/http-server.js";
import type { HostPort } from "../../../../src/runtime/settings/settings.js";
import { BEARER, NOMAD_TOKEN } from "../../../harness/some-guard.js";
import { identity, NOW_MS, verifiedBeacon, verifiedState, workload } from "../../../harness/records.js";
import { blockingReader, httpOptions } from "../../../harness/api-options.js";
import { cleanupsAfterEach } from "../../../harness/cleanups.js";

const nodeRef = { id: "5f3c2d1e-0a9b-4c8d-8e7f-112233445566", address: "192.0.2.17", datacenter: "dc1" };
const views: NodeView[] = [
  {
    ...nodeRef,
    name: "node-a",
    trust: "pinned",
    alive: true,
    beacon: verifiedBeacon({ node: "node-a", queueDepth: 0, lossRatio: 0 }),
    state: verifiedState({ node: "node-a", workloads: [workload(1)] }),
  },
  { ...nodeRef, name: "node-b", trust: "no-sidecar" },
];
const ready: ReadyStatus = { ready: true, consul: "connected", standalone: false };

/** Resolves every name to 127.0.0.1, as the DNS server of a rebinding attack would. */
const rebindingLookup: LookupFunction = (_name, { all }, done) =>
  all === true ? done(null, [{ address: "127.0.0.1", family: 4 }]) : done(null, "127.0.0.1", 4);

const cleanups = cleanupsAfterEach();

async function serve(options: Partial<HttpApiOptions> = {}): Promise<HostPort & { url: string; api: HttpApi }> {
  const api = new HttpApi(httpOptions({ reader: { list: async () => views }, ...options }));
  cleanups.push(() => api.close(0));
  const bound = await api.start();
  return { ...bound, url: `http://127.0.0.1:${String(bound.port)}`, api };
}

/** Sends the text unchanged, and resolves with everything received once the server closes the connection. */
function sendRaw({ host, port }: HostPort, text: string): Promise<string> {
  return new Promise((resolve) => {
    let got = "";
    const socket = connect(port, host, () => socket.write(text));
    socket.on("data", (chunk) => (got += chunk.toString("latin1")));
    socket.on("error", () => {});
    socket.on("close", () => resolve(got));
  });
}

describe("HttpApi: /list", () => {
  test.each(["GET", "POST"])("responds to %s with Vistara Hypercore's JSON plus the signed records", async (method) => {
    const { url } = await serve();
    const response = await fetch(`${url}/list`, { method });
    expect(response.status).toBe(200);
    expect(response.headers.get("content-type")).toMatch(/^application\/json/);
    const base64 = (bytes: Uint8Array | undefined) => Buffer.from(bytes ?? []).toString("base64");
    const [a] = views;
    expect(await response.json()).toEqual({
      response: {
        reputation_sha256: expect.stringMatching(/^[0-9a-f]{64}$/) as string,
        states: [
          {
            node: { id: nodeRef.id, ip: nodeRef.address, name: "node-a", datacenter: "dc1" },
            trust: "pinned",
            alive: true,
            sealed_beacon: base64(a?.beacon?.sealed),
            sealed_state: base64(a?.state?.sealed),
            state_signature: base64(a?.state?.signature),
            beacon: {
              beacon_node_id: Buffer.from(identity(1).publicKey.subarray(0, 8)).toString("hex"),
              node_signature: base64(a?.beacon?.signature),
              timestamp: NOW_MS / 1000,
              node_capabilities: ["container", "vm"],
              latency_ms: 12.35,
              jitter_ms: 1,
              packet_loss: 0,
              queue_depth: 0,
              price_per_gb: 0.01,
            },
            workloads: [{ id: workload(1).id, allocation_id: workload(1).id }],
          },
          { node: { id: nodeRef.id, ip: nodeRef.address, name: "node-b", datacenter: "dc1" }, trust: "no-sidecar" },
        ],
      },
    });
  });

  test("returns an empty response object if there are no nodes", async () => {
    const { url } = await serve({ reader: { list: async () => [] } });
    expect(await (await fetch(`${url}/list`)).json()).toEqual({ response: {} });
  });

  test("responds to HEAD with the Content-Length of GET and no body", async () => {
    const { url } = await serve();
    const [head, get] = [await fetch(`${url}/list`, { method: "HEAD" }), await fetch(`${url}/list`)];
    expect(await head.text()).toBe("");
    expect(head.headers.get("content-length")).toBe(String((await get.arrayBuffer()).byteLength));
  });

  test("responds to an internal error with 400 and its message, and logs it", async () => {
    const lines: string[] = [];
    const logger = pino({ level: "error" }, { write: (line: string) => void lines.push(line) });
    const { url } = await serve({ logger, reader: { list: async () => Promise.reject(new Error("no registry")) } });
    const response = await fetch(`${url}/list`);
    expect([response.status, await response.json()]).toEqual([400, { error: "no registry" }]);
    expect(lines.join("")).toMatch(/http request failed/);
  });

  test("aborts the reader if the client disconnects", async () => {
    const reader = blockingReader(views);
    const { url } = await serve({ reader });
    const client = new AbortController();
    const response = fetch(`${url}/list`, { signal: client.signal }).catch(() => "gone");
    await reader.asked;
    client.abort();
    expect(await response).toBe("gone");
    await reader.aborted;
  });
});

describe("HttpApi: other paths", () => {
  test.each([
    ["POST", "/spawn", 400, /image_ref/, null],
    ["POST", "/stop?id=x", 409, /--enable-placement/, null],
    ["POST", "/stop", 400, /id is missing/, null],
    ["POST", "/logs?id=x", 409, /--enable-placement/, null],
    ["PUT", "/stop?id=x", 405, /needs POST/, "POST"],
    ["GET", "/logs?id=x", 401, /needs credentials/, null],
    ["PUT", "/logs?id=x", 405, /needs GET, POST/, "GET, POST"],
    ["GET", "/stop?id=x", 405, /any web page/, "POST"],
    ["GET", "/spawn", 405, /any web page/, "POST"],
    ["DELETE", "/list", 405, /needs GET, HEAD, POST/, "GET, HEAD, POST"],
    ["POST", "/metrics", 405, /needs GET, HEAD/, "GET, HEAD"],
    ["OPTIONS", "/list", 405, /needs/, "GET, HEAD, POST"],
    ["GET", "/", 404, /\/list/, null],
    ["GET", "/list/", 404, /unknown path/, null],
    ["GET", "/__proto__", 404, /unknown path/, null],
  ])("responds to %s %s with %i", async (method, path, status, error, allow) => {
    const { url } = await serve();
    const response = await fetch(url + path, {
      method,
      ...(method === "POST" ? { headers: { ...BEARER, "Content-Type": "application/json" } } : {}),
    });
    expect(response.status).toBe(status);
    expect(((await response.json()) as { error: string }).error).toMatch(error);
    expect(response.headers.get("allow")).toBe(allow);
  });

  test("serves the registry at /metrics in the Prometheus text format", async () => {
    const registry = new Registry();
    new Gauge({ name: "a_gauge", help: "h", registers: [registry] }).set(3);
    const { url } = await serve({ registry });
    const response = await fetch(`${url}/metrics`);
    expect(response.headers.get("content-type")).toMatch(/^text\/plain; version=0\.0\.4/);
    expect(await response.text()).toMatch(/^a_gauge 3$/m);
  });

  test("passes /readyz?joined only after the join, and serves nothing but checks as the health server", async () => {
    let hasJoined = false;
    const { url } = await serve({ kind: "health", readiness: { status: () => ready, hasJoined: () => hasJoined } });
    const paths = ["/healthz", "/readyz", "/readyz?joined", "/metrics", "/list", "/"];
    const statuses = () => Promise.all(paths.map(async (path) => (await fetch(`${url}${path}`)).status));
    expect(await statuses()).toEqual([200, 200, 503, 404, 404, 404]);
    hasJoined = true;
    expect(await statuses()).toEqual([200, 200, 200, 404, 404, 404]);
  });

  test("responds 200 at /healthz even when not ready, and reports Consul's state at /readyz", async () => {
    let status: ReadyStatus = { ready: false, consul: "connecting", standalone: false };
    const { url } = await serve({ readiness: { status: () => status } });
    expect((await fetch(`${url}/healthz`)).status).toBe(200);
    const before = await fetch(`${url}/readyz`);
    expect([before.status, await before.json()]).toEqual([503, status]);
    status = { ready: true, consul: "unreachable", standalone: true };
    const after = await fetch(`${url}/readyz`);
    expect([after.status, await after.json()]).toEqual([200, status]);
  });

  test("reports each response once, with unknown paths as `other`", async () => {
    const reported: [string, number][] = [];
    const { url } = await serve({ onResponse: (route, status) => reported.push([route, status]) });
    for (const path of ["/list?x=1", "/nothing", "/spawn"]) await fetch(url + path);
    expect(reported).toEqual([
      ["/list", 200],
      ["other", 404],
      ["/spawn", 405],
    ]);
  });
});

describe("HttpApi: requests that change something", () => {
  const json = { "Content-Type": "application/json" };
  const post = async (headers: Record<string, string>, path = "/spawn") => {
    const { host, port } = await serve();
    const lines = Object.entries({
      Host: `127.0.0.1:${String(port)}`,
      "Content-Length": "2",
      Connection: "close",
      ...headers,
    }).map(([name, value]) => `${name}: ${value}\r\n`);
    const [head = "", body = ""] = (
      await sendRaw({ host, port }, `POST ${path} HTTP/1.1\r\n${lines.join("")}\r\n{}`)
    ).split("\r\n\r\n");
    return { status: Number(head.split(" ")[1]), head, body, port };
  };

  test.each(["/spawn", "/stop?id=x"])("requires credentials for POST %s, even on loopback", async (path) => {
    const status = async (headers: Record<string, string>) => (await post({ ...json, ...headers }, path)).status;
    expect(await status({})).toBe(401);
    expect(await status({ Authorization: "Bearer 00" })).toBe(401);
    expect(await status({ "X-Nomad-Token": "8176afd3-772d-0b71-8f85-7fa5d903e9d4" })).toBe(401);
    expect(await status({ "X-Nomad-Token": NOMAD_TOKEN })).toBe(path === "/spawn" ? 400 : 409);
    expect(await status(BEARER)).toBe(path === "/spawn" ? 400 : 409);
  });

  // A web page can make the operator's browser send these requests. They must fail even with a valid token.
  test.each<[string, Record<string, string>]>([
    ["of another site", { ...json, ...BEARER, Origin: "http://evil.example" }],
    ["of another port of this host", { ...json, ...BEARER, Origin: "http://127.0.0.1:1" }],
    ["of a sandboxed frame", { ...json, ...BEARER, Origin: "null" }],
    ["whose browser says that it is cross-site", { ...json, ...BEARER, "Sec-Fetch-Site": "cross-site" }],
    ["whose browser says that it is same-site", { ...json, ...BEARER, "Sec-Fetch-Site": "same-site" }],
    ["under a name that was rebound to 127.0.0.1", { ...json, ...BEARER, Host: "evil.example" }],
  ])("refuses a request from a web page %s", async (_, headers) => {
    const { status, head } = await post(headers);
    expect(status).toBe(403);
    expect(head).not.toMatch(/access-control/i);
  });

  test.each([
    "application/x-www-form-urlencoded",
    "multipart/form-data; boundary=x",
    "text/plain",
    "application/jsonp",
    "",
  ])("responds 415 to the content type %j, which is not JSON", async (type) => {
    expect(await post({ ...BEARER, ...(type === "" ? {} : { "Content-Type": type }) })).toMatchObject({ status: 415 });
  });

  test("accepts a request from a page of the same origin", async () => {
    const { host, port } = await serve();
    const own = `127.0.0.1:${String(port)}`;
    const text = `POST /spawn HTTP/1.1\r\nHost: ${own}\r\nOrigin: http://${own}\r\nSec-Fetch-Site: same-origin\r\nContent-Type: application/json; charset=utf-8\r\n${Object.entries(
      BEARER,
    )
      .map(([n, v]) => `${n}: ${v}`)
      .join("")}\r\nConnection: close\r\nContent-Length: 2\r\n\r\n{}`;
    expect(await sendRaw({ host, port }, text)).toMatch(/^HTTP\/1\.1 400 /);
  });

  test("grants no CORS permission to a preflight request", async () => {
    const { url } = await serve();
    const response = await fetch(`${url}/spawn`, {
      method: "OPTIONS",
      headers: {
        Origin: "http://evil.example",
        "Access-Control-Request-Method": "POST",
        "Access-Control-Request-Headers": "x-nomad-token",
      },
    });
    expect(response.status).toBe(405);
    expect([...response.headers.keys()].filter((name) => name.startsWith("access-control"))).toEqual([]);
  });
});

describe("HttpApi: Host header and limits", () => {
  const get = (headers: string, path = "/list") => `GET ${path} HTTP/1.1\r\n${headers}Connection: close\r\n\r\n`;

  test.each(["Host: evil.example\r\n", "", "Host: localhost.evil.example:80\r\n"])(
    "responds 403 to the Host header line %j",
    async (host) => {
      const response = await sendRaw(await serve(), get(host));
      expect(response).toMatch(/^HTTP\/1\.1 403 /);
      expect(response).not.toMatch(/node-a/);
    },
  );

  test("serves only the monitoring paths to a page that uses DNS rebinding", async () => {
    const { port } = await serve();
    // The browser loaded the page from another server. The page's name now resolves to this host, so the browser treats
    // the requests as same-origin.
    const site = { host: "page.example", port, lookup: rebindingLookup };
    const statusOf = (path: string, method = "GET") =>
      new Promise<number>((resolve, reject) => {
        const headers = { "Content-Type": "application/json", "Sec-Fetch-Site": "same-origin" };
        request({ ...site, path, method, headers }, (response) => resolve(response.resume().statusCode ?? 0))
          .on("error", reject)
          .end();
      });
    const paths = ["/", "/list", "/page/live", "/page/day", "/logs", "/cluster.services.api.ClusterService/List"];
    expect(await Promise.all(paths.map((path) => statusOf(path)))).toEqual(paths.map(() => 403));
    expect(await Promise.all(["/list", "/spawn", "/stop"].map((path) => statusOf(path, "POST")))).toEqual([
      403, 403, 403,
    ]);
    // The monitoring paths accept any host name.
    expect(await Promise.all(["/metrics", "/healthz", "/readyz"].map((path) => statusOf(path)))).toEqual([
      200, 200, 200,
    ]);
  });

  test("suggests --http-host-name when it refuses a host name", async () => {
    expect(await sendRaw(await serve(), get("Host: ibrl.corp.example\r\n"))).toContain(
      "--http-host-name ibrl.corp.example",
    );
  });

  test("accepts a configured host name", async () => {
    expect(
      await sendRaw(await serve({ hostNames: () => ["node-a.internal"] }), get("Host: node-a.internal:8001\r\n")),
    ).toMatch(/^HTTP\/1\.1 200 /);
  });

  test("sends no CORS headers to another origin", async () => {
    const { url } = await serve();
    const response = await fetch(`${url}/list`, { headers: { Origin: "http://evil.example" } });
    expect([...response.headers.keys()].filter((name) => name.startsWith("access-control"))).toEqual([]);
    expect(response.headers.get("x-content-type-options")).toBe("nosniff");
  });

  test("responds 431 to headers over the size limit", async () => {
    expect(await sendRaw(await serve(), get(`Host: localhost\r\nX: ${"a".repeat(9_000)}\r\n`))).toMatch(
      /^HTTP\/1\.1 431 /,
    );
  });

  test("responds 413 to a Content-Length over the limit without waiting for the body", async () => {
    expect(
      await sendRaw(await serve(), "POST /list HTTP/1.1\r\nHost: localhost\r\nContent-Length: 10000000\r\n\r\n"),
    ).toMatch(/^HTTP\/1\.1 413 /);
  });

  test("responds 413 to a chunked body that exceeds the limit", async () => {
    const bound = await serve({ limits: { maxBodyBytes: 16 } });
    const chunk = "a".repeat(17);
    expect(
      await sendRaw(
        bound,
        `POST /list HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\n11\r\n${chunk}\r\n`,
      ),
    ).toMatch(/^HTTP\/1\.1 413 /);
  });

  test("responds 408 if the headers are never completed", async () => {
    const bound = await serve({ limits: { headersTimeoutMs: 50, requestTimeoutMs: 50, checkIntervalMs: 10 } });
    expect(await sendRaw(bound, "GET /list HTTP/1.1\r\nHost: localhost\r\nX-Slow:")).toMatch(/^HTTP\/1\.1 408 /);
  });

  test("responds 400 to bytes that are not HTTP", async () => {
    expect(await sendRaw(await serve(), "\u0016\u0003\u0001 hello\r\n\r\n")).toMatch(/^HTTP\/1\.1 400 /);
  });

  test("evicts an idle connection at the connection limit, but not one with a request in progress", async () => {
    const reader = blockingReader(views);
    const bound = await serve({ limits: { total: 1 }, reader });
    const idle = connect(bound.port, bound.host);
    idle.on("error", () => {});
    await new Promise((resolve) => idle.once("connect", resolve));
    const cut = new Promise((resolve) => idle.once("close", resolve));
    const worked = sendRaw(bound, get("Host: localhost\r\n"));
    await cut;
    await reader.asked;
    expect(await sendRaw(bound, get("Host: localhost\r\n", "/healthz"))).toBe("");
    reader.finish();
    expect(await worked).toMatch(/^HTTP\/1\.1 200 /);
    expect(await sendRaw(bound, get("Host: localhost\r\n", "/healthz"))).toMatch(/^HTTP\/1\.1 200 /);
  });

  test("responds 429 while a client is at its limit of open calls, except to health checks", async () => {
    const reader = blockingReader(views);
    const { url } = await serve({ limits: { openPerClient: 1 }, reader });
    const first = fetch(`${url}/list`);
    await reader.asked;
    const over = await fetch(`${url}/logs`);
    expect([over.status, over.headers.get("retry-after"), await over.json()]).toEqual([
      429,
      "1",
      { error: expect.stringMatching(/too many calls/) as string },
    ]);
    expect((await fetch(`${url}/healthz`)).status).toBe(200);
    reader.finish();
    expect((await first).status).toBe(200);
    expect((await fetch(`${url}/logs`)).status).toBe(401);
  });

  test("responds 429 to calls over a client's rate limit", async () => {
    const { url } = await serve({ limits: { perS: 0, burst: 2 } });
    expect([
      (await fetch(`${url}/logs`)).status,
      (await fetch(`${url}/logs`)).status,
      (await fetch(`${url}/logs`)).status,
    ]).toEqual([401, 401, 429]);
  });

  test("disconnects a client that does not read its response", async () => {
    const big = { ...views[0], detail: "x".repeat(8 * 1024 * 1024) } as NodeView;
    const bound = await serve({ limits: { callMs: 300, openPerClient: 1 }, reader: { list: async () => [big] } });
    const slow = connect(bound.port, bound.host);
    slow.pause().on("error", () => {});
    slow.write(get("Host: localhost\r\n"));
    // The client's slot is freed although it never reads.
    let status = 429;
    while (status === 429) {
      status = (await fetch(`${bound.url}/logs`)).status;
      await new Promise((resolve) => setTimeout(resolve, 20));
    }
    expect(status).toBe(401);
    slow.destroy();
  });
});

describe("HttpApi: streams", () => {
  /** Serves `text` again and again at /stream. `ended` resolves when the server has stopped streaming. */
  async function serveStream(text: string, limits: NonNullable<HttpApiOptions["limits"]>) {
    const end = new AbortController();
    const stream: HttpResponse["stream"] = async (send, sleep) => {
      do await send(text);
      while (await sleep(1));
      end.abort();
    };
    const route = { methods: ["GET"], isStream: true, read: () => ({ status: 200, body: "", stream }) } as const;
    const server = await serve({ limits, calls: [{ routes: { "/stream": route } }] });
    return { ...server, ended: once(end.signal, "abort") };
  }

  test("disconnects a client that does not read", async () => {
    const { host, port, ended } = await serveStream("x".repeat(1_000_000), { callMs: 50 });
    const socket = connect(port, host).on("error", () => {});
    socket.write("GET /stream HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n");
    await ended;
    await new Promise((resolve) => socket.on("close", resolve).resume());
    expect(socket.destroyed).toBe(true);
  });

  test("closes a client's stream to admit its request at the limit of open calls", async () => {
    const { url, ended } = await serveStream("x", { openPerClient: 1 });
    const streamed = (await fetch(`${url}/stream`)).text().catch(() => "cut off");
    expect((await fetch(`${url}/list`)).status).toBe(200);
    await ended;
    expect(await streamed).toBe("cut off");
  });

  test.each(["/page/live", "/page/day"])("responds to %s with 404 if the server has no web UI", async (path) => {
    expect((await fetch((await serve()).url + path)).status).toBe(404);
  });
});

describe("HttpApi: start and close", () => {
  test("rejects with `in-use` if the port is taken", async () => {
    const { host, port } = await serve();
    const second = new HttpApi(httpOptions({ bind: { host, port } }));
    await expect(second.start()).rejects.toMatchObject({ name: "BindError", code: "in-use" });
  });

  test("rejects an address other than loopback with `not-loopback`", async () => {
    await expect(serve({ bind: { host: "0.0.0.0", port: 0 } })).rejects.toMatchObject({ code: "not-loopback" });
  });

  test("disconnects a request that outlasts the grace period, and aborts its reader", async () => {
    const reader = blockingReader(views);
    let aborted = false;
    void reader.aborted.then(() => (aborted = true));
    const { url, api } = await serve({ reader });
    const response = fetch(`${url}/list`).then(
      () => "answered",
      () => "cut",
    );
    await reader.asked;
    await api.close(1);
    expect([await response, aborted]).toEqual(["cut", true]);
  });

  test("lets a request finish within the grace period", async () => {
    const reader = blockingReader(views);
    const { url, api } = await serve({ reader });
    const response = fetch(`${url}/list`);
    await reader.asked;
    const closed = api.close(60_000);
    reader.finish();
    expect((await response).status).toBe(200);
    await closed;
  });
});
