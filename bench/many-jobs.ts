/**
 * Measures how soon the real leader evens out many selected jobs after a zone's return, while clients are being drained. With
 * `--at-rest 1`, it counts what the leader asks Nomad about even jobs. The servers are real, and the clients are imitated. Run it
 * as root in a network namespace of its own: `unshare -n node many-jobs.js`. NOMAD_BIN must name Nomad 1.11.
 */
import { setTimeout as sleep } from "node:timers/promises";
import { groupByKey } from "../src/base/group-by.js";
import { findBinary } from "../src/dev/binaries/binaries.js";
import { rebalancingKey, type StoredRebalancing } from "../src/features/steering/notices/stored-rebalancing.js";
import { childController } from "../src/runtime/child-signal.js";
import { builtProject } from "../test/harness/built-cli.js";
import { quiet, testRunFolder } from "../test/harness/cluster.js";
import { removeGroups } from "../test/harness/control-groups.js";
import { pick, seededRandom } from "../test/harness/seeded-random.js";
import { ImitatedCluster } from "./nomad-load/cluster.js";
import { CONTROLLER_FLAGS, Daemon } from "./nomad-load/daemon.js";
import { serviceJob } from "./nomad-load/jobs.js";
import { prepareNamespace, startServers } from "./nomad-load/servers.js";
import { runBench } from "./report.js";

const FLAGS = { clients: 300, jobs: 200, seed: 1, "drain-every-s": 240, "at-rest": 0 };
const COUNT = 6;
const MINUTE_MS = 60_000;
const MAX_ROUND_MINUTES = 45;
const REPORT_WITHIN_MS = 100_000;
/** The leader finds the last jobs in its next list. */
const SETTLE_MS = 45_000;
/** The leader checks each even job once in this time. */
const REST_MS = 300_000;
/** A Consul agent's full syncs, each of which removes the marks on its node, are about this far apart. */
const FULL_SYNC_INTERVAL_S = 97;

await runBench(FLAGS, async (flags, signal) => {
  prepareNamespace();
  const consul = await findBinary("consul", { env: process.env, progress: quiet });
  const nomad = await findBinary("nomad", { env: process.env, progress: quiet });
  const run = testRunFolder();
  const running = childController(signal);
  const random = seededRandom(flags.seed);
  const isAtRest = flags["at-rest"] > 0;
  let leader: Daemon | undefined;
  try {
    const servers = await startServers("127.0.0.1", { consul: consul.path, nomad: nomad.path }, run, "binpack");
    const cluster = new ImitatedCluster(servers, running.signal);
    await cluster.addLoadedClients(flags.clients, random);
    leader = new Daemon("leader", cluster, run);
    await leader.start(builtProject(), "controller", [...CONTROLLER_FLAGS, "--rebalance=default"]);
    if (!isAtRest) await cluster.setEligibility("c", "ineligible");
    for (let i = 0; i < flags.jobs; i++) await cluster.submit(spreadJob(`job-${i}`));
    await cluster.until("healthy jobs", () => cluster.countHealthy("service") === flags.jobs * COUNT);
    const measured = isAtRest
      ? await measureRest(cluster, leader, signal)
      : await measureRound(cluster, leader, flags, random, signal);
    const figures = { ...measured, "leader's peak memory, MiB": leader.peakMib, "its restarts": leader.restarts };
    return {
      title: `Rebalancing ${flags.jobs} jobs on ${flags.clients} clients of Nomad ${nomad.version}`,
      method:
        `Seed ${flags.seed}. Each job has ${COUNT} allocations, a spread over three zones, and neither a key nor a shutdown delay.\n` +
        (isAtRest
          ? "Nothing changes in the cluster.\n"
          : `The jobs start while one zone is ineligible. From its return on, a client is drained every ${flags["drain-every-s"]} s.\n`) +
        "A job is even if each zone has a third of its allocations, all healthy. Bytes are uncompressed JSON.",
      columns: [
        { key: "figure", heading: "figure" },
        { key: "value", heading: "value", digits: 2 },
      ],
      rows: Object.entries(figures).map(([figure, value]) => ({ figure, value })),
    };
  } finally {
    running.abort();
    await run.endProcesses();
    if (leader !== undefined) await removeGroups(leader.controlGroup);
    await run.remove();
  }
});

function spreadJob(id: string) {
  const job = serviceJob(id, "service");
  return {
    ...job,
    Spreads: [{ Attribute: "${meta.zone}", Weight: 50 }],
    TaskGroups: job.TaskGroups.map((group) => ({ ...group, Count: COUNT, ShutdownDelay: 0 })),
  };
}

