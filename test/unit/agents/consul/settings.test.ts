import { statSync, utimesSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { type ConsulSettings, consulSettingsFrom } from "../../../../src/agents/consul/settings.js";
import { displayAddress } from "../../../../src/agents/settings.js";
import { SettingsError } from "../../../../src/base/node/setting-text.js";
import { TokenSource } from "../../../../src/agents/consul/token.js";
import { tempDir } from "../../../harness/temp-dir.js";

const DEFAULTS: ConsulSettings = {
  address: { secure: false, host: "127.0.0.1", port: 8500, pathPrefix: "", socketPath: null },
  tls: { verify: true, caFile: null, caPath: null, certFile: null, keyFile: null, serverName: null },
  token: null,
  tokenFile: null,
  basicAuth: null,
  datacenter: null,
};

describe("consulSettingsFrom", () => {
  it("uses the defaults of the consul command for unset and empty variables", () => {
    expect(consulSettingsFrom({})).toEqual(DEFAULTS);
    const names =
      "HTTP_ADDR HTTP_SSL HTTP_SSL_VERIFY CACERT CAPATH CLIENT_CERT CLIENT_KEY TLS_SERVER_NAME " +
      "HTTP_TOKEN HTTP_TOKEN_FILE HTTP_AUTH NAMESPACE PARTITION DATACENTER";
    const empty = Object.fromEntries(names.split(" ").map((name) => [`CONSUL_${name}`, ""]));
    expect(consulSettingsFrom(empty)).toEqual(DEFAULTS);
  });

  it.each([
    ["10.0.0.1:8501", "", "http://10.0.0.1:8501"],
    ["consul.service:8501", "true", "https://consul.service:8501"],
    ["http://consul:1", "", "http://consul:1"],
    ["http://consul:1", "1", "https://consul:1"],
    ["https://consul:1", "false", "https://consul:1"],
    ["https://consul", "", "https://consul:443"],
    ["consul", "", "http://consul:80"],
    ["[::1]:8500", "", "http://[::1]:8500"],
    ["[fe80::1%eth0]:8500", "", "http://[fe80::1%eth0]:8500"],
    ["https://consul:8501/behind/proxy/", "", "https://consul:8501/behind/proxy"],
    ["unix:///run/consul.sock", "", "unix:///run/consul.sock"],
    ['"10.0.0.1:8501"', "", "http://10.0.0.1:8501"],
    [" 10.0.0.1:8501\r\n", "", "http://10.0.0.1:8501"],
    ["HTTPS://consul:8501/v1/", "", "https://consul:8501"],
    ["consul:8501/", "", "http://consul:8501"],
    ["web.1:8501", "", "http://web.1:8501"],
  ])("reads CONSUL_HTTP_ADDR=%s with CONSUL_HTTP_SSL=%s as %s", (addr, ssl, expected) => {
    expect(displayAddress(consulSettingsFrom({ CONSUL_HTTP_ADDR: addr, CONSUL_HTTP_SSL: ssl }).address)).toBe(expected);
  });

  it("uses TLS on a Unix socket if CONSUL_HTTP_SSL is set", () => {
    const { address } = consulSettingsFrom({ CONSUL_HTTP_ADDR: "unix:///run/s", CONSUL_HTTP_SSL: "t" });
    expect(address).toMatchObject({ secure: true, socketPath: "/run/s" });
  });

  it.each([
    [{ CONSUL_HTTP_SSL_VERIFY: "False" }, { tls: { ...DEFAULTS.tls, verify: false } }],
    [{ CONSUL_CACERT: "/a", CONSUL_CAPATH: "/b" }, { tls: { ...DEFAULTS.tls, caFile: "/a", caPath: "/b" } }],
    [
      { CONSUL_CLIENT_CERT: "/c", CONSUL_CLIENT_KEY: "/k" },
      { tls: { ...DEFAULTS.tls, certFile: "/c", keyFile: "/k" } },
    ],
    [
      { CONSUL_TLS_SERVER_NAME: "server.dc1.consul:8501" },
      { tls: { ...DEFAULTS.tls, serverName: "server.dc1.consul" } },
    ],
    [{ CONSUL_TLS_SERVER_NAME: "[::1]:8501" }, { tls: { ...DEFAULTS.tls, serverName: "::1" } }],
    [{ CONSUL_TLS_SERVER_NAME: "fe80::1" }, { tls: { ...DEFAULTS.tls, serverName: "fe80::1" } }],
    [
      { CONSUL_HTTP_TOKEN: "t", CONSUL_HTTP_TOKEN_FILE: "/t" },
      { token: "t", tokenFile: "/t" },
    ],
    [{ CONSUL_HTTP_AUTH: "user:pass:word" }, { basicAuth: "user:pass:word" }],
    [{ CONSUL_HTTP_AUTH: "user" }, { basicAuth: "user:" }],
    [{ CONSUL_DATACENTER: "east-1" }, { datacenter: "east-1" }],
    [{ CONSUL_NAMESPACE: "default", CONSUL_PARTITION: "default" }, {}],
  ])("reads %j", (env, expected) => {
    expect(consulSettingsFrom(env as Record<string, string>)).toEqual({ ...DEFAULTS, ...expected });
  });

  it.each([
    ["CONSUL_HTTP_ADDR", "ftp://consul:1", "unknown scheme"],
    ["CONSUL_HTTP_ADDR", "8500", "host:port"],
    ["CONSUL_HTTP_ADDR", "8500:8500", "host:port"],
    ["CONSUL_HTTP_ADDR", "http://127.1:8500", "host:port"],
    ["CONSUL_HTTP_ADDR", "http://0x7f000001", "host:port"],
    ["CONSUL_HTTP_ADDR", "10.0.0.256", "host:port"],
    ["CONSUL_HTTP_ADDR", ":85000", "host:port"],
    ["CONSUL_HTTP_ADDR", "consul:0", "1 to 65535"],
    ["CONSUL_HTTP_ADDR", "consul:70000", "1 to 65535"],
    ["CONSUL_HTTP_ADDR", "consul:port", "host:port"],
    ["CONSUL_HTTP_ADDR", "::1", "[IPv6]:port"],
    ["CONSUL_HTTP_ADDR", "consul:8500/prefix", "http://host:port/prefix"],
    ["CONSUL_HTTP_ADDR", "unix://run/consul.sock", "unix:///path/to/socket"],
    ["CONSUL_HTTP_ADDR", "http://user:hunter2@consul:8500", "set CONSUL_HTTP_AUTH"],
    ["CONSUL_HTTP_SSL", "yes", "write true or false"],
    ["CONSUL_HTTP_SSL_VERIFY", "off", "write true or false"],
    ["CONSUL_CLIENT_CERT", "/cert", "CONSUL_CLIENT_CERT"],
    ["CONSUL_CLIENT_KEY", "/key", "CONSUL_CLIENT_KEY"],
    ["CONSUL_TLS_SERVER_NAME", "server/name", "server.dc1.consul"],
    ["CONSUL_HTTP_TOKEN", "hunter2\nhunter2", "SecretID"],
    ["CONSUL_NAMESPACE", "team", "Enterprise"],
    ["CONSUL_PARTITION", "team", "Enterprise"],
    ["CONSUL_DATACENTER", "dc 1", "letters, digits"],
  ])("refuses %s=%j and says what to write", (variable, value, hint) => {
    let error: unknown;
    try {
      consulSettingsFrom({ [variable]: value });
    } catch (thrown) {
      error = thrown;
    }
    expect(error).toBeInstanceOf(SettingsError);
    expect((error as SettingsError).message).toContain(hint);
    // If only the certificate or only the key is set, the error names the missing variable.
    const missing: Record<string, string> = {
      CONSUL_CLIENT_CERT: "CONSUL_CLIENT_KEY",
      CONSUL_CLIENT_KEY: "CONSUL_CLIENT_CERT",
    };
    expect((error as SettingsError).where).toBe(missing[variable] ?? variable);
    expect((error as SettingsError).message).not.toContain("hunter2");
  });
});

describe("TokenSource", () => {
  it("reads the file again after a refusal, even if its size and timestamp are unchanged", async () => {
    const folder = tempDir("ibrl-token-");
    const file = join(folder, "token");
    writeFileSync(file, "token-a");
    const { atime, mtime } = statSync(file);
    utimesSync(file, atime, mtime);
    const source = new TokenSource(null, file);
    expect(await source.current()).toBe("token-a");
    expect(await source.reloadAndCheckChanged("token-a")).toBe(false);
    writeFileSync(file, "token-b");
    utimesSync(file, atime, mtime);
    expect(await source.current()).toBe("token-a");
    expect(await source.reloadAndCheckChanged("token-a")).toBe(true);
    expect(await source.current()).toBe("token-b");
  });
});
