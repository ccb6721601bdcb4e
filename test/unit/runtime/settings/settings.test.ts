import * as fc from "fast-check";
import { parseBeaconEndpoint } from "../../../../src/features/federation/endpoint.js";
import { parseDuration } from "../../../../src/runtime/settings/setting-values.js";
import { type RawSettings, type SettingSpec, SettingsError } from "../../../../src/runtime/settings/settings.js";
import { resolveSettings, SETTINGS } from "../../../../src/settings.js";

const resolve = (flags: RawSettings = {}, env: Record<string, string> = {}, content?: RawSettings) =>
  resolveSettings({
    flags,
    env,
    hostname: "host-1",
    isRoot: false,
    ...(content === undefined ? {} : { file: { path: "s.json", content } }),
  });

describe("resolveSettings", () => {
  const TOKEN = "b41f07de-6c2a-4e19-8d55-93a0c7e1f264";

  test.each([
    { given: "no token", env: {}, isPrivate: false },
    { given: "a Consul token", env: { CONSUL_HTTP_TOKEN: TOKEN }, isPrivate: true },
    { given: "a Nomad token", env: { NOMAD_TOKEN: TOKEN }, isPrivate: true },
    { given: "a token file with content", env: { CONSUL_HTTP_TOKEN_FILE: process.execPath }, isPrivate: true },
    { given: "the service's empty token file", env: { CONSUL_HTTP_TOKEN_FILE: "/dev/null" }, isPrivate: false },
    { given: "only a task's identity", env: { NOMAD_TOKEN: "eyJhbGci.eyJub21h.c2lnbmVk" }, isPrivate: false },
    {
      given: "a token and the setting off",
      env: { NOMAD_TOKEN: TOKEN, IBRL_PRIVATE_READS: "false" },
      isPrivate: false,
    },
    { given: "no token and the setting on", env: { IBRL_PRIVATE_READS: "true" }, isPrivate: true },
  ])("with $given, keeps reads private: $isPrivate", ({ env, isPrivate }) => {
    expect(resolve({}, env as Record<string, string>).hasPrivateReads).toBe(isPrivate);
  });

  test("turns run records on by default", () => {
    expect([resolve().runRecords, resolve({}, { IBRL_RUN_RECORDS: "false" }).runRecords]).toEqual([true, false]);
  });

  test.each([
    { env: {}, usualMs: 300_000, afterFailoverMs: 60_000, awaitsRest: true },
    { env: { IBRL_NOMAD_FOLLOW_AFTER: "5m" }, usualMs: 300_000, afterFailoverMs: 300_000, awaitsRest: false },
    { env: { IBRL_NOMAD_FOLLOW_AFTER: "20s" }, usualMs: 20_000, afterFailoverMs: 20_000, awaitsRest: false },
  ])(
    "with $env, lets jobs follow after $usualMs ms, and $afterFailoverMs ms after a failover",
    ({ env, ...delays }) => {
      expect(resolve({}, env).placement.followDelays).toEqual(delays);
    },
  );

  test.each([
    [true, [true, "yes", 1, "ON"]],
    [false, [false, "no", 0, "off"]],
  ])("takes each spelling of %s for a setting that is on or off", (isOn, spellings) => {
    for (const value of spellings) {
      const flags = { "probe-scans": value, "beacon-events": value, "nomad-eligibility": value };
      expect(resolve({ ...flags, "enable-placement": true })).toMatchObject({
        probeScans: isOn,
        beaconEvents: isOn,
        placement: { eligibility: isOn ? "on" : "off" },
      });
    }
  });

  test("takes false for off in other settings, and rejects a boolean that names no choice", () => {
    expect(resolve({ "probe-bind-addr": false, "traffic-meter": false })).toMatchObject({
      probeBind: null,
      countTraffic: false,
    });
    expect(() => resolve({ "log-level": false })).toThrow('--log-level: "false" is not one of debug');
    expect(() => resolve({ "beacon-events": "never" })).toThrow('--beacon-events: "never" is not one of on, off');
  });

  test("rejects a fraction for a setting that is a count", () => {
    expect(() => resolve({}, { IBRL_PROBE_PEERS: "2.5" })).toThrow(/IBRL_PROBE_PEERS.*whole number. Write 2 or 3/);
    expect(() => resolve({ "probe-open-rate": "0.5" })).toThrow(/--probe-open-rate.*whole number/);
    expect(resolve({ "probe-peers": "4.0" }).probePeers).toBe(4);
  });

  test("uses the defaults if no source sets anything", () => {
    expect(resolve()).toMatchObject({
      nodeName: "host-1",
      capabilities: [],
      grpcBind: { host: "127.0.0.1", port: 8000 },
      httpBind: { host: "127.0.0.1", port: 8001 },
      measureIntervalMs: 5_000,
      publishIntervalMinMs: 100_000,
      validityMinMs: 300_000,
      beaconPrice: "0.01",
      beaconReputation: 1,
      beaconEvents: true,
      insecureBind: false,
      bandwidthTestMb: 0,
      countTraffic: false,
    });
    expect(resolveSettings({ flags: {}, env: {}, hostname: "h", isRoot: true }).stateDir).toBe(
      "/var/lib/hypercore-ibrl",
    );
  });

  test.each([
    ["advertise-addr", "localhost"],
    ["advertise-addr", "web-17.example"],
    ["advertise-addr", "0.0.0.0"],
    ["advertise-addr", "::"],
    ["advertise-addr", '{{ GetInterfaceIP "eth0" }}'],
    ["probe-bind-addr", "localhost:8862"],
  ])("rejects --%s %s, which other nodes could not use to reach this one", (name, value) => {
    expect(() => resolve({ [name]: value })).toThrow(new RegExp(`^--${name}: .*Write (its|an) IP address`));
  });

  test("accepts an IPv6 address to advertise and a wildcard address to bind", () => {
    expect(resolve({ "advertise-addr": "2001:db8::7", "probe-bind-addr": "[::]:8862" })).toMatchObject({
      advertiseAddr: "2001:db8::7",
      probeBind: { host: "::", port: 8862 },
    });
  });

  test("allows a job driver with access to the host's files only if it is named", () => {
    expect(resolve().placement.jobDrivers).toEqual(["docker", "exec", "java", "podman"]);
    expect(resolve({ "job-drivers": ["qemu"] }).placement.jobDrivers).toEqual(["qemu"]);
  });

  test("prefers a flag to a variable and a variable to the file, and treats an empty variable as unset", () => {
    expect(
      resolve({ "measure-interval": "1s" }, { IBRL_MEASURE_INTERVAL: "2s" }, { "measure-interval": "3s" })
        .measureIntervalMs,
    ).toBe(1_000);
    expect(resolve({}, { IBRL_MEASURE_INTERVAL: "2s" }, { "measure-interval": "3s" }).measureIntervalMs).toBe(2_000);
    expect(resolve({}, { IBRL_MEASURE_INTERVAL: "" }, { "measure-interval": "3s" }).measureIntervalMs).toBe(3_000);
  });

  test("keys Consul's and Nomad's settings by their variables, even if a flag set them", () => {
    const settings = resolve(
      { "consul-http-addr": "10.0.0.1:8500" },
      { CONSUL_HTTP_ADDR: "x", CONSUL_HTTP_TOKEN: "t", NOMAD_REGION: "eu" },
    );
    expect(settings.consulEnv).toMatchObject({ CONSUL_HTTP_ADDR: "10.0.0.1:8500", CONSUL_HTTP_TOKEN: "t" });
    expect(settings.nomadEnv).toMatchObject({ NOMAD_REGION: "eu" });
  });

  test("reads a list from repeated flags, a comma-separated variable or a JSON array", () => {
    expect(resolve({ capability: ["a", "b"] }).capabilities).toEqual(["a", "b"]);
    expect(resolve({}, { IBRL_CAPABILITIES: "a, b," }).capabilities).toEqual(["a", "b"]);
    expect(resolve({}, {}, { capability: ["a"] }).capabilities).toEqual(["a"]);
  });

  test.each<[string, RawSettings, Record<string, string>, RawSettings | undefined, string]>([
    [
      "a duration without unit",
      { "measure-interval": "5" },
      {},
      undefined,
      '--measure-interval: "5" is not a duration from 200ms to 30s. Write a number and its unit: ms, s, m, h or d.',
    ],
    [
      "a measure interval as long as the lifetime of a federation's nonce",
      { "measure-interval": "60s" },
      {},
      undefined,
      '--measure-interval: "60s" is not a duration from 200ms to 30s',
    ],
    [
      "a measure interval of zero",
      {},
      { IBRL_MEASURE_INTERVAL: "0s" },
      undefined,
      'IBRL_MEASURE_INTERVAL: "0s" is not a duration',
    ],
    ["a reputation of 50", { "beacon-reputation": "50" }, {}, undefined, "--beacon-reputation"],
    ["a reputation of NaN", { "beacon-reputation": "NaN" }, {}, undefined, "--beacon-reputation"],
    ["an address without port", { "grpc-bind-addr": "localhost" }, {}, undefined, "is not HOST:PORT"],
    ["port 70000", { "http-bind-addr": "127.0.0.1:70000" }, {}, undefined, "is not HOST:PORT"],
    [
      "an unknown log level",
      {},
      { IBRL_LOG_LEVEL: "loud" },
      undefined,
      'IBRL_LOG_LEVEL: "loud" is not one of debug, info, warn, error',
    ],
    ["an invalid boolean", {}, { IBRL_INSECURE_BIND: "maybe" }, undefined, "not true or false"],
    [
      "an unknown key in the file",
      {},
      {},
      { "measure-intervals": "5s" },
      '"measure-intervals" in s.json: unknown setting. Did you mean "measure-interval"?',
    ],
    [
      "an object in the file",
      {},
      {},
      { "measure-interval": {} as never },
      '"measure-interval" in s.json: must be a string',
    ],
  ])("rejects %s, and names its source", (_, flags, env, file, message) => {
    expect(() => resolve(flags, env, file)).toThrow(SettingsError);
    expect(() => resolve(flags, env, file)).toThrow(message);
  });

  test("throws nothing but SettingsError for arbitrary text", async () => {
    await fc.assert(
      fc.property(fc.constantFrom(...(SETTINGS as readonly SettingSpec[])), fc.string(), (spec, text) => {
        try {
          resolve({ [spec.name]: text });
        } catch (error) {
          expect(error).toBeInstanceOf(SettingsError);
        }
      }),
      { numRuns: 500 },
    );
  });

  test("marks tokens and passwords as secret, so that they have no flag", () => {
    const secrets = (SETTINGS as readonly SettingSpec[]).filter((spec) => spec.secret === true).map((spec) => spec.env);
    expect(secrets).toEqual([
      "CONSUL_HTTP_TOKEN",
      "CONSUL_HTTP_AUTH",
      "NOMAD_TOKEN",
      "NOMAD_HTTP_AUTH",
      "IBRL_NOTIFY_URL",
    ]);
  });
});

