/** Runs `hypercore sidecar` as a process, to test its startup errors and the state that survives a restart. */
import type { ChildProcess } from "node:child_process";
import { once } from "node:events";
import {
  chmodSync,
  mkdirSync,
  readFileSync,
  renameSync,
  rmSync,
  statSync,
  symlinkSync,
  truncateSync,
  writeFileSync,
} from "node:fs";
import { type AddressInfo, createServer } from "node:net";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { builtProject, finished, type Finished, runCli, startCli } from "../harness/built-cli.js";
import { notLinux, testUnless } from "../harness/needs.js";
import { tempDir } from "../harness/temp-dir.js";

let folder: string;
let stateDir: string;

beforeAll(() => void builtProject());
beforeEach(() => {
  folder = tempDir("ibrl-start-");
  stateDir = join(folder, "state");
});

/** Starts a sidecar on free ports, without Consul or Nomad, and with line wrapping turned off. */
function start(args: readonly string[] = [], env: Readonly<Record<string, string>> = {}): ChildProcess {
  return startCli(["sidecar", ...args], {
    CONSUL_HTTP_ADDR: "127.0.0.1:1",
    NOMAD_ADDR: "http://127.0.0.1:1",
    IBRL_GRPC_BIND_ADDR: "127.0.0.1:0",
    IBRL_HTTP_BIND_ADDR: "127.0.0.1:0",
    IBRL_STATE_DIR: stateDir,
    OCLIF_COLUMNS: "1000",
    ...env,
  });
}

