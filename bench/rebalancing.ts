/**
 * Measures how many uneven groups the real leader evens out on Nomad's real scheduler, and how many stops it wastes.
 * The clients are imitated. Run it as root in a network namespace of its own: `unshare -n node rebalancing.js`.
 * NOMAD_BIN must name Nomad 1.11.
 */
import { groupByKey } from "../src/base/group-by.js";
import { findBinary } from "../src/dev/binaries/binaries.js";
import type { RunFolder } from "../src/dev/run-folder.js";
import { childController } from "../src/runtime/child-signal.js";
import { builtProject } from "../test/harness/built-cli.js";
import { quiet, testRunFolder } from "../test/harness/cluster.js";
import { removeGroups } from "../test/harness/control-groups.js";
import { seededRandom } from "../test/harness/seeded-random.js";
import type { ImitatedClient } from "./nomad-load/client.js";
import { ImitatedCluster } from "./nomad-load/cluster.js";
import { CONTROLLER_FLAGS, Daemon } from "./nomad-load/daemon.js";
import { serviceJob } from "./nomad-load/jobs.js";
import { prepareNamespace, startServers } from "./nomad-load/servers.js";
import { runBench } from "./report.js";

type Layout = readonly ImitatedClient[];

/** The shares of the zones a, b and c that each shape asks for. Zone c is the one that returns. */
const SHAPES = {
  "spread over zones": { shares: [1 / 3, 1 / 3, 1 / 3], counts: [3, 3, 4, 5, 6, 6, 8, 9, 12], hasTargets: false },
  "targets of 50, 25 and 25 %": { shares: [0.5, 0.25, 0.25], counts: [4, 6, 8, 12], hasTargets: true },
};
type Shape = (typeof SHAPES)[keyof typeof SHAPES];
const ZONES = ["a", "b", "c"];
/** The leader moves nothing to a client in the first five minutes after its return. */
const FIRST_MOVE_AFTER_MS = 330_000;
const AT_REST_AFTER_MS = 90_000;

interface Outcome {
  shape: string;
  count: number;
  wasUneven: boolean;
  isEven: boolean;
  stops: number;
  wastedStops: number;
}

interface ListedAllocation {
  Name: string;
  NodeID: string;
  CreateIndex: number;
}

await runBench({ clients: "6,15,48,150", seed: 1 }, async (flags, signal) => {
  prepareNamespace();
  const consul = await findBinary("consul", { env: process.env, progress: quiet });
  const nomad = await findBinary("nomad", { env: process.env, progress: quiet });
  const sizes = flags.clients.split(",").map((text) => ({ clients: Number(text), run: testRunFolder() }));
  const running = childController(signal);
  const leaders: Daemon[] = [];
  const measure = async ({ clients, run }: { clients: number; run: RunFolder }, i: number) => {
    const servers = await startServers(`127.0.0.${i + 1}`, { consul: consul.path, nomad: nomad.path }, run, "binpack");
    const cluster = new ImitatedCluster(servers, running.signal);
    const leader = new Daemon("leader", cluster, run);
    await cluster.addLoadedClients(clients, seededRandom(flags.seed + i));
    leaders.push(leader);
    await leader.start(builtProject(), "controller", CONTROLLER_FLAGS);
    const outcomes = await letZoneReturn(cluster);
    return [...groupByKey(outcomes, ({ shape }) => shape)].map(([shape, some]) => ({
      clients,
      shape,
      ...totalOf(some),
    }));
  };
  try {
    return {
      title: `Rebalancing on Nomad ${nomad.version}`,
      method:
        `Seed ${flags.seed}. The jobs start while one of three zones is ineligible, and other work fills each client to between 2 and 80 %.\n` +
        "Then the zone returns. A stop is wasted if it brings its group neither nearer to the spread nor off a crowded client.",
      columns: [
        { key: "shape", heading: "the job's spread" },
        { key: "clients", heading: "clients" },
        { key: "uneven", heading: "uneven groups" },
        { key: "even", heading: "even afterwards" },
        { key: "left", heading: "sizes of the others" },
        { key: "stops", heading: "stops" },
        { key: "wasted", heading: "wasted" },
      ],
      rows: (await Promise.all(sizes.map(measure))).flat(),
    };
  } finally {
    running.abort();
    for (const { run } of sizes) await run.endProcesses();
    for (const { controlGroup } of leaders) await removeGroups(controlGroup);
    for (const { run } of sizes) await run.remove();
  }
});

