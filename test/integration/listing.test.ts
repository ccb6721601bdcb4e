/**
 * Tests the listing of a real cluster with default intervals: three servers with a sidecar, and a client agent without
 * one. It is read by a Hypercore gRPC client, over HTTP, and by the CLI with and without --consul.
 */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { Ajv2020 } from "ajv/dist/2020.js";
import type { Beacon } from "../../src/beacon/records/record.js";
import type { NodeView } from "../../src/beacon/trust/node-view.js";
import { formatMs } from "../../src/cli/terminal/format-values.js";
import type { LocalCluster } from "../../src/dev/local-cluster.js";
import type { RunFolder } from "../../src/dev/run-folder.js";
import { listNodes } from "../../src/api/client/client.js";
import { ancestorList } from "../harness/ancestor-client.js";
import { builtProject, type Finished, runCli } from "../harness/built-cli.js";
import { eventually, startTestCluster, stopTestCluster, testRunFolder } from "../harness/cluster.js";
import { listed, metric, sidecarOf } from "../harness/observe.js";
import { startSidecars } from "../harness/some-sidecars.js";

const WITH_SIDECAR = ["node-1", "node-2", "node-3"];
const ALL = [...WITH_SIDECAR, "node-4"];
/** Consul needs up to 50 s to compute coordinates. The rest allows for a busy machine. */
const COORDINATES_WITHIN_MS = 120_000;
let cluster: LocalCluster;
let folder: RunFolder;

beforeAll(async () => {
  builtProject();
  folder = testRunFolder();
  cluster = await startTestCluster({ nodes: 4, servers: 3, sidecars: false });
  await startSidecars(cluster, [0, 1, 2], folder);
  await eventually(
    async () => {
      for (const { sidecar } of cluster.nodes.slice(0, 3)) {
        const states = sidecar === null ? [] : await listed(sidecar);
        expect(states.map(({ node, trust, sealed_state }) => [node.name, trust, sealed_state !== undefined])).toEqual([
          ...WITH_SIDECAR.map((name) => [name, "pinned", true]),
          ["node-4", "no-sidecar", false],
        ]);
      }
    },
    { timeoutMs: 60_000 },
  );
}, 240_000);
afterAll(async () => {
  await stopTestCluster(cluster);
  await folder?.remove();
}, 60_000);

interface NodeJson {
  node: string;
  nodeId: string;
  beaconId: string | null;
  verified: boolean;
  trust: string;
  ageMs: number | null;
  latency: { ms: number; source: string } | null;
  [field: string]: unknown;
}

const cli = (...args: string[]): Promise<Finished> => runCli(["cluster", ...args], cluster.environment());
async function metricsText(...args: string[]): Promise<string> {
  const { stdout, stderr, code } = await cli("metrics", ...args);
  expect({ stderr, code }).toEqual({ stderr: "", code: 0 });
  return stdout;
}

async function metricsJson(...args: string[]): Promise<NodeJson[]> {
  return (JSON.parse(await metricsText("--json", ...args)) as { nodes: NodeJson[] }).nodes;
}

/** Returns the trimmed lines of each block of the listing, keyed by node ID. */
function blocks(stdout: string): Map<string, string[]> {
  const [, ...found] = stdout.split(/^Node: /m);
  return new Map(
    found
      .map((block) =>
        block
          .trimEnd()
          .split("\n")
          .map((line) => line.trim()),
      )
      .map(([id = "", ...lines]) => [id, lines]),
  );
}

