/** Tests that the proxy is selected by the rules of Go's HTTP clients, as in `consul` and `nomad`. */
import { once } from "node:events";
import { createServer as createHttpServer } from "node:http";
import { type AddressInfo, createServer, type Socket } from "node:net";
import { jest } from "@jest/globals";
import { connectConsulAdmin } from "../../../src/agents/consul/admin.js";
import { consulSettingsFrom } from "../../../src/agents/consul/settings.js";
import { connectNomad } from "../../../src/agents/nomad/connect.js";
import { nomadSettingsFrom } from "../../../src/agents/nomad/settings.js";
import { proxyFromEnv } from "../../../src/agents/proxy.js";
import { describeFailure } from "../../../src/cli/command/failure.js";

const PROXY = { host: "proxy.example", port: 3128, headers: {} };
const AGENT = { secure: false, host: "consul.corp.example", port: 8500 };
const withCredentials = (credentials: string) => ({
  ...PROXY,
  headers: { "proxy-authorization": `Basic ${btoa(credentials)}` },
});

describe("proxyFromEnv", () => {
  test.each<[object, object | undefined]>([
    [{}, undefined],
    [{ HTTP_PROXY: "http://proxy.example:3128" }, PROXY],
    [{ http_proxy: "proxy.example:3128" }, PROXY],
    [{ HTTP_PROXY: "proxy.example" }, { ...PROXY, port: 80 }],
    [{ HTTP_PROXY: "http://[2001:db8::1]:8080" }, { ...PROXY, host: "2001:db8::1", port: 8080 }],
    [{ HTTP_PROXY: "http://me:a%40b@proxy.example:3128" }, withCredentials("me:a@b")],
    [{ HTTP_PROXY: "http://me:100%@proxy.example:3128" }, withCredentials("me:100%")],
    [{ HTTPS_PROXY: "proxy.example:3128" }, undefined],
    [{ HTTP_PROXY: "socks5://proxy.example:3128" }, undefined],
  ])("selects the expected proxy, or none, for %j", (env, expected) => {
    expect(proxyFromEnv(env as Record<string, string>, AGENT)).toEqual(expected);
  });

  test.each([
    ["*", "consul.corp.example", false],
    ["corp.example", "consul.corp.example", false],
    ["other.example, .corp.example", "consul.corp.example", false],
    ["*.corp.example", "CONSUL.corp.example.", false],
    [".corp.example", "corp.example", true],
    ["orp.example", "consul.corp.example", true],
    ["corp.example:8500", "consul.corp.example", false],
    ["corp.example:8501", "consul.corp.example", true],
    ["10.0.0.5", "10.0.0.5", false],
    ["10.0.0.5", "10.0.0.50", true],
    ["10.0.0.0/8", "10.9.8.7", false],
    ["10.0.0.0/8", "11.9.8.7", true],
    ["10.0.0.0/33", "10.0.0.0", true],
    ["10.0.0.0/x", "10.0.0.0", true],
    ["10.0.0.0/", "11.9.8.7", true],
    ["2001:db8::/32", "2001:db8::7", false],
    ["[2001:db8::7]:8500", "2001:db8::7", false],
    ["2001:db8::7", "2001:db8::8", true],
    ["", "localhost", false],
    ["", "127.0.0.9", false],
    ["", "::1", false],
    ["", "10.0.0.5", true],
  ])("with NO_PROXY=%s, uses the proxy for %s: %s", (rules, host, isByProxy) => {
    const env = { HTTP_PROXY: "proxy.example:3128", HTTPS_PROXY: "proxy.example:3128", NO_PROXY: rules };
    for (const secure of [false, true])
      expect(proxyFromEnv(env, { secure, host, port: 8500 })).toEqual(isByProxy ? PROXY : undefined);
  });
});

