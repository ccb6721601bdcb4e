/**
 * Runs the commands that list nodes as processes, against the sidecar's real gRPC server on loopback. The test signs
 * the node records itself. test/e2e/plugin-host.test.ts covers a real cluster.
 */
import { once } from "node:events";
import { createInterface } from "node:readline";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { Ajv2020 } from "ajv/dist/2020.js";
import { pino } from "pino";
import { beaconId } from "../../src/beacon/records/keys.js";
import type { NodeView, DependencyOutage } from "../../src/beacon/trust/node-view.js";
import { formatHostPort } from "../../src/api/guard/bind-address.js";
import { GrpcApi } from "../../src/api/server/grpc-server.js";
import { workloadApi } from "../../src/features/pinned-workloads/api/calls.js";
import { someGuard } from "../harness/some-guard.js";
import { someWorkloads } from "../harness/some-workloads.js";
import { builtProject, finished, type Finished, runCli, startCli } from "../harness/built-cli.js";
import { bareView, fullView, unobserved } from "../harness/node-views.js";
import { identity } from "../harness/records.js";

let nodes: NodeView[] = [];
let silent: DependencyOutage[] = [];
let api: GrpcApi;
let address: string;

beforeAll(async () => {
  builtProject();
  const reader = { list: async () => nodes, outages: () => silent };
  api = new GrpcApi({
    bind: { host: "127.0.0.1", port: 0 },
    insecureBind: false,
    guard: someGuard(),
    calls: [workloadApi(someWorkloads())],
    reader,
    logger: pino({ level: "silent" }),
  });
  address = formatHostPort(await api.start());
  api.setServing(true);
});
afterAll(() => api.close(1_000));
beforeEach(() => {
  silent = [];
  nodes = [
    unobserved(fullView({ name: "node-2", key: 2, issuedAtMs: Date.now(), without: ["jitterUs"] })),
    unobserved(fullView({ issuedAtMs: Date.now() })),
    bareView("node-3"),
  ];
});

const run = (...args: string[]): Promise<Finished> => runCli(args, { IBRL_GRPC_ADDR: address });

/** Returns a node that carries another node's beacon, which the client must detect on its own. */
function forgedView(): NodeView {
  const honest = fullView({ name: "node-4", key: 4, issuedAtMs: Date.now() });
  const { beacon: other } = fullView({ name: "node-5", key: 5, issuedAtMs: Date.now() });
  return { ...honest, ...(other === undefined ? {} : { beacon: other }) };
}

const listingBlock = (key: number, jitter: string): string => `Node: 5f3a2b1c-0000-4000-8000-00000000000${String(key)}
  Beacon ID:       ${beaconId(identity(key).publicKey)}
  Latency:         12.35 ms
  Jitter:          ${jitter}
  Packet Loss:     0.00%
  Queue Depth:     3
  Price/GB:        $0.0100
  Reputation:      unknown (declared 1.0)
  Capabilities:    [container vm]
  Workloads:       2
  State:           node-${String(key)}: measuring

`;

test("cluster metrics: prints Vistara Hypercore's listing format to stdout by default, and nothing to stderr", async () => {
  expect(await run("cluster", "metrics")).toEqual({
    code: 0,
    stdout: `IBRL Cluster Metrics:\n====================\n\n${listingBlock(1, "1.00 ms")}${listingBlock(2, "unmeasured")}Node: 9e8d7c6b-0000-4000-8000-000000000000\n  Beacon: Not available\n  Workloads:       unknown\n  State:           node-3: no-sidecar\n\n`,
    stderr: "",
  });
});

test("cluster commands: report a Consul outage before the listing or on stderr, and exit with 3 under --strict", async () => {
  silent = [{ source: "consul-servers", reason: "no-leader", sinceMs: Date.now() - 125_000, forMs: 125_000 }];
  const cause = /No Consul leader has been reachable since \d\d:\d\d:\d\d UTC \(2 min ago\)\.\n/;
  const [listing, links, strict, one] = await Promise.all([
    run("cluster", "metrics"),
    run("cluster", "links"),
    run("cluster", "list", "--json", "--strict"),
    run("cluster", "explain", "no-such-workload"),
  ]);
  for (const { code, stdout } of [listing, links])
    expect({ code, found: stdout.search(cause) }).toEqual({ code: 0, found: 0 });
  expect(JSON.parse(strict.stdout)).toMatchObject({
    silentSources: [{ source: "consul-servers", reason: "no-leader", detail: null, forMs: 125_000 }],
  });
  expect(strict.code).toBe(3);
  expect(one.stderr).toMatch(cause);
});

test("cluster commands: say that a sidecar without a list of nodes is starting, and print no empty result", async () => {
  nodes = [];
  const starting = "The sidecar is still starting. It has not read the cluster yet.\n";
  const [links, checked] = await Promise.all([run("cluster", "links"), run("cluster", "list", "--fail-on", "bad")]);
  expect(links).toEqual({ code: 0, stdout: "\n", stderr: starting });
  expect(checked).toMatchObject({ code: 3, stderr: `${starting}--fail-on: the sidecar is still starting\n` });
});

