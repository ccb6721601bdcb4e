/**
 * Measures the memory and CPU time of an idle sidecar with default intervals. An idle Node process and the cluster's
 * Consul agents are measured at the same time, for comparison. It reads /proc, so it runs only on Linux.
 */
import { spawn } from "node:child_process";
import { setTimeout as sleep } from "node:timers/promises";
import { type LocalCluster, type LocalNode, startLocalCluster } from "../src/dev/local-cluster.js";
import { createProgress } from "../src/dev/progress.js";
import { waitFor } from "../src/dev/agents/readiness.js";
import { metric, sidecarOf } from "../test/harness/observe.js";
import { clockTicksPerSecond, cpuTicks, memory } from "./proc.js";
import { median, range, type Report, runBench } from "./report.js";

/** This shift avoids the ports of `hypercore dev` (shift 0) and of the tests (shift 5). */
const PORT_SHIFT = 12;
const SAMPLES = 12;
/** A sidecar probes this many peers by default. */
const DEFAULT_PEER_COUNT = 8;

interface Group {
  what: string;
  pids: readonly number[];
}

interface Usage {
  rssMb: number;
  /** Undefined if /proc has no smaps_rollup. */
  pssMb: number | undefined;
  cpuPercent: number;
}

// The warm-up is long because the heap size only settles after V8 has compiled for some minutes.
await runBench({ nodes: 3, "warm-up": 600, seconds: 60 }, ({ nodes, "warm-up": warmUp, seconds }, signal) =>
  measure(nodes, warmUp, seconds, signal),
);

async function measure(nodes: number, warmUpS: number, seconds: number, signal: AbortSignal): Promise<Report> {
  const progress = createProgress();
  const bare = spawn(process.execPath, ["-e", "setInterval(()=>{},1e3)"], { stdio: "ignore" });
  let cluster: LocalCluster | undefined;
  try {
    cluster = await startLocalCluster({
      nodes,
      firstShift: PORT_SHIFT,
      folderPrefix: "hypercore-bench",
      env: process.env,
      progress,
      signal,
    });
    await waitForProbeReplies(cluster.nodes, signal);
    progress.note(`Idle for ${String(warmUpS)} s, then measured for ${String(seconds)} s`);
    await sleep(warmUpS * 1_000, undefined, { signal });
    const groups = groupsOf(cluster.nodes, bare.pid as number);
    return reportOf(
      groups,
      await observe(
        groups.flatMap(({ pids }) => pids),
        seconds,
        signal,
      ),
      warmUpS,
      seconds,
    );
  } finally {
    bare.kill();
    await cluster?.stop();
  }
}

/**
 * Waits until every sidecar gets replies from all of its peers. It reads a metric and not the node list, because a
 * sidecar that is asked for the list keeps it up to date for minutes.
 */
async function waitForProbeReplies(nodes: readonly LocalNode[], signal: AbortSignal): Promise<void> {
  const peers = Math.min(nodes.length - 1, DEFAULT_PEER_COUNT);
  for (const node of nodes) {
    const areAnswering = async () =>
      (await metric(sidecarOf(node), "hypercore_ibrl_probe_peers_answering")) === peers || undefined;
    await waitFor(`every peer's answer at ${node.name}`, areAnswering, { timeoutMs: 120_000, signal });
  }
}

function groupsOf(nodes: readonly LocalNode[], barePid: number): Group[] {
  const pidsOf = (services: readonly ({ pid: number | undefined } | null)[]) =>
    services.map((service) => service?.pid as number);
  return [
    { what: "bare Node process", pids: [barePid] },
    { what: `sidecar (${String(nodes.length)} of them)`, pids: pidsOf(nodes.map(({ sidecar }) => sidecar)) },
    {
      what: `Consul client agent (${String(nodes.filter(({ consul }) => !consul.isServer).length)} of them)`,
      pids: pidsOf(nodes.filter(({ consul }) => !consul.isServer).map(({ consul }) => consul)),
    },
    {
      what: "Consul server agent",
      pids: pidsOf(nodes.filter(({ consul }) => consul.isServer).map(({ consul }) => consul)),
    },
  ];
}

