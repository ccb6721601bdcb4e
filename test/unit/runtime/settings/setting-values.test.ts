/** Tests the ways in which users write paths, tokens, keys and other values: what each means, or why it is rejected. */
import { existsSync, mkdirSync, readdirSync, realpathSync, writeFileSync } from "node:fs";
import { generateKeyPairSync } from "node:crypto";
import { join } from "node:path";
import { TokenSource } from "../../../../src/agents/consul/token.js";
import { consulSettingsFrom } from "../../../../src/agents/consul/settings.js";
import { signRecord, verifyStatement } from "../../../../src/beacon/records/envelope.js";
import { publicKeyPem } from "../../../../src/beacon/records/keys.js";
import { ALLOW_LIST, allowListDocument } from "../../../../src/beacon/trust/allow-list.js";
import { callerTokens } from "../../../../src/cli/command/flags/sidecar-flags.js";
import { readPublicKeys } from "../../../../src/runtime/settings/key-files.js";
import { parseQuantity, readConfigFile } from "../../../../src/runtime/settings/setting-values.js";
import { type RawSettings, SettingsError } from "../../../../src/runtime/settings/settings.js";
import { mistypedVariables, resolveSettings } from "../../../../src/settings.js";
import { identity, NOW_MS } from "../../../harness/records.js";
import { runCli } from "../../../harness/built-cli.js";
import { tempDir } from "../../../harness/temp-dir.js";

const resolve = (flags: RawSettings, env: Record<string, string> = {}, content: RawSettings = {}) =>
  resolveSettings({ flags, env, hostname: "h", isRoot: true, file: { path: "s.json", content } });

let directory: string;
const originalCwd = process.cwd();
beforeEach(() => {
  directory = realpathSync(tempDir("spellings-"));
  process.chdir(directory);
});
afterEach(() => {
  process.chdir(originalCwd);
});

describe("resolveSettings: oversized input", () => {
  test.each<[string, RawSettings[string], string]>([
    ["beacon-price", "1".repeat(3_000_000), "is too long. The limit is 64 kB"],
    ["beacon-price-to", "10.0.0.1=1,".repeat(100_000), "is too long"],
    ["capability", Array.from({ length: 200_000 }, (_, i) => `c${i}`), "is too long"],
    ["measure-interval", "1s".repeat(51), "has more than 100 characters"],
  ])("refuses a long %s", (name, value, problem) => {
    expect(() => resolve({}, {}, { [name]: value })).toThrow(`"${name}" in s.json: `);
    expect(() => resolve({}, {}, { [name]: value })).toThrow(problem);
  });

  test("names a webhook file that has only blank lines and comments, which is then not used", () => {
    writeFileSync("webhook", `${"\n".repeat(3_900_000)}  # to do\n`);
    expect(resolve({ "notify-url-file": "webhook" })).toMatchObject({
      webhook: undefined,
      emptyWebhookFile: "webhook",
    });
    expect(resolve({})).not.toHaveProperty("emptyWebhookFile");
  });
});

