/**
 * Tests each way to reach a real Consul agent: Unix socket, TLS with client certificates and server names, and a proxy.
 */
import { copyFile, mkdir } from "node:fs/promises";
import { createServer, request } from "node:http";
import { type AddressInfo, connect, type Socket } from "node:net";
import { join } from "node:path";
import { type OneAgent, AGENT_START_TIMEOUT_MS, startOneAgent } from "./one-agent.js";

describe("connectConsul transports on a real agent", () => {
  let one: OneAgent;
  let https: string;
  const file = (name: string) => join(one.folder, name);

  beforeAll(async () => {
    one = await startOneAgent(async ({ folder, httpsPort, consul }) => {
      await consul("tls", "ca", "create");
      await consul("tls", "cert", "create", "-server", "-dc", "dc1");
      await consul("tls", "cert", "create", "-client");
      return {
        ports: { https: httpsPort },
        addresses: { http: `127.0.0.1 unix://${join(folder, "http.sock")}` },
        tls: {
          defaults: {
            ca_file: join(folder, "consul-agent-ca.pem"),
            cert_file: join(folder, "dc1-server-consul-0.pem"),
            key_file: join(folder, "dc1-server-consul-0-key.pem"),
          },
          https: { verify_incoming: true },
          // The plain HTTP listener stays on, for the Unix socket and for the readiness check.
          internal_rpc: { verify_incoming: false },
        },
      };
    });
    https = `https://127.0.0.1:${one.httpsPort}`;
  }, AGENT_START_TIMEOUT_MS);
  afterAll(() => one?.stop(), 60_000);

  const clientCertificate = () => ({
    CONSUL_CLIENT_CERT: file("dc1-client-consul-0.pem"),
    CONSUL_CLIENT_KEY: file("dc1-client-consul-0-key.pem"),
  });
  const authority = () => ({ CONSUL_CACERT: file("consul-agent-ca.pem") });

  it("connects over a Unix socket", async () => {
    const api = one.connect({ CONSUL_HTTP_ADDR: `unix://${file("http.sock")}` });
    await expect(api.self()).resolves.toMatchObject({ nodeName: "contract-1" });
    expect(await api.kvPut("over/unix", "socket")).toBe(true);
  });

  it("names a missing socket in the error", async () => {
    const api = one.connect({ CONSUL_HTTP_ADDR: "unix:///nowhere/consul.sock" });
    await expect(api.self()).rejects.toMatchObject({
      code: "unreachable",
      message: expect.stringContaining("unix:///nowhere/consul.sock"),
    });
  });

  it("connects over TLS with the agent's CA and a client certificate", async () => {
    const api = one.connect({ CONSUL_HTTP_ADDR: https, ...authority(), ...clientCertificate() });
    await expect(api.self()).resolves.toMatchObject({ nodeName: "contract-1" });
  });

  it("uses TLS for an address without a scheme if CONSUL_HTTP_SSL is true", async () => {
    const api = one.connect({
      CONSUL_HTTP_ADDR: `127.0.0.1:${one.httpsPort}`,
      CONSUL_HTTP_SSL: "true",
      ...authority(),
      ...clientCertificate(),
    });
    await expect(api.self()).resolves.toMatchObject({ nodeName: "contract-1" });
  });

  it("reads the CA from the directory CONSUL_CAPATH", async () => {
    await mkdir(file("authorities/nested"), { recursive: true });
    await copyFile(file("consul-agent-ca.pem"), file("authorities/nested/ca.pem"));
    const api = one.connect({ CONSUL_HTTP_ADDR: https, CONSUL_CAPATH: file("authorities"), ...clientCertificate() });
    await expect(api.self()).resolves.toMatchObject({ nodeName: "contract-1" });
  });

  it.each([
    ["SSL_CERT_FILE", "consul-agent-ca.pem"],
    ["SSL_CERT_DIR", "authorities/nested"],
    ["NODE_EXTRA_CA_CERTS", "consul-agent-ca.pem"],
  ])("trusts the CAs that %s names", async (variable, path) => {
    await mkdir(file("authorities/nested"), { recursive: true });
    await copyFile(file("consul-agent-ca.pem"), file("authorities/nested/ca.pem"));
    const api = one.connect({ CONSUL_HTTP_ADDR: https, [variable]: file(path), ...clientCertificate() });
    await expect(api.self()).resolves.toMatchObject({ nodeName: "contract-1" });
  });

  describe("through an HTTP proxy", () => {
    const asked: string[] = [];
    // Only the proxy can resolve the name consul.example, so a direct connection would fail.
    const here = (url: string) => new URL(url.replace("consul.example", "127.0.0.1"));
    const proxy = createServer((incoming, answer) => {
      asked.push(`${String(incoming.method)} ${String(incoming.headers["proxy-authorization"])}`);
      const { method, headers } = incoming;
      request(here(incoming.url ?? ""), { method, headers }, (found) => {
        answer.writeHead(found.statusCode ?? 0, found.headers);
        found.pipe(answer);
      }).end();
    }).on("connect", ({ url = "" }, client: Socket) => {
      asked.push("CONNECT");
      const { hostname, port } = here(`tcp://${url}`);
      const agent = connect(Number(port), hostname, () => {
        client.write("HTTP/1.1 200 OK\r\n\r\n");
        agent.pipe(client).pipe(agent);
      });
      client.on("close", () => agent.destroy());
    });
    const address = () => `127.0.0.1:${String((proxy.address() as AddressInfo).port)}`;
    beforeAll(() => new Promise<void>((listening) => proxy.listen(0, "127.0.0.1", listening)));
    beforeEach(() => asked.splice(0));
    afterAll(() => {
      proxy.close();
      proxy.closeAllConnections();
    });

    it("connects over HTTP and sends the proxy's credentials", async () => {
      const api = one.connect({
        CONSUL_HTTP_ADDR: one.agent.httpAddr.replace("127.0.0.1", "consul.example"),
        HTTP_PROXY: `http://me:word@${address()}`,
      });
      await expect(api.self()).resolves.toMatchObject({ nodeName: "contract-1" });
      expect(asked).toEqual([`GET Basic ${Buffer.from("me:word").toString("base64")}`]);
    });

    it("tunnels TLS to the agent with CONNECT", async () => {
      const api = one.connect({
        CONSUL_HTTP_ADDR: `https://consul.example:${one.httpsPort}`,
        CONSUL_TLS_SERVER_NAME: "server.dc1.consul",
        https_proxy: address(),
        ...authority(),
        ...clientCertificate(),
      });
      await expect(api.self()).resolves.toMatchObject({ nodeName: "contract-1" });
      expect(asked).toEqual(["CONNECT"]);
    });

    it("bypasses the proxy for a loopback address", async () => {
      const api = one.connect({ HTTP_PROXY: address(), HTTPS_PROXY: address() });
      await expect(api.self()).resolves.toMatchObject({ nodeName: "contract-1" });
      expect(asked).toEqual([]);
    });
  });

  it.each([
    ["server.dc1.consul", "accepted"],
    ["server.dc1.consul:8501", "accepted"],
    ["127.0.0.1", "accepted"],
    ["server.dc2.consul", "refused"],
    ["127.0.0.2", "refused"],
  ])("checks the certificate for CONSUL_TLS_SERVER_NAME=%s: %s", async (name, verdict) => {
    const api = one.connect({
      CONSUL_HTTP_ADDR: https,
      CONSUL_TLS_SERVER_NAME: name,
      ...authority(),
      ...clientCertificate(),
    });
    if (verdict === "accepted") await expect(api.self()).resolves.toMatchObject({ nodeName: "contract-1" });
    else
      await expect(api.self()).rejects.toMatchObject({
        code: "unreachable",
        message: expect.stringContaining("does not match certificate's altnames"),
      });
  });

  it("refuses a server whose CA it does not know, unless CONSUL_HTTP_SSL_VERIFY=false", async () => {
    const unknown = one.connect({ CONSUL_HTTP_ADDR: https, ...clientCertificate() });
    await expect(unknown.self()).rejects.toMatchObject({
      code: "unreachable",
      message: expect.stringMatching(/certificate/),
    });
    const unverified = one.connect({
      CONSUL_HTTP_ADDR: https,
      CONSUL_HTTP_SSL_VERIFY: "false",
      ...clientCertificate(),
    });
    await expect(unverified.self()).resolves.toMatchObject({ nodeName: "contract-1" });
  });

  it("fails as unreachable if the agent requires a client certificate and none is set", async () => {
    const api = one.connect({ CONSUL_HTTP_ADDR: https, ...authority() });
    await expect(api.self()).rejects.toMatchObject({ code: "unreachable" });
  });

  it("fails for plain HTTP to a TLS port, and for TLS to a plain port", async () => {
    await expect(one.connect({ CONSUL_HTTP_ADDR: `http://127.0.0.1:${one.httpsPort}` }).self()).rejects.toMatchObject({
      name: "ConsulError",
    });
    await expect(
      one.connect({ CONSUL_HTTP_ADDR: `https://${one.agent.httpAddr}`, ...authority() }).self(),
    ).rejects.toMatchObject({ code: "unreachable" });
  });

  it("sends catalog reads to CONSUL_DATACENTER, unless the call names another datacenter", async () => {
    const api = one.connect({ CONSUL_DATACENTER: "elsewhere" });
    await expect(api.nodes()).rejects.toMatchObject({
      code: "server",
      message: expect.stringContaining("No path to datacenter"),
    });
    await expect(api.nodes({ datacenter: "dc1" })).resolves.toMatchObject({ knownLeader: true });
    await expect(api.self()).resolves.toMatchObject({ datacenter: "dc1" });
  });

  it.each([
    ["CONSUL_CACERT", "nowhere.pem"],
    ["CONSUL_CAPATH", "nowhere"],
    ["CONSUL_CLIENT_CERT", "nowhere.pem"],
    ["CONSUL_CLIENT_KEY", "dc1-server-consul-0-key.pem"],
  ])("names %s if its file cannot be used", (variable, name) => {
    const env = { CONSUL_HTTP_ADDR: https, ...clientCertificate(), [variable]: file(name) };
    expect(() => one.connect(env)).toThrow(expect.objectContaining({ name: "SettingsError", where: variable }));
  });
});
