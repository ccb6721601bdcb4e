/**
 * Plays generated runs of two controllers, and counts those in which a property fails (test/harness/controller-runs).
 * Seeds below 100,000 are for development. With `--runs 1`, it prints the run's timeline. With `--turnover 1`, clients
 * come and go. With `--spread 1`, jobs have the blocks of `--spread`, and zones lose power. With `--jobs N`, that many jobs
 * follow a failover, and their starts begin to hang.
 */
import { generateScenario, MINUTE_MS } from "../test/harness/controller-runs/generate.js";
import { generateManyJobs } from "../test/harness/controller-runs/many-jobs.js";
import { playScenario, type Run } from "../test/harness/controller-runs/play.js";
import { PROPERTIES } from "../test/harness/controller-runs/properties/judge.js";
import { generateTurnover } from "../test/harness/controller-runs/turnover.js";
import { generateZones } from "../test/harness/controller-runs/zones.js";
import { sum } from "../test/harness/generated-clusters/costs.js";
import { runBench } from "./report.js";

const FLAGS = { first: 580_000, runs: 200, turnover: 0, spread: 0, jobs: 0 };

await runBench(FLAGS, async ({ first, runs: count, turnover, spread, jobs }, signal) => {
  if ([turnover, spread, jobs].filter(Boolean).length > 1)
    throw new Error("Choose one of --turnover, --spread and --jobs.");
  const generate = spread ? generateZones : turnover ? generateTurnover : generateScenario;
  const runs: Omit<Run, "timeline">[] = [];
  // Each aborted signal creates an error, and their stack traces take a tenth of the time.
  if (count > 1) Error.stackTraceLimit = 0;
  const cpuBefore = process.cpuUsage();
  for (let seed = first; seed < first + count && !signal.aborted; seed += 1) {
    const { timeline, ...run } = await playScenario(jobs ? generateManyJobs(seed, jobs) : generate(seed));
    runs.push(run);
    if (count === 1) console.error(timeline.join("\n"));
    else if (seed % 20 === 0) console.error(`At seed ${seed}`);
    for (const { property, text } of run.violations) console.error(`Seed ${seed} fails "${property}": ${text}`);
    for (const { near, count: all, reason } of run.spreadGroups)
      if (reason !== undefined) console.error(`Seed ${seed} ends with ${near} of ${all} near: ${reason}`);
  }
  const { user, system } = process.cpuUsage(cpuBefore);
  const minutes = runs.flatMap(({ recoveryMs }) => (recoveryMs === undefined ? [] : recoveryMs / MINUTE_MS));
  minutes.sort((a, b) => a - b);
  return {
    title: "Generated runs of two controllers",
    method: `${runs.length} runs from seed ${first}, in virtual time.`,
    columns: [
      { key: "figure", heading: "figure" },
      { key: "value", heading: "value", digits: 0 },
    ],
    rows: [
      ...PROPERTIES.map((property) => ({
        figure: `runs that fail "${property}"`,
        value: runs.filter(({ violations }) => violations.some((one) => one.property === property)).length,
      })),
      { figure: "loans", value: sum(runs.map(({ loans }) => loans)) },
      { figure: "stops", value: sum(runs.map(({ stops }) => stops)) },
      { figure: "stops whose replacement failed", value: sum(runs.map(({ failedMoves }) => failedMoves)) },
      {
        figure: "most stops without a serving replacement at one time",
        value: Math.max(...runs.map(({ maxOpenMoves }) => maxOpenMoves)),
      },
      ...(spread ? spreadRows(runs) : []),
      { figure: "median recovery, min", value: minutes[minutes.length >> 1] ?? "none" },
      { figure: "longest recovery, min", value: minutes.at(-1) ?? "none" },
      { figure: "CPU time of a run, ms", value: (user + system) / 1_000 / runs.length },
    ],
  };
});

function spreadRows(runs: readonly Omit<Run, "timeline">[]) {
  const groups = runs.flatMap(({ spreadGroups }) => spreadGroups);
  const stopRows = (direction: string, isOutward: boolean) => {
    const stops = runs.flatMap(({ crossings }) => crossings).filter((one) => one.isOutward === isOutward);
    return [
      { figure: `${direction} stops`, value: stops.length },
      { figure: `wasted ${direction} stops`, value: stops.filter(({ isWasted }) => isWasted).length },
    ];
  };
  return [
    ...stopRows("inward", false),
    ...stopRows("outward", true),
    { figure: "following groups with the spread", value: groups.length },
    { figure: "groups that end unbalanced", value: groups.filter(({ isBalanced }) => !isBalanced).length },
    {
      figure: "groups that end on one side",
      value: groups.filter(({ near, count }) => near === 0 || near === count).length,
    },
    { figure: "mean share near, %", value: (100 * sum(groups.map(({ near, count }) => near / count))) / groups.length },
  ];
}