/** Returns each process's median memory and its CPU use over the whole span. Throws if a process has ended. */
async function observe(pids: readonly number[], seconds: number, signal: AbortSignal): Promise<Map<number, Usage>> {
  const from = performance.now();
  const before = pids.map(cpuTicks);
  const samples: ReturnType<typeof memory>[][] = [];
  for (let i = 1; i <= SAMPLES; i++) {
    await sleep(Math.max(0, (seconds * 1_000 * i) / SAMPLES - (performance.now() - from)), undefined, { signal });
    samples.push(pids.map(memory));
  }
  const after = pids.map(cpuTicks);
  const ticksInAll = ((performance.now() - from) / 1_000) * clockTicksPerSecond();
  return new Map(
    pids.map((pid, at) => {
      const own = samples.map((sample) => sample[at] as ReturnType<typeof memory>);
      const pss = own.map(({ pssMb }) => pssMb).filter((mb) => mb !== undefined);
      const usage: Usage = {
        rssMb: median(own.map(({ rssMb }) => rssMb)),
        pssMb: pss.length === 0 ? undefined : median(pss),
        cpuPercent: (100 * ((after[at] as number) - (before[at] as number))) / ticksInAll,
      };
      return [pid, usage];
    }),
  );
}

function reportOf(
  groups: readonly Group[],
  usages: ReadonlyMap<number, Usage>,
  warmUpS: number,
  seconds: number,
): Report {
  const of = ({ pids }: Group) => pids.map((pid) => usages.get(pid) as Usage);
  const rss = (group: Group) => median(of(group).map(({ rssMb }) => rssMb));
  const cpu = (group: Group) => median(of(group).map(({ cpuPercent }) => cpuPercent));
  const clientCpuPercent = cpu(groups[2] as Group);
  const bareRssMb = rss(groups[0] as Group);
  return {
    title: `Idle sidecar, ${String(groups[1]?.pids.length)} nodes`,
    method:
      `Method: one cluster with default periods, idle for ${String(warmUpS)} s, then watched for ${String(seconds)} s, all processes at once. Memory from\n` +
      `/proc/PID/status (RSS) and smaps_rollup (PSS: shared pages divided among those who share), median of ${String(SAMPLES)} samples; CPU from\n` +
      "/proc/PID/stat over the whole span, in percent of one core. Of several processes the median. MB = 10^6 bytes.\n" +
      "The ratios are to the RSS of the bare Node process, and to the CPU of a Consul client.",
    columns: [
      { key: "what", heading: "Process" },
      { key: "rssMb", heading: "RSS MB", digits: 1 },
      { key: "rssRange", heading: "Min–max" },
      { key: "pssMb", heading: "PSS MB", digits: 1 },
      { key: "rssRatio", heading: "RSS ratio", digits: 2 },
      { key: "cpuPercent", heading: "CPU %", digits: 2 },
      { key: "cpuRange", heading: "Min–max" },
      { key: "cpuRatio", heading: "CPU ratio", digits: 2 },
    ],
    rows: groups.map((group) => {
      const pss = of(group)
        .map(({ pssMb }) => pssMb)
        .filter((mb) => mb !== undefined);
      return {
        what: group.what,
        rssMb: rss(group),
        rssRange: range(
          of(group).map(({ rssMb }) => rssMb),
          1,
        ),
        pssMb: pss.length === 0 ? null : median(pss),
        rssRatio: rss(group) / bareRssMb,
        cpuPercent: cpu(group),
        cpuRatio: cpu(group) / clientCpuPercent,
        cpuRange: range(
          of(group).map(({ cpuPercent }) => cpuPercent),
          2,
        ),
      };
    }),
  };
}
