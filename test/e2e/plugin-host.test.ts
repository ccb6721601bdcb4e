/**
 * Tests the package as a plugin of another oclif CLI. It is packed as npm would publish it, installed into a small host
 * CLI, and run against a real cluster.
 */
import { execFile, spawn } from "node:child_process";
import { chmodSync, mkdirSync, mkdtempSync, readdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { promisify } from "node:util";
import type { LocalCluster } from "../../src/dev/local-cluster.js";
import {
  builtProject,
  type Finished,
  finished,
  npmEnvironment,
  plainEnvironment,
  runCli,
} from "../harness/built-cli.js";
import { eventually, startTestCluster, stopTestCluster } from "../harness/cluster.js";
import { tempDir } from "../harness/temp-dir.js";

const INSTALL_WITHIN_MS = 240_000;
const CLUSTER_WITHIN_MS = 180_000;
const NODES = 3;

let host: string;
let cluster: LocalCluster | undefined;

beforeAll(async () => {
  const project = builtProject();
  host = tempDir("ibrl-host-");
  await npm(project, "pack", "--pack-destination", host);
  makeHost(project, " ");
  await npm(host, "install", "--prefer-offline", "--no-audit", "--no-fund", "--omit=dev");
}, INSTALL_WITHIN_MS);
beforeAll(async () => {
  cluster = await startTestCluster({ nodes: NODES });
  const env = cluster.environment();
  await eventually(async () => verifiedIn((await runCli(["cluster", "metrics", "--json"], env)).stdout) === NODES, {
    timeoutMs: 60_000,
    everyMs: 500,
  });
}, CLUSTER_WITHIN_MS);
afterAll(async () => {
  await stopTestCluster(cluster);
}, CLUSTER_WITHIN_MS);

function verifiedIn(json: string): number {
  return (JSON.parse(json) as { nodes: { verified: boolean }[] }).nodes.filter(({ verified }) => verified).length;
}

async function npm(cwd: string, ...args: string[]): Promise<void> {
  await promisify(execFile)("npm", args, { cwd, env: npmEnvironment() });
}

/** Creates the host CLI, which has its own name and one command, and loads one plugin. */
function makeHost(project: string, topicSeparator: string, plugin = "hypercore-ibrl"): void {
  interface Manifest {
    version: string;
    devDependencies: Record<string, string>;
  }
  const { version, devDependencies } = JSON.parse(readFileSync(join(project, "package.json"), "utf8")) as Manifest;
  const manifest = {
    name: "small-host",
    version: "1.0.0",
    private: true,
    type: "module",
    bin: { "small-host": "bin/run.js" },
    dependencies: {
      "@oclif/core": devDependencies["@oclif/core"],
      "@oclif/plugin-plugins": "^5.4.0",
      "hypercore-ibrl": `file:hypercore-ibrl-${version}.tgz`,
    },
    oclif: {
      bin: "small-host",
      dirname: "small-host",
      commands: "./commands",
      topicSeparator,
      plugins: [plugin],
    },
  };
  mkdirSync(join(host, "bin"), { recursive: true });
  mkdirSync(join(host, "commands"), { recursive: true });
  writeFileSync(join(host, "package.json"), JSON.stringify(manifest, null, 2));
  writeFileSync(
    join(host, "bin/run.js"),
    '#!/usr/bin/env node\nimport { execute } from "@oclif/core";\nawait execute({ dir: import.meta.url });\n',
  );
  chmodSync(join(host, "bin/run.js"), 0o755);
  writeFileSync(
    join(host, "commands/hello.js"),
    'import { Command } from "@oclif/core";\nexport default class Hello extends Command {\n  static summary = "Say hello.";\n  async run() {\n    await this.parse(Hello);\n    this.log("hello");\n  }\n}\n',
  );
}

/** Runs the host CLI with the cluster's addresses in its environment, and with its caches in its own directory. */
async function runHost(...args: string[]): Promise<Finished> {
  const env = plainEnvironment({
    npm_config_offline: "true", // The package has no dependencies, so `plugins install` needs no registry.
    XDG_CACHE_HOME: join(host, "cache"),
    XDG_DATA_HOME: join(host, "data"),
    ...cluster?.environment(),
  });
  return finished(
    spawn(process.execPath, [join(host, "bin/run.js"), ...args], { cwd: host, env, stdio: ["ignore", "pipe", "pipe"] }),
  );
}

test("plugin: its topics appear in the host's help next to the host's commands, without warnings", async () => {
  const top = await runHost("--help");
  expect(top).toMatchObject({ code: 0, stderr: "" });
  expect(top.stdout).toMatch(/^ {2}hello\s+Say hello\./m);
  expect(top.stdout).toMatch(/^ {2}cluster\s+\S/m);
  expect((await runHost("help", "cluster")).stdout).toContain("$ small-host cluster COMMAND");
  const topic = await runHost("cluster", "--help");
  expect(topic).toMatchObject({ code: 0, stderr: "" });
  expect(topic.stdout).toMatch(/^ {2}cluster metrics\s+\S/m);
  expect(topic.stdout).toMatch(/^ {2}cluster list\s+\S/m);
  expect((await runHost("cluster", "metrics", "--help")).stdout).toContain("$ small-host cluster metrics");
});

test("plugin: is installed with its command manifest, and without sources or tests", () => {
  const installed = join(host, "node_modules/hypercore-ibrl");
  const manifest = JSON.parse(readFileSync(join(installed, "oclif.manifest.json"), "utf8")) as { commands: object };
  expect(Object.keys(manifest.commands)).toEqual(expect.arrayContaining(["cluster:list", "cluster:metrics"]));
  for (const absent of ["src", "test", "build"]) expect(() => readFileSync(join(installed, absent))).toThrow("ENOENT");
  expect(readdirSync(join(installed, "bench"))).toEqual(["DEVELOPING.md", "README.md"]);
});

describe("plugin against a real cluster", () => {
  const listed = ({ stdout }: Finished): number => (stdout.match(/^ {2}Beacon ID: {7}[0-9a-f]{16}$/gm) ?? []).length;

  test.each([
    ["separated by a space", [["cluster", "metrics"]]],
    ["separated by a colon", [["cluster:metrics"]]],
    ["with --consul", [["cluster", "metrics", "--consul"]]],
  ])("`cluster metrics` %s lists every node as verified", async (_, [args = []]) => {
    const result = await runHost(...args, "--strict");
    expect({ code: result.code, listed: listed(result) }).toEqual({ code: 0, listed: NODES });
    expect(result.stdout).toMatch(/^IBRL Cluster Metrics:\n={20}\n\nNode: [0-9a-f-]{36}\n/);
  });

  test("`cluster:metrics` works in a host that separates topics with colons", async () => {
    makeHost(builtProject(), ":");
    const result = await runHost("cluster:metrics", "--strict");
    expect({ code: result.code, listed: listed(result) }).toEqual({ code: 0, listed: NODES });
    makeHost(builtProject(), " ");
  });

  test(
    "`plugins install` adds the commands without a warning, and `plugins uninstall` removes them",
    async () => {
      makeHost(builtProject(), " ", "@oclif/plugin-plugins");
      try {
        expect((await runHost("cluster", "metrics")).stderr).toContain("not found");
        const tarball = readdirSync(host).find((name) => name.endsWith(".tgz")) ?? "";
        const { code, stdout, stderr } = await runHost("plugins", "install", `file:${join(host, tarball)}`);
        // These lines are about the npm settings of the machine, and not about the package.
        const output = (stdout + stderr).replace(/^npm warn Unknown \w+ config .*/gm, "");
        expect([code, output]).toEqual([0, expect.not.stringMatching(/warn|may not work/i)]);
        const result = await runHost("cluster", "metrics", "--strict");
        expect([result.code, listed(result), result.stderr]).toEqual([0, NODES, expect.not.stringMatching(/warning/i)]);
        expect(await runHost("plugins", "uninstall", "hypercore-ibrl")).toMatchObject({ code: 0 });
        expect((await runHost("cluster", "metrics")).stderr).toContain("not found");
      } finally {
        makeHost(builtProject(), " ");
      }
    },
    INSTALL_WITHIN_MS,
  );

  test("`cluster list --json` prints only its JSON through the host", async () => {
    const { stdout, stderr, code } = await runHost("cluster", "list", "--json");
    expect({ code, stderr, verified: verifiedIn(stdout) }).toEqual({ code: 0, stderr: "", verified: NODES });
  });
});

describe("plugin's effect on the host's process", () => {
  /**
   * This script runs the host's own command to apply oclif's usual side effects, and then a plugin command. It saves
   * the process state before and after the plugin command. It stops a daemon once that listens for SIGTERM.
   */
  const OBSERVER = `
    import { Socket } from "node:dgram";
    import { writeFileSync } from "node:fs";
    import module from "node:module";
    import { cachedDataVersionTag } from "node:v8";
    import { run } from "@oclif/core";

    const keys = (object) => Reflect.ownKeys(object).map(String).sort();
    const listeners = (emitter) => emitter.eventNames().map((name) => [String(name), emitter.listenerCount(name)]);
    const classes = [Object, Array, Function, String, Number, Promise, Error, Buffer, Socket];
    const methods = (object) => Object.entries(Object.getOwnPropertyDescriptors(object)).map(([name, { value }]) =>
      typeof value === "function" ? name + String(value).length : name);
    const state = () => ({
      env: { ...process.env },
      globals: keys(globalThis),
      oclifSettings: { ...globalThis.oclif },
      listeners: listeners(process),
      classes: classes.map((each) => [methods(each), methods(each.prototype)]),
      patchedStreams: [process.stdout, process.stderr].map((stream) => Object.hasOwn(stream, "write")),
      v8Flags: cachedDataVersionTag(),
      stackTraceLimit: Error.stackTraceLimit,
      compileCache: module.getCompileCacheDir?.(),
    });

    await run(["hello"], import.meta.url);
    const before = state();
    const stopper = setInterval(() => {
      if (process.listenerCount("SIGTERM") === 0) return;
      clearInterval(stopper);
      setTimeout(() => process.kill(process.pid, "SIGTERM"), 3000);
    }, 50);
    await run(process.argv.slice(2), import.meta.url);
    clearInterval(stopper);
    writeFileSync("states.json", JSON.stringify([before, state()]));`;
  const SIDECAR = ["--grpc-bind-addr=127.0.0.1:0", "--http-bind-addr=127.0.0.1:0", "--probe-bind-addr=off"];

  test.each([
    ["cluster metrics", [], {}],
    ["cluster metrics", ["--consul"], {}],
    ["sidecar", [...SIDECAR, "--state-dir=state", "--traffic-meter=off"], { CONSUL_HTTP_ADDR: "127.0.0.1:1" }],
  ])(
    "`%s` %j leaves the process state unchanged",
    async (command, flags, variables) => {
      writeFileSync(join(host, "bin/observer.js"), OBSERVER);
      const home = mkdtempSync(join(host, "home-"));
      // With these variables, the standalone CLI would unset the relative path and patch the streams' `write` for the C
      // locale.
      const provoking = { HOME: home, XDG_CACHE_HOME: home, XDG_DATA_HOME: "relative", LC_ALL: "C" };
      const env = plainEnvironment({ ...cluster?.environment(), ...provoking, ...variables });
      const args = ["bin/observer.js", ...command.split(" "), ...flags];
      expect(await finished(spawn(process.execPath, args, { cwd: host, env }))).toMatchObject({ code: 0 });
      const [before, after] = JSON.parse(readFileSync(join(host, "states.json"), "utf8")) as object[];
      expect(after).toEqual(before);
      expect(readdirSync(home)).toEqual([]);
    },
    60_000,
  );
});
