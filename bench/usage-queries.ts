/**
 * Measures `cluster usage` on a real Consul whose KV has the traffic data of many nodes, and of ten times fewer.
 * `--release COMMIT` instead runs the largest query in turns with that release.
 */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { connectConsul } from "../src/agents/consul/connect.js";
import type { ConsulApi } from "../src/agents/consul/api.js";
import { consulSettingsFrom } from "../src/agents/consul/settings.js";
import { groupBy } from "../src/base/group-by.js";
import { monthlyTotalKey } from "../src/beacon/proofs/monthly-total.js";
import { USAGE, type UsageStatement } from "../src/beacon/proofs/usage-record.js";
import { pinKey, usagePrefix } from "../src/beacon/records/consul-documents.js";
import { signRecord } from "../src/beacon/records/envelope.js";
import { HOUR_MS, startOfMonth } from "../src/base/text/time-text.js";
import { formatPin } from "../src/beacon/trust/pins.js";
import type { UsageDocument } from "../src/cli/usage/usage.js";
import { addPeriod, monthlyDocument } from "../src/features/traffic/bill/monthly-totals.js";
import { TrafficReportPublisher } from "../src/features/traffic/reports/traffic-report-publisher.js";
import { systemClock } from "../src/runtime/clock.js";
import { computeCadence, TYPICAL_BEACON_BYTES } from "../src/sidecar/self/cadence.js";
import { builtProject, finished, startCli } from "../test/harness/built-cli.js";
import { startTestCluster, stopTestCluster, testRunFolder } from "../test/harness/cluster.js";
import { identity } from "../test/harness/records.js";
import { builtRelease } from "../test/harness/released.js";
import { keyOf, row, seenOf, statement } from "../test/harness/usage.js";
import { runBench } from "./report.js";

const HOURS = 26;
const PEERS = 8;
const LARGEST_QUERY = "--by job";
const QUERIES = ["--since last-month --by job", "--since 3h --node made-1", LARGEST_QUERY];

await runBench({ nodes: 200, jobs: 30, release: "", runs: 3 }, async ({ nodes, jobs, release, runs }, signal) => {
  const { method, baseline, measured } =
    release === ""
      ? await againstFewerNodes(nodes, jobs, signal)
      : await againstRelease(release, runs, nodes, jobs, signal);
  const compared = measured.map((one, i) => ({
    ratio: one.seconds / baseline[i]!.seconds,
    peakRatio: one.peakMb / baseline[i]!.peakMb,
    ...one,
  }));
  return {
    title: `cluster usage with ${jobs} jobs on each node`,
    method,
    columns: [
      { key: "query", heading: "query" },
      { key: "nodes", heading: "nodes" },
      { key: "storedMb", heading: "MB in KV", digits: 1 },
      { key: "readMb", heading: "MB of records read", digits: 2 },
      { key: "seconds", heading: "CPU s of the command", digits: 1 },
      { key: "peakMb", heading: "peak MB" },
      { key: "ratio", heading: "CPU × baseline", digits: 2 },
      { key: "peakRatio", heading: "peak × baseline", digits: 2 },
    ],
    rows: [...baseline, ...compared],
  };
});

async function againstFewerNodes(nodes: number, jobs: number, signal: AbortSignal) {
  const trials = QUERIES.map((query) => ({ query, project: builtProject() }));
  return {
    method: "Each query runs once through a sidecar. The baseline is the same query with ten times fewer nodes.",
    baseline: await measure(trials, Math.ceil(nodes / 10), jobs, signal),
    measured: await measure(trials, nodes, jobs, signal),
  };
}

async function againstRelease(commit: string, runs: number, nodes: number, jobs: number, signal: AbortSignal) {
  const folder = testRunFolder();
  try {
    const pair = [await builtRelease(folder, commit), builtProject()].map((project) => ({
      query: LARGEST_QUERY,
      project,
    }));
    const rows = await measure(Array.from({ length: runs }, () => pair).flat(), nodes, jobs, signal);
    return {
      method: `The commands of both releases read from one sidecar in turns. The first rows are of ${commit}, the baseline.`,
      baseline: rows.filter((_, i) => i % 2 === 0),
      measured: rows.filter((_, i) => i % 2 === 1),
    };
  } finally {
    await folder.remove();
  }
}

async function measure(trials: { query: string; project: string }[], nodes: number, jobs: number, signal: AbortSignal) {
  const cluster = await startTestCluster({ nodes: 1, signal });
  const consul = connectConsul(consulSettingsFrom(cluster.environment()));
  try {
    const traffic = prepareTraffic(jobs);
    let storedBytes = 0;
    for (let i = 1; i <= nodes; i++) {
      signal.throwIfAborted();
      await publishNode(consul, i, nodes, traffic);
      for (const { value } of (await consul.kvList(usagePrefix("dc1", `made-${i}`))).value) storedBytes += value.length;
    }
    const rows = [];
    for (const { query, project } of trials) {
      const file = join(cluster.folder, "usage.json");
      const args = ["cluster", "usage", ...query.split(" "), "--json", "-o", file];
      const cost = await costOf(args, cluster.environment(), project);
      const { statements, months } = JSON.parse(readFileSync(file, "utf8")) as UsageDocument;
      const readBytes = [...statements, ...months].reduce((bytes, { sealed }) => bytes + sealed.length, 0);
      rows.push({ query, nodes, storedMb: storedBytes / 1e6, readMb: readBytes / 1e6, ...cost });
    }
    return rows;
  } finally {
    consul.close();
    await stopTestCluster(cluster);
  }
}

