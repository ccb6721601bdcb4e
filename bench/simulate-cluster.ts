/**
 * Estimates the load that sidecars put on Consul in clusters too large for one machine. The sidecar's real code runs on
 * a virtual clock against a model of Consul (test/harness/simulated-cluster.ts). The sizes that cluster-size.ts
 * measured on real agents are simulated too, for comparison. `--only idle` leaves out the changes and the faults.
 */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { ROUND_INTERVAL_MS } from "../src/beacon/incidents/waits.js";
import { projectRoot } from "../src/runtime/project-root.js";
import { computeCadence, TYPICAL_BEACON_BYTES } from "../src/sidecar/self/cadence.js";
import { STARTUP_SPREAD_PER_NODE_MS } from "../src/sidecar/publish/first-write.js";
import { SimulatedCluster } from "../test/harness/simulated-cluster.js";
import { wiredFeatures } from "../test/harness/wired-features.js";
import { quantile, type Report, runBench } from "./report.js";

const SIZES = [5, 10, 20, 40, 60, 100, 1_000, 5_000, 10_000];
/** In a large cluster, this many sidecars list all nodes: for the incidents, for placement and for clients. */
const FULL_READERS = 5;
/** In a large cluster, only this many other sidecars read their peers' records, and each stands for several. */
const PEER_READERS = 36;
/** In this time, a sidecar rewrites its unchanged records about four times. */
const MIN_IDLE_S = 400;
const PEAK_WINDOW_S = 10;
const CHANGES = 6;
const TIMEOUT_S = 900;
/** Address changes are simulated only up to this cluster size. */
const MAX_NODES_FOR_ADDRESS_CHANGE = 1_000;
/** A host's Consul agent is down for this time while it restarts with a new address. */
const AGENT_DOWNTIME_MS = 20_000;

type Row = Report["rows"][number];

await runBench({ from: 5, to: 5_000, seconds: 10_000, only: "" }, async ({ from, to, seconds, only }) => {
  if (only !== "" && only !== "idle") throw new Error(`--only ${only}: the only part that can run alone is "idle"`);
  const rows: Row[] = [];
  for (const nodes of SIZES.filter((size) => size >= from && size <= to))
    rows.push(await simulate(nodes, seconds, only === "idle"));
  return reportOf(rows);
});

async function simulate(nodes: number, idleS: number, isOnlyIdle: boolean): Promise<Row> {
  const startedMs = performance.now();
  const asked = nodes < 100 ? 1 : FULL_READERS;
  const reading = nodes < 100 ? nodes - 1 : PEER_READERS;
  const cluster = new SimulatedCluster({ nodes, asked, reading, features: wiredFeatures });
  const { time, consul } = cluster;
  const during = async (seconds: number) => {
    const [bytes, writes] = [consul.sentBytes, consul.writesSoFar()];
    await time.pass(seconds * 1_000);
    return { bytes: (consul.sentBytes - bytes) / seconds, writes: (consul.writesSoFar() - writes) / seconds };
  };
  const startedAfterMs = 10_000 + nodes * STARTUP_SPREAD_PER_NODE_MS;
  cluster.start(nodes < 100 ? 0 : startedAfterMs);
  await time.pass(startedAfterMs + 60_000);
  const startWrites = consul.peakWritesPerS(PEAK_WINDOW_S);
  // The incident writer's reads of all states are large, so the idle span covers a whole number of their cycles.
  // It pauses for a second per node, and then waits for its next round.
  const cycleS = nodes + ROUND_INTERVAL_MS / 1_000;
  const idle = await during(Math.min(idleS, cycleS * Math.ceil(MIN_IDLE_S / cycleS)));
  if (!cluster.hasIncidentWriter()) throw new Error("The listing sidecar has not become the incident writer");
  const load = { nodes, aNode: idle.bytes / nodes, writes: idle.writes, startWrites };
  if (isOnlyIdle) return load;
  cluster.ask(10_000);
  await time.pass(60_000);
  const watched = await during(60);
  cluster.ask(nodes < 100 ? 100 : 1_000);
  for (let i = 0; i < CHANGES; i += 1) {
    // Each node changes only once, so its rate limit has a write to spare.
    cluster.change(Math.max(1, Math.floor(cluster.reading.length / CHANGES)));
    await time.pass(15_000);
  }
  while (cluster.waiting > 0) await time.pass(10_000);
  cluster.ask(1_000);
  // A fault can come at any time between two periodic writes, when a node's rate limit has one write to spare.
  await time.pass(1.1 * computeCadence(nodes, TYPICAL_BEACON_BYTES).publishIntervalMs);
  const troubled = cluster.reading.length;
  const waitForAllLinks = async (listedS: readonly number[]) => {
    for (let s = 0; s < TIMEOUT_S && listedS.length < troubled; s += 5) await time.pass(5_000);
    if (listedS.length < troubled)
      throw new Error(
        `${String(listedS.length)} of ${String(troubled)} links were listed within ${String(TIMEOUT_S)} s`,
      );
  };
  cluster.disturb(troubled);
  await waitForAllLinks(cluster.namedS);
  await time.pass(60_000);
  cluster.calm();
  await waitForAllLinks(cluster.calmS);
  const moved =
    nodes > MAX_NODES_FOR_ADDRESS_CHANGE ? { published: null, measured: null } : await simulateAddressChange(nodes);
  process.stderr.write(
    `${String(nodes)} nodes simulated in ${((performance.now() - startedMs) / 1_000).toFixed(0)} s\n`,
  );
  return {
    ...load,
    watched: watched.bytes / 1_000,
    seen: quantile(cluster.delaysMs, 0.5),
    seenP99: quantile(cluster.delaysMs, 0.99),
    changes: cluster.delaysMs.length,
    named: quantile(cluster.namedS, 0.5),
    namedLast: quantile(cluster.namedS, 1),
    calm: quantile(cluster.calmS, 0.5),
    calmLast: quantile(cluster.calmS, 1),
    faultWrites: cluster.faultWrites / cluster.namedS.length,
    ...moved,
  };
}

