/**
 * Injects gray faults into a lab of network namespaces whose sidecars have default settings. It reports whether each
 * fault is diagnosed with the right kind and place, how fast, and which wrong findings come first. The quiet cases must
 * have no finding. Debian's smokeping_prober runs beside each sidecar, for comparison.
 *
 *   node build/bench/gray-faults.js --rows 1,7,15b,quiet --runs 1 --hosts 4 --labs 4 --trace 1
 *
 * `--rows faults` selects all rows that expect a finding. Run `quiet-a` alone, because it slows the other labs down.
 * `--trace 1` prints each change of a verdict, with the links and the hosts that sign their faults.
 */
import { setTimeout as sleep } from "node:timers/promises";
import { testRunFolder } from "../test/harness/cluster.js";
import { whyNoLab } from "../test/harness/lab.js";
import { missing } from "../test/harness/needs.js";
import { type Row, rowsOf } from "./gray-faults/rows.js";
import { type Outcome, runRow } from "./gray-faults/run.js";
import { smokepingProgram } from "./gray-faults/smokeping.js";
import { median, type Report, runBench } from "./report.js";

const DEFAULTS = { rows: "all", runs: 3, hosts: 8, labs: 2, "warm-up": 180, quiet: 300, trace: 0 };
/** Labs that start together would keep all cores busy for a minute. */
const LAB_START_SPACING_MS = 10_000;

async function measure(flags: typeof DEFAULTS, signal: AbortSignal): Promise<Report> {
  const { runs, hosts, labs, "warm-up": warmUpS, quiet: quietS } = flags;
  const skipReason = whyNoLab ?? missing("nft");
  if (skipReason !== null) throw new Error(skipReason);
  if (hosts < 4 || hosts > 9) throw new RangeError("--hosts must be 4 to 9, so that each host probes all others.");
  if (runs < 1 || labs < 1) throw new RangeError("--runs and --labs must be at least 1.");
  const outcomes = new Map(rowsOf(flags.rows).map((row) => [row, [] as Outcome[]]));
  const smokeping = await smokepingProgram(testRunFolder());
  // The longest rows start first, so that the others run beside them.
  const lengthS = ({ expected, injectionS = 0 }: Row): number => injectionS + (expected?.withinS ?? quietS);
  const queue = Array.from({ length: runs }, () => [...outcomes.keys()])
    .flat()
    .sort((a, b) => lengthS(b) - lengthS(a))
    .values();
  const work = async (_: unknown, lab: number): Promise<void> => {
    await sleep(lab * LAB_START_SPACING_MS, undefined, { signal });
    for (const row of queue) {
      const say = (line: string) => void process.stderr.write(`[${row.id}] ${line}\n`);
      const options = { hosts, warmUpS, quietS, smokeping, trace: flags.trace > 0 ? say : () => {} };
      const outcome = await runRow(row, options, signal).catch(failedOutcome);
      if (signal.aborted) return;
      outcomes.get(row)?.push(outcome);
      say(JSON.stringify(outcome));
    }
  };
  await Promise.all(Array.from({ length: labs }, work));
  signal.throwIfAborted();
  return {
    title: `Gray faults, ${String(hosts)} hosts`,
    method:
      `Method: a new lab for each run, ${String(labs)} at a time. The fault begins ${String(warmUpS)} s after the start, unless it is there from the start.\n` +
      "A run is right if the pages of two hosts show the expected finding alone within the limit, and for 20 s from then on.\n" +
      `Row 17 and the quiet cases are watched for ${String(quietS)} s: no bad finding, and a degraded one in at most 1 % of the looks.\n` +
      "smokeping_prober sends as many packets as a sidecar at rest. It shows a fault if, until the end of the run, all its counters\n" +
      "together have two lost pings, or clearly more late ones. Memory (RSS) and CPU are those of one host during the fault.",
    columns: [
      { key: "row", heading: "Row" },
      { key: "right", heading: "Right" },
      { key: "seconds", heading: "Seconds" },
      { key: "limitS", heading: "Limit" },
      { key: "sidecarMb", heading: "MB" },
      { key: "sidecarCpuPercent", heading: "CPU %", digits: 2 },
      { key: "smokepingShows", heading: "smokeping shows it" },
      { key: "smokepingMb", heading: "MB" },
      { key: "smokepingCpuPercent", heading: "CPU %", digits: 2 },
      { key: "wrong", heading: "Wrong names on the way" },
    ],
    rows: [...outcomes].map(([row, ofRow]) => reportRowOf(row, ofRow, hosts)),
  };
}

/** Turns an error into a failed run, so that one broken lab does not lose the results of the other runs. */
function failedOutcome(error: Error): Outcome {
  const wrong = [`the run failed: ${error.message.split("\n")[0] ?? ""}`];
  return { isRight: false, wrong, pings: undefined, costs: undefined };
}

function reportRowOf({ id, name, expected }: Row, outcomes: readonly Outcome[], hosts: number): Report["rows"][number] {
  const count = (test: (outcome: Outcome) => boolean) =>
    `${String(outcomes.filter(test).length)} of ${String(outcomes.length)}`;
  const costs = outcomes.flatMap((outcome) => outcome.costs ?? []);
  const cost = (program: "sidecar" | "smokeping", key: "rssMb" | "cpuPercent") =>
    costs.length === 0 ? null : median(costs.map((each) => each[program][key]));
  return {
    row: `${id} ${name}`,
    right: count(({ isRight }) => isRight),
    seconds: expected ? outcomes.map(({ seconds }) => seconds?.toFixed(0) ?? "-").join(", ") : null,
    limitS: expected ? expected.withinS * (hosts === 8 ? 1 : 2) : null,
    sidecarMb: cost("sidecar", "rssMb"),
    sidecarCpuPercent: cost("sidecar", "cpuPercent"),
    smokepingShows: count(({ pings }) => pings !== undefined),
    smokepingMb: cost("smokeping", "rssMb"),
    smokepingCpuPercent: cost("smokeping", "cpuPercent"),
    wrong: [...new Set(outcomes.flatMap(({ wrong }) => wrong))].join("; ") || null,
  };
}

await runBench(DEFAULTS, measure);
