/**
 * Measures how long a command takes as a whole process, alternating with `node -e 0`. The cluster is real, with three
 * nodes and their sidecars. The commands share a new cache directory, so the first start of the first command is like
 * one after an installation or an update. `--only metrics` measures only the rows whose names end so.
 */
import { spawnSync } from "node:child_process";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { type LocalCluster, startLocalCluster } from "../src/dev/local-cluster.js";
import { createProgress } from "../src/dev/progress.js";
import { projectRoot } from "../src/runtime/project-root.js";
import { median, range, type Report, runBench } from "./report.js";

/** This avoids the ports of `hypercore dev` (0), of the tests (5) and of idle-sidecar (12). */
const PORT_SHIFT = 14;
const NODES = 3;
const BASELINE_ARGS = ["-e", "0"];
/**
 * This script is the lower bound for `cluster metrics`. It calls the sidecar, verifies two signatures per node, and
 * prints.
 */
const MINIMAL_SCRIPT = `
  const { createPublicKey, verify } = require("node:crypto");
  const [host, port] = process.env.IBRL_GRPC_ADDR.split(":");
  require("node:net").connect(Number(port) + 1, host).end("GET /livez HTTP/1.0\\r\\n\\r\\n").on("data", () => {
    const key = createPublicKey({ key: { kty: "OKP", crv: "Ed25519", x: "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo" }, format: "jwk" });
    for (let i = 0; i < ${2 * NODES}; i++) verify(null, Buffer.alloc(900), key, Buffer.alloc(64));
    process.stdout.write("line\\n".repeat(${10 * NODES}));
  });`;
const COMMANDS = [
  ["--help"],
  ["autocomplete", "script", "bash"],
  ["cluster", "metrics"],
  ["cluster", "list"],
  ["cluster", "metrics", "--consul"],
];

await runBench({ runs: 21, only: "" }, async ({ runs, only }, signal) => {
  const cache = mkdtempSync(join(tmpdir(), "hypercore-start-"));
  let cluster: LocalCluster | undefined;
  try {
    cluster = await startLocalCluster({
      nodes: NODES,
      firstShift: PORT_SHIFT,
      folderPrefix: "hypercore-bench",
      env: process.env,
      progress: createProgress(),
      signal,
    });
    const { NODE_EXTRA_CA_CERTS: _, ...env } = process.env; // Reading it would slow every start of Node.js.
    return measure(runs, only, { ...env, ...cluster.environment(), XDG_CACHE_HOME: cache }, signal);
  } finally {
    await cluster?.stop();
    rmSync(cache, { recursive: true, force: true });
  }
});

function measure(runs: number, only: string, env: NodeJS.ProcessEnv, signal: AbortSignal): Report {
  const program = join(projectRoot(), "bin/run.js");
  const timed = (args: readonly string[]): number => {
    signal.throwIfAborted();
    const from = performance.now();
    const { status, stderr } = spawnSync(process.execPath, args, {
      env,
      encoding: "utf8",
      stdio: ["ignore", "pipe", "pipe"],
    });
    if (status !== 0) throw new Error(`${args.join(" ")} ended with ${String(status)}: ${stderr}`);
    return performance.now() - from;
  };
  const rows = [
    ...COMMANDS.map((args) => ({ what: `hypercore ${args.join(" ")}`, args: [program, ...args] })),
    { what: "the least for metrics", args: ["-e", MINIMAL_SCRIPT] },
  ]
    .filter(({ what }) => what.endsWith(only))
    .map(({ what, args }) => {
      timed(BASELINE_ARGS);
      const [firstMs, firstBareMs] = [timed(args), timed(BASELINE_ARGS)];
      const pairs = Array.from({ length: runs }, () => ({ ms: timed(args), bareMs: timed(BASELINE_ARGS) }));
      const ratios = pairs.map(({ ms, bareMs }) => ms / bareMs);
      return {
        command: what,
        ms: median(pairs.map(({ ms }) => ms)),
        bareMs: median(pairs.map(({ bareMs }) => bareMs)),
        ratio: median(ratios),
        range: range(ratios, 2),
        first: firstMs / firstBareMs,
      };
    });
  return {
    title: `Start of commands, ${String(NODES)} nodes`,
    method:
      `Method: whole processes, each beside one of \`node -e 0\`, ${String(runs)} times, in turns; medians. The ratio is of each pair.\n` +
      "The least for metrics: a script for `node -e` that asks the sidecar once, verifies two signatures of each node and prints ten lines of each.",
    columns: [
      { key: "command", heading: "Command" },
      { key: "ms", heading: "ms", digits: 0 },
      { key: "bareMs", heading: "node -e 0, ms", digits: 0 },
      { key: "ratio", heading: "Ratio", digits: 2 },
      { key: "range", heading: "Min–max" },
      { key: "first", heading: "First start", digits: 2 },
    ],
    rows,
  };
}
