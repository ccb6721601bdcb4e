/** Measures in virtual time how running jobs follow a database's failovers, with the shipped waits. */
import { sum } from "../test/harness/generated-clusters/costs.js";
import { type Failovers, playFailovers } from "../test/harness/generated-clusters/failovers.js";
import { FIRST_UNSEEN_SEED } from "../test/harness/generated-clusters/generate.js";
import { runBench } from "./report.js";

const USUAL: Failovers = { nodes: 12, jobs: 10, count: 3, staysMinutes: [45] };
const LARGE = { nodes: 500, staysMinutes: [25] };
const MANY_JOBS = { jobs: 100, nodes: 24, staysMinutes: [90] };
const SCENARIOS: readonly [name: string, differences: Partial<Failovers>][] = [
  ["1 job", { jobs: 1 }],
  ["10 jobs", {}],
  ["30 jobs", { jobs: 30 }],
  ["100 jobs on 24 nodes", MANY_JOBS],
  // A shutdown delay of 10 s, a start of 7 s, and a `min_healthy_time` of 10 s.
  ["100 jobs, healthy after 27 s", { ...MANY_JOBS, healthyAfterMs: 27_000 }],
  ["1 job of two allocations", { jobs: 1, count: 2 }],
  ["1 single allocation", { jobs: 1, count: 1 }],
  ["10 single allocations", { count: 1 }],
  ["3 nodes, 5 jobs", { nodes: 3, jobs: 5, staysMinutes: [15] }],
  ["back after 45 s", { staysMinutes: [0.75, 30] }],
  ["back after 3 minutes", { staysMinutes: [3, 30] }],
  ["6 failovers, 10 minutes apart", { staysMinutes: [10, 10, 10, 10, 10, 45] }],
  ["4 failovers, 20 minutes apart", { staysMinutes: [20, 20, 20, 45] }],
  ["500 nodes", LARGE],
  ["500 nodes, room on 8 best ones", { ...LARGE, nodesWithRoom: 8 }],
  ["500 nodes, room on 1 best one", { ...LARGE, nodesWithRoom: 1 }],
];

await runBench({ seeds: 10, "large-seeds": 3, seed: FIRST_UNSEEN_SEED }, async (flags, signal) => {
  const rows = [];
  for (const [what, differences] of SCENARIOS) {
    const scenario = { ...USUAL, ...differences };
    const count = scenario.nodes === LARGE.nodes ? flags["large-seeds"] : flags.seeds;
    if (count === 0) continue;
    const outcomes: Awaited<ReturnType<typeof playFailovers>>[] = [];
    for (let seed = flags.seed; seed < flags.seed + count; seed++) {
      signal.throwIfAborted();
      outcomes.push(await playFailovers(seed, scenario));
    }
    const mean = (key: keyof (typeof outcomes)[number]) => sum(outcomes.map((one) => one[key])) / count;
    rows.push({
      what,
      minutes: mean("minutes"),
      worstMinutes: Math.max(...outcomes.map(({ minutes }) => minutes)),
      minutesAway: mean("minutesAway"),
      leftPercent: 100 * mean("leftShare"),
      stops: mean("stops"),
      futilePercent: mean("stops") === 0 ? null : (100 * mean("futileStops")) / mean("stops"),
    });
  }
  return {
    title: "Following a database",
    method:
      `Simulated, from seed ${flags.seed}. Unless a row says otherwise: 12 nodes in three zones, ten jobs of three ` +
      "allocations, and one failover. A replacement is healthy after 15 s. The values are means over the seeds.",
    columns: [
      { key: "what", heading: "what" },
      { key: "minutes", heading: "minutes until the last move has ended", digits: 1 },
      { key: "worstMinutes", heading: "at worst", digits: 1 },
      { key: "minutesAway", heading: "minutes in another zone", digits: 1 },
      { key: "leftPercent", heading: "allocations left behind, %", digits: 0 },
      { key: "stops", heading: "stops", digits: 0 },
      { key: "futilePercent", heading: "gained nothing, %", digits: 0 },
    ],
    rows,
  };
});
