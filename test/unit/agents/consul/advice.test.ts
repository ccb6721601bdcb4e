/** Tests that the log, /readyz, listings and commands all name the setting that breaks the connection to Consul. */
import { once } from "node:events";
import { createServer as createHttpServer, type RequestListener, type Server } from "node:http";
import { createServer as createHttpsServer } from "node:https";
import type { AddressInfo } from "node:net";
import { connectionAdvice } from "../../../../src/agents/consul/advice.js";
import { ConsulError } from "../../../../src/agents/consul/api.js";
import { connectConsul } from "../../../../src/agents/consul/connect.js";
import { consulSettingsFrom } from "../../../../src/agents/consul/settings.js";
import { clusterHealthOf } from "../../../../src/beacon/diagnosis/verdict.js";
import { describeFailure } from "../../../../src/cli/command/failure.js";
import { outageLines } from "../../../../src/cli/faults/outages.js";
import { statusLineOf } from "../../../../src/cli/faults/status-line.js";
import { systemClock } from "../../../../src/runtime/clock.js";
import { ConsulHealth, type ConsulHealthDeps } from "../../../../src/sidecar/self/consul-health.js";
import { TestCa } from "../../../harness/certificates.js";
import { defineUnless, missing } from "../../../harness/needs.js";
import { tempDir } from "../../../harness/temp-dir.js";
import { recordingLogger } from "../../../harness/loggers.js";

