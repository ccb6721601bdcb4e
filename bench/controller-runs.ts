/**
 * Plays generated runs of two controllers, and counts those in which a property fails (test/harness/controller-runs).
 * Seeds below 100,000 are for development. With `--runs 1`, it prints the run's timeline. With `--turnover 1`, clients
 * come and go. With `--spread 1`, jobs have the blocks of `--spread`, and zones lose power. With `--full 1`, other work
 * fills the clients, and faults repeat or last. With `--return 1`, an empty zone returns beside busy clients. With
 * `--rebalance 1`, jobs have their own spreads, a zone returns, and the clients are drained in turn. With `--jobs N`, that many jobs follow a failover, and their starts begin to hang.
 * With `--faulty 1`, selected jobs run on a client that loses packets. `--marks 1` adds marks and a changing selection to any of these.
 */
import { generateFull, generateReturn } from "../test/harness/controller-runs/full-clients.js";
import { generateScenario, MINUTE_MS } from "../test/harness/controller-runs/generate.js";
import { generateManyJobs } from "../test/harness/controller-runs/many-jobs.js";
import { withMarks } from "../test/harness/controller-runs/marked-runs.js";
import { playScenario, type Run } from "../test/harness/controller-runs/play.js";
import { PROPERTIES } from "../test/harness/controller-runs/properties/judge.js";
import { generatePinned } from "../test/harness/controller-runs/pinned-groups.js";
import { generateFaulty, generateRebalanced } from "../test/harness/controller-runs/rebalanced-jobs.js";
import { generateTurnover } from "../test/harness/controller-runs/turnover.js";
import { generateZones } from "../test/harness/controller-runs/zones.js";
import { sum } from "../test/harness/generated-clusters/costs.js";
import { runBench } from "./report.js";

const FLAGS = {
  first: 580_000,
  runs: 200,
  turnover: 0,
  spread: 0,
  full: 0,
  return: 0,
  rebalance: 0,
  faulty: 0,
  pinned: 0,
  jobs: 0,
  marks: 0,
};
const GENERATORS = {
  turnover: generateTurnover,
  spread: generateZones,
  full: generateFull,
  return: generateReturn,
  rebalance: generateRebalanced,
  faulty: generateFaulty,
  pinned: generatePinned,
};

await runBench(FLAGS, async ({ first, runs: count, marks, ...kinds }, signal) => {
  if (Object.values(kinds).filter(Boolean).length > 1)
    throw new Error(
      "Choose one of --turnover, --spread, --full, --return, --rebalance, --faulty, --pinned and --jobs.",
    );
  const { jobs } = kinds;
  const kind = (Object.keys(GENERATORS) as (keyof typeof GENERATORS)[]).find((name) => kinds[name]);
  const generate = kind === undefined ? generateScenario : GENERATORS[kind];
  const runs: Omit<Run, "timeline">[] = [];
  // Each aborted signal creates an error, and their stack traces take a tenth of the time.
  if (count > 1) Error.stackTraceLimit = 0;
  const cpuBefore = process.cpuUsage();
  for (let seed = first; seed < first + count && !signal.aborted; seed += 1) {
    const scenario = jobs ? generateManyJobs(seed, jobs) : generate(seed);
    const { timeline, ...run } = await playScenario(marks ? withMarks(scenario) : scenario);
    runs.push(run);
    if (count === 1) console.error(timeline.join("\n"));
    else if (seed % 20 === 0) console.error(`At seed ${seed}`);
    for (const { property, text } of run.violations) console.error(`Seed ${seed} fails "${property}": ${text}`);
    for (const { near, count: all, hasGuard, hasSpread } of run.groups.filter(({ hasGivenUp }) => hasGivenUp))
      console.error(`Seed ${seed} gives up at ${near} of ${all} near, with ${blocksText(hasGuard, hasSpread)}`);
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
      { figure: "outcomes of failovers", value: sum(runs.map(({ outcomes }) => outcomes)) },
      { figure: "outcomes with a count", value: sum(runs.map(({ countedOutcomes }) => countedOutcomes)) },
      { figure: "loans", value: sum(runs.map(({ loans }) => loans)) },
      { figure: "marks", value: sum(runs.map((run) => run.marks.added)) },
      { figure: "marks that an agent removed", value: sum(runs.map((run) => run.marks.removedByAgents)) },
      { figure: "stops", value: sum(runs.map(({ stops }) => stops)) },
      { figure: "stops whose replacement failed", value: sum(runs.map(({ failedMoves }) => failedMoves)) },
      {
        figure: "most stops without a serving replacement at one time",
        value: Math.max(...runs.map(({ maxOpenMoves }) => maxOpenMoves)),
      },
      { figure: "runs that recover", value: minutes.length },
      ...(kind === undefined || kind === "turnover" ? [] : [...stopRows(runs), ...groupRows(runs)]),
      ...(kind === "rebalance" || kind === "faulty"
        ? [
            shareRow(
              "groups without a policy that end even",
              runs.flatMap((run) => run.evenGroups),
              Boolean,
            ),
          ]
        : []),
      { figure: "median recovery, min", value: minutes[minutes.length >> 1] ?? "none" },
      { figure: "longest recovery, min", value: minutes.at(-1) ?? "none" },
      { figure: "CPU time of a run, ms", value: (user + system) / 1_000 / runs.length },
    ],
  };
});

