/**
 * Measures the load that sidecars put on Consul as a cluster grows. Real agents with production timings and one server
 * run first alone, then with a sidecar each. Everything runs in a separate network namespace, where nftables counts
 * what the server sends to the other agents.
 */
import { execFileSync, spawn } from "node:child_process";
import { mkdirSync } from "node:fs";
import { createServer } from "node:net";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { SERVICE_NAME } from "../src/beacon/records/consul-documents.js";
import { SidecarProcess } from "../src/dev/agents/sidecar-process.js";
import {
  type LocalCluster,
  type LocalNode,
  startLocalCluster,
  withoutClusterVariables,
} from "../src/dev/local-cluster.js";
import { createProgress } from "../src/dev/progress.js";
import { RunFolder } from "../src/dev/run-folder.js";
import { quantile, type Report, runBench } from "./report.js";

const FOLDER_PREFIX = "hypercore-bench";
const SIZES = [5, 20, 60];
/** The peak write rate is averaged over this window, because each node's rate limit allows a short burst. */
const PEAK_WINDOW_S = 10;
/** This wait lets every sidecar notice a container engine. It checks for one every 15 s, at its next measurement. */
const ENGINE_DETECTION_WAIT_MS = 25_000;
const ENGINE_CAPABILITY = "container";
const IN_NAMESPACE_VARIABLE = "HYPERCORE_BENCH_NETWORK";
/**
 * These rules count what the only server (node 1) sends to other agents: RPC responses and streams, and gossip (UDP,
 * and TCP connections that either side opened).
 */
const COUNTERS = `table inet bench {
  counter rpc {}
  counter gossip {}
  chain sent {
    type filter hook output priority 0
    ip saddr != 127.0.0.1 accept
    ip daddr 127.0.0.1 accept
    tcp sport 8300 counter name rpc accept
    meta l4proto { tcp, udp } th sport 8301 counter name gossip accept
    meta l4proto { tcp, udp } th dport 8301 counter name gossip accept
  }
}`;

interface Rates {
  rpc: number;
  gossip: number;
  writes: number;
}

interface Delays {
  seenMs: number[];
  blockingQueryMs: number[];
}

const progress = createProgress();
if (process.env[IN_NAMESPACE_VARIABLE] === undefined) await runInOwnNetwork();
else {
  await runBench({ from: 5, to: 20, "warm-up": 60, seconds: 110, changes: 3 }, async (flags, signal) => {
    const rows: Report["rows"][number][] = [];
    for (const nodes of SIZES.filter((size) => size >= flags.from && size <= flags.to))
      rows.push(await measure(nodes, flags, signal));
    return reportOf(rows, flags);
  });
}

/**
 * Runs this program again in a new network namespace, with the same arguments. Root needs no user namespace for that.
 */
async function runInOwnNetwork(): Promise<void> {
  const flags = process.getuid?.() === 0 ? ["-n"] : ["-Urn"];
  const script = `ip link set lo up && nft "$COUNTERS" && exec "$0" "$@"`;
  const inside = spawn("unshare", [...flags, "sh", "-c", script, process.execPath, ...process.argv.slice(1)], {
    stdio: "inherit",
    env: {
      ...process.env,
      [IN_NAMESPACE_VARIABLE]: "1",
      COUNTERS,
      PATH: `${process.env["PATH"] ?? ""}:/usr/sbin:/sbin`,
    },
  });
  for (const name of ["SIGINT", "SIGTERM", "SIGHUP"] as const) process.on(name, () => inside.kill(name));
  process.exitCode = await new Promise<number>((resolve, reject) =>
    inside.on("error", reject).on("exit", (code) => resolve(code ?? 1)),
  );
}

/** Returns running totals: bytes of IP packets including headers, and the Raft log entries of all writers. */
async function countersOf(server: LocalNode): Promise<Rates> {
  const bytes = (counter: string) =>
    Number(
      /bytes (\d+)/.exec(execFileSync("nft", ["list", "counter", "inet", "bench", counter], { encoding: "utf8" }))?.[1],
    );
  const { Stats } = await server.consul.getJson<{ Stats: { raft: { last_log_index: string } } }>("/v1/agent/self");
  return { rpc: bytes("rpc"), gossip: bytes("gossip"), writes: Number(Stats.raft.last_log_index) };
}