test("cluster commands: print a fault to stderr in a pipe, and exit with 3 under --fail-on whichever nodes are selected", async () => {
  const commands = [["metrics", "node-1"], ["list"], ["links"], ["top"]];
  const all = () => Promise.all(commands.map((args) => run("cluster", ...args, "--fail-on", "degraded")));
  expect((await all()).map(({ code, stderr }) => [code, stderr])).toEqual(commands.map(() => [0, ""]));
  nodes = nodes.map((view) => (view.name === "node-2" ? { ...view, alive: false } : view));
  const failed = await all();
  expect(failed.map(({ code }) => code)).toEqual([3, 3, 3, 3]);
  expect(failed[0]?.stderr).toMatch(/^node-2 is down\..*\n--fail-on: the cluster is bad\n$/);
  const plain = await run("cluster", "metrics");
  expect(plain).toMatchObject({ code: 0, stderr: expect.stringMatching(/^node-2 is down\./) });
  expect(plain.stdout).toContain("  State:           node-2: down\n");
});

test("cluster commands: report the same verdict whichever nodes are selected, and top --strict exits with 3 if a node is down", async () => {
  const [first] = nodes;
  if (first !== undefined)
    nodes[0] = { ...first, alive: false, fault: { what: "node-down", sinceMs: Date.now() - 60_000 } };
  const documents = await Promise.all(
    [["metrics", "node-1"], ["list"], ["links"], ["top"]].map((args) => run("cluster", ...args, "--json")),
  );
  for (const { stdout } of documents)
    expect(JSON.parse(stdout)).toMatchObject({
      verdict: {
        state: "hosts-down",
        bad: true,
        suspect: "node-2 is down.",
        faults: [{ what: "node-down", hosts: ["node-2"], untilMs: null }],
      },
    });
  const strict = await run("cluster", "top", "--strict");
  expect(strict).toMatchObject({
    code: 3,
    stdout: expect.stringMatching(/^node-2 is down\. Consul says so, since /) as string,
  });
  expect((await run("cluster", "top")).code).toBe(0);
});

test("cluster metrics: accepts the colon separator together with --sort, --filter and --node", async () => {
  const { stdout, code } = await run(
    "cluster:metrics",
    "--sort=jitter",
    "--filter",
    "latency<=20",
    "--filter",
    "capability=vm",
    "--node",
    "node-1",
    "--node=node-2",
    "--format=table",
  );
  expect(code).toBe(0);
  expect(stdout.split("\n").map((line) => line.split(" ")[0])).toEqual(["NODE", "node-1", "node-2", ""]);
});

test.each(["metrics", "list", "top", "faults"])(
  "cluster %s --json: matches its schema and prints nothing to stderr",
  async (command) => {
    nodes.push(forgedView());
    const { stdout, stderr, code } = await run("cluster", command, "--json");
    const schema = JSON.parse(
      readFileSync(join(builtProject(), `schemas/cluster-${command}.schema.json`), "utf8"),
    ) as object;
    const validate = new Ajv2020({ strict: true, allowUnionTypes: true }).compile(schema);
    validate(JSON.parse(stdout));
    expect({ errors: validate.errors, stderr, code }).toEqual({ errors: null, stderr: "", code: 0 });
  },
);

test("cluster metrics and list: warn about a record that fails verification, and exit with 3 only under --strict", async () => {
  nodes.push(forgedView());
  const lenient = await run("cluster", "metrics");
  expect(lenient.code).toBe(0);
  expect(lenient.stderr).toMatch(/^warning: node-4: unverified: wrong-node: /m);
  const strict = await run("cluster", "list", "--strict");
  expect(strict.code).toBe(3);
  expect(strict.stderr).toContain("--strict: verification failed for node-4\n");
  const json = await run("cluster", "metrics", "--strict", "--json");
  expect(json.code).toBe(3);
  expect(JSON.parse(json.stdout)).toMatchObject({
    nodes: [{}, {}, {}, { node: "node-4", trust: "unverified", verified: false }],
  });
  expect((await run("cluster", "metrics", "--strict", "--node", "node-1")).code).toBe(0);
});

