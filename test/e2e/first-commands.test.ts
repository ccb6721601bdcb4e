/** Tests what a new user sees first: the short help, the full help, and the suggestions for a mistyped command. */
import { spawn } from "node:child_process";
import { existsSync, mkdirSync, readFileSync, symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { withProgramName } from "../../src/cli/command/program-name.js";
import { projectRoot } from "../../src/runtime/project-root.js";
import { finished, plainEnvironment, runCli } from "../harness/built-cli.js";
import { tempDir } from "../harness/temp-dir.js";

interface Manifest {
  commands: Record<string, { summary: string; flags: Record<string, { hidden?: boolean }> }>;
}

const { commands } = JSON.parse(readFileSync(join(projectRoot(), "oclif.manifest.json"), "utf8")) as Manifest;
const UNREACHABLE_SIDECAR = "--grpc-addr=127.0.0.1:1";

/** Returns the names in the first column of a help text's lists. */
const listed = (help: string): string[] =>
  [...help.matchAll(/^ {2}([a-z-]+(?: [a-z-]+)*)(?: {2,}|$)/gm)].map(([, name = ""]) => name);
/** Returns the names under each heading of a help text. */
const groupsOf = (help: string): Record<string, string[]> =>
  Object.fromEntries(
    help
      .split("\n\n")
      .map((section): [string, string[]] => [section.split("\n", 1).join(), listed(section)])
      .filter(([, names]) => names.length > 0),
  );
/** Undoes the line wrapping of the output. */
const oneLine = (text: string): string => text.replace(/\s+›?\s*/g, " ").trim();

test("--help: begins as README does, lists the main commands by task, then the topics, and points to `help all`", async () => {
  const help = await runCli(["--help"]);
  expect(help).toMatchObject({ code: 0, stderr: "" });
  const readme = readFileSync(join(projectRoot(), "README.md"), "utf8");
  expect(oneLine(help.stdout.split("\n\n")[0] ?? "")).toBe(/^\w[^]*?\./m.exec(readme)?.[0]);
  expect(groupsOf(help.stdout)).toEqual({
    "SET UP IBRL": ["install", "uninstall", "dev", "sidecar"],
    "PLACE JOBS": ["policy put", "policy render", "cluster explain"],
    "WATCH THE NETWORK": ["ui", "cluster metrics", "cluster links", "cluster top", "doctor"],
    "MORE COMMANDS": ["cluster", "policy", "trust", "silence", "proof"],
  });
  expect(oneLine(help.stdout)).toContain("To list all commands, run `hypercore help all`.");
  for (const args of [[], ["help"], ["-h"], ["-help"]]) expect(await runCli(args)).toEqual(help);
});

test("cluster --help: has each of its commands in one group", async () => {
  const groups = groupsOf((await runCli(["cluster", "--help"])).stdout);
  expect(Object.keys(groups)).toEqual(["PLACE JOBS", "WATCH THE NETWORK", "SPAWNED WORKLOADS"]);
  const all = Object.keys(commands).filter((id) => id.startsWith("cluster:"));
  expect(Object.values(groups).flat().sort()).toEqual(all.map((id) => id.replace(":", " ")).sort());
});

test("an error stays on one line in a pipe, so that its commands can be pasted", async () => {
  expect(await runCli(["clster", "links", "node-1"])).toMatchObject({
    code: 2,
    stderr: "Error: `hypercore clster links node-1` is not a command. Did you mean `hypercore cluster links`?\n",
  });
});

test("help all: lists every command", async () => {
  const all = await runCli(["help", "all"]);
  expect(listed(all.stdout)).toEqual(expect.arrayContaining(Object.keys(commands).map((id) => id.replace(":", " "))));
  for (const args of [
    ["--help", "all"],
    ["help", "-n"],
  ])
    expect(await runCli(args)).toEqual(all);
});

test("sidecar --help: lists ten settings, and `--help all` lists all of them", async () => {
  const flags = (help: string): string[] => [
    ...new Set([...help.matchAll(/^ {2}--(?:\[no-\])?([a-z-]+)/gm)].map(([, name = ""]) => name)),
  ];
  const help = await runCli(["sidecar", "--help"]);
  expect(flags(help.stdout)).toHaveLength(10);
  expect(oneLine(help.stdout)).toContain("run `hypercore sidecar --help all`.");
  const all = await runCli(["sidecar", "--help", "all"]);
  expect(flags(all.stdout).sort()).toEqual(Object.keys(commands["sidecar"]?.flags ?? {}).sort());
  expect(await runCli(["help", "sidecar", "--all"])).toEqual(all);
});

test.each([
  [["cluster", "metric"], "`hypercore cluster metric` is not a command. Did you mean `hypercore cluster metrics`?"],
  [["cluster:metric"], "`hypercore cluster:metric` is not a command. Did you mean `hypercore cluster:metrics`?"],
  [
    ["clster", "links", "node-1"],
    "`hypercore clster links node-1` is not a command. Did you mean `hypercore cluster links`?",
  ],
  [["polcy"], "`hypercore polcy` is not a command. Did you mean `hypercore policy`?"],
  [["top"], "`hypercore top` is not a command. Did you mean `hypercore cluster top`?"],
  [["help", "trust", "shw"], "`hypercore trust shw` is not a command. Did you mean `hypercore trust show`?"],
  [["cluster", "status"], "Did you mean `hypercore cluster metrics`?"],
  [["cluster", "nothing"], "To list the commands, run `hypercore cluster --help`."],
  [["cluster", "spawn", "web.nomad.hcl"], "`hypercore cluster spawn` takes no such argument."],
  [["--token=hunter2", "cluster", "list"], "Write the command first, then flags such as --token."],
  [["cluster", "--consul", "pause", "--for", "1h"], "Write the command first, then flags such as --consul."],
  [["policy", "-token=hunter2", "list"], "such as -token. To list the commands, run `hypercore policy --help`."],
  [["cluster", "--bind-addr", "0.0.0.0:7946", "--base-url", "example.com"], "To start a node, run `hypercore sidecar`"],
  [["entirely", "else"], "`hypercore entirely else` is not a command. To list the commands, run `hypercore --help`."],
])("hypercore: rejects the mistyped command %j with a hint", async (args, answer) => {
  const { code, stdout, stderr } = await runCli(args);
  expect({ code, stdout }).toEqual({ code: 2, stdout: "" });
  expect(oneLine(stderr)).toContain(answer);
});

test("version: accepts the same spellings as Consul", async () => {
  const version = await runCli(["--version"]);
  expect(version.stdout).toMatch(/^hypercore-ibrl\/\d/);
  for (const word of ["version", "-version", "-v"]) expect(await runCli([word])).toEqual(version);
});

test("cluster spawn: names a missing flag without literal escape codes when colours are on", async () => {
  const { code, stderr } = await runCli(["cluster", "spawn"], { FORCE_COLOR: "1" });
  expect({ code, stderr }).toEqual({ code: 2, stderr: expect.stringContaining("Missing required flag image-ref") });
  expect(stderr).not.toContain("\\u001b");
});

test("--help: prints only ASCII in the C locale", async () => {
  const help = async (LC_ALL: string) => (await runCli(["cluster", "links", "-h"], { LC_ALL })).stdout;
  expect(await help("C.UTF-8")).toContain("→");
  expect(await help("C")).toMatch(/^[\n -~]+$/);
});

test("cluster stop and logs: take the ID as an argument or as --id, and reject two different IDs", async () => {
  for (const command of ["stop", "logs"]) {
    for (const id of [["job-1"], ["--id", "job-1"], ["job-1", "--id=job-1"]]) {
      expect((await runCli(["cluster", command, ...id, UNREACHABLE_SIDECAR])).stderr).toContain("no sidecar answers");
    }
    const differ = await runCli(["cluster", command, "job-1", "--id", "job-2", UNREACHABLE_SIDECAR]);
    expect(differ.code).toBe(2);
    expect(oneLine(differ.stderr)).toContain("The argument ID and --id mean the same, but have different values.");
    const none = await runCli(["cluster", command, UNREACHABLE_SIDECAR]);
    expect(none.code).toBe(2);
    expect(oneLine(none.stderr)).toContain("Missing argument ID: Workload ID");
  }
});

/** Creates another oclif CLI that loads this package as a plugin. */
function makeHost(folder: string, topicSeparator: string): void {
  const [project, packages] = [projectRoot(), join(folder, "node_modules")];
  mkdirSync(join(folder, "commands"), { recursive: true });
  mkdirSync(join(packages, "@oclif"), { recursive: true });
  if (!existsSync(join(packages, "hypercore-ibrl"))) {
    symlinkSync(project, join(packages, "hypercore-ibrl"));
    symlinkSync(join(project, "node_modules/@oclif/core"), join(packages, "@oclif/core"));
  }
  const oclif = { bin: "host", commands: "./commands", topicSeparator, plugins: ["hypercore-ibrl"] };
  const manifest = { name: "host", version: "1.0.0", type: "module", dependencies: { "hypercore-ibrl": "*" }, oclif };
  writeFileSync(join(folder, "package.json"), JSON.stringify(manifest));
  writeFileSync(
    join(folder, "run.js"),
    'import { execute } from "@oclif/core";\nawait execute({ dir: import.meta.url });\n',
  );
}

test("plugin: errors and hints use the host CLI's name and topic separator", async () => {
  const folder = tempDir("ibrl-host-");
  const outputOf = async (...args: string[]): Promise<string> => {
    const options = { cwd: folder, env: plainEnvironment({ XDG_CACHE_HOME: folder }) };
    const { stdout, stderr } = await finished(spawn(process.execPath, [join(folder, "run.js"), ...args], options));
    return oneLine(stdout + stderr);
  };
  makeHost(folder, " ");
  expect(await outputOf("cluster", "metric")).toContain(
    "`host cluster metric` is not a command. Did you mean `host cluster metrics`?",
  );
  expect(await outputOf("cluster:metric")).toContain(
    "`host cluster:metric` is not a command. Did you mean `host cluster:metrics`?",
  );
  expect(await outputOf("cluster", "metrics", UNREACHABLE_SIDECAR)).toContain("Start one with `host sidecar`");
  expect(await outputOf("cluster", "metrics", "-token=hunter2")).toMatch(/Nonexistent flag: -token\. (?!.*hunter2)/);
  expect(await outputOf("cluster", "metrics", "-grpc-addr", ":1")).toContain("no sidecar answers at 127.0.0.1:1");
  expect(await outputOf("cluster", "metrics", "-h")).toContain("$ host cluster metrics");
  makeHost(folder, ":");
  expect(await outputOf("cluster:metric")).toContain("Did you mean `host cluster:metrics`?");
});

test("plugin: loading a command changes neither the environment nor the streams of the host CLI", async () => {
  const script = `
    const state = () => JSON.stringify([process.env, Object.hasOwn(process.stdout, "write")]);
    const before = state();
    await import(${JSON.stringify(join(projectRoot(), "dist/program/js/commands.js"))});
    console.log(state() === before, "→");`;
  const env = plainEnvironment({ LC_ALL: "C", XDG_DATA_HOME: "relative" });
  const { stdout } = await finished(spawn(process.execPath, ["--input-type=module", "-e", script], { env }));
  expect(stdout).toBe("true →\n");
});

test("withProgramName: replaces the program name only in quoted commands", () => {
  const advice = "Start one with `hypercore sidecar`, or run `hypercore trust pin NODE KEY`. See hypercore.service.";
  expect(withProgramName(advice, { bin: "hypercore", topicSeparator: " " })).toBe(advice);
  const there = "Start one with `host sidecar`, or run `host trust:pin NODE KEY`. See hypercore.service.";
  expect(withProgramName(advice, { bin: "host", topicSeparator: ":" })).toBe(there);
});
