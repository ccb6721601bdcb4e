/**
 * Tests the loss of the Consul leader and then of the quorum, on three servers with production timings, and checks what
 * every output reports meanwhile. fault-partition.test.ts tests a partitioned server, and secured-consul.test.ts a
 * refused token.
 */
import { listCluster } from "../../src/api/client/client.js";
import type { LocalCluster, LocalNode } from "../../src/dev/local-cluster.js";
import type { WriteReason } from "../../src/sidecar/publish/throttled-writer.js";
import { runCli } from "../harness/built-cli.js";
import { eventually, startTestCluster, stopTestCluster } from "../harness/cluster.js";
import { listed, metric, sidecarOf } from "../harness/observe.js";

/** This many failed requests and ticks show that the loops keep retrying while their backoff grows. */
const FAILED_REQUESTS = 5;
const TICKS = 5;
const HEARTBEAT_MS = 10_000;
/** One write ends an outage. A link that has come back can add one, and so can a young link's first measurement. */
const MAX_WRITES_AFTER_OUTAGE = 3;
/** Longer than the 15 s after which sidecars update whom they probe and reply to. */
const PROBE_WATCH_S = 20;
let cluster: LocalCluster;

beforeAll(async () => {
  cluster = await startTestCluster({
    servers: 3,
    sidecarArgs: () => [
      "--measure-interval=2s",
      `--publish-interval-min=${String(HEARTBEAT_MS)}ms`,
      "--validity-min=300s",
      // The reason for a write is logged at this level.
      "--log-level=debug",
    ],
  });
}, 180_000);
afterAll(() => stopTestCluster(cluster), 60_000);

const writes = (node: LocalNode, plane: string) =>
  metric(sidecarOf(node), "hypercore_ibrl_plane_writes_total", { target: plane });
const failures = (node: LocalNode, plane: string) =>
  metric(sidecarOf(node), "hypercore_ibrl_plane_write_failures_total", { target: plane });
const trustedBy = async (node: LocalNode) =>
  (await listed(sidecarOf(node))).filter(({ trust }) => trust === "pinned").map(({ node: { name } }) => name);
const allSeeAll = (nodes: readonly LocalNode[], timeoutMs: number) =>
  eventually(
    async () => {
      for (const node of nodes) expect(await trustedBy(node)).toHaveLength(3);
    },
    { timeoutMs },
  );

async function leader(): Promise<LocalNode> {
  const address = await Promise.any(cluster.nodes.map(({ consul }) => consul.getJson<string>("/v1/status/leader")));
  const found = cluster.nodes.find((node) => address === `${node.address}:${String(node.ports.consulRpc)}`);
  if (found === undefined) throw new Error(`no node is the leader ${address}`);
  return found;
}

/** Returns what a sidecar reports about outages and about each node, over HTTP, gRPC, /readyz and the metrics. */
async function outputs(node: LocalNode) {
  const sidecar = sidecarOf(node);
  const ready = await sidecar.request("/readyz");
  const { response } = await sidecar.getJson<{ response: { silent_sources?: { source: string; reason: string }[] } }>(
    "/list",
  );
  const { views, silent } = await listCluster({ address: sidecar.grpcAddr, timeoutMs: 5_000 });
  const names = (sources: readonly { source: string; reason: string }[] = []) =>
    sources.map(({ source, reason }) => `${source} ${reason}`);
  return {
    http: names(response.silent_sources),
    grpc: names(silent),
    ready: [ready.status, ...names(((await ready.json()) as { silent?: { source: string; reason: string }[] }).silent)],
    consulUp: await metric(sidecar, "hypercore_ibrl_consul_up"),
    nodes: Object.fromEntries(
      views.map(({ name, alive, fault }) => [
        name,
        `${alive === undefined ? "unknown" : String(alive)} ${fault?.what ?? ""}`.trim(),
      ]),
    ),
  };
}

