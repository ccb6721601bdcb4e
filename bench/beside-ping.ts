/**
 * Compares the latency and jitter that a sidecar publishes with ping's, on the same link and at the same time. Two hosts
 * in network namespaces run Consul and a sidecar without root. The delayed link is test/harness/zone-wire.c.
 */
import { spawn } from "node:child_process";
import { setTimeout as sleep } from "node:timers/promises";
import { updateJitter } from "../src/beacon/quality/statistics.js";
import { eventually } from "../test/harness/cluster.js";
import { type Host, Lab } from "../test/harness/lab.js";
import { median, quantile, type Report, runBench } from "./report.js";

const PROBE_INTERVAL_MS = 250;
const WIRE_ROUND_TRIP_US = 400;
/** A starved sidecar runs for 40 ms of each 100. */
const STARVED = { runsMs: 40, stoppedMs: 60 };
/** This program keeps its socket's buffer full, so that about 25 ms of its packets wait in a queue of 10 Mbit/s. */
const FILL_QUEUE = `
  const socket = require("node:dgram").createSocket({ type: "udp4", sendBufferSize: 32768 });
  const send = () => socket.send(Buffer.alloc(1400), 9, process.argv[1], send);
  send();`;

interface Flags extends Record<string, number> {
  seconds: number;
  busyLoops: number;
}

/** Begins a condition, and returns the function that ends it. */
type Condition = (a: Host, b: Host, flags: Flags) => Promise<() => unknown>;

const idle: Condition = async () => () => {};

const overloaded: Condition = async (_a, _b, { busyLoops }) => {
  // Each loop ends with its parent, even if that is killed.
  const loop = `while kill -0 ${process.pid}; do :; done`;
  const loops = Array.from({ length: busyLoops }, () => spawn("sh", ["-c", loop], { stdio: "ignore" }));
  return () => loops.forEach((each) => each.kill());
};

const starved: Condition = async (_a, { sidecar }) => {
  let isOver = false;
  const starving = (async () => {
    while (!isOver) {
      sidecar.kill("SIGSTOP");
      await sleep(STARVED.stoppedMs);
      sidecar.kill("SIGCONT");
      await sleep(STARVED.runsMs);
    }
  })();
  return () => {
    isOver = true;
    return starving;
  };
};

const fullSendQueue: Condition = async ({ space }, b) => {
  const queue = ["dev", "direct", "root"];
  await space.exec("tc", "qdisc", "add", ...queue, "tbf", "rate", "10mbit", "burst", "16kb", "latency", "400ms");
  const filling = await space.start("fill-queue", process.execPath, "-e", FILL_QUEUE, b.address);
  return async () => {
    await filling.stop();
    await space.exec("tc", "qdisc", "del", ...queue);
  };
};

/** Each link replaces the one before it. At first, the hosts are joined by a bridge. */
const LINKS: { link: string; connect(a: Host, b: Host): Promise<void>; conditions: Record<string, Condition> }[] = [
  { link: "bridge", connect: async () => {}, conditions: { idle } },
  {
    link: "veth pair",
    async connect(a, b) {
      await a.space.connect(b.space, "direct");
      for (const { space } of [a, b]) await space.exec("ip", "link", "set", "direct", "up");
      await a.space.exec("ip", "route", "add", b.address, "dev", "direct");
      await b.space.exec("ip", "route", "add", a.address, "dev", "direct");
    },
    conditions: { idle, overloaded, "peer runs 40 % of the time": starved, "full send queue": fullSendQueue },
  },
  {
    link: "wire of 0.4 ms",
    async connect(a, b) {
      await b.space.formZone([], WIRE_ROUND_TRIP_US / 2);
      await a.space.exec("ip", "link", "delete", "direct");
    },
    conditions: { idle, overloaded },
  },
];

await runBench<Flags>({ seconds: 60, busyLoops: 16 }, measure);