describe("resolveSettings: paths", () => {
  test.each([
    ["/srv/ibrl", "/srv/ibrl"],
    ["srv/ibrl", "srv/ibrl"],
    ["~/ibrl", "/home/ann/ibrl"],
    ["~", "/home/ann"],
    ["/srv/ibrl\r\n", "/srv/ibrl"],
    ['"~/ibrl"', "/home/ann/ibrl"],
  ])("reads %j as %s from a flag, a variable and the config file", (text, path) => {
    const HOME = "/home/ann";
    expect(resolve({ "state-dir": text }, { HOME }).stateDir).toBe(path);
    expect(resolve({}, { HOME, IBRL_STATE_DIR: text }).stateDir).toBe(path);
    expect(resolve({}, { HOME }, { "state-dir": text }).stateDir).toBe(path);
  });

  test.each(["~/ibrl", "$HOME/ibrl", "ibrl "])("takes %j literally if a directory with that name exists", (text) => {
    mkdirSync(text, { recursive: true });
    expect(resolve({ "state-dir": text }).stateDir).toBe(text);
  });

  test.each([
    ["", "is empty. Is a variable not set?"],
    [" ", "is empty"],
    ["$STATE/ibrl", "only a shell replaces"],
    ["~bob/ibrl", "only a shell replaces"],
  ])("rejects %j, and names the flag", (text, why) => {
    for (const name of ["state-dir", "cluster-policy", "tls-key-file", "consul-ca-file", "allow-list"])
      expect(() => resolve({ [name]: text })).toThrow(new RegExp(`^--${name}: .*${why.replace("?", "\\\\?")}`));
  });

  test.each([
    ["ibrl # the key", "a comment"],
    ["ibrl\t; the key", "a comment"],
    ["ibrl/$USER", "a variable"],
    ["${STATE_DIRECTORY}", "a variable"],
    ["%S/ibrl", "a variable"],
    ["{{ state }}", "a variable"],
    ['ibrl"', "a stray quote"],
    ["ibrl;", "a stray character"],
    ["ibrl\nother", "a line break"],
    ["ibrl\u200b", "a line break or an invisible character"],
    ["ibrl CONSUL_HTTP_TOKEN=hunter2", "a part of another setting"],
    ["ibrl --log-level debug", "a part of another setting"],
  ])("rejects the state directory %j unless it already exists", (name, why) => {
    const env = { IBRL_STATE_DIR: `${directory}/${name}` };
    expect(() => resolve({}, env)).toThrow(new RegExp(`^IBRL_STATE_DIR: (?!.*hunter2).* contains ${why}`));
    mkdirSync(env.IBRL_STATE_DIR, { recursive: true });
    expect(resolve({}, env).stateDir).toBe(env.IBRL_STATE_DIR);
    expect(resolve({ "state-dir": `${env.IBRL_STATE_DIR}/new` }).stateDir).toBe(`${env.IBRL_STATE_DIR}/new`);
  });

  test.each(["/srv/o'brien/ibrl", "/srv/My Files/ibrl", "/srv/dc=1/node#2", "/srv/a - b/100%", "../ibrl-state"])(
    "accepts %j as a new state directory",
    (path) => expect(resolve({ "state-dir": path }).stateDir).toBe(path),
  );

  test("makes `hypercore sidecar` exit without creating a key if a comment follows the state directory", async () => {
    const env = { IBRL_STATE_DIR: `${directory}/state # the key`, CONSUL_HTTP_ADDR: `unix://${directory}/none` };
    expect(await runCli(["sidecar"], env)).toMatchObject({ code: 2, stderr: expect.stringContaining("comment") });
    expect(readdirSync(directory)).toEqual([]);
  }, 60_000);

  test("treats an empty variable as unset, and an empty path in the config file too, except for state-dir", () => {
    expect(resolve({}, { IBRL_STATE_DIR: "" }).stateDir).toBe("/var/lib/hypercore-ibrl");
    expect(resolve({}, {}, { "cluster-policy": "", "consul-ca-file": "" })).toMatchObject({
      placement: { clusterPolicy: "" },
    });
    expect(() => resolve({}, {}, { "state-dir": "" })).toThrow('"state-dir" in s.json: is empty');
  });

  test("points to an existing key in the working directory if --state-dir is empty", () => {
    writeFileSync("identity.pem", "");
    expect(() => resolve({ "state-dir": "" })).toThrow(`Earlier runs stored their state in ${directory}`);
  });

  test("applies the same path rules to the files that other commands read", async () => {
    writeFileSync("policy.json", '{"version": 2, "name": "near", "mode": "enforce"}');
    const { code, stdout } = await runCli(["policy", "check", "~/policy.json"], { HOME: directory });
    expect({ code, stdout }).toEqual({ code: 0, stdout: expect.stringContaining("near: version 2") });
    const put = ["policy", "put", "policy.json", "--json"];
    const from = async (args: string[], env = {}) => (await runCli([...put, ...args], env)).stdout;
    expect(await from(["--tls-ca", ""])).toContain("--tls-ca: is empty. Is a variable not set?");
    expect(await from(["--tls-ca=none.pem"])).toContain("--tls-ca: none.pem: does not exist");
    expect(await from([], { IBRL_TLS_CA: "none.pem" })).toContain("IBRL_TLS_CA: none.pem: does not exist");
  }, 60_000);

  test("rejects an invalid --allow-list file instead of falling back to the list in Consul", async () => {
    const key = Buffer.from(identity(1).publicKey).toString("hex");
    const run = async (content: string) => {
      writeFileSync("list.json", content);
      const args = ["cluster", "list", "--consul", "--allow-list", "list.json", "--operator-key", key];
      return (await runCli([...args, "--json"], { CONSUL_HTTP_ADDR: `unix://${directory}/none` })).stdout;
    };
    expect(await run('{\n"v": 1,\n}')).toContain(
      "list.json: malformed-envelope: not a signed document: line 3: there is a comma",
    );
    const list = { datacenter: "dc1", serial: 3, issuedAtMs: NOW_MS, nodes: [] };
    const signedBy = (n: number) => {
      const opened = verifyStatement(ALLOW_LIST, signRecord(ALLOW_LIST, list, identity(n)));
      return opened.ok ? allowListDocument(opened.signed) : "";
    };
    expect(await run(signedBy(2))).toContain("Add --operator-key");
    expect(await run(signedBy(1))).toContain("cannot reach Consul");
  }, 60_000);

  test("makes `sidecar` and `identity show` exit without creating a key if --state-dir is empty", async () => {
    for (const args of [
      ["sidecar", "--state-dir", ""],
      ["identity", "show", "--state-dir="],
    ]) {
      const { code, stderr } = await runCli(args, { CONSUL_HTTP_ADDR: `unix://${directory}/none` });
      expect({ code, stderr }).toEqual({ code: 2, stderr: expect.stringContaining("--state-dir: is empty") });
    }
    expect(existsSync("identity.pem")).toBe(false);
  }, 60_000);
});