const outageOutputs = (cause: string, nodes: Record<string, string>) => ({
  http: [cause],
  grpc: [cause],
  ready: [200, cause],
  consulUp: 0,
  nodes,
});
const healthyOutputs = () => ({
  http: [],
  grpc: [],
  ready: [200],
  consulUp: 1,
  nodes: Object.fromEntries(cluster.nodes.map(({ name }) => [name, "true"])),
});
const cli = (node: LocalNode, ...args: string[]) =>
  runCli(["cluster", ...args, `--grpc-addr=${sidecarOf(node).grpcAddr}`]);

test("Consul leader killed: reads continue, writes are retried, and all sidecars converge within 30 s of the election", async () => {
  await allSeeAll(cluster.nodes, 60_000);
  await eventually(async () => expect(await outputs(cluster.nodes[0]!)).toEqual(healthyOutputs()), {
    timeoutMs: 60_000,
  });
  const lost = await leader();
  const answering = () => metric(sidecarOf(lost), "hypercore_ibrl_probe_peers_answering");
  await eventually(async () => expect(await answering()).toBe(2), { timeoutMs: 60_000 });
  const rest = cluster.nodes.filter((node) => node !== lost);
  lost.consul.kill("SIGKILL");
  const killedAtMs = performance.now();

  // While there is no leader, the sidecars list the records that they already have.
  for (const node of rest) expect(await trustedBy(node)).toHaveLength(3);
  await eventually(async () => expect(await leader()).not.toBe(lost), { timeoutMs: 30_000 });
  const before = await Promise.all(rest.map((node) => writes(node, "kv")));
  // Recovery is complete when no outage is reported and the old leader's agent is known to be down.
  await eventually(
    async () => {
      for (const node of rest) {
        const { nodes, http, consulUp } = await outputs(node);
        expect({ http, consulUp }).toEqual({ http: [], consulUp: 1 });
        expect(nodes[lost.name]).toMatch(/agent-down|removed/);
      }
    },
    { timeoutMs: 30_000 },
  );
  printFigure(
    "from the leader's death to a whole listing",
    `${((performance.now() - killedAtMs) / 1_000).toFixed(1)} s`,
  );
  await eventually(
    async () =>
      expect(await outputs(lost)).toMatchObject({
        http: ["consul-agent no-answer"],
        ready: [200, "consul-agent no-answer"],
        consulUp: 0,
      }),
    { timeoutMs: 15_000 },
  );
  await eventually(
    async () => {
      for (const [i, node] of rest.entries()) expect(await writes(node, "kv")).toBeGreaterThan(before[i] ?? Number.NaN);
    },
    { timeoutMs: 30_000 },
  );

  // The node's sidecar and network are healthy, so peers keep replying to its probes although Consul calls it dead.
  const sent = async () => (await metric(sidecarOf(lost), "hypercore_ibrl_probes_sent_total")) ?? Number.NaN;
  const enough = (await sent()) + 2 * PROBE_WATCH_S;
  await eventually(async () => expect(await sent()).toBeGreaterThan(enough), { timeoutMs: 60_000 });
  expect(await answering()).toBe(2);
  // A sidecar states no loss for a minute after a busy machine has stalled it.
  const lossRatio = await eventually(
    async () => {
      const ratio = await metric(sidecarOf(lost), "hypercore_ibrl_loss_ratio");
      expect(ratio).toBeDefined();
      return ratio;
    },
    { timeoutMs: 90_000 },
  );
  expect(lossRatio).toBeLessThan(0.1);

  await lost.consul.start();
  await lost.consul.waitReady();
  await allSeeAll(cluster.nodes, 30_000);
}, 240_000);

