/**
 * Runs `policy check`, `policy rank` and `cluster why-not` as processes, against a sidecar's gRPC server with signed
 * records.
 */
import { spawn } from "node:child_process";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { pino } from "pino";
import { projectRoot } from "../../src/runtime/project-root.js";
import { formatHostPort } from "../../src/api/guard/bind-address.js";
import { GrpcApi } from "../../src/api/server/grpc-server.js";
import { workloadApi } from "../../src/features/pinned-workloads/api/calls.js";
import { someGuard } from "../harness/some-guard.js";
import { someWorkloads } from "../harness/some-workloads.js";
import { builtProject, finished, runCli } from "../harness/built-cli.js";
import { bareView, fullView, unobserved } from "../harness/node-views.js";
import { tempDir } from "../harness/temp-dir.js";

let api: GrpcApi;
let address: string;
let folder: string;
const latency = (ms: number) => ({ latency: { us: ms * 1_000, source: "measured" as const } });

beforeAll(async () => {
  const issuedAtMs = Date.now();
  const nodes = [
    unobserved(fullView({ name: "node-1", key: 1, issuedAtMs, beacon: latency(97) })),
    unobserved(fullView({ name: "node-2", key: 2, issuedAtMs, beacon: latency(120) })),
    bareView("node-3"),
  ];
  api = new GrpcApi({
    bind: { host: "127.0.0.1", port: 0 },
    insecureBind: false,
    guard: someGuard(),
    calls: [workloadApi(someWorkloads())],
    reader: { list: async () => nodes },
    logger: pino({ level: "silent" }),
  });
  address = formatHostPort(await api.start());
  folder = tempDir("ibrl-policy-");
});
afterAll(async () => {
  await api.close(100);
});

function file(content: object): string {
  const path = join(folder, "policy.json");
  writeFileSync(path, JSON.stringify(content));
  return path;
}
const latencyPolicyFile = () =>
  file({
    version: 2,
    name: "near",
    mode: "enforce",
    rules: { max_latency_ms: 100 },
    scoring: { latency_weight: 1, ranges: { latency_ms: { best: 0, worst: 200 } } },
  });
const run = (...args: string[]) => runCli(args, { IBRL_GRPC_ADDR: address });

test("policy check: describes a valid file, only warns about unknown fields in version 1, and exits with 2 for an invalid file", async () => {
  expect(await run("policy", "check", latencyPolicyFile())).toMatchObject({
    code: 0,
    stderr: "",
    stdout: expect.stringMatching(/^near: version 2, enforce, sha256 [0-9a-f]{64}\n$/) as string,
  });
  const old = await run("policy", "check", file({ name: "old", mode: "enforce", rules: { max_latency: 1 } }));
  expect(old).toMatchObject({
    code: 0,
    stderr:
      "warning: rules.max_latency: unknown field. Did you mean max_latency_ms?\n" +
      "warning: scoring.price_weight: has almost no effect. On a scale from $0/GB to $1/GB, a difference of $0.01/GB is a tie. " +
      'Add "tags": ["ibrl:price-by-ratio"], which needs version 2\n',
  });
  const wrong = await run(
    "policy",
    "check",
    file({ version: 2, name: "a", mode: "enforce", rules: { max_jitter_ms: -1 } }),
    "--json",
  );
  expect(wrong).toMatchObject({ code: 2, stderr: "" });
  expect(JSON.parse(wrong.stdout)).toMatchObject({
    error: { code: "usage", message: expect.stringContaining("rules.max_jitter_ms: -1 is not valid") as string },
  });
});