describe("consulSettingsFrom, callerTokens and TokenSource: tokens", () => {
  const read: [string, (text: string) => unknown][] = [
    ["CONSUL_HTTP_TOKEN", (text) => consulSettingsFrom({ CONSUL_HTTP_TOKEN: text }).token],
    ["NOMAD_TOKEN", (text) => callerTokens({}, { NOMAD_TOKEN: text }).nomadToken],
    ["--api-token-file", (text) => callerTokens({ "api-token-file": writeTokenFile(text) }, {}).apiToken],
    ["CONSUL_HTTP_TOKEN_FILE", (text) => new TokenSource(null, writeTokenFile(text)).current()],
  ];
  const writeTokenFile = (text: string): string => {
    writeFileSync("token", text);
    return "token";
  };

  test.each(read)(
    "strips whitespace and quotes from %s, and rejects other extra text without printing the token",
    async (where, tokenIn) => {
      for (const text of ["hunter2", "hunter2\n", "hunter2\r\n", " hunter2 ", "\uFEFFhunter2", '"hunter2"'])
        expect(await tokenIn(text)).toBe("hunter2");
      for (const text of ["hunter2\nhunter2", "hunter2 x", "hunter2\0", "hunter2\u00e9"]) {
        const refused: unknown = await (async () => tokenIn(text))().catch((error: unknown) => error);
        expect(refused).toBeInstanceOf(SettingsError);
        expect((refused as Error).message).toContain(`${where}`);
        expect((refused as Error).message).toContain("must contain one token and nothing else");
        expect((refused as Error).message).not.toMatch(/hunter|nter2/);
      }
    },
  );

  test("rejects a token that is given instead of a file path, without printing it", () => {
    const token = "6f1c0a52-9d3e-4b7a-8c21-0e5f4d3b2a19";
    const refused = /: looks like a token\. Write the path of the file that contains it$/;
    expect(() => consulSettingsFrom({ CONSUL_HTTP_TOKEN_FILE: token })).toThrow(refused);
    expect(() => callerTokens({ "api-token-file": "ab".repeat(32) }, {})).toThrow(refused);
  });

  test("reads a UTF-16 token file as PowerShell writes it, and rejects an empty file", () => {
    writeFileSync("token", Buffer.from("\uFEFFhunter2\r\n", "utf16le"));
    expect(callerTokens({ "api-token-file": "token" }, {})).toEqual({ apiToken: "hunter2" });
    expect(() => callerTokens({ "api-token-file": writeTokenFile("\n") }, {})).toThrow("must contain one token");
  });

  test.each([
    ["little-endian", Buffer.from("hunter2\r\n", "utf16le")],
    ["big-endian", Buffer.from("hunter2\r\n", "utf16le").swap16()],
  ])("names the encoding of a token or URL file in %s UTF-16 without a byte order mark", (_, bytes) => {
    writeFileSync("secret", bytes);
    const hint = /secret: is UTF-16 without a byte order mark\. Save it as UTF-8$/;
    expect(() => callerTokens({ "api-token-file": "secret" }, {})).toThrow(hint);
    expect(() =>
      resolveSettings({ flags: { "notify-url-file": "secret" }, env: {}, hostname: "", isRoot: false }),
    ).toThrow(hint);
  });

  test("makes a command reject a token file with two lines, without printing either", async () => {
    writeFileSync("policy.json", '{"version": 2, "name": "near", "mode": "enforce"}');
    const args = ["policy", "put", "policy.json", "--api-token-file", writeTokenFile("hunter2\nhunter3\n"), "--json"];
    const { code, stdout, stderr } = await runCli(args);
    expect({ code, stdout }).toEqual({ code: 2, stdout: expect.stringContaining("must contain one token") });
    expect(stdout + stderr).not.toContain("hunter");
  }, 60_000);
});

