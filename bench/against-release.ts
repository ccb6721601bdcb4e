/**
 * Compares the cost of an idle sidecar and of `cluster metrics` with the last release. Two labs with the settings of
 * `hypercore install` run side by side, one for each version. The kernel counts the bytes and the conntrack entries.
 * A Consul client and smokeping_prober are measured in the same run.
 */
import { readFile } from "node:fs/promises";
import { setTimeout as sleep } from "node:timers/promises";
import { builtProject } from "../test/harness/built-cli.js";
import { testRunFolder } from "../test/harness/cluster.js";
import { type Host, Lab, NOBODY, whyNoLab } from "../test/harness/lab.js";
import { PROBE_PORT } from "../test/harness/lab-faults.js";
import { missing } from "../test/harness/needs.js";
import { builtRelease, LAST_RELEASE, whyNoRelease } from "../test/harness/released.js";
import { smokepingProgram, startSmokeping } from "./gray-faults/smokeping.js";
import { INSTALLED_ENV } from "./nomad-load/daemon.js";
import { backgroundCpuTicks, childCpuTicks, clockTicksPerSecond, cpuTicks, memory, privateMb } from "./proc.js";
import { median, type Report, runBench } from "./report.js";

const SAMPLE_INTERVAL_MS = 5_000;
const MAX_RATIO = 1.05;
const COMMAND_RUNS = 31;
const PORT = String(PROBE_PORT);
/** These nftables rules mark the sidecar's TCP handshakes by user ID, because Consul uses the same port. */
const COUNTING_RULES = [
  "add table ip cost",
  "add counter ip cost probes",
  "add chain ip cost out { type filter hook output priority 0; }",
  "add chain ip cost in { type filter hook input priority 0; }",
  `add rule ip cost out oif eth0 meta skuid ${String(NOBODY)} tcp dport 8301 ct mark set 1`,
  `add rule ip cost out oif eth0 udp dport ${PORT} counter name probes`,
  `add rule ip cost out oif eth0 udp sport ${PORT} counter name probes`,
  "add rule ip cost out ct mark 1 counter name probes",
  "add rule ip cost in ct mark 1 counter name probes",
].join("; ");

const FIGURES = [
  { key: "bytes", what: "probe bytes per second", limit: MAX_RATIO },
  { key: "packets", what: "probe packets per second", limit: null },
  { key: "cpuPercent", what: "CPU, % of a core", limit: MAX_RATIO },
  { key: "proberPercent", what: "CPU of the prober's and V8's threads, % of a core", limit: MAX_RATIO },
  { key: "privateMb", what: "private memory, MB", limit: MAX_RATIO },
  { key: "rssMb", what: "RSS, MB", limit: null },
  { key: "entries", what: "connection table entries, mean", limit: null },
  { key: "mostEntries", what: "connection table entries, most", limit: null },
] as const;
type Figures = Record<(typeof FIGURES)[number]["key"], number>;

/** Other load on the machine distorts the elapsed time of a command far more than its CPU time. */
interface Times {
  elapsedMs: number;
  cpuMs: number;
}

// The warm-up is long because CPU use only settles after V8 has compiled for some minutes.
const DEFAULTS = { hosts: 9, "warm-up": 600, seconds: 600 };

async function measure({ hosts, "warm-up": warmUpS, seconds }: typeof DEFAULTS, signal: AbortSignal): Promise<Report> {
  const skipReason = whyNoLab ?? missing("nft") ?? whyNoRelease(LAST_RELEASE);
  if (skipReason !== null) throw new Error(skipReason);
  if (hosts < 2 || seconds < 5) throw new RangeError("--hosts must be at least 2, and --seconds at least 5.");
  const projects = [builtProject(), await builtRelease(testRunFolder(), LAST_RELEASE)];
  const labs = await Promise.all(projects.map((project) => startLab(project, hosts)));
  try {
    const program = await smokepingProgram(testRunFolder());
    const pingers = await Promise.all(labs.map((lab) => startSmokeping(program, lab.hosts[1] as Host, lab.hosts)));
    await sleep(warmUpS * 1_000, undefined, { signal });
    const observed = labs.map((lab) => Promise.all(lab.hosts.map((host) => observe(host, seconds, signal))));
    const [[today = [], released = []], ...others] = await Promise.all([
      Promise.all(observed),
      observeOthers(
        "Consul client",
        labs.map((lab) => (lab.hosts[1] as Host).agent),
        seconds,
        signal,
      ),
      observeOthers("smokeping_prober", pingers, seconds, signal),
    ]);
    const atRest = FIGURES.map(({ key, what, limit }) => {
      const of = (figures: readonly Figures[]) => median(figures.map((each) => each[key]));
      return { what, today: of(today), released: of(released), limit };
    });
    const [ofToday, ofRelease] = (await timeListings(labs, signal)) as [Times, Times];
    const listings = [
      { what: "cluster metrics, ms", today: ofToday.elapsedMs, released: ofRelease.elapsedMs, limit: MAX_RATIO },
      { what: "cluster metrics, CPU ms", today: ofToday.cpuMs, released: ofRelease.cpuMs, limit: MAX_RATIO },
    ];
    return {
      title: `A sidecar at rest, ${String(hosts)} hosts`,
      method:
        `Method: two labs side by side, idle for ${String(warmUpS)} s, then watched for ${String(seconds)} s. Each figure is the median of a lab's hosts.\n` +
        "Bytes are those of the IP packets that a host sends: probes, replies and TCP handshakes. The entries are those of the same\n" +
        "flows in the host's own table, in both directions, with the kernel's default timeouts.",
      columns: [
        { key: "what", heading: "Per host" },
        { key: "today", heading: "This build", digits: 2 },
        { key: "released", heading: "Last release", digits: 2 },
        { key: "ratio", heading: "Ratio", digits: 2 },
        { key: "limit", heading: "Limit", digits: 2 },
      ],
      rows: [...atRest, ...listings, ...others.flat()].map((row) => ({ ...row, ratio: row.today / row.released })),
    };
  } finally {
    await Promise.all(labs.map((lab) => lab.end()));
  }
}

