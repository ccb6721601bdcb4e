/**
 * Tests stored decisions and policies on a real cluster. A sidecar signs them, and commands read them from the sidecar
 * and from Consul, replay them offline, and reject them if they were modified in KV.
 */
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import type { LocalCluster, LocalNode } from "../../src/dev/local-cluster.js";
import { policyHash } from "../../src/policy/stored-policy.js";
import { cluster as contract } from "../../src/proto/messages.js";
import { callSidecar } from "../../src/api/client/client.js";
import { EventsDefinition } from "../../src/api/messages/service-definition.js";
import { builtProject, type Finished, runCli, startCli } from "../harness/built-cli.js";
import { eventually, policyOf, runsSecured, startTestCluster, stopTestCluster } from "../harness/cluster.js";
import { securedBy } from "../harness/consul-security.js";
import { listed, metric, sidecarOf } from "../harness/observe.js";
import { LOOP_FOREVER, singleCandidateModule, wasmModule } from "../harness/wasm-bytes.js";
import { tempDir } from "../harness/temp-dir.js";

const { ClusterEvent, PolicyContext, PolicyQuery } = contract.services.api;
let cluster: LocalCluster;
let folder: string;

beforeAll(async () => {
  builtProject();
  folder = tempDir("ibrl-kept-");
  const sidecar = (node: string, datacenter: string) =>
    `${policyOf("placer", node, datacenter)}\nservice "db" { policy = "read" }`;
  const args = (price: string) => [
    "--measure-interval=1s",
    `--beacon-price=${price}`,
    `--cluster-policy=${file("base.json", BASE)}`,
  ];
  cluster = await startTestCluster({
    nodes: 3,
    sidecarArgs: (index) => args(index === 2 ? "0.05" : "0.01"),
    ...(runsSecured && {
      secured: securedBy({
        sidecar,
        reader: `${policyOf("reader")}\nservice "web" { policy = "read" }\nservice "db" { policy = "read" }`,
      }),
    }),
  });
  await eventually(
    async () => {
      const states = await listed(sidecarOf(node(0)));
      expect(states.map(({ trust, sealed_state }) => [trust, sealed_state !== undefined])).toEqual([
        ["pinned", true],
        ["pinned", true],
        ["pinned", true],
      ]);
    },
    { timeoutMs: 60_000 },
  );
}, 240_000);
afterAll(async () => {
  await stopTestCluster(cluster);
}, 60_000);

function node(index: number): LocalNode {
  const found = cluster.nodes[index];
  if (found === undefined) throw new RangeError(`no node ${String(index)}`);
  return found;
}
function file(name: string, content: string | object): string {
  const path = join(folder, name);
  writeFileSync(path, typeof content === "string" ? content : JSON.stringify(content));
  return path;
}
/** Runs a command with the sidecar's API token. */
const runWithToken = (...args: string[]): Promise<Finished> => runCli(args, cluster.environment());
const runWithoutToken = (...args: string[]): Promise<Finished> => {
  const { IBRL_API_TOKEN_FILE: _, ...env } = cluster.environment();
  return runCli(args, env);
};
/** Runs a command that can reach neither a sidecar nor Consul. */
const runOffline = (...args: string[]): Promise<Finished> =>
  runCli(args, { IBRL_GRPC_ADDR: "127.0.0.1:1", CONSUL_HTTP_ADDR: "127.0.0.1:1" });
async function json<T>(finished: Promise<Finished>): Promise<T> {
  const { stdout, stderr, code } = await finished;
  expect({ stderr, code }).toEqual({ stderr: "", code: 0 });
  return JSON.parse(stdout) as T;
}
/** Returns the error message of a failing command. */
async function errorMessageOf(...args: string[]): Promise<string> {
  const { stdout, code } = await runWithoutToken(...args, "--json");
  expect(code).toBe(1);
  return (JSON.parse(stdout) as { error: { message: string } }).error.message;
}
const kv = async (key: string, value?: string | Uint8Array): Promise<string> =>
  (
    await node(0).consul.request(
      `/v1/kv/${key}?raw`,
      value === undefined ? {} : { method: "PUT", body: Buffer.from(value).toString() },
    )
  ).text();