test("gRPC List: a Hypercore client reads every node, and the node without a sidecar has no beacon", async () => {
  const states = await ancestorList(sidecarOf(cluster.nodes[0]).grpcAddr);
  const consulNodes = await cluster.nodes[0]?.consul.getJson<{ ID: string; Address: string }[]>("/v1/catalog/nodes");
  expect(states.map(({ node }) => node)).toEqual(consulNodes?.map(({ ID, Address }) => ({ id: ID, ip: Address })));
  for (const { beacon, state_signature } of states.slice(0, 3)) {
    expect(beacon).toMatchObject({
      beacon_node_id: expect.stringMatching(/^[0-9a-f]{16}$/),
      price_per_gb: 0.01,
      reputation_score: "",
    });
    expect(beacon?.node_signature).toHaveLength(64);
    expect(Math.abs((beacon?.timestamp ?? 0) - Date.now() / 1_000)).toBeLessThan(300);
    expect(Buffer.from(state_signature, "base64")).toHaveLength(64);
  }
  expect(states[3]).toMatchObject({ beacon: null, workloads: [], state_signature: "" });
});

test("List: every sidecar returns the same nodes and keys, over HTTP and over gRPC", async () => {
  const [first, ...others] = await Promise.all(
    cluster.nodes.slice(0, 3).map(async (node) => {
      const http = (await listed(sidecarOf(node))).map(({ node: { id }, beacon }) => [id, beacon?.["beacon_node_id"]]);
      const grpc = (await ancestorList(sidecarOf(node).grpcAddr)).map(({ node: { id }, beacon }) => [
        id,
        beacon?.beacon_node_id,
      ]);
      expect(grpc).toEqual(http);
      return http;
    }),
  );
  // There are three keys, and undefined for node-4.
  expect(new Set(first?.map(([, beaconId]) => beaconId)).size).toBe(4);
  for (const other of others) expect(other).toEqual(first);
});

/**
 * Returns a node's values. They come from its beacon until its links have enough probes, which happens on a slow
 * machine.
 */
function valuesOf({ beacon, network }: NodeView): Pick<Beacon, "latency" | "jitterUs" | "lossRatio"> {
  if (network === undefined) return beacon?.record ?? {};
  const { latencyUs: us, ...others } = network;
  return { ...others, ...(us !== undefined && { latency: { us, source: "measured" } }) };
}

/** Returns the lines that the listing must have for a node, according to its signed records. */
function expectedLines(view: NodeView): string[] {
  const record = view.beacon?.record;
  const state = expect.stringMatching(new RegExp(`^State: +${view.name}: \\w`)) as string;
  if (record === undefined) return ["Beacon: Not available", "Workloads:       unknown", state];
  const { latency, jitterUs, lossRatio } = valuesOf(view);
  const ms = (us: number): string => `${(us / 1_000).toFixed(2)} ms`;
  return [
    `Beacon ID:       ${view.beacon?.beaconId ?? ""}`,
    `Latency:         ${latency === undefined ? "unmeasured" : ms(latency.us) + (latency.source === "estimated" ? " (estimated)" : "")}`,
    `Jitter:          ${jitterUs === undefined ? "unmeasured" : ms(jitterUs)}`,
    `Packet Loss:     ${lossRatio === undefined ? "unmeasured" : `${(lossRatio * 100).toFixed(2)}%`}`,
    `Queue Depth:     ${String(record.queueDepth)}`,
    "Price/GB:        $0.0100",
    "Reputation:      unknown (declared 1.0)",
    `Capabilities:    [${record.capabilities.join(" ")}]`,
    "Workloads:       unknown", // Without Nomad the workloads are unknown, which differs from an empty list.
    state,
  ];
}

/**
 * Expects the result of `read` to pass `check` with the records of some moment during the read. Three nodes sign in
 * turn, so on a busy machine no command ends before the next record comes.
 */