test("Consul without quorum: every output reports it, the log has one line per change, and recovery causes no burst of writes", async () => {
  await eventually(
    async () => {
      for (const node of cluster.nodes) expect(await outputs(node)).toEqual(healthyOutputs());
    },
    { timeoutMs: 60_000 },
  );
  const [survivor, halted, dead] = cluster.nodes as [LocalNode, LocalNode, LocalNode];
  const linesBefore = linesAboveDebug(survivor);
  const cutAtMs = performance.now();
  for (const { consul } of [halted, dead]) consul.pause();
  sidecarOf(dead).kill("SIGKILL");

  // Consul cannot report a dead node, but the probes show that it does not reply.
  await eventually(
    async () => {
      expect(await outputs(survivor)).toEqual(
        outageOutputs("consul-servers no-leader", {
          [survivor.name]: "true",
          [halted.name]: "true",
          [dead.name]: "unknown no-answer",
        }),
      );
      expect(await outputs(halted)).toEqual(
        outageOutputs("consul-agent no-answer", {
          [survivor.name]: "true",
          [halted.name]: "true",
          [dead.name]: "unknown no-answer",
        }),
      );
    },
    { timeoutMs: 40_000 },
  );
  const before = (await writes(survivor, "kv")) ?? Number.NaN;
  const [text, json] = await Promise.all([cli(survivor, "list"), cli(halted, "metrics", "--json", "--strict")]);
  // The first line gains this advice once gossip has called both servers failed, which can be before or after now.
  const advice = ` Start Consul on ${halted.name} and ${dead.name}. If Consul is already running there, check the network between the servers.`;
  expect(text.stdout.replace(advice, "")).toMatch(
    /^No Consul leader has been reachable since .* ago\)\.\nConsul cannot report which nodes are alive\./,
  );
  expect(text).toMatchObject({
    code: 0,
    stdout: expect.stringMatching(/Alive: +unknown, no answer to probes since /) as string,
  });
  expect(json.code).toBe(3);
  expect(JSON.parse(json.stdout)).toMatchObject({
    silentSources: [{ source: "consul-agent", reason: "no-answer" }],
    nodes: expect.arrayContaining([
      expect.objectContaining({
        node: dead.name,
        alive: null,
        current: false,
        fault: expect.objectContaining({ what: "no-answer" }) as object,
      }),
    ]) as object[],
  });

  const sequence = await metric(sidecarOf(survivor), "hypercore_ibrl_sequence");
  await eventually(
    async () => {
      expect(await metric(sidecarOf(survivor), "hypercore_ibrl_consul_request_errors_total")).toBeGreaterThan(
        FAILED_REQUESTS,
      );
      expect(await metric(sidecarOf(survivor), "hypercore_ibrl_sequence")).toBeGreaterThan(
        (sequence ?? Infinity) + TICKS,
      );
      expect(await failures(survivor, "kv")).toBeGreaterThan(0);
    },
    { timeoutMs: 150_000 },
  );
  expect(await trustedBy(survivor)).toHaveLength(3);
  expect(await writes(survivor, "kv")).toBe(before);
  // The retries add no log lines: each line about a dependency is a change of its state.
  const lines = dependencyLines(survivor);
  expect(lines.get("consul leader")?.at(-1)).toBe("Dependency is down");
  for (const said of lines.values()) expect(said.filter((line, i) => line === said[i - 1])).toEqual([]);
  const newLines = linesAboveDebug(survivor) - linesBefore;
  printFigure(
    "log lines in an outage",
    `${String(newLines)} in ${((performance.now() - cutAtMs) / 1_000).toFixed(0)} s`,
  );
  expect(newLines).toBeLessThanOrEqual(10);

  for (const { consul } of [halted, dead]) consul.resume();
  let unwrittenMs = performance.now();
  await eventually(
    async () => {
      const askedMs = performance.now();
      const now = await writes(survivor, "kv");
      if (now === before) unwrittenMs = askedMs;
      expect(now).toBeGreaterThan(before);
    },
    { timeoutMs: 60_000, everyMs: 100 },
  );
  // Missed writes are not made up for. A changed value, such as a link that has come back, is a reason of its own.
  await new Promise((resolve) => setTimeout(resolve, HEARTBEAT_MS / 2));
  const reasons = stateWriteReasons(survivor).slice(before);
  // This is 0 unless the machine stalled.
  const dueSince = Math.floor((performance.now() - unwrittenMs) / HEARTBEAT_MS);
  expect(reasons).not.toEqual([]);
  expect(reasons.filter((reason) => reason !== "changed").length).toBeLessThanOrEqual(1 + dueSince);
  expect(reasons.length).toBeLessThanOrEqual(MAX_WRITES_AFTER_OUTAGE + dueSince);
  expect(sidecarOf(survivor).tail(Infinity)).not.toContain("another process uses this node's key");
  // Consul can need a reconnect of its gossip and a reconciliation of its catalog, which run every 30 and 60 s.
  await eventually(
    async () =>
      expect(await survivor.consul.getJson(`/v1/health/node/${dead.name}`)).toContainEqual(
        expect.objectContaining({ CheckID: "serfHealth", Status: "passing" }),
      ),
    { timeoutMs: 100_000, everyMs: 1_000 },
  );
  // The sidecar that was killed during the outage is now known to be down, and its node to be alive.
  await eventually(async () => expect((await outputs(survivor)).nodes[dead.name]).toBe("true sidecar-down"), {
    timeoutMs: 30_000,
  });
  await sidecarOf(dead).restart();
  await allSeeAll(cluster.nodes, 30_000);
}, 420_000);