test("policy rank: prints the ranking with its score terms, and every rule that an excluded node breaks", async () => {
  const { stdout, stderr, code } = await run("policy", "rank", latencyPolicyFile());
  expect({ stderr, code }).toEqual({ stderr: "", code: 0 });
  expect(stdout).toContain("Policy near (enforce): 1 eligible, 0 violating, 2 excluded");
  expect(stdout).toMatch(/1 {2}node-1 {2}eligible +0\.515 {2}latency 97 ms \(0\.52\)/);
  expect(stdout).toMatch(/- {2}node-2 {2}excluded +- {2}max_latency_ms: 120 ms > 100 ms/);
  expect(stdout).toMatch(
    /- {2}node-3 {2}excluded +- {2}verified_only: no-sidecar; max_latency_ms: unknown \(at most 100 ms\)/,
  );
  const json = JSON.parse((await run("policy", "rank", latencyPolicyFile(), "--json")).stdout) as {
    nodes: { node: string }[];
  };
  expect(json.nodes[0]).toMatchObject({
    node: "node-1",
    place: 1,
    scorePpm: 515_000,
    reasons: [{ role: "spawn", terms: [{ name: "latency", value: 97_000 }] }],
  });
});

test("policy rank and cluster why-not: warn about unknown fields in a policy", async () => {
  const typo = file({ name: "near", mode: "permissive", rules: { max_latency: 1 } });
  const stderr = `warning: ${typo}: rules.max_latency: unknown field. Did you mean max_latency_ms?\n`;
  expect(await run("policy", "rank", typo)).toMatchObject({ code: 0, stderr });
  expect(await run("cluster", "why-not", "node-2", "--policy", typo)).toMatchObject({ stderr });
});

const lowLatency = join(projectRoot(), "nomad/policies/wasm/low-latency.wasm");

test("policy rank and cluster why-not: accept a WebAssembly module, also as the cluster policy, and print its reasons", async () => {
  const { stdout, stderr, code } = await run("policy", "rank", lowLatency);
  expect({ stderr, code }).toEqual({ stderr: "", code: 0 });
  expect(stdout).toContain("Policy low-latency (enforce): 0 eligible, 0 violating, 3 excluded");
  expect(stdout).toMatch(/- {2}node-2 {2}excluded +- {2}module: latency 120000 us > 50000 us/);
  expect(stdout).toMatch(/- {2}node-3 {2}excluded +- {2}verified_only: no-sidecar; module: not verified/);
  expect((await run("policy", "rank", latencyPolicyFile(), "--cluster-policy", lowLatency)).stdout).toContain(
    "(enforce): 0 eligible, 0 violating, 3 excluded",
  );
  const whyNot = await run("cluster", "why-not", "node-1", "--policy", lowLatency);
  expect({ code: whyNot.code, stdout: whyNot.stdout }).toEqual({
    code: 0,
    stdout: "node-1 is excluded. So are all other nodes.\n  latency 97000 us > 50000 us\n",
  });
});

test("cluster why-not: prints the broken rule, and the value at which the node would be first", async () => {
  const { stdout, code } = await run("cluster", "why-not", "node-2", "--policy", latencyPolicyFile());
  expect(code).toBe(0);
  expect(stdout).toMatch(/^node-2 is excluded\. node-1 is first\.\n {2}latency is 120 ms, at most 100 ms is allowed\n/);
  // Scores within 0.02 of each other are a tie, which node-1 wins over node-2.
  expect(stdout).toContain("latency is 120 ms; at 93 ms or less it would be first.");
  expect((await run("cluster", "why-not", "node-9", "--policy", latencyPolicyFile())).code).toBe(2);
});

test("policy check: reads standard input, and continues after a file that is too large", async () => {
  const piped = spawn(process.execPath, [join(builtProject(), "bin/run.js"), "policy", "check", "-"]);
  piped.stdin.end(readFileSync(latencyPolicyFile()));
  expect(await finished(piped)).toMatchObject({ code: 0, stdout: expect.stringMatching(/^near: version 2/) as string });
  const large = join(folder, "large.json");
  writeFileSync(large, " ".repeat(5_000_000));
  expect(await run("policy", "check", large, latencyPolicyFile())).toEqual({
    code: 2,
    stdout: expect.stringContaining("policy.json: near: version 2") as string,
    stderr: expect.stringContaining("The limit is 64 KiB for JSON, and 4 MiB") as string,
  });
});