/** This cluster policy excludes node-3 for its price, whatever a workload's own policy allows. */
const BASE = { version: 2, name: "base", mode: "enforce", tags: ["eu"], rules: { max_price_per_gb: 0.02 } };
const CHEAP = {
  version: 2,
  name: "cheap",
  mode: "enforce",
  rules: { max_price_per_gb: 0.01 },
  scoring: { price_weight: 1, ranges: { price_per_gb: { best: 0, worst: 0.02 } } },
};

interface StoredDecision {
  id: string;
  chosen: string | null;
  signedBy: { node: string; believed: boolean | null };
  replay: { same: boolean | null };
  document: { v: number; decision: Record<string, unknown>; sealed: string };
}

test("policy rank --record: needs credentials, and stores a decision that `cluster explain` and `policy replay` reproduce", async () => {
  expect(await errorMessageOf("policy", "rank", file("cheap.json", CHEAP), "--record")).toContain("needs credentials");

  const { id, chosen } = await json<StoredDecision>(
    runWithToken("policy", "rank", file("cheap.json", CHEAP), "--record", "--json"),
  );
  expect(chosen).toMatch(/^node-[12]$/);
  for (const source of [[], ["--consul"]]) {
    const kept = await json<StoredDecision>(runWithoutToken("cluster", "explain", id, "--json", ...source));
    expect(kept).toMatchObject({ id, chosen, signedBy: { node: "node-1", believed: true }, replay: { same: true } });
    expect(kept.document).toEqual(JSON.parse(await kv(`ibrl/v1/decisions/${id}`)));
  }
  expect((await runWithoutToken("cluster", "explain", id)).stdout).toMatch(
    /^The workload: node-[12] ranked first\.\nWhy node-[12]: the best of 2 nodes by policy base and cheap; next is node-[12]: equally good\.\n/,
  );
  const { stdout } = await runWithoutToken("cluster", "explain", id, "--verbose");
  expect(stdout).toMatch(
    /signed {4}by key [0-9a-f]{64}: the key of node-1 \(pinned\)\n {2}policy {4}base \(cluster's, enforce\), sha256 [0-9a-f]{64}\n {2}policy {4}cheap \(spawn's, enforce\), sha256 [0-9a-f]{64}\n/,
  );
  expect(stdout).toContain("  replay    the same result\n");
  expect(stdout).toMatch(/1\. node-[12]: eligible, score 0\.500000\n/);
  expect(stdout).toContain("    rule  spawn  max_price_per_gb: $0.01/GB (at most $0.01/GB): passes\n");
  expect(stdout).toContain(
    "    term  spawn  price: $0.01/GB scores 0.500000, weight 1, 1 at $0/GB and 0 at $0.02/GB\n",
  );

  const raw = file("decision.json", await kv(`ibrl/v1/decisions/${id}`));
  const shown = file("explained.json", (await runWithoutToken("cluster", "explain", id, "--json")).stdout);
  for (const path of [raw, shown])
    expect(await runOffline("policy", "replay", path)).toMatchObject({
      code: 0,
      stdout: expect.stringContaining("replay    the same result") as string,
    });

  const second = chosen === "node-1" ? "node-2" : "node-1";
  expect((await runWithoutToken("cluster", "why-not", second, id)).stdout.split("\n")).toEqual([
    `${second} is number 2. ${String(chosen)} is first.`,
    "  equally good",
    "  price is $0.01/GB; at $0.0096/GB or less it would be first.",
    expect.stringMatching(/^These values were stored \d+ (s|min) ago, at \S+Z\. /),
    "",
  ]);
});

