/**
 * Measures what IBRL asks of Nomad, beside the last release. With several policies, the baseline is this build with one.
 * Each side gets a real Nomad server and a real Consul server with imitated clients. Run it as root in a network
 * namespace of its own: `unshare -n node nomad-load.js`. NOMAD_BIN must name Nomad 1.11, whose clients are imitated.
 */
import { loadavg } from "node:os";
import { setTimeout as sleep } from "node:timers/promises";
import { findBinary } from "../src/dev/binaries/binaries.js";
import { childController } from "../src/runtime/child-signal.js";
import { builtProject } from "../test/harness/built-cli.js";
import { quiet, testRunFolder } from "../test/harness/cluster.js";
import { removeGroups } from "../test/harness/control-groups.js";
import { builtRelease, LAST_RELEASE } from "../test/harness/released.js";
import { ImitatedCluster } from "./nomad-load/cluster.js";
import { prepareNamespace, startServers } from "./nomad-load/servers.js";
import { type Figures, type Scenario, Trial } from "./nomad-load/trial.js";
import { type Report, runBench } from "./report.js";

const SCENARIOS: Record<string, Omit<Scenario, "nodes" | "policies">> = {
  // With the three system jobs, each node has 35 allocations.
  cluster: { finished: { own: 32, others: 32 }, newWork: "others", hasMeter: false, hasPlacement: true },
  failover: { finished: { own: 0, others: 0 }, newWork: "others", hasMeter: false, hasPlacement: true },
  quiet: { finished: { own: 300, others: 0 }, newWork: "others", hasMeter: true, hasPlacement: false },
  busy: { finished: { own: 1_500, others: 0 }, newWork: "own", hasMeter: true, hasPlacement: false },
};

// A blocking query of five minutes can take 319 s, so a shorter count could miss its response.
const DEFAULTS = { scenario: "cluster", nodes: 50, policies: 1, "warm-up": 60, seconds: 320 };
type Flags = typeof DEFAULTS;

async function measure(flags: Flags, signal: AbortSignal): Promise<Report> {
  const { nodes, policies } = flags;
  const scenario = SCENARIOS[flags.scenario];
  if (scenario === undefined) throw new RangeError(`--scenario must be one of ${Object.keys(SCENARIOS).join(", ")}.`);
  prepareNamespace();
  const consul = await findBinary("consul", { env: process.env, progress: quiet });
  const nomad = await findBinary("nomad", { env: process.env, progress: quiet });
  const baseline =
    policies > 1
      ? { heading: "With one policy", project: builtProject() }
      : { heading: "Last release", project: await builtRelease(testRunFolder(), LAST_RELEASE) };
  const versions = [
    { project: builtProject(), policies },
    { project: baseline.project, policies: 1 },
  ].map((version, i) => ({ ...version, host: `127.0.0.${i + 1}`, run: testRunFolder() }));
  const running = childController(signal);
  const trials = await Promise.all(
    versions.map(async ({ project, host, run, ...size }) => {
      const servers = await startServers(host, { consul: consul.path, nomad: nomad.path }, run);
      return new Trial(project, { nodes, ...size, ...scenario }, new ImitatedCluster(servers, running.signal), run);
    }),
  );
  try {
    const rows = await countAtRest(trials, flags, signal);
    if (scenario.hasPlacement) rows.push(...rowsOf(await stage("Failing over", trials, (trial) => trial.failOver())));
    return {
      title: `Load on Nomad ${nomad.version} with Consul ${consul.version}: ${flags.scenario}, ${nodes} nodes`,
      method:
        `Method: two clusters side by side, counted for ${flags.seconds} s. Bytes are uncompressed JSON, also from the local agent.\n` +
        "The one real sidecar writes the incidents, and probes no peer. The total counts that sidecar once for each node.\n" +
        "Memory is anonymous memory since the start, under the limits of the install.",
      columns: [
        { key: "what", heading: "Figure" },
        { key: "today", heading: "This build", digits: 2 },
        { key: "baseline", heading: baseline.heading, digits: 2 },
        { key: "ratio", heading: "Ratio", digits: 3 },
      ],
      rows,
    };
  } finally {
    running.abort();
    for (const { run } of versions) await run.endProcesses();
    // A large process leaves its control group only after its memory is freed, which remove() would not wait for.
    for (const { controlGroup } of trials.flatMap(({ daemons }) => daemons)) await removeGroups(controlGroup);
    for (const { run } of versions) await run.remove();
  }
}

async function countAtRest(trials: readonly Trial[], flags: Flags, signal: AbortSignal) {
  await stage("Filling the clusters", trials, (trial) => trial.fillCluster());
  await stage("Starting IBRL", trials, (trial) => trial.startIbrl());
  await sleep(flags["warm-up"] * 1_000, undefined, { signal });
  await stage("Counting", trials, async (trial) => trial.beginCount());
  await sleep(flags.seconds * 1_000, undefined, { signal });
  const rows = rowsOf(trials.map((trial) => trial.endCount(flags.seconds / 60)));
  // The figures appear at once, because a failover can take another quarter of an hour.
  for (const { name, nomad } of trials[0]?.daemons ?? []) console.error(`Requests of the ${name}:`, nomad.tallies);
  for (const row of rows) console.error(Object.values(row).join("\t"));
  return rows;
}

function stage<T>(title: string, trials: readonly Trial[], step: (trial: Trial) => Promise<T>): Promise<T[]> {
  console.error(`${new Date().toISOString()} ${title}`);
  return Promise.all(trials.map(step));
}

function rowsOf([ofToday = {}, ofBaseline = {}]: readonly Figures[]) {
  const figures = { ...ofToday, "the machine's load in the last 5 minutes": loadavg()[1] ?? NaN };
  return Object.entries(figures).map(([what, today]) => {
    const baseline = ofBaseline[what] ?? null;
    return { what, today, baseline, ratio: baseline ? today / baseline : null };
  });
}

await runBench(DEFAULTS, measure);