function blocksText(hasGuard: boolean, hasSpread: boolean): string {
  return hasSpread ? "the spread" : `plain blocks${hasGuard ? "" : " without the guard"}`;
}

function shareRow<T>(figure: string, items: readonly T[], matches: (item: T) => boolean | undefined) {
  return { figure, value: `${items.filter(matches).length} of ${items.length}` };
}

function stopRows(runs: readonly Omit<Run, "timeline">[]) {
  const crossings = runs.flatMap((run) => run.crossings);
  const offPoor = runs.flatMap((run) => run.stopsOffPoorClients);
  const stops = {
    "inward stops": crossings.filter(({ isOutward }) => !isOutward),
    "outward stops": crossings.filter(({ isOutward }) => isOutward),
    "stops to rebalance": runs.flatMap((run) => run.rebalancingStops),
    "stops on a faulty client, with the guard": offPoor.filter(({ hasGuard }) => hasGuard),
    "stops on a faulty client, without the guard": offPoor.filter(({ hasGuard }) => !hasGuard),
  };
  return Object.entries<{ isWasted: boolean | undefined }[]>(stops).map(([name, list]) =>
    shareRow(`wasted ${name}`, list, ({ isWasted }) => isWasted),
  );
}

function groupRows(runs: readonly Omit<Run, "timeline">[]) {
  return [true, false].flatMap((hasSpread) =>
    [true, false].flatMap((hasGuard) => {
      const groups = runs
        .flatMap((run) => run.groups)
        .filter((one) => one.hasGuard === hasGuard && one.hasSpread === hasSpread);
      if (groups.length === 0) return [];
      const isOnOneSide = ({ near, count }: (typeof groups)[number]) => near === 0 || near === count;
      const large = groups.filter(({ count }) => count >= 4);
      const rows = [
        shareRow("given up", groups, ({ hasGivenUp }) => hasGivenUp),
        {
          figure: "mean share near, %",
          value: (100 * sum(groups.map(({ near, count }) => near / count))) / groups.length,
        },
        ...(hasSpread
          ? [
              shareRow(
                "pairs on one side",
                groups.filter(({ count }) => count === 2),
                isOnOneSide,
              ),
              shareRow(
                "larger groups on one side",
                groups.filter(({ count }) => count > 2),
                isOnOneSide,
              ),
            ]
          : []),
        busiestRow("of four or more", large),
        busiestRow(
          "of four or more beside a full near zone",
          large.filter(({ isNearFull }) => isNearFull),
        ),
      ];
      return rows.map(({ figure, value }) => ({ figure: `${blocksText(hasGuard, hasSpread)}: ${figure}`, value }));
    }),
  );
}

function busiestRow(which: string, groups: Run["groups"]) {
  const percentOf = (key: "busiest" | "busiestAlone") =>
    Math.round((100 * sum(groups.map((one) => one[key]))) / sum(groups.map(({ count }) => count)));
  return {
    figure: `on the busiest client, ${groups.length} groups ${which}`,
    value:
      groups.length === 0 ? "none" : `${percentOf("busiest")} %, and ${percentOf("busiestAlone")} % with Nomad alone`,
  };
}