defineUnless(missing("openssl"), "connectionAdvice", () => {
  const folder = tempDir("ibrl-advice-");
  const [ca, otherCa] = [new TestCa(folder, "ca"), new TestCa(folder, "other")];
  const tls = ca.issue("IP:127.0.0.1");
  const { signal } = new AbortController();
  const respondWith =
    (status: number, text: string): RequestListener =>
    (_, response) =>
      response.writeHead(status).end(text);
  const servers = {
    web: createHttpServer(respondWith(200, "<html>")),
    // Consul's HTTPS port sends this response to a plain HTTP request.
    httpsOnly: createHttpServer(respondWith(400, "Client sent an HTTP request to an HTTPS server.\n")),
    tls: createHttpsServer(tls),
    mutualTls: createHttpsServer({ ...tls, ca: ca.ca, requestCert: true }),
  };
  const at = (server: Server): string => `127.0.0.1:${(server.address() as AddressInfo).port}`;
  beforeAll(() =>
    Promise.all(Object.values(servers).map((server) => once(server.listen(0, "127.0.0.1"), "listening"))),
  );
  afterAll(() => {
    for (const server of Object.values(servers)) server.close().closeAllConnections();
  });

  function sourcesOf(consul: ConsulHealthDeps["consul"]) {
    const { logger, lines: logged } = recordingLogger(({ advice }) => advice);
    const observers = { onPoll: () => {}, onError: () => {} };
    return {
      logged,
      sources: new ConsulHealth({ consul, clock: systemClock, logger, measureIntervalMs: 0, ...observers }),
    };
  }

  describe("connectionAdvice", () => {
    test.each<[ConsulError["code"], ConsulError["fields"], RegExp, boolean]>([
      ["unreachable", { errno: "CERT_HAS_EXPIRED" }, /has expired .* correct this host's clock/, true],
      ["unreachable", { errno: "EACCES", address: "unix:///run/consul.sock" }, /Allow it with unix_sockets/, false],
      ["rejected", { status: 400, address: "unix:///run/consul.sock" }, /Set CONSUL_HTTP_SSL to true/, true],
    ])("gives advice for the error %s with %j", (code, fields, text, isMisconfigured) => {
      const error = new ConsulError(code, "agent.self", "Client sent an HTTP request to an HTTPS server.", fields);
      expect(connectionAdvice(error)).toEqual({ text: expect.stringMatching(text), isMisconfigured });
    });

    test.each<[string, () => Record<string, string>, RegExp]>([
      [
        "a closed port",
        () => ({ CONSUL_HTTP_ADDR: "127.0.0.1:1" }),
        /Nothing listens on http:\/\/127.0.0.1:1\. Start the Consul agent, or set CONSUL_HTTP_ADDR/,
      ],
      ["a missing socket", () => ({ CONSUL_HTTP_ADDR: `unix://${folder}/none` }), /Nothing listens on unix:/],
      ["a web server", () => ({ CONSUL_HTTP_ADDR: at(servers.web) }), /CONSUL_HTTP_ADDR must be the HTTP address/],
      [
        "HTTP to an HTTPS port",
        () => ({ CONSUL_HTTP_ADDR: at(servers.httpsOnly) }),
        /Set CONSUL_HTTP_ADDR to https:\/\/127.0.0.1:\d+\./,
      ],
      [
        "HTTPS to an HTTP port",
        () => ({ CONSUL_HTTP_ADDR: `https://${at(servers.web)}` }),
        /does not use TLS\. Set CONSUL_HTTP_ADDR .* http:\/\/127/,
      ],
      ["no CA", () => ({ CONSUL_HTTP_ADDR: `https://${at(servers.tls)}` }), /Set CONSUL_CACERT/],
      [
        "another CA",
        () => ({ CONSUL_HTTP_ADDR: `https://${at(servers.tls)}`, CONSUL_CACERT: otherCa.caFile }),
        /Set CONSUL_CACERT/,
      ],
      [
        "another name",
        () => ({
          CONSUL_HTTP_ADDR: `https://${at(servers.tls)}`,
          CONSUL_CACERT: ca.caFile,
          CONSUL_TLS_SERVER_NAME: "x",
        }),
        /Set CONSUL_TLS_SERVER_NAME/,
      ],
      [
        "no client certificate",
        () => ({ CONSUL_HTTP_ADDR: `https://${at(servers.mutualTls)}`, CONSUL_CACERT: ca.caFile }),
        /Set CONSUL_CLIENT_CERT and CONSUL_CLIENT_KEY/,
      ],
    ])("names the variable to set in every output, given %s", async (_, env, advice) => {
      const consul = connectConsul(consulSettingsFrom(env()));
      const { sources, logged } = sourcesOf(consul);
      await sources.poll(signal);
      const error = await consul.self().catch((thrown: unknown) => thrown);
      consul.close();
      const [silent, nowMs] = [sources.outages(), Date.now()];
      expect(logged[0]).toMatch(advice);
      expect(silent[0]?.detail).toMatch(advice);
      expect(statusLineOf(clusterHealthOf({ nodes: [], silent, nowMs }), nowMs).advice).toMatch(advice);
      expect(outageLines(silent, nowMs)[0]).toMatch(advice);
      expect(describeFailure(error, { flags: {}, baseFlags: {} }).message).toMatch(advice);
    });

    test("is logged by ConsulHealth once for an outage, and once more for an untrusted CA that follows it", async () => {
      let errno = "";
      const fail = () => Promise.reject(new ConsulError("unreachable", "agent.self", "failed", { errno }));
      const { sources, logged } = sourcesOf({ self: fail, serviceInstances: fail });
      const untrusted = "SELF_SIGNED_CERT_IN_CHAIN";
      for (errno of ["ECONNREFUSED", "ECONNRESET", untrusted, "ECONNRESET", untrusted]) await sources.poll(signal);
      expect(logged).toEqual([expect.stringContaining("Nothing listens"), expect.stringContaining("CONSUL_CACERT")]);
    });
  });
});

describe("connectionAdvice: the agent's limit of connections", () => {
  test.each([
    ["unreachable", "socket hang up", { errno: "ECONNRESET" }, true],
    ["rate-limited", "Your IP is issuing too many concurrent connections", { status: 429 }, true],
    ["rate-limited", "rate limit exceeded, try again later", { status: 429 }, false],
  ] as const)("%s: %s", (code, message, fields, isNamed) => {
    const { text = "" } = connectionAdvice(new ConsulError(code, "agent.self", message, fields)) ?? {};
    expect(text.includes("limits.http_max_conns_per_client")).toBe(isNamed);
  });
});