async function startLab(project: string, hosts: number): Promise<Lab> {
  const lab = await Lab.start(0, { spare: hosts });
  const start = async (host: Host): Promise<void> => {
    host.project = project;
    host.dropRoot();
    // The host's `env` would also apply to the commands, which users run without these settings.
    host.launcher.unshift(...Object.entries(INSTALLED_ENV).map(([name, value]) => `${name}=${value}`));
    await host.space.exec("nft", COUNTING_RULES);
    await host.start();
  };
  await Promise.all(lab.hosts.map(start));
  return lab;
}

/** Returns the median times in each lab. The labs take turns, so that other load affects them alike. */
async function timeListings(labs: readonly Lab[], signal: AbortSignal): Promise<Times[]> {
  const series = labs.map(({ hosts }) => ({ host: hosts[1] as Host, runs: [] as Times[] }));
  const msPerTick = 1_000 / clockTicksPerSecond();
  for (let run = 0; run < COMMAND_RUNS; run += 1) {
    signal.throwIfAborted();
    for (const { host, runs } of series) {
      const [fromMs, ticks] = [performance.now(), childCpuTicks(process.pid)];
      const { code, stderr } = await host.run("cluster", "metrics");
      if (code !== 0) throw new Error(stderr);
      runs.push({ elapsedMs: performance.now() - fromMs, cpuMs: (childCpuTicks(process.pid) - ticks) * msPerTick });
    }
  }
  return series.map(({ runs }) => ({
    elapsedMs: median(runs.map(({ elapsedMs }) => elapsedMs)),
    cpuMs: median(runs.map(({ cpuMs }) => cpuMs)),
  }));
}

/** Takes one process of each lab, and returns the rows of their memory and CPU. */
async function observeOthers(
  name: string,
  processes: readonly { pid: number | undefined }[],
  seconds: number,
  signal: AbortSignal,
) {
  const [today, released] = processes.map(({ pid }) => pid) as [number, number];
  const before = new Map([today, released].map((pid) => [pid, cpuTicks(pid)]));
  await sleep(seconds * 1_000, undefined, { signal });
  const cpuPercent = (pid: number) =>
    (100 * (cpuTicks(pid) - (before.get(pid) ?? 0))) / clockTicksPerSecond() / seconds;
  return [
    { what: `${name}: private memory, MB`, today: privateMb(today), released: privateMb(released), limit: null },
    { what: `${name}: CPU, % of a core`, today: cpuPercent(today), released: cpuPercent(released), limit: null },
  ];
}

async function observe(host: Host, seconds: number, signal: AbortSignal): Promise<Figures> {
  const pid = host.sidecar.pid as number;
  const isOurs = new RegExp(`port=${PORT} | mark=1 `);
  await host.space.exec("nft", "reset counter ip cost probes");
  const [fromMs, ticks, proberTicks] = [performance.now(), cpuTicks(pid), backgroundCpuTicks(pid)];
  const entries: number[] = [];
  for (let atMs = SAMPLE_INTERVAL_MS; atMs <= seconds * 1_000; atMs += SAMPLE_INTERVAL_MS) {
    await sleep(Math.max(0, fromMs + atMs - performance.now()), undefined, { signal });
    const table = await readFile(`/proc/${String(pid)}/net/nf_conntrack`, "utf8");
    entries.push(table.split("\n").filter((line) => isOurs.test(line)).length);
  }
  const counter = await host.space.exec("nft", "list counter ip cost probes");
  const elapsedS = (performance.now() - fromMs) / 1_000;
  const [, packets, bytes] = /packets (\d+) bytes (\d+)/.exec(counter) ?? [];
  return {
    bytes: Number(bytes) / elapsedS,
    packets: Number(packets) / elapsedS,
    cpuPercent: (100 * (cpuTicks(pid) - ticks)) / clockTicksPerSecond() / elapsedS,
    proberPercent: (100 * (backgroundCpuTicks(pid) - proberTicks)) / clockTicksPerSecond() / elapsedS,
    privateMb: privateMb(pid),
    rssMb: memory(pid).rssMb,
    entries: entries.reduce((sum, count) => sum + count, 0) / entries.length,
    mostEntries: Math.max(...entries),
  };
}

await runBench(DEFAULTS, measure);
