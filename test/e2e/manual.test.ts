/**
 * Runs the commands of README.md and of the manual's main pages on a local cluster. Each command must succeed and print
 * the lines that the page shows, apart from values that differ from run to run.
 */
import { type ChildProcess, spawn } from "node:child_process";
import { generateKeyPairSync } from "node:crypto";
import { once } from "node:events";
import { readFileSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { stripVTControlCharacters } from "node:util";
import { builtProject, finished, type Finished, plainEnvironment, startCli } from "../harness/built-cli.js";
import { eventually } from "../harness/cluster.js";
import { tempDir } from "../harness/temp-dir.js";

/** README.md and the tour cause faults, which the status line mentions for a while, so each gets a new cluster. */
const PAGES_BY_CLUSTER = {
  README: ["docs/reference/consul-data.md", "docs/reference/signed-bytes.md", "README.md"],
  manual: [
    "docs/how-to/install.md",
    "docs/how-to/place-jobs.md",
    "docs/how-to/spawn-a-workload.md",
    "docs/how-to/write-a-policy.md",
    "docs/explain/trust.md",
    "docs/how-to/manage-keys.md",
  ],
  tour: ["docs/start/try-it.md"],
};
/**
 * These commands are left to e2e/package, e2e/plugin-host, integration/deployment and long/nomad-job. The local cluster
 * ranks no stored policy, which --among needs.
 */
const SKIPPED_COMMAND =
  /^(#|npm|mycli|sudo|tar|cd|\.\/hypercore|docker|nomad|hypercore install|consul|token=|export IBRL_API_TOKEN_FILE)|\$\(ssh | --among /;
const START_TIMEOUT_MS = 600_000; // Consul and Nomad may have to be built first.
/** This command runs until Ctrl-C, so the test runs it in the background. */
const LOSSY_COMMAND = /dev --lossy (\S+)/;
/** The market's prices and distances decide which nodes these commands print, so the names must match too. */
const CHOOSING_COMMAND = /rank (cost-optimized|near-db)|v1\/catalog\/service/;

const root = builtProject();
let dev: ChildProcess;
let devOutput = "";
let directory: string;
let fault: ChildProcess | undefined;

async function startCluster(isMarket: boolean): Promise<void> {
  devOutput = "";
  directory = tempDir("ibrl-manual-");
  for (const name of ["bin", "nomad"]) symlinkSync(join(root, name), join(directory, name));
  writeFileSync(join(directory, "hypercore"), `#!/bin/sh\nexec '${process.execPath}' '${root}/bin/run.js' "$@"\n`, {
    mode: 0o755,
  });
  dev = startCli(isMarket ? ["dev", "--market"] : ["dev"]);
  for (const stream of [dev.stdout, dev.stderr]) stream?.on("data", (data: Buffer) => (devOutput += data.toString()));
  await eventually(
    () => {
      expect([dev.exitCode, devOutput]).toEqual([null, expect.stringContaining("Ctrl-C stops the cluster")]);
      expect(devOutput).toMatch(/Nomad \S+ is ready/);
    },
    { timeoutMs: START_TIMEOUT_MS },
  );
  devOutput += readFileSync(/^ {2}cat (.+)/m.exec(devOutput)?.[1] ?? "", "utf8");
}

async function stopCluster(): Promise<void> {
  fault?.kill("SIGINT");
  fault = undefined;
  const closed = once(dev, "close");
  if (dev.kill("SIGINT")) await closed;
  rmSync(directory, { recursive: true, force: true });
}

interface Command {
  command: string;
  shown: string[];
}

/** Returns the commands in the page's `console` blocks that can run on a local cluster. */
function commandsOf(page: string): Command[] {
  const text = readFileSync(join(root, page), "utf8");
  const blocks = Array.from(text.matchAll(/^( *)```console\n([^]*?)^ *```/gm), ([, indent = "", block = ""]) =>
    block.replaceAll(new RegExp(`^${indent}`, "gm"), ""),
  );
  return blocks
    .flatMap((block) => block.replaceAll("\\\n", " ").split(/^(?=[$#] )/m))
    .map((part) => {
      const [command = "", ...shown] = part.trimEnd().split("\n");
      return { command: command.replace(/^\$ /, ""), shown };
    })
    .filter(({ command }) => !SKIPPED_COMMAND.test(command));
}

const key = Buffer.from(generateKeyPairSync("ed25519").publicKey.export({ format: "jwk" }).x ?? "", "base64url");
/** Maps each workload ID that a page shows to the ID that the workload has in this cluster. */
const ids = new Map<string, string>();

/** Nodes are named by their path in this directory, because other local clusters may run at the same time. */
function clusterDirectory(): string {
  return /Logs and state: +(.+)/.exec(devOutput)?.[1] ?? "";
}

/** Fills in placeholders and this cluster's addresses, and replaces the Docker image, since the cluster has no Docker. */
function adaptToCluster(command: string): string {
  const consul = /http:\/\/(\S+)\/v1\/catalog/.exec(devOutput)?.[1] ?? "";
  const webUi = /^Web UI: +http:\/\/(\S+)/m.exec(devOutput)?.[1] ?? "";
  return command
    .replace(/ibrl-[\da-f]{20}/g, (id) => ids.get(id) ?? id)
    .replace("=KEY", `=${key.toString("hex")}`)
    .replace("nginx:1.27 --ports 8080:80", "'raw_exec:///bin/sleep?arg=600' --ports auto:80")
    .replace(/ -f$/, "")
    .replace("127.0.0.1:8001", webUi)
    .replace("127.0.0.1:8500", consul)
    .replace(/^DIRECTORY/, clusterDirectory());
}

/** The command gets a pseudo-terminal with colours, because listings print the status line only in a terminal. */
function runInTerminal(command: string, columns = 100): Promise<Finished> {
  const exports = devOutput.split("\n").filter((line) => line.startsWith("  export "));
  const host = `export IBRL_STATE_DIR=$(dirname "$IBRL_API_TOKEN_FILE") HOME='${directory}' PATH="${directory}:$PATH"`;
  return finished(
    spawn("script", ["-qec", [...exports, host, `stty cols ${columns}`, command].join("\n"), "/dev/null"], {
      cwd: directory,
      env: plainEnvironment({ TERM: "xterm-256color", FORCE_COLOR: "1" }),
      stdio: ["ignore", "pipe", "pipe"],
    }),
  );
}

/** Returns what the terminal shows, which must not include an escape code. */
function visibleText(output: string): string {
  expect(output).not.toContain("\\u001b");
  // On a busy machine a progress line comes first, which a carriage return erases.
  return stripVTControlCharacters(output).replace(/[^\n]*\r(?!\n)/g, "");
}

/** Reduces a line to what is the same in every run: the label of `Label: value`, or the first six words without numbers. */
function shapeOf(line: string): string {
  return line
    .replace(/^ *=(?=\d)| …$/g, "") // In a ranking, "=" marks a shared place.
    .replace(/^( *[\w -]+: ).*/, "$1")
    .replace(/ibrl-[\da-f]{20}/g, "ID")
    .replace(/\d[\w.:,]*( (s|min)\b)?/g, "N")
    .trim()
    .split(/\s+/)
    .slice(0, 6)
    .join(" ");
}

/** Returns the first node that the text names, or the first JSON list of nodes. */
function chosenNodes(text: string): string | undefined {
  return /node-\d(","node-\d)*/.exec(text)?.[0];
}

async function runCommandsOf(page: string): Promise<void> {
  const policy = /```json\n([^]*?)```/.exec(readFileSync(join(root, "docs/how-to/write-a-policy.md"), "utf8"))?.[1];
  writeFileSync(join(directory, "policy.json"), policy ?? "");
  const commands = commandsOf(page);
  expect(commands).not.toHaveLength(0);
  for (const { command, shown } of commands) {
    const lossyNode = LOSSY_COMMAND.exec(command)?.[1];
    if (lossyNode !== undefined) {
      fault = startCli(["dev", "--lossy", join(clusterDirectory(), lossyNode)]);
      continue;
    }
    // A command is retried, because the effect of the previous command takes some seconds to appear in listings.
    await eventually(
      async () => {
        const { code, stdout: raw } = await runInTerminal(adaptToCluster(command));
        const stdout = visibleText(raw);
        const printed = stdout.split("\r\n").map(shapeOf);
        const wanted = shown.filter((line) => line.trim() !== "…").map(shapeOf);
        const missing = wanted.filter((line) => !printed.some((each) => each.startsWith(line)));
        expect({ command, code, missing, printed: missing.length > 0 ? printed : [] }).toEqual({
          command,
          code: 0,
          missing: [],
          printed: [],
        });
        if (CHOOSING_COMMAND.test(command)) expect(chosenNodes(stdout)).toBe(chosenNodes(shown.join("\n")));
        const [made, named] = [stdout, shown.join()].map((text) => /ibrl-[\da-f]{20}/.exec(text)?.[0]);
        if (made !== undefined && named !== undefined) ids.set(named, made);
      },
      { timeoutMs: 90_000, everyMs: 2_000 },
    );
  }
}

describe.each(Object.entries(PAGES_BY_CLUSTER))("commands of the %s", (name, pages) => {
  beforeAll(() => startCluster(name !== "manual"), START_TIMEOUT_MS);
  afterAll(stopCluster, 60_000);

  test.each(pages)("%s: each command succeeds and prints what the page shows", runCommandsOf, 600_000);

  // The tour has left the job `cheapest` and a faulty node.
  if (name === "tour") {
    test.each([
      ["cluster explain", "JOB"],
      ["cluster explain cheapest", "ALLOCATION"],
      ["policy rank cost-optimized", "PLACE"],
      ["trust recompute", "NODE"],
    ])(
      "%s: has a bold heading, and fits into 80 columns",
      async (command, heading) => {
        const { code, stdout } = await runInTerminal(`hypercore ${command}`, 80);
        expect([code, stdout]).toEqual([0, expect.stringContaining(`\u001b[1m${heading}`)]);
        const lines = visibleText(stdout).split("\r\n");
        expect(lines.filter((line) => line.length > 80 && !/^ *`?(hypercore|nomad) /.test(line))).toEqual([]);
      },
      60_000,
    );
  }
});
