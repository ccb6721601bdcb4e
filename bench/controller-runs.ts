/**
 * Plays generated runs of two controllers, and counts those in which a property fails (test/harness/controller-runs).
 * Seeds below 100,000 are for development. With `--runs 1`, it prints the run's timeline. With `--turnover 1`, clients
 * come and go.
 */
import { generateScenario, MINUTE_MS } from "../test/harness/controller-runs/generate.js";
import { playScenario, type Run } from "../test/harness/controller-runs/play.js";
import { PROPERTIES } from "../test/harness/controller-runs/properties/judge.js";
import { generateTurnover } from "../test/harness/controller-runs/turnover.js";
import { runBench } from "./report.js";

await runBench({ first: 580_000, runs: 200, turnover: 0 }, async ({ first, runs: count, turnover }, signal) => {
  const runs: Omit<Run, "timeline">[] = [];
  // Each aborted signal creates an error, and their stack traces take a tenth of the time.
  if (count > 1) Error.stackTraceLimit = 0;
  const cpuBefore = process.cpuUsage();
  for (let seed = first; seed < first + count && !signal.aborted; seed += 1) {
    const { timeline, ...run } = await playScenario(turnover ? generateTurnover(seed) : generateScenario(seed));
    runs.push(run);
    if (count === 1) console.error(timeline.join("\n"));
    else if (seed % 20 === 0) console.error(`At seed ${seed}`);
    for (const { property, text } of run.violations) console.error(`Seed ${seed} fails "${property}": ${text}`);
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
      { figure: "loans", value: runs.reduce((sum, { loans }) => sum + loans, 0) },
      { figure: "stops", value: runs.reduce((sum, { stops }) => sum + stops, 0) },
      { figure: "stops whose replacement failed", value: runs.reduce((sum, { failedMoves }) => sum + failedMoves, 0) },
      {
        figure: "most stops without a serving replacement at one time",
        value: Math.max(...runs.map(({ maxOpenMoves }) => maxOpenMoves)),
      },
      { figure: "median recovery, min", value: minutes[minutes.length >> 1] ?? "none" },
      { figure: "longest recovery, min", value: minutes.at(-1) ?? "none" },
      { figure: "CPU time of a run, ms", value: (user + system) / 1_000 / runs.length },
    ],
  };
});
