/**
 * Tests that commands print the same output if the home directory is missing, full, another user's, or not a directory.
 */
import { spawn, spawnSync } from "node:child_process";
import { chmodSync, mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { builtProject, finished, type Finished, plainEnvironment } from "../harness/built-cli.js";
import { testUnless } from "../harness/needs.js";
import { tempDir } from "../harness/temp-dir.js";

/** These commands need no server. The first fails to reach a sidecar, and the second prints a file from the package. */
const COMMANDS = [["cluster", "metrics", "--grpc-addr=127.0.0.1:1"], ["acl", "render", "--node=node-1"], ["--help"]];
/** These prefixes run a command as a user ID without a name, and in its own mount namespace. */
const AS_NAMELESS_USER = ["unshare", "--map-user=54321", "--map-group=54321"];
const IN_MOUNT_NAMESPACE = ["unshare", "--map-root-user", "--mount"];
const TIMEOUT_MS = 60_000;

const folder = tempDir("ibrl-home-");
const home = (name: string): string => join(folder, name);
mkdirSync(home("usual"));
mkdirSync(home("mounted"));
mkdirSync(home("closed"), { mode: 0o500 });
writeFileSync(home("file"), "");
afterAll(() => {
  chmodSync(home("closed"), 0o700);
});

async function runCommands(HOME: string | undefined, prefix: readonly string[] = []): Promise<Finished[]> {
  const { HOME: _, SHELL: __, XDG_CACHE_HOME: ___, ...env } = plainEnvironment();
  const run = (args: readonly string[]): Promise<Finished> => {
    const [program = "", ...more] = [...prefix, process.execPath, join(builtProject(), "bin/run.js"), ...args];
    const stdio = ["ignore", "pipe", "pipe"] as const;
    return finished(
      spawn(program, more, { cwd: folder, env: HOME === undefined ? env : { ...env, HOME }, stdio: [...stdio] }),
    );
  };
  return Promise.all(COMMANDS.map(run));
}

let normalOutput: Finished[];
beforeAll(async () => {
  normalOutput = await runCommands(home("usual"));
}, TIMEOUT_MS);

const compileCache = home("usual/.cache/hypercore/compile-cache");

test("hypercore: works with a normal home directory, and keeps only the compile cache there", () => {
  expect(normalOutput.map(({ code }) => code)).toEqual([1, 0, 0]);
  expect(normalOutput[0]?.stderr).toContain("no sidecar answers");
  expect(readdirSync(home("usual"))).toEqual([".cache"]);
});

test(
  "hypercore doctor: writes nothing to the home directory",
  async () => {
    const HOME = mkdtempSync(join(home("usual"), "doctor-"));
    const { XDG_CACHE_HOME: _, ...plain } = plainEnvironment();
    const env = { ...plain, HOME, CONSUL_HTTP_ADDR: "127.0.0.1:1" };
    const args = [join(builtProject(), "bin/run.js"), "doctor"];
    const { code, stderr } = await finished(spawn(process.execPath, args, { env, stdio: ["ignore", "pipe", "pipe"] }));
    expect([code, stderr]).toEqual([1, expect.stringContaining("cannot reach Consul")]);
    expect(readdirSync(HOME)).toEqual([]);
    rmSync(HOME, { recursive: true });
  },
  TIMEOUT_MS,
);

test("hypercore: keeps a separate compile cache for each Node.js version", () => {
  expect(readdirSync(compileCache)).toEqual([expect.stringContaining(`${process.version}-`)]);
});

test(
  "hypercore: prints the same output with a damaged compile cache",
  async () => {
    const directory = join(compileCache, readdirSync(compileCache)[0] ?? "");
    const files = readdirSync(directory).map((name) => join(directory, name));
    expect(files).not.toEqual([]);
    for (const file of files) {
      const content = readFileSync(file);
      writeFileSync(file, content.fill(0, Math.floor(content.length / 2)));
    }
    expect(await runCommands(home("usual"))).toEqual(normalOutput);
  },
  TIMEOUT_MS,
);

test(
  "hypercore: ignores compiled code that an earlier release left in the home directory",
  async () => {
    const leftover = home(`usual/.cache/hypercore/compiled/0123456789abcdef-${process.version}-cluster-metrics`);
    mkdirSync(leftover, { recursive: true });
    writeFileSync(join(leftover, "program.cjs"), Buffer.alloc(4_096));
    expect(await runCommands(home("usual"))).toEqual(normalOutput);
  },
  TIMEOUT_MS,
);

test.each([
  ["not a directory", "/dev/null"],
  ["below a file", join(home("file"), "user")],
  ["missing", home("missing")],
  ["read-only", home("closed")],
  ["impossible to create", "/proc/user"],
  ["relative", "somewhere"],
  ["empty", ""],
  ["not set", undefined],
])(
  "hypercore: prints the same output if HOME is %s",
  async (_, path) => {
    expect(await runCommands(path)).toEqual(normalOutput);
    expect(readdirSync(folder).sort()).toEqual(["closed", "file", "mounted", "usual"]);
  },
  TIMEOUT_MS,
);

const hasNamespaces = spawnSync(AS_NAMELESS_USER[0] ?? "", [...AS_NAMELESS_USER.slice(1), "true"]).status === 0;
const withNamespaces = testUnless(hasNamespaces ? null : "needs Linux's user namespaces");

withNamespaces(
  "hypercore: prints the same output for a user without a name, whose HOME is unset or another user's",
  async () => {
    expect(await runCommands(undefined, AS_NAMELESS_USER)).toEqual(normalOutput);
    expect(await runCommands("/root", AS_NAMELESS_USER)).toEqual(normalOutput);
  },
  TIMEOUT_MS,
);

withNamespaces.each(["size=16k", "ro"])(
  "hypercore: prints the same output if HOME is on a full or read-only file system (%s)",
  async (options) => {
    const mounted = ["sh", "-c", `mount -t tmpfs -o ${options} none "$HOME" && exec "$@"`, "sh"];
    expect(await runCommands(home("mounted"), [...IN_MOUNT_NAMESPACE, ...mounted])).toEqual(normalOutput);
  },
  TIMEOUT_MS,
);
