import { pino } from "pino";
import { toBindError, checkBind, formatHostPort } from "../../../../src/api/guard/bind-address.js";
import { isLoopback } from "../../../../src/runtime/loopback.js";
import { isOwnHost, ownDnsNames } from "../../../../src/api/guard/host-guard.js";

describe("isLoopback", () => {
  test.each([
    "127.0.0.1",
    "127.8.9.10",
    "::1",
    "0:0:0:0:0:0:0:1",
    "::ffff:127.0.0.1",
    "localhost",
    "LOCALHOST",
    "localhost.",
  ])("returns true for %j", (host) => {
    expect(isLoopback(host)).toBe(true);
  });

  test.each([
    "0.0.0.0",
    "::",
    "10.0.0.1",
    "128.0.0.1",
    "126.255.255.255",
    "::2",
    "::ffff:10.0.0.1",
    "",
    "127.0.0.1.evil.example",
    "localhost.evil.example",
    "127.1",
  ])("returns false for %j", (host) => {
    expect(isLoopback(host)).toBe(false);
  });
});

describe("checkBind", () => {
  test("allows an address other than loopback only with mTLS, or with insecureBind and a warning", () => {
    const lines: string[] = [];
    const logger = pino({ level: "debug" }, { write: (line: string) => void lines.push(line) });
    const wild = { host: "0.0.0.0", port: 8000 };
    expect(() => checkBind("grpc", wild, { insecureBind: false, mtls: false }, logger)).toThrow(
      expect.objectContaining({ code: "not-loopback", address: "0.0.0.0:8000" }),
    );
    checkBind("grpc", { host: "127.0.0.1", port: 8000 }, { insecureBind: false, mtls: false }, logger);
    checkBind("grpc", wild, { insecureBind: false, mtls: true }, logger);
    expect(lines).toEqual([]);
    checkBind("grpc", wild, { insecureBind: true, mtls: false }, logger);
    expect(lines.map((line) => JSON.parse(line) as object)).toEqual([
      expect.objectContaining({ level: 40, address: "0.0.0.0:8000" }),
    ]);
  });
});

describe("formatHostPort", () => {
  test("puts an IPv6 address in brackets", () => {
    expect(formatHostPort({ host: "::1", port: 8000 })).toBe("[::1]:8000");
    expect(formatHostPort({ host: "127.0.0.1", port: 8000 })).toBe("127.0.0.1:8000");
  });
});

describe("toBindError", () => {
  test.each([
    ["EADDRINUSE", "in-use"],
    ["EADDRNOTAVAIL", "not-available"],
    ["EACCES", "permission"],
    ["EOTHER", "failed"],
  ])("maps %s to the code %s", (systemCode, code) => {
    const cause = Object.assign(new Error(`listen ${systemCode}`), { code: systemCode });
    expect(toBindError("http", { host: "127.0.0.1", port: 8000 }, cause)).toMatchObject({ code, name: "BindError" });
  });
});

describe("isOwnHost", () => {
  const own = [
    "node-a.internal",
    ...ownDnsNames({ hostname: "web-17", node: "web-17-agent", datacenter: "dc2" }, "ibrl-beacon", "corp"),
  ];
  test.each([
    "localhost",
    "localhost:8001",
    "127.0.0.1:8001",
    "[::1]:8001",
    "10.0.0.7:8001",
    "NODE-A.internal:8001",
    "node-a.internal.",
    "192.0.2.9",
    "web-17",
    "web-17-agent.node.corp:8001",
    "web-17-agent.node.dc2.corp",
    "ibrl-beacon.service.corp",
  ])("accepts the Host header %j", (host) => {
    expect(isOwnHost(host, own)).toBe(true);
  });
  test.each([
    undefined,
    "",
    "evil.example",
    "evil.example:8001",
    "web-18.node.corp",
    "web-17.evil.example",
    "other.service.corp",
    "localhost.evil.example",
    "node-a.internal.evil.example",
    "localhost@evil.example",
    "localhost/x",
    "[::1",
    "::1",
  ])("rejects the Host header %j", (host) => {
    expect(isOwnHost(host, own)).toBe(false);
  });
});
