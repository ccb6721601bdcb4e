/**
 * Measures how often and how fast each gray fault is diagnosed, on a simulated network in virtual time. For real
 * sidecars, see gray-faults.ts.
 */
import { GRAY_FAULTS, OTHER_FAULTS, type Outcome, runGrayFault } from "../test/harness/gray-faults.js";
import { median, type Report, runBench } from "./report.js";

const DEFAULTS = { hosts: 8, first: 1, runs: 20 };

async function measure({ hosts, first, runs }: typeof DEFAULTS, signal: AbortSignal): Promise<Report> {
  const rows: Report["rows"][number][] = [];
  for (const fault of [...GRAY_FAULTS, ...OTHER_FAULTS]) {
    const outcomes: Omit<Outcome, "network">[] = [];
    for (let seed = first; seed < first + runs; seed += 1) {
      signal.throwIfAborted();
      const { network: _, ...outcome } = await runGrayFault(fault, hosts, seed);
      outcomes.push(outcome);
    }
    const seconds = outcomes.flatMap((outcome) => outcome.seconds ?? []);
    rows.push({
      name: fault.name,
      right: seconds.length,
      steady: outcomes.filter(({ isSteady }) => isSteady).length,
      seconds: seconds.length === 0 ? null : median(seconds),
      blamed: outcomes.filter(({ blamed }) => blamed.length > 0).length,
      wrong: [...new Set(outcomes.flatMap(({ wrong }) => wrong))].join("; "),
    });
    process.stderr.write(`${JSON.stringify(rows.at(-1))}\n`);
  }
  return {
    title: "Gray faults in virtual time",
    method: `Method: ${runs} seeds from ${first}, with ${hosts} hosts. A run is right if the expected finding is the only one in time.`,
    columns: [
      { key: "name", heading: "Fault" },
      { key: "right", heading: "Right" },
      { key: "steady", heading: "Steady for a minute" },
      { key: "seconds", heading: "Median, s" },
      { key: "blamed", heading: "Runs that blamed a healthy host" },
      { key: "wrong", heading: "Other names on the way" },
    ],
    rows,
  };
}

await runBench(DEFAULTS, measure);