/** Starts a sidecar that must exit by itself, and asserts that it prints no stack trace and nothing to stdout. */
async function runUntilRefused(
  args: readonly string[] = [],
  env: Readonly<Record<string, string>> = {},
): Promise<Finished> {
  const result = await finished(start(args, env));
  expect(result.stdout).toBe("");
  expect(result.stderr).not.toMatch(/^\s+at .*[:(]\d+|node:internal|\.js:\d+/m);
  return result;
}

interface Ready {
  beaconId: string;
  epoch: number;
  newKey: boolean;
  grpc: string;
}

/** Starts a sidecar, waits until it is ready, and stops it with SIGTERM. */
async function runOnce(...args: string[]): Promise<Ready> {
  const child = start(args);
  const exited = once(child, "exit") as Promise<[number | null]>;
  let ready: Ready | undefined;
  for await (const line of createInterface({ input: child.stderr as NodeJS.ReadableStream })) {
    const { msg, ...fields } = JSON.parse(line) as { msg: string } & Ready;
    if (msg !== "sidecar ready") continue;
    ready = fields;
    child.kill("SIGTERM");
  }
  const [code] = await exited;
  expect(code).toBe(0);
  if (ready === undefined) throw new Error("it ended without having been ready");
  return ready;
}

describe("sidecar with an invalid setting", () => {
  test.each([
    [["--measure-interval=soon"], {}, "--measure-interval", "a duration"],
    [[], { IBRL_MEASURE_INTERVAL: "1ms" }, "IBRL_MEASURE_INTERVAL", "200ms to 30s"],
    [["--http-bind-addr=localhost"], {}, "--http-bind-addr", "HOST:PORT"],
    [["--grpc-bind-addr=127.0.0.1:70000"], {}, "--grpc-bind-addr", "port from 0 to 65535"],
    [["--beacon-price=-1"], {}, "--beacon-price", "dollars per GB in plain digits"],
    [["--beacon-reputation=50"], {}, "--beacon-reputation", "0 to 1"],
    [["--beacon-endpoint=beacon.example"], {}, "--beacon-endpoint", "is not a URL"],
    [["--capability=with space"], {}, "--capability", "not a valid capability name"],
    [["--log-level=loud"], {}, "--log-level", "debug, info, warn, error"],
    [["--enable-placement", "--job-drivers=vbox"], {}, "--job-drivers", "is not one of docker"],
    [
      ["--enable-placement", "--stop-on-client-after=20s"],
      {},
      "--stop-on-client-after",
      "must be longer than --nomad-down-after",
    ],
    [["--no-such-flag"], {}, "--no-such-flag", "Nonexistent flag"],
    [["--config=/no/such/file.json"], {}, "--config", "/no/such/file.json: does not exist"],
  ])(
    "exits with 2 and names the setting for the flags %j and the environment %j",
    async (args, env, setting, range) => {
      const { code, stderr } = await runUntilRefused(args, env);
      expect({ code, stderr }).toEqual({ code: 2, stderr: expect.stringContaining(setting) });
      expect(stderr).toContain(range);
    },
  );

  test("names the config file that has an unknown key, and suggests the right key", async () => {
    const config = join(folder, "config.json");
    writeFileSync(config, JSON.stringify({ beaconPrice: "0.02" }));
    const { code, stderr } = await runUntilRefused([`--config=${config}`]);
    expect({ code, stderr }).toEqual({
      code: 2,
      stderr: expect.stringContaining(`"beaconPrice" in ${config}: unknown setting. Did you mean "beacon-price"?`),
    });
  });

  test("exits before it creates the state directory", async () => {
    await runUntilRefused(["--beacon-price=free"]);
    expect(() => statSync(stateDir)).toThrow("ENOENT");
  });
});

test.each(["CONSUL_NAMESPACE", "CONSUL_PARTITION"])(
  "sidecar: refuses %s as a Consul Enterprise feature",
  async (variable) => {
    const { code, stderr } = await runUntilRefused([], { [variable]: "team-a" });
    expect(code).not.toBe(0);
    expect(stderr).toContain(variable);
    expect(stderr).toContain("Consul Enterprise");
  },
);

describe("sidecar with an address that it cannot bind", () => {
  test.each(["grpc", "http"])(
    "exits with 1 and suggests a fix if the port of --%s-bind-addr is in use",
    async (server) => {
      const holder = createServer();
      holder.listen(0, "127.0.0.1");
      await once(holder, "listening");
      const address = `127.0.0.1:${String((holder.address() as AddressInfo).port)}`;
      const { code, stderr } = await runUntilRefused([`--${server}-bind-addr=${address}`]);
      holder.close();
      expect(code).toBe(1);
      expect(stderr).toContain(
        `another process uses ${address}: stop it, or choose another port with --${server}-bind-addr`,
      );
    },
  );

  test.each(["0.0.0.0:8000", "[::]:8000", "192.0.2.1:8000"])(
    "exits with 1 for %s without --insecure-bind",
    async (address) => {
      const { code, stderr } = await runUntilRefused([`--grpc-bind-addr=${address}`]);
      expect(code).toBe(1);
      expect(stderr).toContain(`--grpc-bind-addr ${address} is not a loopback address`);
      expect(stderr).toContain("--insecure-bind");
    },
  );
});

testUnless(notLinux)(
  "sidecar: exits with 1 promptly if the state directory cannot be created",
  async () => {
    const child = start(["--state-dir=/proc/nope"]);
    const spinning = setTimeout(() => child.kill("SIGKILL"), 30_000);
    const { code, stderr } = await finished(child);
    clearTimeout(spinning);
    expect({ code, stderr }).toEqual({ code: 1, stderr: expect.stringContaining("/proc/nope: cannot be written") });
  },
  60_000,
);

test.each([
  "identity show",
  "identity export",
  "identity rotate",
  "proof list",
  "proof export 12345678",
  "trust evidence",
  "cluster usage",
])("%s: exits with 1 for a directory that no sidecar has used", async (command) => {
  const { code, stdout, stderr } = await runCli([...command.split(" "), "--state-dir", stateDir], {
    OCLIF_COLUMNS: "1000",
  });
  expect({ code, stdout, stderr }).toEqual({
    code: 1,
    stdout: "",
    stderr: expect.stringContaining(`${stateDir} has no identity.pem`),
  });
});

describe("sidecar with an unusable state file", () => {
  let key: string;
  beforeEach(async () => {
    await runOnce();
    key = join(stateDir, "identity.pem");
  }, 60_000);

  async function expectRefusal(...texts: string[]): Promise<void> {
    const { code, stderr } = await runUntilRefused();
    expect(code).toBe(1);
    for (const text of [key, ...texts]) expect(stderr).toContain(text);
  }

  test("refuses a truncated key file, and leaves it unchanged", async () => {
    truncateSync(key, 40);
    await expectRefusal("is not an ed25519 private key", "Restore it from a backup", "pin-conflict");
    expect(statSync(key).size).toBe(40);
  });

  test("refuses a key file that others can read, and starts after the suggested chmod", async () => {
    const before = readFileSync(key, "utf8");
    chmodSync(key, 0o644);
    await expectRefusal("has mode 0644", `chmod 600 ${key}`);
    expect(statSync(key).mode & 0o777).toBe(0o644);
    expect(readFileSync(key, "utf8")).toBe(before);
    chmodSync(key, 0o600); // This is the fix that the error suggested.
    expect(await runOnce()).toMatchObject({ newKey: false });
  });

  test("refuses a key file that is a symbolic link", async () => {
    renameSync(key, join(folder, "elsewhere.pem"));
    symlinkSync(join(folder, "elsewhere.pem"), key);
    await expectRefusal("is a symbolic link", "Replace it with the file itself");
  });

  test("refuses a key file that is a directory", async () => {
    rmSync(key);
    mkdirSync(key);
    await expectRefusal("is not a regular file", "Move it away");
  });

  test("refuses a corrupt pin file instead of forgetting the pins", async () => {
    const pins = join(stateDir, "pins.json");
    writeFileSync(pins, "{", { mode: 0o600 });
    const { code, stderr } = await runUntilRefused();
    expect(code).toBe(1);
    expect(stderr).toContain(`${pins}: is not a pin file. Restore it from a backup`);
  });
});

test("sidecar --log-format=text: reports an unusable key file in at most two lines", async () => {
  await runOnce();
  chmodSync(join(stateDir, "identity.pem"), 0o640);
  const { code, stderr } = await runUntilRefused(["--log-format=text"]);
  expect(code).toBe(1);
  // The log prints one line, and the command another.
  expect(stderr.trimEnd().split("\n").length).toBeLessThanOrEqual(2);
  expect(stderr).toContain("has mode 0640");
});

test("sidecar: keeps its key across restarts, increments the epoch, and makes its state private to the user", async () => {
  const [first, second, third] = [await runOnce(), await runOnce(), await runOnce()];
  expect(first).toMatchObject({ newKey: true, epoch: 1 });
  expect(second).toMatchObject({ newKey: false, epoch: 2, beaconId: first.beaconId });
  expect(third).toMatchObject({ newKey: false, epoch: 3, beaconId: first.beaconId });
  expect(statSync(stateDir).mode & 0o777).toBe(0o700);
  for (const file of ["identity.pem", "epoch.json"]) expect(statSync(join(stateDir, file)).mode & 0o777).toBe(0o600);
}, 60_000);