describe("readPublicKeys", () => {
  const [one, two] = [identity(1), identity(2)].map(({ publicKey }) => ({
    hex: Buffer.from(publicKey).toString("hex"),
    pem: publicKeyPem(publicKey),
  })) as [{ hex: string; pem: string }, { hex: string; pem: string }];
  const readKeysFromText = (text: string): string[] => {
    writeFileSync("keys.txt", text);
    return [...readPublicKeys("--trust", ["keys.txt"])];
  };

  test.each([
    ["3.9 MB of first lines", "-----BEGIN PUBLIC KEY-----\n".repeat(144_000)],
    ["a key that is cut off after a valid one", one.pem + two.pem.slice(0, 50)],
  ])("rejects a PEM block without an end: %s", (_, text) => {
    expect(() => readKeysFromText(text)).toThrow(/a PEM key in .*keys\.txt is not an ed25519/);
  });

  test.each([
    ["one key on each line", `${one.hex}\n${two.hex}\n`],
    ["capital letters, blank lines and Windows line ends", `\uFEFF${one.hex.toUpperCase()}\r\n\r\n${two.hex}`],
    ["hex and PEM", `${one.hex}\n${two.pem}`],
    ["PEM, then hex", `${one.pem}${two.hex}\n`],
    ["names and comments", `# ours\nnode-1: ${one.hex}\n${two.hex}  node-2 # new\n`],
    ["names above PEM", `node-1\n${one.pem}\nnode-2\n${two.pem}`],
    ["commas", `${one.hex},${two.hex}`],
  ])("reads a file with %s", (_, text) => expect(readKeysFromText(text)).toEqual([one.hex, two.hex]));

  test("reads a UTF-16 file as PowerShell writes it", () => {
    writeFileSync("keys.txt", Buffer.from(`\uFEFF${one.hex}\r\n${two.hex}\r\n`, "utf16le"));
    expect([...readPublicKeys("--trust", ["keys.txt"])]).toEqual([one.hex, two.hex]);
  });

  test("accepts comma-separated keys, and a file whose name contains a comma", () => {
    expect([...readPublicKeys("--trust", [`${one.hex}, ${two.hex}`])]).toEqual([one.hex, two.hex]);
    writeFileSync("a,b.txt", one.hex);
    const { operatorKeys } = resolve({ "operator-key": ["a,b.txt"] });
    expect([...readPublicKeys("--operator-key", operatorKeys)]).toEqual([one.hex]);
  });

  test.each([
    ["no key", "\n# none yet\n", "keys.txt has no key"],
    ["a key that is too short", `${one.hex}\n${two.hex.slice(1)}\n`, "line 2 of keys.txt is not"],
    ["a short key after a PEM key", `${one.pem}${two.hex.slice(1)}\n`, "line 4 of keys.txt is not"],
    ["a private key", "-----BEGIN PRIVATE KEY-----\nhunter2\n", "line 1 of keys.txt is not"],
    [
      "a PEM key that is not Ed25519",
      "-----BEGIN PUBLIC KEY-----\nAAAA\n-----END PUBLIC KEY-----",
      "a PEM key in keys.txt is not",
    ],
  ])("rejects a file with %s", (_, text, message) =>
    expect(() => readKeysFromText(text)).toThrow(`--trust: ${message}`),
  );

  test("rejects an empty flag instead of configuring no operator", () => {
    const { operatorKeys } = resolve({ "operator-key": [""] });
    expect(() => readPublicKeys("--operator-key", operatorKeys)).toThrow("--operator-key: is empty");
  });
});

