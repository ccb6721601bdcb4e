/** Tests shell completion by sourcing the autocomplete plugin's script in bash. */
import { execFile } from "node:child_process";
import { existsSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { promisify } from "node:util";
import { runCli } from "../harness/built-cli.js";
import { tempDir } from "../harness/temp-dir.js";

let home: string;
beforeAll(async () => {
  home = tempDir("ibrl-completion-");
  const { code } = await runCli(["autocomplete", "bash", "--refresh-cache"], {
    HOME: home,
    XDG_CACHE_HOME: join(home, "cache"),
  });
  expect(code).toBe(0);
});

/** Returns bash's completions for the words typed so far. The last word is the unfinished one. */
async function completions(...words: string[]): Promise<string[]> {
  const script = join(home, "cache/hypercore/autocomplete/functions/bash/hypercore.bash");
  expect(existsSync(script)).toBe(true);
  const ask =
    'source "$1"; shift; COMP_WORDS=("$@"); COMP_CWORD=$(($# - 1)); $(complete -p hypercore | grep -o "_hypercore[a-z_]*"); printf "%s\\n" "${COMPREPLY[@]}"';
  const { stdout } = await promisify(execFile)("bash", ["-c", ask, "bash", script, "hypercore", ...words]);
  return [...new Set(stdout.split("\n").filter((word) => word !== ""))].sort();
}

test("autocomplete bash: offers topics, commands and flags", async () => {
  expect(await completions("clu")).toEqual(["cluster"]);
  expect(await completions("trust", "")).toEqual([
    "allow",
    "attest",
    "evidence",
    "export",
    "list",
    "pin",
    "recompute",
    "show",
    "unpin",
  ]);
  expect(await completions("cluster", "")).toEqual([
    "explain",
    "faults",
    "leader",
    "links",
    "list",
    "logs",
    "metrics",
    "pause",
    "prune",
    "report",
    "resume",
    "retire",
    "route",
    "run",
    "spawn",
    "stop",
    "top",
    "usage",
    "why-not",
  ]);
  expect(await completions("cluster", "metrics", "--f")).toEqual(["--fail-on", "--filter", "--format"]);
  expect(await completions("cluster", "links", "--form")).toEqual([]);
});

test("autocomplete bash: offers flag values and further flags, and falls back to file names", async () => {
  expect(await completions("cluster", "metrics", "--format", "")).toEqual(["listing", "table", "wide"]);
  expect(await completions("cluster", "metrics", "--consul", "--sort", "=", "l")).toEqual(["latency", "loss"]);
  expect(await completions("sidecar", "--log-level", "=")).toEqual(["debug", "error", "info", "warn"]);
  expect(await completions("cluster", "metrics", "--json", "--w")).toEqual(["--watch"]);
  expect(await completions("policy", "check", "pol")).toEqual([]);
  const script = readFileSync(join(home, "cache/hypercore/autocomplete/functions/bash/hypercore.bash"), "utf8");
  expect(script).toMatch(/^complete -o default .* hypercore\n$/m);
});