test("cluster metrics and list: explain errors, and exit with 2 for bad usage and 1 otherwise", async () => {
  const unknown = await run("cluster", "metrics", "--node", "node-9");
  expect(unknown.code).toBe(1);
  expect(unknown.stderr).toContain('There is no node "node-9". Known: node-1, node-2');
  const usage = await run("cluster", "metrics", "--filter", "latancy<1");
  expect(usage.code).toBe(2);
  expect(usage.stderr).toContain("unknown field latancy");
  const nobody = await runCli(["cluster", "metrics", "--grpc-addr", "127.0.0.1:1"]);
  expect(nobody.code).toBe(1);
  expect(nobody.stderr.replace(/\s+(›\s+)?/g, " ")).toMatch(
    /no sidecar answers at 127\.0\.0\.1:1 .*Start one with `hypercore sidecar`.*add --consul\./,
  );
  const noConsul = await runCli(["cluster", "list", "--consul"], { CONSUL_HTTP_ADDR: "127.0.0.1:1" });
  expect(noConsul.code).toBe(1);
  expect(noConsul.stderr.replace(/\s+(›\s+)?/g, " ")).toContain(
    "Nothing listens on http://127.0.0.1:1. Start the Consul agent, or set CONSUL_HTTP_ADDR",
  );
});

test.each([
  [["--bogus"], 2, "usage"],
  [["--sort", "colour"], 2, "usage"],
  [["--datacenter", "dc2"], 2, "usage"],
  [["--watch", "--interval", "soon"], 2, "usage"],
  [["--grpc-addr", "here"], 2, "usage"],
  [["--grpc-addr", "127.0.0.1:1"], 1, "unreachable"],
  [["--node", "node-9"], 1, "unknown-node"],
])("cluster metrics --json: prints the error for %j as JSON", async (args, exitCode, code) => {
  const { stdout, stderr, code: exited } = await run("cluster", "metrics", "--json", ...args);
  expect(JSON.parse(stdout)).toMatchObject({ schemaVersion: 1, error: { code, exitCode } });
  expect({ exited, stderr }).toEqual({ exited: exitCode, stderr: "" });
});

test("cluster metrics and list: never pass control characters from the server to a pipe", async () => {
  nodes.push(bareView("evil\u001b[31m\u009b2J\u202e", { id: "\u001b]0;owned\u0007" }));
  for (const args of [
    ["metrics"],
    ["metrics", "--format=table"],
    ["metrics", "--json"],
    ["list"],
    ["list", "--node=\u001b[1m"],
  ]) {
    const { stdout, stderr } = await run("cluster", ...args);
    expect((stdout + stderr).replaceAll("\n", "")).not.toMatch(/[\p{Cc}\p{Cf}]/u);
  }
});

describe("cluster metrics and list with --watch in a pipe", () => {
  const watching = (...args: string[]) =>
    startCli(["cluster", "metrics", "--watch", "--interval=100ms", ...args], { IBRL_GRPC_ADDR: address });

  test("prints one line of JSON per read, and exits with 0 on Ctrl-C", async () => {
    const child = watching("--json");
    const lines: string[] = [];
    for await (const line of createInterface({ input: child.stdout as NodeJS.ReadableStream })) {
      lines.push(line);
      if (lines.length === 3) child.kill("SIGINT");
    }
    const [code] = child.exitCode === null ? ((await once(child, "close")) as [number]) : [child.exitCode];
    expect(code).toBe(0);
    expect(lines.length).toBeGreaterThanOrEqual(3);
    for (const line of lines)
      expect(JSON.parse(line)).toMatchObject({ schemaVersion: 1, nodes: [{ node: "node-1" }, {}, {}] });
  });

  test("exits quietly with 0 when the pipe is closed", async () => {
    const child = watching();
    await once(child.stdout as NodeJS.ReadableStream, "data");
    child.stdout?.destroy();
    const said: string[] = [];
    child.stderr?.on("data", (chunk: Buffer) => said.push(chunk.toString()));
    const [code] = (await once(child, "close")) as [number];
    expect({ code, said }).toEqual({ code: 0, said: [] });
  });

  test("exits with 3 under --strict as soon as a record fails verification", async () => {
    const child = watching("--strict");
    await once(child.stdout as NodeJS.ReadableStream, "data");
    nodes.push(forgedView());
    expect((await finished(child)).code).toBe(3);
  });

  test("warns on stderr while the sidecar is down, and resumes when it returns", async () => {
    const reader = { list: async () => nodes };
    const other = (port: number) =>
      new GrpcApi({
        bind: { host: "127.0.0.1", port },
        insecureBind: false,
        guard: someGuard(),
        calls: [workloadApi(someWorkloads())],
        reader,
        logger: pino({ level: "silent" }),
      });
    const first = other(0);
    const bound = await first.start();
    const child = startCli(["cluster", "list", "--watch", "--interval=100ms", "--grpc-addr", formatHostPort(bound)]);
    await once(child.stdout as NodeJS.ReadableStream, "data");
    await first.close(100);
    const [said] = (await once(child.stderr as NodeJS.ReadableStream, "data")) as [Buffer];
    expect(said.toString()).toMatch(/^warning: the read at \S+ failed, trying again: no sidecar answers/);
    const second = other(bound.port);
    await second.start();
    child.stdout?.removeAllListeners("data");
    await once(child.stdout as NodeJS.ReadableStream, "data");
    child.kill("SIGTERM");
    expect((await finished(child)).code).toBe(0);
    await second.close(100);
  });
});