function imitateFullSyncs(cluster: ImitatedCluster): void {
  const { consul } = cluster.servers;
  let second = 0;
  cluster.repeat(1_000, async () => {
    const turn = second++ % FULL_SYNC_INTERVAL_S;
    const syncing = cluster.otherClients.filter(({ number }) => number % FULL_SYNC_INTERVAL_S === turn);
    for (const { Node, CheckID } of await consul.call<{ Node: string; CheckID: string }[]>("health/state/critical"))
      if (syncing.some(({ name }) => name === Node)) await consul.call("catalog/deregister", { Node, CheckID });
  });
}

async function measureRound(
  cluster: ImitatedCluster,
  leader: Daemon,
  flags: typeof FLAGS,
  random: () => number,
  signal: AbortSignal,
) {
  const { nomad } = cluster.servers;
  const stops = () => leader.nomad.tallies.get("/v1/allocation/ID/stop")?.requests ?? 0;
  const unevenAtFirst = flags.jobs - countEven(cluster);
  imitateFullSyncs(cluster);
  await cluster.setEligibility("c", "eligible");
  leader.resetCounts();
  const startMs = performance.now();
  const minutes = () => (performance.now() - startMs) / MINUTE_MS;
  let drained: string | undefined;
  let drains = 0;
  let firstStop: number | null = null;
  let half: number | null = null;
  for (let second = 0; countEven(cluster) < flags.jobs && minutes() < MAX_ROUND_MINUTES; second++) {
    if (minutes() * 60 >= drains * flags["drain-every-s"]) {
      if (drained) await nomad.call(`node/${drained}/drain`, { DrainSpec: null, MarkEligible: true });
      drained = pick(cluster.otherClients, random).id;
      await nomad.call(`node/${drained}/drain`, { DrainSpec: { Deadline: 3_600e9 } });
      drains++;
    }
    if (stops() > 0) firstStop ??= minutes();
    if (countEven(cluster) >= flags.jobs / 2) half ??= minutes();
    if (second % 60 === 0) console.error(`${minutes().toFixed(1)} min: ${stops()} stops, ${countEven(cluster)} even`);
    await sleep(1_000, undefined, { signal });
  }
  const figures = {
    "uneven jobs at first": unevenAtFirst,
    "minutes to the first stop": firstStop,
    "minutes until half are even": half,
    "minutes until all are even": countEven(cluster) === flags.jobs ? minutes() : null,
    "jobs left uneven": flags.jobs - countEven(cluster),
    "stops by the leader": stops(),
    drains,
    ...loadOf(leader, minutes()),
  };
  console.error(figures);
  await printReport(cluster, signal);
  return figures;
}

async function measureRest(cluster: ImitatedCluster, leader: Daemon, signal: AbortSignal) {
  const settledAtMs = performance.now() + SETTLE_MS;
  const lastRankAtMs = () => cluster.metadataWritesAtMs.at(-1) ?? Infinity;
  await cluster.until("the rest", () => performance.now() > Math.max(settledAtMs, lastRankAtMs() + SETTLE_MS));
  leader.resetCounts();
  await sleep(REST_MS, undefined, { signal });
  console.error(leader.nomad.tallies);
  return { "even jobs": countEven(cluster), ...loadOf(leader, REST_MS / MINUTE_MS) };
}

function loadOf({ nomad, cpuSeconds }: Daemon, minutes: number) {
  const { requests, bytes } = nomad.total();
  return {
    "requests to Nomad a minute": requests / minutes,
    "MB from Nomad a minute": bytes / 1e6 / minutes,
    "leader's CPU seconds a minute": cpuSeconds / minutes,
  };
}

async function printReport({ servers }: ImitatedCluster, signal: AbortSignal): Promise<void> {
  await sleep(REPORT_WITHIN_MS, undefined, { signal });
  const { report } = await servers.consul.call<StoredRebalancing>(`kv/${rebalancingKey("dc1")}?raw`);
  console.error(report?.lines.join("\n") ?? "The leader has not reported the round yet.");
}

function countEven({ otherClients }: ImitatedCluster): number {
  const serving = otherClients.flatMap(({ zone, running, healthy }) =>
    [...running.values()].flatMap(({ id, job }) => (healthy.has(id) ? { job, zone } : [])),
  );
  const isEven = (ofJob: typeof serving) =>
    ["a", "b", "c"].every((zone) => ofJob.filter((one) => one.zone === zone).length === COUNT / 3);
  return [...groupByKey(serving, ({ job }) => job).values()].filter(isEven).length;
}