async function expectRead<T>(read: () => Promise<T>, check: (result: T, views: NodeView[]) => void): Promise<void> {
  const views = (): Promise<NodeView[]> => listNodes({ address: sidecarOf(cluster.nodes[0]).grpcAddr });
  const hashesOf = (all: NodeView[]): string => all.flatMap(({ beacon, state }) => [beacon?.hash, state?.hash]).join();
  const attempt = async () => {
    const moments = [await views()];
    const reading = Promise.allSettled([read()]);
    for (let isDone = false; !isDone; moments.push(await views()))
      isDone = await Promise.race([reading.then(() => true), sleep(250, false)]);
    const [result] = await reading;
    if (result.status === "rejected") return result;
    const checks = await Promise.allSettled(moments.map(async (moment) => check(result.value, moment)));
    const best = checks.find(({ status }) => status === "fulfilled") ?? checks[0]!;
    // The read may have seen a moment between two looks. Without a new record, a mismatch is final.
    if (best.status === "rejected" && new Set(moments.map(hashesOf)).size > 1) throw best.reason;
    return best;
  };
  const outcome = await eventually(attempt, { timeoutMs: 60_000 });
  if (outcome.status === "rejected") throw outcome.reason;
}

test("cluster metrics: prints the signed values, `unmeasured` instead of 0, and `Not available` without a sidecar", async () => {
  await expectRead(metricsText, (text, views) => {
    expect(text).toMatch(/^IBRL Cluster Metrics:\n={20}\n\nNode: /);
    expect([...blocks(text)]).toEqual(views.map((view) => [view.id, expectedLines(view)]));
    expect(views.map(({ beacon }) => beacon === undefined)).toEqual([false, false, false, true]);
  });
});

test("GET /list: omits unmeasured values, and includes a known zero", async () => {
  const list = () => listed(sidecarOf(cluster.nodes[0]));
  await expectRead(list, (read, views) => {
    for (const [i, view] of views.slice(0, 3).entries()) {
      const { latency, jitterUs, lossRatio, queueDepth } = view.beacon?.record ?? {};
      const known = { latency_ms: latency, jitter_ms: jitterUs, packet_loss: lossRatio, queue_depth: queueDepth };
      for (const [field, value] of Object.entries(known))
        expect([field, field in (read[i]?.beacon ?? {})]).toEqual([field, value !== undefined]);
      expect(read[i]?.beacon?.["queue_depth"]).toBe(queueDepth);
    }
  });
});

test("cluster metrics --consul: shows the same nodes, keys, trust states and prices as the sidecar", async () => {
  const comparedFields = ({
    node,
    nodeId,
    datacenter,
    address,
    beaconId,
    publicKey,
    verified,
    trust,
    alive,
    pricePerGb,
    capabilities,
    declaredReputation,
    workloads,
  }: NodeJson) => ({
    node,
    nodeId,
    datacenter,
    address,
    beaconId,
    publicKey,
    verified,
    trust,
    alive,
    pricePerGb,
    capabilities,
    declaredReputation,
    workloads,
  });
  const [fromSidecar, fromConsul] = [await metricsJson(), await metricsJson("--consul")];
  expect(fromConsul.map(comparedFields)).toEqual(fromSidecar.map(comparedFields));
  expect(fromConsul.map(({ node, verified, trust }) => [node, verified, trust])).toEqual([
    ...WITH_SIDECAR.map((name) => [name, true, "pinned"]),
    ["node-4", false, "no-sidecar"],
  ]);
});

test.each(["metrics", "list"])("cluster %s --json: matches its schema on a real cluster", async (command) => {
  const schema = JSON.parse(
    readFileSync(join(builtProject(), `schemas/cluster-${command}.schema.json`), "utf8"),
  ) as object;
  const validate = new Ajv2020({ strict: true, allowUnionTypes: true }).compile(schema);
  for (const source of [[], ["--consul"]]) {
    const { stdout, code } = await cli(command, "--json", ...source);
    validate(JSON.parse(stdout));
    expect({ errors: validate.errors, code }).toEqual({ errors: null, code: 0 });
  }
});