describe("resolveSettings: other values", () => {
  test.each<[RawSettings, object]>([
    [{ capability: ["gpu,ssd", " fast "] }, { capabilities: ["gpu", "ssd", "fast"] }],
    [{ "job-drivers": ["docker,exec,"] }, { placement: { jobDrivers: ["docker", "exec"] } }],
    [{ "tls-allow": ["Smith, Ann"] }, { tlsAllow: ["Smith, Ann"] }],
    [{ "http-bind-addr": " [::1]:80 " }, { httpBind: { host: "::1", port: 80 } }],
    [{ "advertise-addr": "[2001:db8::7]" }, { advertiseAddr: "2001:db8::7" }],
    [{ "advertise-addr": "10.0.0.1 " }, { advertiseAddr: "10.0.0.1" }],
    [{ "measure-interval": "0m5s" }, { measureIntervalMs: 5_000 }],
    [{ "nomad-down-after": "0" }, { placement: { nomadDownAfterMs: 0 } }],
    [{ "log-level": "WARN" }, { logLevel: "warn" }],
    [{ "log-level": "TRACE" }, { logLevel: "debug" }],
    [{ "bandwidth-limit": "1G" }, { bandwidthLimitMbit: 1_000 }],
    [{ "bandwidth-test-mb": "2 GB" }, { bandwidthTestMb: 2_000 }],
    [{ "log-level": "err" }, { logLevel: "error" }],
    [{ "enable-placement": "yes" }, { placement: { placer: true } }],
    [{ "insecure-bind": "Off" }, { insecureBind: false }],
    [{ "beacon-price": 0.0000005 }, { beaconPrice: "0.0000005" }],
    [{ "beacon-reputation": "1.000" }, { beaconReputation: 1 }],
    [{ "probe-bind-addr": "Off" }, { probeBind: null }],
    [{ "insecure-bind": "1" }, { insecureBind: true }],
    [{ "probe-peers": " 4" }, { probePeers: 4 }],
  ])("accepts %j", (flags, expected) => expect(resolve(flags)).toMatchObject(expected));

  test.each([
    ["advertise-addr", "10.0.0.1:8862", "is not an address at which"],
    ["advertise-addr", "http://10.0.0.1", "is not an address at which"],
    ["http-bind-addr", "8001", "is not HOST:PORT"],
    ["http-bind-addr", "8001:8001", "is not HOST:PORT"],
    ["http-bind-addr", "127.0.0.1;8001", "is not HOST:PORT"],
    ["http-bind-addr", "\u200e127.0.0.1:8001", "is not HOST:PORT"],
    ["http-bind-addr", ":8001", "Write 0.0.0.0:8001 for all IPv4 addresses"],
    ["probe-bind-addr", "0.0.0.0", "Add a port, such as 0.0.0.0:8862."],
    ["grpc-bind-addr", "::1", "Add a port, such as [::1]:8000."],
    ["bandwidth-test-mb", "2.000", "Write 2000 or 2."],
    ["bandwidth-limit", "100MB", "from 0 to 4000000 Mbit/s"],
    ["bandwidth-limit", "1,500", "Write 1500 or 1.5."],
    ["measure-interval", "5 months", "is not a duration"],
  ])("rejects --%s %s", (name, text, why) => expect(() => resolve({ [name]: text })).toThrow(why));

  test.each([
    ["256MB", "MiB", 256],
    ["1.5 GiB", "MiB", 1_536],
    ["2GB", "MB", 2_000],
    ["1G", "Mbit/s", 1_000],
    ["100Mbit/s", "Mbit/s", 100],
    ["100Mbps", "Mbit/s", 100],
    ["100MB", "Mbit/s", NaN],
    ["MB", "MiB", NaN],
    ["", "MiB", NaN],
  ] as const)("parseQuantity converts %j to %s as %d", (text, unit, number) =>
    expect(parseQuantity(text, unit)).toBe(number),
  );

  test("consulSettingsFrom uses 127.0.0.1 for an address without a host", () => {
    for (const CONSUL_HTTP_ADDR of [":8501", "https://:8501"])
      expect(consulSettingsFrom({ CONSUL_HTTP_ADDR }).address).toMatchObject({ host: "127.0.0.1", port: 8501 });
  });

  test("mistypedVariables reports misspelled variables, but not the variables of other commands", () => {
    const commands = [
      "GRPC_ADDR",
      "TLS_CA",
      "TLS_CERT",
      "TLS_KEY",
      "TLS_SERVER_NAME",
      "API_TOKEN_FILE",
      "AGENTS_PINNED",
    ];
    const others = Object.fromEntries(
      ["STATE_DIR", "CONFIG", "AGENTS", ...commands].map((name) => [`IBRL_${name}`, "x"]),
    );
    expect(mistypedVariables({ ...others, IBRL_CAPABILITY: "gpu", IBRL_BEACON_PRCE: "1" })).toEqual([
      { variable: "IBRL_CAPABILITY", meant: "IBRL_CAPABILITIES" },
      { variable: "IBRL_BEACON_PRCE", meant: "IBRL_BEACON_PRICE" },
    ]);
  });

  test.each([
    ["IBRL_BEACON_PRICE", { IBRL_BEACON_PRICE: "cheap" }, {}],
    ["IBRL_CLUSTER_POLICY", { IBRL_CLUSTER_POLICY: "none.json" }, {}],
    ["IBRL_CAPABILITIES", { IBRL_CAPABILITIES: "my gpu" }, {}],
    ['"beacon-price-to" in ', {}, { "beacon-price-to": "mars=1" }],
    ['"node-name" in ', {}, { "node-name": "my host" }],
    ['"consul-http-addr" in ', {}, { "consul-http-addr": "ftp://x" }],
  ])(
    "`hypercore sidecar` names the source of an invalid value: %s",
    async (where, env, content) => {
      writeFileSync("settings.json", JSON.stringify({ "state-dir": join(directory, "state"), ...content }));
      const address = "consul-http-addr" in content ? {} : { CONSUL_HTTP_ADDR: `unix://${directory}/none` };
      const { code, stderr } = await runCli(["sidecar", "--config", "settings.json"], { ...address, ...env });
      expect({ code, stderr }).toMatchObject({ stderr: expect.stringContaining(`Error: ${where}`) });
      expect(code).not.toBe(0);
    },
    60_000,
  );
});

describe("readConfigFile", () => {
  test.each(["[]", "null", "5"])("rejects the content %s, and names the flag or else the file", (content) => {
    writeFileSync("s.json", content);
    expect(() => readConfigFile("s.json", "--config")).toThrow(/--config.*s\.json is not a JSON object/);
    expect(() => readConfigFile("s.json")).toThrow(/s\.json.*s\.json is not a JSON object/);
  });
});

describe("resolveSettings: config file", () => {
  test("rejects a list for a setting that takes one value", () => {
    expect(() => resolve({}, {}, { "node-name": ["a", "b"] })).toThrow(/"node-name" in s\.json.*one value, not a list/);
  });

  test("points to the reference if an unknown key resembles no setting", () => {
    expect(() => resolve({}, {}, { zzz: "1" })).toThrow("unknown setting. See docs/reference/settings.md.");
  });
});

describe("readPublicKeys: other algorithms", () => {
  test("rejects an X25519 key, although it also has 32 bytes", () => {
    writeFileSync("key.pem", generateKeyPairSync("x25519").publicKey.export({ type: "spki", format: "pem" }));
    expect(() => readPublicKeys("--operator-key", ["key.pem"])).toThrow(/a PEM key in .*key\.pem is not an ed25519/);
  });
});