/**
 * Gives one host a new address. Returns the seconds from its agent's restart until the address is published, and until
 * its links are measured.
 */
async function simulateAddressChange(nodes: number): Promise<{ published: number; measured: number }> {
  const node = `node-${String(Math.ceil(nodes / 2))}`;
  const cluster = new SimulatedCluster({ nodes, around: node });
  const startedAfterMs = 10_000 + nodes * STARTUP_SPREAD_PER_NODE_MS;
  cluster.start(startedAfterMs);
  await cluster.time.pass(startedAfterMs + 120_000);
  cluster.move(node, AGENT_DOWNTIME_MS);
  await cluster.time.pass(AGENT_DOWNTIME_MS);
  let published: number | undefined;
  for (let s = 0; s < TIMEOUT_S; s += 1) {
    const { isPublished, isMeasured } = await cluster.moved();
    if (isPublished) published ??= s;
    if (published !== undefined && isMeasured) return { published, measured: s };
    await cluster.time.pass(1_000);
  }
  throw new Error(`A new address was not measured within ${String(TIMEOUT_S)} s`);
}

function reportOf(rows: readonly Row[]): Report {
  const measured = (
    JSON.parse(readFileSync(join(projectRoot(), "bench", "cluster-size.json"), "utf8")) as { rows: Row[] }
  ).rows;
  const real = (nodes: unknown, key: string) => measured.find((row) => row["nodes"] === nodes)?.[key] ?? null;
  return {
    title: "What sidecars cost Consul's servers, simulated",
    method:
      'Method: the sidecar\'s own code for writing, reading and limits on a virtual clock, against a model of Consul. "Real" is what cluster-size.js measured\n' +
      "on real agents (cluster-size.json). Bytes are sent by the servers by RPC, idle, with the incident writer on a client.\n" +
      `"At start": Raft writes a second if all sidecars start within a second, the most in any ${String(PEAK_WINDOW_S)} s.\n` +
      `"Watched": all bytes a second while ${String(FULL_READERS)} sidecars are asked for the whole cluster, in a small cluster one. "Seen": from when a\n` +
      'node signed a change until those list it. "Bad": from when a link became slow until those name it, and "good" again; "writes": Raft writes of one end for both.\n' +
      '"Moved": from when a host has a new address until Consul has it, and until all of its links are "measured" there by both ends.',
    columns: [
      { key: "nodes", heading: "Nodes" },
      { key: "aNode", heading: "B/s a node" },
      { key: "realANode", heading: "Real" },
      { key: "writes", heading: "Writes/s", digits: 2 },
      { key: "realWrites", heading: "Real", digits: 2 },
      { key: "startWrites", heading: "At start", digits: 1 },
      { key: "realStartWrites", heading: "Real", digits: 1 },
      { key: "watched", heading: "Watched kB/s", digits: 1 },
      { key: "seen", heading: "Seen ms" },
      { key: "seenP99", heading: "p99" },
      { key: "changes", heading: "Changes" },
      { key: "named", heading: "Bad s" },
      { key: "namedLast", heading: "last" },
      { key: "calm", heading: "Good s" },
      { key: "calmLast", heading: "last" },
      { key: "faultWrites", heading: "Writes", digits: 1 },
      { key: "published", heading: "Moved s" },
      { key: "measured", heading: "measured" },
    ],
    rows: rows.map((row) => ({
      ...row,
      realANode: real(row["nodes"], "aNode"),
      realWrites: real(row["nodes"], "writes"),
      realStartWrites: real(row["nodes"], "startWrites"),
    })),
  };
}