test("policy rank: also applies the sidecar's cluster policy, and warns with --consul that it is not applied", async () => {
  const cheap = file("cheap.json", CHEAP);
  const ranked = await runWithoutToken("policy", "rank", cheap);
  expect(ranked).toMatchObject({
    code: 0,
    stderr: "",
    stdout: expect.stringMatching(
      /^Policy base \(cluster's, enforce\) and cheap \(enforce\): 2 eligible, 0 violating, 1 excluded\n/,
    ) as string,
  });
  expect(
    (
      await runWithoutToken(
        "cluster",
        "why-not",
        "node-3",
        "--policy",
        file("any.json", { version: 2, name: "any", mode: "enforce" }),
      )
    ).stdout,
  ).toContain("  price is $0.05/GB, at most $0.02/GB is allowed (policy base)\n");
  const fromConsul = await runWithoutToken("policy", "rank", cheap, "--consul");
  expect(fromConsul).toMatchObject({
    code: 0,
    stderr: expect.stringMatching(/^warning: the cluster's policy was not applied \(base@[0-9a-f]{16}\)/) as string,
    stdout: expect.stringMatching(/^Policy cheap \(enforce\): /) as string,
  });
  expect(
    await runWithoutToken("policy", "rank", cheap, "--consul", "--cluster-policy", file("base.json", BASE)),
  ).toMatchObject({ code: 0, stderr: "", stdout: ranked.stdout });
});

test("policy rank --record: sanitizes and truncates a version 1 policy name that a record cannot hold", async () => {
  const { document } = await json<StoredDecision>(
    runWithToken(
      "policy",
      "rank",
      file("odd.json", { name: `a\u001b[31m${"b".repeat(200)}`, mode: "enforce", rules: {} }),
      "--record",
      "--json",
    ),
  );
  expect(JSON.stringify(document.decision)).toContain(`"a\ufffd[31m${"b".repeat(122)}"`);
});

test("cluster explain: rejects a decision that was modified in KV or stored under another ID", async () => {
  const { id, document } = await json<StoredDecision>(
    runWithToken("policy", "rank", file("cheap.json", CHEAP), "--record", "--json"),
  );
  await kv(
    `ibrl/v1/decisions/${id}`,
    JSON.stringify({ ...document, decision: { ...document.decision, chosen: "node-9" } }),
  );
  expect(await errorMessageOf("cluster", "explain", id)).toContain("readable-mismatch");
  const other = "0".repeat(32);
  await kv(`ibrl/v1/decisions/${other}`, JSON.stringify(document));
  expect(await errorMessageOf("cluster", "explain", other)).toContain(
    `it is decision ${id}, stored under the ID ${other}`,
  );
  expect(await errorMessageOf("cluster", "explain", "f".repeat(32))).toContain("there is no decision");
});

test("policy put: needs credentials, and stores policies that `policy list`, `get` and `rank` read and verify", async () => {
  const module = join(builtProject(), "nomad/policies/wasm/high-trust.wasm");
  expect(await errorMessageOf("policy", "put", file("cheap.json", CHEAP))).toContain("needs credentials");
  const put = await json<{ hash: string; putBy: string }>(
    runWithToken("policy", "put", file("cheap.json", CHEAP), "--json"),
  );
  expect(put).toMatchObject({ name: "cheap", kind: "file", putBy: "bearer" });
  expect(await runWithToken("policy", "put", module, "--name", "trusted")).toMatchObject({
    code: 0,
    stdout: expect.stringMatching(
      /^trusted: module, 1040 bytes, sha256 [0-9a-f]{64}, put by bearer, signed by [0-9a-f]{64}\n$/,
    ) as string,
  });
  for (const source of [[], ["--consul"]]) {
    const { policies } = await json<{ policies: object[] }>(runWithoutToken("policy", "list", "--json", ...source));
    expect(policies).toMatchObject([
      { name: "cheap", verified: true, hash: put.hash, signedBy: { node: "node-1" } },
      { name: "trusted", verified: true, kind: "module" },
    ]);
  }
  expect((await runWithoutToken("policy", "get", "cheap")).stdout).toBe(JSON.stringify(CHEAP));
  const copy = join(folder, "copy.wasm");
  expect(await runWithoutToken("policy", "get", "trusted", "--output", copy)).toMatchObject({ code: 0, stderr: "" });
  expect(Buffer.compare(readFileSync(copy), readFileSync(module))).toBe(0);

  for (const what of ["cheap", put.hash])
    expect((await runWithoutToken("policy", "rank", what)).stdout).toContain(
      "Policy base (cluster's, enforce) and cheap (enforce): 2 eligible",
    );
  const { id } = await json<StoredDecision>(runWithToken("policy", "rank", "trusted", "--record", "--json"));
  // The decision contains only the module's hash. The module itself comes from the cluster, or offline from --module.
  expect(await json<StoredDecision>(runWithoutToken("cluster", "explain", id, "--json"))).toMatchObject({
    replay: { same: true },
  });
  const kept = file("module-decision.json", await kv(`ibrl/v1/decisions/${id}`));
  expect(await runOffline("policy", "replay", kept)).toMatchObject({
    code: 1,
    stdout: expect.stringContaining("is missing") as string,
  });
  expect(await runOffline("policy", "replay", kept, "--module", module)).toMatchObject({
    code: 0,
    stdout: expect.stringContaining("the same result") as string,
  });

  await kv(`ibrl/v1/policies/bytes/${put.hash}`, JSON.stringify({ ...CHEAP, mode: "permissive" }));
  expect(await runWithoutToken("policy", "rank", "cheap", "--json")).toMatchObject({
    code: 2,
    stdout: expect.stringContaining("the stored policy does not have the SHA-256") as string,
  });
  await kv("ibrl/v1/policies/names/trusted", await kv("ibrl/v1/policies/names/cheap"));
  const { stdout: listing } = await runWithoutToken("policy", "list");
  expect(listing).toMatch(/^trusted +.*FAILS VERIFICATION: wrong-node$/m);
  expect(listing).toMatch(/^Shipped policies: .*cost-optimized.*near-db/m);
});

test("policy rank: applies a link rule to a Consul service, through a sidecar and with --consul", async () => {
  await node(1).consul.request("/v1/agent/service/register", {
    method: "PUT",
    body: JSON.stringify({ Name: "db", Port: 5432 }),
  });
  const near = file("near.json", {
    version: 2,
    name: "near-db",
    mode: "enforce",
    rules: { links: [{ service: "db", max_latency_ms: 0 }] },
  });
  for (const source of [[], ["--consul"]]) {
    await eventually(async () => {
      const { stdout } = await runWithoutToken("policy", "rank", near, ...source);
      expect(stdout).toMatch(/1 +node-2 +eligible/);
      expect(stdout).toMatch(/- +node-1 +excluded .*links\[0\]\.max_latency_ms/);
    });
    expect((await runWithoutToken("cluster", "why-not", "node-1", "--policy", near, ...source)).stdout).toContain(
      "node-1 is excluded. node-2 is first.\n  latency to service db is ",
    );
  }
  expect(await json<StoredDecision>(runWithToken("policy", "rank", near, "--record", "--json"))).toMatchObject({
    chosen: "node-2",
  });
});

test("--cluster-policy: is published by every node, and applies in addition to a workload's policy", async () => {
  const id = `base@${policyHash(Buffer.from(JSON.stringify(BASE))).slice(0, 16)}`;
  await eventually(async () => {
    const { nodes } = await json<{ nodes: { node: string; policy: object | null }[] }>(
      runWithoutToken("cluster", "list", "--json"),
    );
    expect(nodes.map(({ policy }) => policy)).toEqual(
      [1, 2, 3].map(() => ({ id, tags: ["eu"], enforcement: "enforce" })),
    );
  });
  for (const context of [{}, { node: "node-2" }] as Record<string, string>[]) {
    const { wrappedMessage } = await callSidecar(
      EventsDefinition.Dispatch,
      {
        event: ClusterEvent.POLICY_QUERY,
        wrappedMessage: {
          type_url: "type.googleapis.com/cluster.services.api.PolicyQuery",
          value: PolicyQuery.encode({ context }).finish(),
        },
      },
      { address: sidecarOf(node(0)).grpcAddr },
    );
    expect(PolicyContext.decode(wrappedMessage?.value ?? new Uint8Array())).toMatchObject({
      policy_id: id,
      tags: ["eu"],
      enforcement_level: "enforce",
    });
  }
  // A permissive policy without rules does not relax the cluster policy.
  const { nodes } = await json<{
    nodes: { node: string; status: string; reasons: { role: string; rules: { name: string; verdict: string }[] }[] }[];
  }>(
    runWithToken(
      "policy",
      "rank",
      file("any.json", { version: 2, name: "any", mode: "permissive" }),
      "--record",
      "--json",
    ),
  );
  expect(nodes.map(({ status }) => status)).toEqual(["eligible", "eligible", "excluded"]);
  expect(nodes.at(-1)).toMatchObject({
    node: "node-3",
    reasons: [
      {
        role: "cluster",
        rules: expect.arrayContaining([
          expect.objectContaining({ name: "max_price_per_gb", verdict: "fail" }),
        ]) as unknown,
      },
      { role: "spawn" },
    ],
  });
});

test("policy rank --record: the sidecar kills a module that loops forever, keeps deciding, and counts it in the metrics", async () => {
  const counted = async (name: string, labels: Record<string, string> = {}): Promise<number> =>
    (await metric(sidecarOf(node(0)), `hypercore_ibrl_policy_${name}`, labels)) ?? Number.NaN;
  const all = async () => ({
    match: await counted("evaluations_total", { result: "match" }),
    failed: await counted("evaluations_total", { result: "failed" }),
    kills: await counted("wasm_kills_total"),
    deadlines: await counted("wasm_faults_total", { fault: "deadline" }),
    batches: await counted("wasm_seconds_count"),
    timed: await counted("decision_seconds_count"),
    tooExpensive: await counted("violations_total", { rule: "max_price_per_gb" }),
  });
  const before = await all();
  // The earlier tests can also have counted "no-match", because so few nodes give no reputation yet.
  expect(before.timed).toBe(before.match + (await counted("evaluations_total", { result: "no-match" })));
  expect(before.match).toBeGreaterThan(0);
  const loops = join(folder, "loops.wasm");
  writeFileSync(loops, wasmModule(singleCandidateModule(LOOP_FOREVER)));
  const { stdout, code } = await runWithToken("policy", "rank", loops, "--record", "--json");
  expect({ code, error: (JSON.parse(stdout) as { error: { message: string } }).error.message }).toEqual({
    code: 1,
    error: expect.stringContaining("policy module deadline: no answer within 1000 ms") as string,
  });
  const strictPrice = file("dear.json", { ...CHEAP, mode: "permissive", rules: { max_price_per_gb: 0.001 } });
  expect(await json<StoredDecision>(runWithToken("policy", "rank", strictPrice, "--record", "--json"))).toMatchObject({
    chosen: expect.stringMatching(/^node-[12]$/) as string,
  });
  expect(await all()).toEqual({
    match: before.match + 1,
    failed: before.failed + 1,
    kills: before.kills + 1,
    deadlines: before.deadlines + 1,
    batches: before.batches + 1,
    timed: before.timed + 1,
    // All three nodes violate this policy, and node-3 also violates the cluster policy.
    tooExpensive: before.tooExpensive + 4,
  });
});

// This test comes last, because it stops a sidecar.
test("cluster route: keeps the instances without a primary, and follows Consul without its sidecar", async () => {
  const register = (index: number, service: object) =>
    node(index).consul.request("/v1/agent/service/register", { method: "PUT", body: JSON.stringify(service) });
  const policy = file("primary.json", {
    version: 2,
    name: "near-primary",
    mode: "enforce",
    rules: { links: [{ service: "db", tag: "primary", max_latency_ms: 400 }] },
    scoring: { link_weight: 1, ranges: { link_ms: { best: 0, worst: 0.1 } } },
  });
  const command = ["cluster", "route", "web", "--policy", policy];
  for (const index of [0, 1, 2]) await register(index, { Name: "web", Port: 80 + index });
  const watch = startCli([...command, "--watch", "--json", "--interval=1s"], cluster.environment());
  let output = "";
  watch.stdout?.on("data", (data: Buffer) => (output += data.toString()));
  const bestPorts = () =>
    (JSON.parse(output.split("\n").at(-2) ?? "") as { instances: { port: number; asGoodAsFirst: boolean }[] }).instances
      .filter(({ asGoodAsFirst }) => asGoodAsFirst)
      .map(({ port }) => port);
  try {
    await eventually(() => expect(new Set(bestPorts())).toEqual(new Set([80, 81])));
    expect(await runWithoutToken(...command)).toMatchObject({
      code: 0,
      stderr: expect.stringContaining("link to the target are not excluded"),
    });

    // A primary beside the first instance changes only asGoodAsFirst, and not the order.
    const first = bestPorts()[0]! - 80;
    await register(first, { Name: "db", Port: 5432, Tags: ["primary"] });
    await eventually(() => expect(bestPorts()).toEqual([80 + first]));

    await node(0).sidecar?.stop();
    await register(first, { Name: "web", Port: 90 });
    await eventually(() => expect(bestPorts()).toEqual([90]));
  } finally {
    watch.kill();
  }
});