async function letZoneReturn(cluster: ImitatedCluster): Promise<Outcome[]> {
  const { nomad } = cluster.servers;
  const groups = Object.entries(SHAPES).flatMap(([name, shape], i) =>
    shape.counts.map((count, j) => ({ id: `job-${i}-${j}`, name, shape, count })),
  );
  const all = groups.reduce((sum, { count }) => sum + count, 0);
  await cluster.setEligibility("c", "ineligible");
  for (const { id, shape, count } of groups) await cluster.submit(rebalancedJob(id, shape, count));
  await cluster.until("healthy jobs", () => cluster.countHealthy("service") === all);
  await cluster.setEligibility("c", "eligible");

  let restsAtMs = performance.now() + FIRST_MOVE_AFTER_MS + AT_REST_AFTER_MS;
  await cluster.until("the last move", () => {
    if (cluster.countHealthy("service") < all) restsAtMs = performance.now() + AT_REST_AFTER_MS;
    return performance.now() > restsAtMs;
  });
  const clients = new Map(cluster.otherClients.map((client) => [client.id, client]));
  const outcomes: Outcome[] = [];
  for (const { id, name, shape, count } of groups)
    outcomes.push({ shape: name, count, ...judge(shape, await nomad.call(`job/${id}/allocations`), clients) });
  return outcomes;
}

function rebalancedJob(id: string, { shares, hasTargets }: Shape, Count: number) {
  const job = serviceJob(id, "service");
  const SpreadTarget = ZONES.map((Value, i) => ({ Value, Percent: 100 * (shares[i] ?? 0) }));
  return {
    ...job,
    Meta: { ibrl_rebalance: "true" },
    Spreads: [{ Attribute: "${meta.zone}", Weight: 50, ...(hasTargets && { SpreadTarget }) }],
    TaskGroups: job.TaskGroups.map((group) => ({ ...group, Count })),
  };
}

/** Replays the job's allocations in their order. A replacement has the name of the allocation that it replaces. */
function judge({ shares }: Shape, allocations: ListedAllocation[], clients: ReadonlyMap<string, ImitatedClient>) {
  const byName = new Map<string, ImitatedClient>();
  const layouts: Layout[] = [];
  for (const { Name, NodeID } of allocations.sort((a, b) => a.CreateIndex - b.CreateIndex)) {
    if (byName.has(Name)) layouts.push([...byName.values()]);
    byName.set(Name, clients.get(NodeID) as ImitatedClient);
  }
  layouts.push([...byName.values()]);
  const surpluses = (layout: Layout) =>
    ZONES.map((zone, i) => layout.filter((client) => client.zone === zone).length - layout.length * (shares[i] ?? 0));
  // No move can bring the zones nearer to their shares once their surpluses are at most one apart.
  const isEven = (layout: Layout = []) => Math.max(...surpluses(layout)) - Math.min(...surpluses(layout)) < 1.001;
  const skew = (layout: Layout) => surpluses(layout).reduce((sum, surplus) => sum + surplus ** 2, 0);
  const crowding = (layout: Layout) => Math.max(...layout.map((one) => layout.filter((other) => other === one).length));
  const isGain = (before: Layout, after: Layout) =>
    Math.abs(skew(after) - skew(before)) > 0.001 ? skew(after) < skew(before) : crowding(after) < crowding(before);
  return {
    wasUneven: !isEven(layouts[0]),
    isEven: isEven(layouts.at(-1)),
    stops: layouts.length - 1,
    wastedStops: layouts.slice(1).filter((after, i) => !isGain(layouts[i] ?? [], after)).length,
  };
}

function totalOf(outcomes: readonly Outcome[]) {
  const uneven = outcomes.filter(({ wasUneven }) => wasUneven);
  return {
    uneven: uneven.length,
    even: uneven.filter(({ isEven }) => isEven).length,
    left: uneven.flatMap(({ isEven, count }) => (isEven ? [] : count)).join(", "),
    stops: outcomes.reduce((sum, { stops }) => sum + stops, 0),
    wasted: outcomes.reduce((sum, { wastedStops }) => sum + wastedStops, 0),
  };
}