async function measure(
  nodes: number,
  { "warm-up": warmUpS, seconds, changes }: { "warm-up": number; seconds: number; changes: number },
  signal: AbortSignal,
): Promise<Report["rows"][number]> {
  const run = RunFolder.create(FOLDER_PREFIX);
  let cluster: LocalCluster | undefined;
  let sidecars: SidecarProcess[] = [];
  try {
    cluster = await startLocalCluster({
      nodes,
      sidecars: false,
      folderPrefix: FOLDER_PREFIX,
      env: process.env,
      progress,
      signal,
    });
    const server = cluster.nodes[0] as LocalNode;
    progress.note(`${String(nodes)} Consul agents alone: ${String(seconds / 2)} s`);
    const alone = await measureIdleRates(server, warmUpS / 2, seconds / 2, signal);

    sidecars = cluster.nodes.map((node) => sidecarOf(node, run));
    const start = await startAtOnce(server, sidecars, warmUpS, signal);
    progress.note(`With a sidecar each: ${String(seconds)} s`);
    const together = await measureIdleRates(server, warmUpS, seconds, signal);
    const { seenMs, blockingQueryMs } = await measureChangeDelays(cluster.nodes, sidecars, run, changes, signal);
    return {
      nodes,
      alone: alone.rpc,
      ours: together.rpc - alone.rpc,
      aNode: (together.rpc - alone.rpc) / nodes,
      gossip: (together.gossip - alone.gossip) / nodes,
      writes: together.writes - alone.writes,
      startWrites: start.peakPerS,
      startWritesANode: start.writes / nodes,
      seen: quantile(seenMs, 0.5),
      seenP99: quantile(seenMs, 0.99),
      byHand: quantile(blockingQueryMs, 0.5),
      byHandP99: quantile(blockingQueryMs, 0.99),
    };
  } finally {
    await Promise.all(sidecars.map((sidecar) => sidecar.stop()));
    await cluster?.stop();
    await run.remove();
  }
}

/**
 * Returns the directory where the node's sidecar checks for a rootless container engine. A socket there changes its
 * beacon.
 */
function engineDirectory(run: RunFolder, { name }: LocalNode): string {
  return join(run.path, name, "run");
}

function sidecarOf(node: LocalNode, run: RunFolder): SidecarProcess {
  const XDG_RUNTIME_DIR = engineDirectory(run, node);
  mkdirSync(XDG_RUNTIME_DIR, { recursive: true });
  return new SidecarProcess({
    nodeName: node.name,
    address: node.address,
    ports: node.ports,
    folder: join(run.path, node.name),
    host: { run, env: withoutClusterVariables(process.env) },
    consulAddr: node.consul.httpAddr,
    nomadAddr: `${node.address}:${String(node.ports.nomadHttp)}`,
    // The incident writer must run on a client, because the reads of a server's sidecar never reach the network.
    env: { XDG_RUNTIME_DIR, IBRL_INCIDENTS: String(!node.consul.isServer) },
  });
}

/** Waits for `warmUpS`, then returns the rates per second over the next `seconds`. */
async function measureIdleRates(
  server: LocalNode,
  warmUpS: number,
  seconds: number,
  signal: AbortSignal,
): Promise<Rates> {
  await sleep(warmUpS * 1_000, undefined, { signal });
  const [startedMs, before] = [performance.now(), await countersOf(server)];
  await sleep(seconds * 1_000, undefined, { signal });
  const [tookS, after] = [(performance.now() - startedMs) / 1_000, await countersOf(server)];
  return {
    rpc: (after.rpc - before.rpc) / tookS,
    gossip: (after.gossip - before.gossip) / tookS,
    writes: (after.writes - before.writes) / tookS,
  };
}

/**
 * Starts all sidecars and counts Raft writes until `settleS` after all are ready. The peak is the highest rate in any
 * window of `PEAK_WINDOW_S` seconds.
 */
async function startAtOnce(
  server: LocalNode,
  sidecars: readonly SidecarProcess[],
  settleS: number,
  signal: AbortSignal,
): Promise<{ peakPerS: number; writes: number }> {
  const raftIndex = async () => (await countersOf(server)).writes;
  const indexes = [await raftIndex()];
  const step = progress.step(`Starting ${String(sidecars.length)} sidecars at once`);
  let isReady = false;
  const starting = Promise.all(
    sidecars.map(async (sidecar) => {
      await sidecar.start();
      await sidecar.waitReady({ signal, timeoutMs: 300_000 });
    }),
  ).then(() => (isReady = true));
  for (let leftS = settleS; leftS > 0; leftS -= isReady ? 1 : 0) {
    await Promise.race([sleep(1_000, undefined, { signal }), starting.then(() => sleep(1_000))]);
    indexes.push(await raftIndex());
  }
  await starting;
  step.done(`${String(sidecars.length)} sidecars ready`);
  const first = indexes[0] ?? 0;
  const grown = indexes.map((index, at) => index - (indexes[Math.max(0, at - PEAK_WINDOW_S)] ?? first));
  return { peakPerS: Math.max(...grown) / PEAK_WINDOW_S, writes: (indexes.at(-1) ?? first) - first };
}

/**
 * Makes a container engine appear on every node but the last, `rounds` times. Each delay begins when the node's sidecar
 * finds the engine. It ends when the last node's sidecar, which is polled, lists it (`seenMs`), or when a blocking
 * query to that node's Consul agent returns it (`blockingQueryMs`).
 */