describe("TunnelAgent", () => {
  let stopProxy: () => void;
  // The tunnel's own timeout then never passes, so a call that waits for it does not end.
  beforeEach(() => void jest.useFakeTimers({ doNotFake: ["nextTick", "setImmediate", "queueMicrotask"] }));
  afterEach(() => {
    jest.useRealTimers();
    stopProxy();
  });

  /** Returns a Nomad client whose proxy calls `onConnect` for each CONNECT request, and never opens a tunnel. */
  async function clientBehindProxy(onConnect: (socket: Socket) => void) {
    const sockets: Socket[] = [];
    const server = createServer((socket) =>
      sockets.push(socket.on("error", () => {}).once("data", () => onConnect(socket))),
    );
    await once(server.listen(0, "127.0.0.1"), "listening");
    stopProxy = () => {
      for (const socket of sockets) socket.destroy();
      server.close();
    };
    const { port } = server.address() as AddressInfo;
    const settings = nomadSettingsFrom({ NOMAD_ADDR: `https://127.0.0.1:${port}` });
    return connectNomad({
      ...settings,
      address: { ...settings.address, proxy: { host: "127.0.0.1", port, headers: {} } },
    });
  }

  test("fails a call with the status of a proxy that refuses the tunnel", async () => {
    const nomad = await clientBehindProxy((socket) => socket.end("HTTP/1.1 407 Authenticate\r\n\r\n"));
    await expect(nomad.self()).rejects.toMatchObject({
      code: "unreachable",
      message: expect.stringMatching(/the proxy 127\.0\.0\.1:\d+: the proxy answered 407$/),
    });
  });

  test("lets a call time out if the proxy never responds", async () => {
    const nomad = await clientBehindProxy(() => jest.advanceTimersByTime(50));
    await expect(nomad.self({ timeoutMs: 50 })).rejects.toMatchObject({ code: "timeout" });
  });

  test("lets a call be aborted while it waits for the proxy", async () => {
    const controller = new AbortController();
    const nomad = await clientBehindProxy(() => controller.abort());
    await expect(nomad.self({ signal: controller.signal })).rejects.toMatchObject({ code: "aborted" });
  });
});

describe.each(["Consul", "Nomad"])("describeFailure: a call to %s through a proxy", (agent) => {
  /** Without a status, the proxy is down. */
  async function messageOf(status?: number, body = "", headers = {}): Promise<string> {
    const server = createHttpServer((_, response) => response.writeHead(status!, headers).end(body));
    await once(server.listen(0, "127.0.0.1"), "listening");
    const { port } = server.address() as AddressInfo;
    if (status === undefined) server.close();
    const address = {
      secure: false,
      host: "127.0.0.1",
      port,
      pathPrefix: "",
      socketPath: null,
      proxy: { host: "127.0.0.1", port, headers: {} },
    };
    const call =
      agent === "Consul"
        ? connectConsulAdmin({ ...consulSettingsFrom({}), address }).agentConfig()
        : connectNomad({ ...nomadSettingsFrom({}), address }).self();
    const error = await call.catch((thrown: unknown) => thrown);
    server.close();
    return describeFailure(error, { flags: {}, baseFlags: {} }).message;
  }

  test.each<Parameters<typeof messageOf>>([
    [undefined, "", {}],
    [403, "Blocked by company policy", {}],
    [407, "", {}],
    [502, "Bad gateway", {}],
    [500, "<p>(13) Permission denied</p>", { "content-type": "text/html" }],
  ])("names the proxy and NO_PROXY for %s %s", async (...response) => {
    expect(await messageOf(...response)).toMatch(/through the proxy 127.*\nThe proxy is.* add 127.0.0.1 to NO_PROXY.$/);
  });

  test.each<Parameters<typeof messageOf>>([
    [403, "Permission denied", {}],
    [403, "ACL token not found", {}],
    [403, "Access is restricted", { "x-consul-default-acl-policy": "deny" }],
    [500, "rpc error: EOF", {}],
  ])("does not blame the proxy for the agent's %s %s", async (...response) => {
    expect(await messageOf(...response)).not.toMatch(/proxy/i);
  });
});
