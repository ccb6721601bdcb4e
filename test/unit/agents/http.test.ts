import { once } from "node:events";
import { copyFileSync } from "node:fs";
import { createServer } from "node:https";
import type { AddressInfo } from "node:net";
import type { TLSSocket } from "node:tls";
import { ConsulError } from "../../../src/agents/consul/api.js";
import { consulSettingsFrom } from "../../../src/agents/consul/settings.js";
import { AgentHttp } from "../../../src/agents/http.js";
import { createServer as createPlainServer } from "../../../src/base/node/node-http.js";
import { TestCa } from "../../harness/certificates.js";
import { missing, testUnless } from "../../harness/needs.js";
import { tempDir } from "../../harness/temp-dir.js";

testUnless(missing("openssl"))("AgentHttp.reloadTls: uses a new certificate once its key is there too", async () => {
  const folder = tempDir("ibrl-reload-");
  const authority = new TestCa(folder, "ca");
  const used = authority.issue("DNS:old");
  const next = authority.issue("DNS:new");
  const server = createServer(
    { ...authority.issue("IP:127.0.0.1"), ca: authority.ca, requestCert: true },
    (request, response) => response.end((request.socket as TLSSocket).getPeerCertificate().subjectaltname),
  );
  await once(server.listen(0, "127.0.0.1"), "listening");
  const settings = consulSettingsFrom({
    CONSUL_HTTP_ADDR: `https://127.0.0.1:${(server.address() as AddressInfo).port}`,
    CONSUL_CACERT: authority.caFile,
    CONSUL_CLIENT_CERT: used.certFile,
    CONSUL_CLIENT_KEY: used.keyFile,
  });
  const http = new AgentHttp({ agent: "Consul", ErrorType: ConsulError, ...settings });
  const presented = () =>
    http.call({ operation: "name", needs: "", path: "/", timeoutMs: 10_000, maxBytes: 100 }, ({ text }) => text);
  try {
    copyFileSync(next.certFile, used.certFile);
    expect(() => http.reloadTls()).toThrow("is not the PEM key of");
    expect(await presented()).toBe("DNS:old");

    copyFileSync(next.keyFile, used.keyFile);
    const inProgress = presented();
    http.reloadTls();
    expect([await inProgress, await presented()]).toEqual(["DNS:old", "DNS:new"]);
  } finally {
    http.close();
    server.close();
  }
});

test('AgentHttp.call: a failed connection says "cannot reach Consul", which the install searches logs for', async () => {
  const settings = consulSettingsFrom({ CONSUL_HTTP_ADDR: `unix://${tempDir("ibrl-no-agent-")}/consul.sock` });
  const http = new AgentHttp({ agent: "Consul", ErrorType: ConsulError, ...settings });
  try {
    const call = { operation: "name", needs: "", path: "/", timeoutMs: 10_000, maxBytes: 100 };
    await expect(http.call(call, ({ text }) => text)).rejects.toThrow("cannot reach Consul");
  } finally {
    http.close();
  }
});

test("AgentHttp.stream: leaves the calls their open connection", async () => {
  const server = createPlainServer((request, response) => {
    response.write(String(request.socket.remotePort));
    if (request.url !== "/log") response.end();
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  const settings = consulSettingsFrom({ CONSUL_HTTP_ADDR: `127.0.0.1:${(server.address() as AddressInfo).port}` });
  const http = new AgentHttp({ agent: "Consul", ErrorType: ConsulError, ...settings });
  const call = { operation: "port", needs: "", path: "/", timeoutMs: 10_000, maxBytes: 100 };
  try {
    const port = await http.call(call, ({ text }) => text);
    for await (const chunk of await http.stream({ ...call, path: "/log" })) {
      expect(Buffer.from(chunk).toString()).not.toBe(port);
      break;
    }
    expect(await http.call(call, ({ text }) => text)).toBe(port);
  } finally {
    http.close();
    server.close();
  }
});
