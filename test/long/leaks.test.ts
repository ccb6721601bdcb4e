/**
 * Looks for leaks of objects in every thread of a sidecar and of a leading controller. Both have their default timings,
 * and no memory limit, which a heap snapshot would exceed.
 */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { eventually } from "../harness/cluster.js";
import { type Host, Lab, whyNoLab } from "../harness/lab.js";
import { type InspectedThread, inspectThreads } from "../harness/leaks/inspector.js";
import { gainsByPath, type RetainingPaths, retainingPaths } from "../harness/leaks/retaining-paths.js";
import { testUnless } from "../harness/needs.js";
import { nomadJob } from "../harness/nomad-job.js";

const TIMEOUT_MS = 1_800_000;
const WARM_UP_MS = 180_000;
const BETWEEN_SNAPSHOTS_MS = 600_000;
const SCRAPE_INTERVAL_MS = 15_000;
const MAX_GAINED_OBJECTS = 200;
const INSPECTOR_PORTS = { sidecar: 9_229, leader: 9_230 };
const POLICY = "low-latency";

/** The collections that are still filling during this test, each with the constant that limits it. */
const LIMITED = [
  {
    step: "DuplicateKeyGuard.#ownBeacons",
    limit: "MAX_REMEMBERED_BEACONS = 1_000",
    file: "sidecar/watch/duplicates/duplicate-key-guard.ts",
  },
  {
    step: "ReachHistory.#byTarget",
    limit: "MAX_PROBES_PER_TARGET = 300",
    file: "sidecar/probe/thread/reach-history.ts",
  },
  { step: "ProbeWindow.samples", limit: "MAX_SAMPLES = 8192", file: "beacon/quality/window.ts" },
  {
    step: "EventDeduplicator.#seenIds",
    limit: "MAX_SEEN_IDS = 8 * AGENT_EVENT_BUFFER_SIZE",
    file: "sidecar/watch/cluster/event-feed.ts",
  },
  // Each response of the agent replaces this map.
  {
    step: "(closure).previousEvents",
    limit: "AGENT_EVENT_BUFFER_SIZE = 256",
    file: "sidecar/watch/cluster/event-feed.ts",
  },
];

const ending = new AbortController();
let lab: Lab;
let host: Host;

beforeAll(async () => {
  if (whyNoLab !== null) return;
  lab = await Lab.start(3, {
    nomad: 2,
    before: (one) => {
      // Without the flags for placement, only the controller can lead.
      one.flags = [];
      one.launcher = [`NODE_OPTIONS=--inspect=${INSPECTOR_PORTS.sidecar}`];
    },
  });
  host = lab.hosts[0]!;
  await startController();
  await runFollowingJob();
}, TIMEOUT_MS);
afterAll(async () => {
  ending.abort();
  await lab?.end();
}, TIMEOUT_MS);

async function startController(): Promise<void> {
  const program = [`--inspect=${INSPECTOR_PORTS.leader}`, join(host.project, "bin/run.js"), "controller"];
  const flags = [
    `--state-dir=${join(lab.folder.path, "controller")}`,
    "--grpc-bind-addr=127.0.0.1:8010",
    "--http-bind-addr=127.0.0.1:8011",
    `--nomad-policies=${POLICY}`,
  ];
  await host.space.start("controller", process.execPath, ...program, ...flags);
}

async function runFollowingJob(): Promise<void> {
  const affinity = { LTarget: `\${meta.unique.ibrl.rank.${POLICY}}`, Operand: "=", RTarget: "1", Weight: 100 };
  const job = { Meta: { ibrl_follow_ranks: "true" }, Affinities: [affinity] };
  const body = JSON.stringify({ Job: nomadJob("web", ["/bin/sleep", "86400"], { job, group: { Count: 2 } }) });
  expect(await host.nomad?.request("/v1/jobs", { method: "POST", body })).toHaveProperty("status", 200);
}

function expectLeader(): Promise<void> {
  const attempt = async () => expect(await host.json("cluster", "leader")).toHaveProperty("leader.node", host.name);
  return eventually(attempt, { timeoutMs: 120_000, everyMs: 5_000 });
}

/** Reads the sidecar as Prometheus and a dashboard do, which also keeps its watch of the whole cluster running. */
async function scrapeFor(durationMs: number): Promise<void> {
  for (let elapsedMs = 0; elapsedMs < durationMs; elapsedMs += SCRAPE_INTERVAL_MS) {
    for (const path of ["/metrics", "/list"]) await host.sidecar.getText(path);
    await sleep(SCRAPE_INTERVAL_MS);
  }
}

async function threadsOf(name: keyof typeof INSPECTOR_PORTS): Promise<InspectedThread[]> {
  return inspectThreads(name, await host.space.forward(INSPECTOR_PORTS[name], "127.0.0.1"), ending.signal);
}

test.each(LIMITED)("the source has the limit of $step", ({ limit, file }) => {
  expect(readFileSync(join("src", file), "utf8")).toContain(`const ${limit};`);
});

testUnless(whyNoLab)(
  `no other retaining path gains over ${MAX_GAINED_OBJECTS} objects in ten minutes`,
  async () => {
    await expectLeader();
    await scrapeFor(WARM_UP_MS);
    const threads = [...(await threadsOf("sidecar")), ...(await threadsOf("leader"))];
    expect(threads.map(({ name }) => name)).toContain("sidecar, worker 1");
    const firstPaths = new Map<InspectedThread, RetainingPaths>();
    for (const thread of threads) firstPaths.set(thread, retainingPaths(await thread.heapSnapshot()));

    await scrapeFor(BETWEEN_SNAPSHOTS_MS);

    const leaks: string[] = [];
    for (const [thread, before] of firstPaths) {
      const gains = gainsByPath(before, retainingPaths(await thread.heapSnapshot()));
      for (const { path, objects } of gains) {
        const line = `${thread.name}: ${path} gained ${objects} objects`;
        if (objects > MAX_GAINED_OBJECTS / 4) process.stderr.write(`${line}\n`);
        if (objects > MAX_GAINED_OBJECTS && !LIMITED.some(({ step }) => path.endsWith(step))) leaks.push(line);
      }
    }
    expect(leaks).toEqual([]);
    await expectLeader();
  },
  TIMEOUT_MS,
);