test("paused sidecar: the others report it as down and its node as alive", async () => {
  const [watching, , still] = cluster.nodes as [LocalNode, LocalNode, LocalNode];
  await eventually(async () => expect(await outputs(watching)).toEqual(healthyOutputs()), { timeoutMs: 60_000 });
  sidecarOf(still).pause();
  try {
    await eventually(
      async () =>
        expect(await outputs(watching)).toEqual({
          ...healthyOutputs(),
          nodes: { ...healthyOutputs().nodes, [still.name]: "true sidecar-down" },
        }),
      { timeoutMs: 30_000 },
    );
    expect(await cli(still, "list")).toMatchObject({ code: 1, stdout: "" });
    const strict = await cli(watching, "metrics", "--strict");
    expect(strict).toMatchObject({
      code: 3,
      stderr: expect.stringContaining(`--strict: the values are not current for ${still.name}`) as string,
    });
    expect(strict.stdout).toMatch(
      new RegExp(`^${still.name}: sidecar down since .* ago\\)\\. Showing its last known values\\.\n`),
    );
  } finally {
    sidecarOf(still).resume();
  }
  await eventually(
    async () => {
      for (const node of cluster.nodes) expect(await outputs(node)).toEqual(healthyOutputs());
    },
    { timeoutMs: 30_000 },
  );
}, 180_000);

/** Prints a measured time for the reader of the log. */
function printFigure(what: string, value: string): void {
  process.stdout.write(`${what}: ${value}\n`);
}

interface LogLine {
  level: string;
  msg: string;
  dependency?: string;
  target?: string;
  why?: WriteReason;
}

/** Returns the sidecar's log, oldest line first. */
function logOf(node: LocalNode): LogLine[] {
  const lines = sidecarOf(node).tail(Infinity).split("\n");
  return lines.map((line) => (/^\{.*\}$/.test(line) ? (JSON.parse(line) as LogLine) : { level: "none", msg: line }));
}

function linesAboveDebug(node: LocalNode): number {
  return logOf(node).filter(({ level }) => level !== "debug").length;
}

/** Returns the reason for each write of the node's state to KV, oldest first. */
function stateWriteReasons(node: LocalNode): WriteReason[] {
  return logOf(node).flatMap(({ target, why }) => (target === "kv" && why !== undefined ? why : []));
}

/** Returns the sidecar's log messages about each dependency, oldest first. */
function dependencyLines(node: LocalNode): Map<string, string[]> {
  const said = new Map<string, string[]>();
  for (const { dependency, msg } of logOf(node))
    if (dependency !== undefined) said.set(dependency, [...(said.get(dependency) ?? []), msg]);
  return said;
}