/** All nodes report the same traffic, which is encoded and summed once, so that the setup stays short. */
function prepareTraffic(jobs: number) {
  const traffic = trafficOf(jobs);
  const periods = Array.from({ length: HOURS }, (_, i) => {
    const periodStartMs = (Math.floor(Date.now() / HOUR_MS) - HOURS + i) * HOUR_MS;
    return statement({
      periodStartMs,
      periodMs: HOUR_MS,
      untilMs: periodStartMs + HOUR_MS,
      uplinkMeteredMs: HOUR_MS,
      ...traffic,
    });
  });
  const totals = groupBy(periods.slice(0, -1), ({ record }) => startOfMonth(record.periodStartMs)).map(
    ([first, ...rest]) => rest.reduce((total, report) => addPeriod(total, [report]), addPeriod(undefined, [first])),
  );
  const lists = USAGE.encode(periods[0]!.record);
  // Protobuf merges concatenated messages, and a later field replaces an earlier one.
  const encode = (record: UsageStatement) => Buffer.concat([lists, USAGE.encode({ ...record, rows: [], seen: [] })]);
  return { periods, totals, purpose: { ...USAGE, encode } };
}

/** Writes a node's data with the sidecar's own publisher, within the budget of a cluster of this size. */
async function publishNode(
  consul: ConsulApi,
  number: number,
  nodes: number,
  traffic: ReturnType<typeof prepareTraffic>,
) {
  const node = `made-${number}`;
  const signing = { node, datacenter: "dc1", epoch: 1, identity: identity(number) };
  const publicKey = keyOf(signing.identity);
  const { usagePeriods, usageBytes } = computeCadence(nodes, TYPICAL_BEACON_BYTES);
  const totals = traffic.totals.map((total) => ({
    key: monthlyTotalKey({ ...total, node }, publicKey),
    document: monthlyDocument({ ...total, node }, signing),
  }));
  const publisher = new TrafficReportPublisher({
    consul,
    clock: systemClock,
    publishIntervalMs: () => 0,
    mayWrite: () => true,
    periodsInKv: () => usagePeriods,
    bytesInKv: () => usageBytes,
    health: {
      up: () => {},
      down: (error) => {
        throw error;
      },
    },
    months: { update: async () => totals, restore: () => {}, isExpired: () => false },
  });
  for (const report of traffic.periods) {
    const record = { ...report.record, node };
    publisher.enqueue({ ...report, record, sealed: signRecord(traffic.purpose, record, signing.identity) });
  }
  await consul.kvPut(pinKey("dc1", node), formatPin({ ...signing, publicKey, origin: "cluster" }));
  await publisher.publishDue(signing, new AbortController().signal);
}

/** Runs the command, which prints its own CPU time and peak memory when it exits. */
async function costOf(args: string[], env: Record<string, string>, project: string) {
  const report = 'process.on("exit", () => console.log(JSON.stringify(process.resourceUsage())))';
  const NODE_OPTIONS = `--import=data:text/javascript,${encodeURIComponent(report)}`;
  const { code, stdout, stderr } = await finished(startCli(args, { ...env, NODE_OPTIONS }, project));
  if (code !== 0) throw new Error(`${args.join(" ")}: ${stderr}`);
  const { userCPUTime, systemCPUTime, maxRSS } = JSON.parse(stdout) as NodeJS.ResourceUsage;
  return { seconds: (userCPUTime + systemCPUTime) / 1e6, peakMb: (maxRSS * 1_024) / 1e6 };
}

/** Each job has three prices, and the node also counts the workloads of its peers. */
function trafficOf(jobs: number): Pick<UsageStatement, "rows" | "seen"> {
  const allocations = (count: number) => Array.from({ length: count }, (_, i) => `${i}`.padStart(36, "0"));
  const bytes = { bytesIn: 20_000_000, bytesOut: 300_000_000 };
  return {
    rows: allocations(jobs).flatMap((allocation, i) =>
      (["same-zone", "other-zone", "internet"] as const).map((to, rank) =>
        row({
          allocation,
          job: `service-${i}`,
          priceMicroUsdPerGb: rank * 45_000,
          destinations: [{ to, ...bytes }],
          ...bytes,
        }),
      ),
    ),
    seen: allocations(PEERS * jobs).map((allocation) => seenOf(identity(0), { allocation, ...bytes })),
  };
}
