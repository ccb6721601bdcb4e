/**
 * The commands of the manual's first pages, typed as they stand there, on a local cluster. Each works, and prints the
 * lines that the page shows, but for what differs from run to run.
 */
import { type ChildProcess, spawn } from "node:child_process";
import { generateKeyPairSync } from "node:crypto";
import { once } from "node:events";
import { mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { builtProject, finished, type Finished, plainEnvironment, startCli } from "../harness/built-cli.js";
import { eventually } from "../harness/cluster.js";

/** The tour kills a node, so it is the last. */
const PAGES = [
  "README.md",
  "docs/how-to/install.md",
  "docs/how-to/uninstall.md",
  "docs/how-to/place-jobs.md",
  "docs/how-to/write-a-policy.md",
  "docs/explain/trust.md",
  "docs/how-to/manage-keys.md",
  "docs/start/try-it.md",
];
/** Installed packages and services have tests of their own: e2e/package, integration/deployment. */
const ELSEWHERE = /^(#|npm|sudo|tar|cd|\.\/hypercore|docker|nomad|consul|token=|export IBRL_API_TOKEN_FILE)|\$\(ssh /;
const START_MS = 600_000; // the programs may have to be built first

const root = builtProject();
let dev: ChildProcess;
let said = "";
let folder: string;

beforeAll(async () => {
  folder = mkdtempSync(join(tmpdir(), "ibrl-manual-"));
  symlinkSync(join(root, "bin"), join(folder, "bin"));
  writeFileSync(join(folder, "hypercore"), `#!/bin/sh\nexec '${process.execPath}' '${root}/bin/run.js' "$@"\n`, {
    mode: 0o755,
  });
  dev = startCli(["dev"]);
  for (const stream of [dev.stdout, dev.stderr]) stream?.on("data", (data: Buffer) => (said += data.toString()));
  await eventually(
    () => {
      expect([dev.exitCode, said]).toEqual([null, expect.stringContaining("Ctrl-C stops the cluster")]);
      expect(said).toMatch(/Nomad \S+ is ready/);
    },
    { timeoutMs: START_MS },
  );
  said += readFileSync(/^ {2}cat (.+)/m.exec(said)?.[1] ?? "", "utf8");
}, START_MS);

afterAll(async () => {
  const closed = once(dev, "close");
  if (dev.kill("SIGINT")) await closed;
  rmSync(folder, { recursive: true, force: true });
}, 60_000);

interface Command {
  command: string;
  shown: string[];
}

/** Those of its `console` blocks that can be tried here. */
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
    .filter(({ command }) => !ELSEWHERE.test(command));
}

const key = Buffer.from(generateKeyPairSync("ed25519").publicKey.export({ format: "jwk" }).x ?? "", "base64url");
/** IDs that the page shows, and those that this cluster made. */
const ids = new Map<string, string>();

/** With what the reader puts there, and without Docker. */
function typed(command: string): string {
  const cluster = /Logs and state: +(.+)/.exec(said)?.[1] ?? "";
  const page = /^Web UI: +http:\/\/(\S+)/m.exec(said)?.[1] ?? "";
  return command
    .replace(/ibrl-[\da-f]{20}/g, (id) => ids.get(id) ?? id)
    .replace("=KEY", `=${key.toString("hex")}`)
    .replace("nginx:1.27 --ports 8080:80", "'raw_exec:///bin/sleep?arg=600' --ports auto:80")
    .replace(/ -f$/, "")
    .replace("127.0.0.1:8001", page)
    .replace("--kill ", `--kill ${cluster}/`);
}

/** In a terminal, where listings begin with the sentence of the page. */
function run(command: string): Promise<Finished> {
  const exports = said.split("\n").filter((line) => line.startsWith("  export "));
  const host = `export IBRL_STATE_DIR=$(dirname "$IBRL_API_TOKEN_FILE") HOME='${folder}' PATH="${folder}:$PATH"`;
  return finished(
    spawn("script", ["-qec", [...exports, host, "stty cols 100", command].join("\n"), "/dev/null"], {
      cwd: folder,
      env: plainEnvironment({ NO_COLOR: "1" }),
      stdio: ["ignore", "pipe", "pipe"],
    }),
  );
}

/** Of `Label: value` only the label counts, and of a table the columns that it has at any width. */
function shapeOf(line: string): string {
  return line
    .replace(/^( *[\w -]+: ).*/, "$1")
    .replace(/ibrl-[\da-f]{20}/g, "ID")
    .replace(/\d[\w.:,]*( (s|min)\b)?/g, "N")
    .trim()
    .split(/\s+/)
    .slice(0, 6)
    .join(" ");
}

test.each(PAGES)(
  "%s",
  async (page) => {
    const policy = /```json\n([^]*?)```/.exec(readFileSync(join(root, "docs/how-to/write-a-policy.md"), "utf8"))?.[1];
    writeFileSync(join(folder, "policy.json"), policy ?? "");
    const commands = commandsOf(page);
    expect(commands).not.toHaveLength(0);
    for (const { command, shown } of commands) {
      // What was started a moment ago is measured and listed some seconds later.
      await eventually(
        async () => {
          const { code, stdout } = await run(typed(command));
          const printed = stdout.split("\r\n").map(shapeOf);
          const wanted = shown.filter((line) => line.trim() !== "…").map(shapeOf);
          const missing = wanted.filter((line) => !printed.some((each) => each.startsWith(line)));
          expect({ command, code, missing, printed: missing.length > 0 ? printed : [] }).toEqual({
            command,
            code: 0,
            missing: [],
            printed: [],
          });
          const [made, named] = [stdout, shown.join()].map((text) => /ibrl-[\da-f]{20}/.exec(text)?.[0]);
          if (made !== undefined && named !== undefined) ids.set(named, made);
        },
        { timeoutMs: 90_000, everyMs: 2_000 },
      );
    }
  },
  400_000,
);
