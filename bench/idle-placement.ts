/**
 * Counts, by path, the requests that the placement leader sends to Consul and Nomad in an idle cluster. One node runs
 * with real agents, and its sidecar reaches them through counting proxies in this process.
 */
import { createServer, request, type Server } from "node:http";
import type { AddressInfo } from "node:net";
import { setTimeout as sleep } from "node:timers/promises";
import { type LocalCluster, type LocalNode, startLocalCluster } from "../src/dev/local-cluster.js";
import { createProgress } from "../src/dev/progress.js";
import { waitFor } from "../src/dev/agents/readiness.js";
import { RunFolder } from "../src/dev/run-folder.js";
import { SidecarProcess } from "../src/dev/agents/sidecar-process.js";
import { DEFAULT_KILL_TIMEOUT_MS, JOB_PREFIX, encodeJobMeta } from "../src/agents/nomad/job-meta.js";
import { type Report, runBench } from "./report.js";

const PORT_SHIFT = 12;
const FOLDER_PREFIX = "hypercore-bench";
/** A request counts for the first pattern that matches. */
const PATHS: readonly [what: string, path: RegExp][] = [
  ["Nomad: list of jobs", /^\/v1\/jobs\?/],
  ["Nomad: list of allocations", /^\/v1\/allocations\?/],
  ["Consul: list of nodes", /^\/v1\/catalog\/nodes/],
  ["Consul: health", /^\/v1\/health\//],
  ["Consul: locks and sessions", /^\/v1\/(session|kv\/ibrl\/v1\/placement)\//],
  ["all else that the sidecar asks", /^/],
];

type Counts = Map<string, { requests: number; bytes: number }>;

await runBench({ workloads: 100, "warm-up": 60, seconds: 120 }, ({ workloads, "warm-up": warmUp, seconds }, signal) =>
  measure(workloads, warmUp, seconds, signal),
);

async function measure(workloads: number, warmUpS: number, seconds: number, signal: AbortSignal): Promise<Report> {
  const progress = createProgress();
  const counts: Counts = new Map();
  const run = RunFolder.create(FOLDER_PREFIX);
  const servers: Server[] = [];
  let cluster: LocalCluster | undefined;
  let sidecar: SidecarProcess | undefined;
  try {
    cluster = await startLocalCluster({
      nodes: 1,
      nomad: true,
      sidecars: false,
      firstShift: PORT_SHIFT,
      folderPrefix: FOLDER_PREFIX,
      env: process.env,
      progress,
      signal,
    });
    const [node] = cluster.nodes as [LocalNode];
    for (let i = 0; i < workloads; i++) await register(node, i);
    const proxyFor = async (target: string) => {
      const server = await startCountingProxy(target, counts);
      servers.push(server);
      return `127.0.0.1:${String((server.address() as AddressInfo).port)}`;
    };
    sidecar = new SidecarProcess({
      nodeName: node.name,
      address: node.address,
      ports: node.ports,
      folder: `${run.path}/sidecar`,
      host: { run, env: process.env },
      consulAddr: await proxyFor(node.consul.httpAddr),
      nomadAddr: await proxyFor(node.nomad?.httpAddr ?? ""),
      args: ["--enable-placement", "--job-drivers=raw_exec"],
    });
    await sidecar.start();
    await sidecar.waitReady({ signal });
    const isLeader = async () =>
      ((await sidecar?.getText("/metrics")) ?? "").includes("hypercore_ibrl_placement_leader 1") || undefined;
    await waitFor("the sidecar to be the one that moves", isLeader, { timeoutMs: 60_000, signal });
    progress.note(`Idle for ${String(warmUpS)} s, then counted for ${String(seconds)} s`);
    await sleep(warmUpS * 1_000, undefined, { signal });
    counts.clear();
    await sleep(seconds * 1_000, undefined, { signal });
    return reportOf(new Map(counts), workloads, seconds);
  } finally {
    await sidecar?.stop();
    for (const server of servers) server.close().closeAllConnections();
    await cluster?.stop();
    await run.remove();
  }
}

/** Registers a sleeping job with the metadata that a spawn would give it. */
async function register(node: LocalNode, i: number): Promise<void> {
  const id = `${JOB_PREFIX}${String(i).padStart(20, "0")}`;
  const source = {
    requestId: `bench-${String(i)}`,
    decisionId: "0".repeat(32),
    generation: 1,
    imageRef: "raw_exec:///bin/sleep?arg=100000",
    cores: 1,
    memoryMb: 10,
    ports: [],
    allowOverlap: true,
  };
  const placed = {
    node: node.name,
    atMs: Date.now(),
    moves: 0,
    tried: [],
    stopAfterMs: 0,
    killMs: DEFAULT_KILL_TIMEOUT_MS,
  };
  const task = {
    Name: "main",
    Driver: "raw_exec",
    Config: { command: "/bin/sleep", args: ["100000"] },
    Resources: { CPU: 1, MemoryMB: 10 },
    LogConfig: { MaxFiles: 1, MaxFileSizeMB: 1 },
  };
  const job = {
    ID: id,
    Name: id,
    Type: "service",
    Datacenters: ["*"],
    Meta: encodeJobMeta({ source, orderHash: "x", placed }),
    TaskGroups: [{ Name: "work", Count: 1, EphemeralDisk: { SizeMB: 10 }, Tasks: [task] }],
  };
  const answer = await node.nomad?.request("/v1/jobs", { method: "POST", body: JSON.stringify({ Job: job }) });
  if (answer?.ok !== true) throw new Error(`Nomad does not take ${id}: ${String(await answer?.text())}`);
}

async function startCountingProxy(target: string, counts: Counts): Promise<Server> {
  const [host = "", port = ""] = target.split(":");
  const server = createServer((incoming, outgoing) => {
    const [what = ""] = PATHS.find(([, path]) => path.test(incoming.url ?? "")) ?? [];
    const passed = request(
      { host, port, method: incoming.method, path: incoming.url, headers: incoming.headers },
      (answer) => {
        outgoing.writeHead(answer.statusCode ?? 502, answer.headers);
        answer.on("data", (chunk: Buffer) => add(chunk.length, 0)).pipe(outgoing);
      },
    );
    const add = (bytes: number, requests: number) => {
      const before = counts.get(what) ?? { requests: 0, bytes: 0 };
      counts.set(what, { requests: before.requests + requests, bytes: before.bytes + bytes });
    };
    add(0, 1);
    passed.on("error", () => outgoing.destroy());
    outgoing.on("close", () => passed.destroy());
    incoming.pipe(passed);
  });
  await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
  return server;
}

function reportOf(counts: Counts, workloads: number, seconds: number): Report {
  const rows = PATHS.map(([what]) => ({ what, ...(counts.get(what) ?? { requests: 0, bytes: 0 }) }));
  const sum = (key: "requests" | "bytes") => rows.slice(0, -1).reduce((total, row) => total + row[key], 0);
  return {
    title: `What the mover asks while nothing happens: one node, ${String(workloads)} workloads`,
    method: `Method: the sidecar's requests to its Consul and its Nomad agent, counted on their way for ${String(seconds)} s; bytes are those of the answers' bodies.`,
    columns: [
      { key: "what", heading: "What" },
      { key: "requests", heading: "Requests/s", digits: 2 },
      { key: "bytes", heading: "Bytes/s" },
    ],
    rows: [
      ...rows.slice(0, -1),
      { what: "together", requests: sum("requests"), bytes: sum("bytes") },
      ...rows.slice(-1),
    ].map(({ what, requests, bytes }) => ({ what, requests: requests / seconds, bytes: bytes / seconds })),
  };
}