describe("parseDuration", () => {
  test.each([
    ["500ms", 500],
    ["5s", 5_000],
    ["1.5m", 90_000],
    ["1h", 3_600_000],
    ["2d", 172_800_000],
    ["1h30m", 5_400_000],
    ["5m0s", 300_000],
    ["1h0m0.5s", 3_600_500],
    ["1.15h", 4_140_000],
    ["1500µs", 1.5],
    [".5s", 500],
    ["5 s", 5_000],
    ["5S", 5_000],
    ["5sec", 5_000],
    ["1 hour 2 minutes", 3_720_000],
    ["5", Number.NaN],
    ["5M", Number.NaN],
    ["5 months", Number.NaN],
    ["1,5s", Number.NaN],
    ["1h30", Number.NaN],
    ["1.2.3s", Number.NaN],
    ["-1s", Number.NaN],
    ["s", Number.NaN],
  ])("parses %j as %d ms", (text, ms) => {
    expect(parseDuration(text)).toBe(ms);
  });

  test("gives the same duration for every spelling of the units", async () => {
    const parts = fc.record({ h: fc.nat(23), m: fc.nat(59), s: fc.nat(59) });
    const names = { h: ["h", "H", "hr", "hours"], m: ["m", "min", "Minutes"], s: ["s", "S", "sec", "seconds"] };
    const unit = (of: keyof typeof names) => fc.constantFrom(...names[of]);
    const spelling = fc.tuple(
      parts,
      unit("h"),
      unit("m"),
      unit("s"),
      fc.constantFrom("", " "),
      fc.constantFrom("", " "),
    );
    await fc.assert(
      fc.property(spelling, ([{ h, m, s }, hours, minutes, seconds, inside, between]) => {
        const text = [
          `${String(h)}${inside}${hours}`,
          `${String(m)}${inside}${minutes}`,
          `${String(s)}${inside}${seconds}`,
        ];
        expect(parseDuration(text.join(between))).toBe(((h * 60 + m) * 60 + s) * 1_000);
      }),
      { seed: 36 },
    );
  });
});

describe("parseBeaconEndpoint", () => {
  test.each(["beacon.example:8000", "ftp://x", "grpc://x", "tcp://", "http//x"])("rejects %j", (text) => {
    expect(() => parseBeaconEndpoint(text)).toThrow(SettingsError);
  });

  test("accepts each supported scheme, and returns undefined for an empty text", () => {
    expect(parseBeaconEndpoint("")).toBeUndefined();
    for (const url of ["grpc://b:1", "grpcs://b:1", "tcp://[::1]:1", "http://b", "https://b/x"])
      expect(parseBeaconEndpoint(url)).toBeInstanceOf(URL);
  });
});