test("cluster metrics: applies --format table, --sort and --node, and refuses unknown values", async () => {
  const names = ({ stdout }: Finished): string[] =>
    stdout
      .split("\n")
      .map((line) => line.split(" ")[0] ?? "")
      .filter((word) => word.startsWith("node-"));
  expect(names(await cli("metrics", "--format=table"))).toEqual(ALL);
  const table = await cli("metrics", "--format=table", "--sort=name", "--node=node-3", "--node=node-1", "--consul");
  expect({ code: table.code, names: names(table) }).toEqual({ code: 0, names: ["node-1", "node-3"] });
  const [heading = "", row = ""] = table.stdout.split("\n");
  const cell = (column: string): string =>
    row
      .slice(0, heading.indexOf(column) + column.length)
      .split(/\s{2,}/)
      .at(-1) ?? "";
  expect([cell("PRICE/GB"), cell("WORKLOADS")]).toEqual(["-", "-"]); // No node has set a price.
  const [wanted] = await metricsJson("--node", "node-2");
  expect(await metricsJson("--node", wanted?.beaconId ?? "")).toMatchObject([{ node: "node-2" }]);
  expect((await cli("metrics", "--node=node-9")).code).toBe(1);
  expect((await cli("metrics", "--sort=colour")).code).toBe(2);
});

test("cluster metrics --strict: exits with 0 although a node has no sidecar", async () => {
  for (const source of [[], ["--consul"]])
    expect(await cli("metrics", "--strict", ...source)).toMatchObject({ code: 0, stderr: "" });
});

test("cluster metrics: shows a latency with its source for every sidecar, in all formats and with --consul", async () => {
  const filled = { ms: expect.any(Number), source: expect.stringMatching(/^(estimated|measured)$/) };
  await eventually(
    async () => {
      for (const source of [[], ["--consul"]]) {
        expect((await metricsJson(...source)).map(({ latency }) => latency)).toEqual([filled, filled, filled, null]);
      }
    },
    { timeoutMs: COORDINATES_WITHIN_MS, everyMs: 2_000 },
  );
  await expectRead(metricsText, (text, views) => {
    expect([...blocks(text)]).toEqual(views.map((view) => [view.id, expectedLines(view)]));
  });
  await expectRead(metricsJson, (nodes, views) => {
    for (const [i, view] of views.slice(0, 3).entries()) {
      const { latency } = valuesOf(view);
      expect(nodes[i]?.latency).toEqual({ ms: (latency?.us ?? 0) / 1_000, source: latency?.source });
      expect(latency?.us).toBeGreaterThan(0);
    }
  });
  const metricsTable = () => metricsText("--format=table");
  await expectRead(metricsTable, (table, views) => {
    const rows = table.split("\n");
    for (const [i, view] of views.slice(0, 3).entries()) {
      const { latency } = valuesOf(view);
      const tilde = latency?.source === "estimated" ? "~" : "";
      expect(rows[i + 1]?.split(/\s{2,}/).slice(0, 2)).toEqual([
        view.name,
        `${tilde}${formatMs((latency?.us ?? 0) / 1_000)}`,
      ]);
    }
    expect(rows[4]).toMatch(/^node-4 +- +- +- +- /);
    expect(table.includes("~ estimated from Consul's coordinates")).toBe(
      views.some((view) => valuesOf(view).latency?.source === "estimated"),
    );
  });
}, 240_000);

test("cluster metrics --sort=latency: lists the lowest latency first and unknown ones last", async () => {
  const sorted = (await metricsJson("--sort=latency")).map(({ latency }) => latency?.ms ?? Infinity);
  expect(sorted).toEqual([...sorted].sort((a, b) => a - b));
  expect(sorted.map(Number.isFinite)).toEqual([true, true, true, false]);
});

test("hypercore_ibrl_latency_seconds: has a sample only for the current source of the latency", async () => {
  const first = sidecarOf(cluster.nodes[0]);
  await eventually(async () => {
    const [view] = await listNodes({ address: first.grpcAddr });
    const source = view?.beacon?.record.latency?.source;
    for (const label of ["estimated", "measured"]) {
      const sample = await metric(first, "hypercore_ibrl_latency_seconds", { source: label });
      expect([label, sample !== undefined]).toEqual([label, source === label]);
      expect(sample).not.toBe(0);
    }
  });
});
