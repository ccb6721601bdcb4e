/**
 * Tests that commands print the same output if the home directory is missing, full, another user's, or not a directory.
 */
import { spawn, spawnSync } from "node:child_process";
import { chmodSync, mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import module from "node:module";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { builtProject, finished, type Finished, plainEnvironment } from "../harness/built-cli.js";
import { testUnless } from "../harness/needs.js";

/** These commands need no server. The first fails to reach a sidecar, and the second prints a file from the package. */
const COMMANDS = [["cluster", "metrics", "--grpc-addr=127.0.0.1:1"], ["acl", "render", "--node=node-1"], ["--help"]];
/** These prefixes run a command as a user ID without a name, and in its own mount namespace. */
const NAMELESS = ["unshare", "--map-user=54321", "--map-group=54321"];
const MOUNTING = ["unshare", "--map-root-user", "--mount"];
const WITHIN_MS = 60_000;

const folder = mkdtempSync(join(tmpdir(), "ibrl-home-"));
const home = (name: string): string => join(folder, name);
mkdirSync(home("usual"));
mkdirSync(home("mounted"));
mkdirSync(home("closed"), { mode: 0o500 });
writeFileSync(home("file"), "");
afterAll(() => {
  chmodSync(home("closed"), 0o700);
  rmSync(folder, { recursive: true, force: true });
});

async function printed(HOME: string | undefined, prefix: readonly string[] = []): Promise<Finished[]> {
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

let usual: Finished[];
beforeAll(async () => {
  usual = await printed(home("usual"));
}, WITHIN_MS);

const hasCompileCache = "enableCompileCache" in module;
const withCompileCache = testUnless(hasCompileCache ? null : "needs the compile cache of Node.js 22.8");
const compileCache = home("usual/.cache/hypercore/compile-cache");

test("hypercore: works with a normal home directory, and keeps only the compile cache there", () => {
  expect(usual.map(({ code }) => code)).toEqual([1, 0, 0]);
  expect(usual[0]?.stderr).toContain("no sidecar answers");
  expect(readdirSync(home("usual"))).toEqual(hasCompileCache ? [".cache"] : []);
});

withCompileCache("hypercore: keeps a separate compile cache for each Node.js version", () => {
  expect(readdirSync(compileCache)).toEqual([expect.stringContaining(`${process.version}-`)]);
});

withCompileCache(
  "hypercore: prints the same output with a damaged compile cache",
  async () => {
    const directory = join(compileCache, readdirSync(compileCache)[0] ?? "");
    const files = readdirSync(directory).map((name) => join(directory, name));
    expect(files).not.toEqual([]);
    for (const file of files) {
      const content = readFileSync(file);
      writeFileSync(file, content.fill(0, Math.floor(content.length / 2)));
    }
    expect(await printed(home("usual"))).toEqual(usual);
  },
  WITHIN_MS,
);

test(
  "hypercore: ignores compiled code that an earlier release left in the home directory",
  async () => {
    const leftover = home(`usual/.cache/hypercore/compiled/0123456789abcdef-${process.version}-cluster-metrics`);
    mkdirSync(leftover, { recursive: true });
    writeFileSync(join(leftover, "program.cjs"), Buffer.alloc(4_096));
    expect(await printed(home("usual"))).toEqual(usual);
  },
  WITHIN_MS,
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
    expect(await printed(path)).toEqual(usual);
    expect(readdirSync(folder).sort()).toEqual(["closed", "file", "mounted", "usual"]);
  },
  WITHIN_MS,
);

const hasNamespaces = spawnSync(NAMELESS[0] ?? "", [...NAMELESS.slice(1), "true"]).status === 0;
const withNamespaces = testUnless(hasNamespaces ? null : "needs Linux's user namespaces");

withNamespaces(
  "hypercore: prints the same output for a user without a name, whose HOME is unset or another user's",
  async () => {
    expect(await printed(undefined, NAMELESS)).toEqual(usual);
    expect(await printed("/root", NAMELESS)).toEqual(usual);
  },
  WITHIN_MS,
);

withNamespaces.each(["size=16k", "ro"])(
  "hypercore: prints the same output if HOME is on a full or read-only file system (%s)",
  async (options) => {
    const mounted = ["sh", "-c", `mount -t tmpfs -o ${options} none "$HOME" && exec "$@"`, "sh"];
    expect(await printed(home("mounted"), [...MOUNTING, ...mounted])).toEqual(usual);
  },
  WITHIN_MS,
);