async function measureChangeDelays(
  nodes: readonly LocalNode[],
  sidecars: readonly SidecarProcess[],
  run: RunFolder,
  rounds: number,
  signal: AbortSignal,
): Promise<Delays> {
  const step = progress.step(`Changing ${String(nodes.length - 1)} nodes ${String(rounds)} times`);
  const [watcher, agent] = [sidecars.at(-1) as SidecarProcess, nodes.at(-1) as LocalNode];
  const ending = new AbortController();
  const foundMs = new Map<string, number>();
  const collectDelays = async (read: () => Promise<readonly string[]>): Promise<number[]> => {
    const delaysMs: number[] = [];
    let before: ReadonlySet<string> = new Set();
    while (!ending.signal.aborted) {
      const now = new Set(await read());
      for (const name of now)
        if (!before.has(name) && foundMs.has(name)) delaysMs.push(performance.now() - (foundMs.get(name) ?? 0));
      before = now;
    }
    return delaysMs;
  };
  const seen = collectDelays(async () => {
    await sleep(50);
    return listedWithEngine(watcher);
  });
  let index = "0";
  const byHand = collectDelays(async () => {
    const answer = await agent.consul.request(`/v1/health/service/${SERVICE_NAME}?stale&wait=1s&index=${index}`);
    index = answer.headers.get("x-consul-index") ?? "0";
    const instances = (await answer.json()) as { Node: { Node: string }; Service: { Tags: string[] } }[];
    return instances.filter(({ Service }) => Service.Tags.includes(ENGINE_CAPABILITY)).map(({ Node }) => Node.Node);
  });
  try {
    for (let round = 0; round < rounds; round += 1) {
      foundMs.clear();
      const engines = nodes.slice(0, -1).map((node) =>
        createServer((connection) => {
          if (!foundMs.has(node.name)) foundMs.set(node.name, performance.now());
          connection.destroy();
        }).listen(join(engineDirectory(run, node), "docker.sock")),
      );
      await sleep(ENGINE_DETECTION_WAIT_MS, undefined, { signal });
      for (const engine of engines) engine.close();
      await sleep(ENGINE_DETECTION_WAIT_MS, undefined, { signal });
    }
  } finally {
    ending.abort();
    await Promise.allSettled([seen, byHand]);
  }
  const delays = { seenMs: await seen, blockingQueryMs: await byHand };
  step.done(`${String(delays.seenMs.length)} changes listed, ${String(delays.blockingQueryMs.length)} seen by hand`);
  return delays;
}

async function listedWithEngine(sidecar: SidecarProcess): Promise<string[]> {
  interface Listed {
    node?: { name?: string };
    beacon?: { node_capabilities?: string[] };
  }
  const { response } = await sidecar.getJson<{ response: { states?: Listed[] } }>("/list");
  return (response.states ?? []).flatMap(({ node, beacon }) =>
    beacon?.node_capabilities?.includes(ENGINE_CAPABILITY) === true ? [node?.name ?? ""] : [],
  );
}

function reportOf(
  measured: readonly Report["rows"][number][],
  { seconds, changes }: { seconds: number; changes: number },
): Report {
  const number = (row: Report["rows"][number] | undefined, key: string) => Number(row?.[key]);
  // Growth is the slope on a log-log scale: 1 means that the cost is linear in the number of nodes, 2 that it is
  // quadratic.
  const growth = (row: Report["rows"][number], at: number) =>
    at === 0
      ? null
      : Math.log(number(row, "ours") / number(measured[0], "ours")) /
        Math.log(number(row, "nodes") / number(measured[0], "nodes"));
  return {
    title: "What sidecars cost Consul's servers, by the size of the cluster",
    method:
      `Method: real agents with production timings, one of them a server, all on this machine; idle for ${String(seconds / 2)} s alone, then for ${String(seconds)} s with a\n` +
      "sidecar each, and the incident writer on a client.\n" +
      "Bytes are those that the server sends to the other agents by RPC (nftables, with IP headers), writes are entries of its Raft log. Both are less\n" +
      `what the agents cause alone. "At start": all sidecars start at once, the most in any ${String(PEAK_WINDOW_S)} s. "Seen": from when a node's sidecar finds a container\n` +
      `engine until another sidecar lists it (all nodes but one, ${String(changes)} times, at once); "by hand" is a blocking query at the same agent: the baseline.\n` +
      "Growth: exponent against the first row; 1 is a constant cost for each node.",
    columns: [
      { key: "nodes", heading: "Nodes" },
      { key: "alone", heading: "Alone B/s" },
      { key: "ours", heading: "For us B/s" },
      { key: "aNode", heading: "A node" },
      { key: "growth", heading: "Growth", digits: 2 },
      { key: "gossip", heading: "Gossip" },
      { key: "writes", heading: "Writes/s", digits: 2 },
      { key: "startWrites", heading: "At start", digits: 1 },
      { key: "startWritesANode", heading: "A node", digits: 1 },
      { key: "seen", heading: "Seen ms" },
      { key: "seenP99", heading: "p99" },
      { key: "byHand", heading: "By hand ms" },
      { key: "byHandP99", heading: "p99" },
    ],
    rows: measured.map((row, at) => ({ ...row, growth: growth(row, at) })),
  };
}