async function measure(flags: Flags, signal: AbortSignal): Promise<Report> {
  const before = (host: Host): void => {
    host.dropRoot();
    host.flags.push(`--probe-interval=${PROBE_INTERVAL_MS}ms`, `--probe-window=${flags.seconds}s`);
  };
  const lab = await Lab.start(2, { before });
  const [a, b] = lab.hosts as [Host, Host];
  const rows: Report["rows"][number][] = [];
  try {
    await eventually(() => published(a), { timeoutMs: 120_000, everyMs: 1_000 });
    for (const { link, connect, conditions } of LINKS) {
      await connect(a, b);
      for (const [condition, begin] of Object.entries(conditions)) {
        signal.throwIfAborted();
        console.error(`${link}, ${condition}`);
        const end = await begin(a, b, flags);
        rows.push({ link, condition, ...(await compare(a, b, flags.seconds).finally(end)) });
      }
    }
  } finally {
    await lab.end();
  }
  return {
    title: "Round trips beside ping",
    method:
      `Method: for each row, ping, the sidecar and \`hypercore probe\` each send a probe every ${PROBE_INTERVAL_MS} ms, at the same time.\n` +
      `The sidecar's figures are its Prometheus gauges of the last ${flags.seconds} s. Jitter is that of RFC 3550, also for ping.\n` +
      `Overloaded means ${flags.busyLoops} busy loops. The links are virtual, and all times are in µs.`,
    columns: [
      { key: "link", heading: "Link" },
      { key: "condition", heading: "Condition" },
      { key: "pingP50Us", heading: "ping p50", digits: 0 },
      { key: "pingP99Us", heading: "p99", digits: 0 },
      { key: "pingJitterUs", heading: "jitter", digits: 0 },
      { key: "p50Us", heading: "Sidecar p50", digits: 0 },
      { key: "jitterUs", heading: "jitter", digits: 0 },
      { key: "ratio", heading: "p50 to ping's", digits: 2 },
      { key: "probeP50Us", heading: "probe p50", digits: 0 },
      { key: "probeP99Us", heading: "p99", digits: 0 },
    ],
    rows,
  };
}

async function compare(a: Host, b: Host, seconds: number) {
  // The gauges are up to one report old, so the probes go on for that much longer than their window.
  const count = Math.ceil(((seconds + 5) * 1_000) / PROBE_INTERVAL_MS);
  const [pinged, probed] = await Promise.all([
    a.exec("ping", "-c", String(count), "-i", String(PROBE_INTERVAL_MS / 1_000), b.address),
    a.run("probe", b.name, "-c", String(Math.min(count, 300)), "-i", `${PROBE_INTERVAL_MS}ms`, "--json"),
  ]);
  const ours = await published(a);
  const pingUs = [...pinged.stdout.matchAll(/time=([\d.]+) ms/g)].map(([, ms]) => Number(ms) * 1_000);
  const summary = probed.stdout.trimEnd().split("\n").at(-1) ?? "";
  const { rtt, exact } = JSON.parse(summary) as { rtt: { p50Ms: number; p99Ms: number }; exact: boolean };
  if (!exact) throw new Error(`The times are not exact: ${summary}`);
  return {
    pingP50Us: median(pingUs),
    pingP99Us: quantile(pingUs, 0.99),
    pingJitterUs: updateJitter(undefined, pingUs)?.jitterUs ?? null,
    ...ours,
    ratio: ours.p50Us / median(pingUs),
    probeP50Us: rtt.p50Ms * 1_000,
    probeP99Us: rtt.p99Ms * 1_000,
  };
}

/** Rejects until the sidecar has measured its peer. */
async function published({ sidecar }: Host): Promise<{ p50Us: number; jitterUs: number }> {
  const text = await (await sidecar.request("/metrics")).text();
  const gaugeUs = (name: string): number => {
    const [, seconds] = new RegExp(`^hypercore_ibrl_${name}_seconds(?:\\{.*\\})? (\\S+)$`, "m").exec(text) ?? [];
    if (seconds === undefined) throw new Error(`The sidecar has no ${name}`);
    return Number(seconds) * 1e6;
  };
  return { p50Us: gaugeUs("link_latency"), jitterUs: gaugeUs("jitter") };
}
