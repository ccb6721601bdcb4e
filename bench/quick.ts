/**
 * Runs the benchmarks of response times and idle cost, one after the other, and prints each value that has a limit.
 * Each value is measured together with its baseline. The run takes about 25 minutes. It exits with 1
 * if a value is over its limit or missing. `--only NAME` runs the benchmarks whose names begin so.
 */
import { spawnSync } from "node:child_process";
import { join } from "node:path";
import { type Report, runBench } from "./report.js";

type Row = Report["rows"][number];
interface Limit {
  /** The limit applies to those rows of this benchmark whose first cell matches `row`, or to all of its rows. */
  program: string;
  row?: RegExp;
  key: string;
  atMost: number;
  unit: string;
}

const BARE = "× node -e 0 and bare verify";
/** These flags shorten the parts of the benchmark that have no limit. */
const LISTINGS = "list-over-grpc --nodes 10 --rounds 1 --callers 1 --runs 7 --sizes 10,1000";
const LIMITS: readonly Limit[] = [
  { program: "start --only metrics", row: /cluster metrics$/, key: "ratio", atMost: 8, unit: "× node -e 0" },
  // Loading oclif and grpc-js takes most of this time.
  { program: LISTINGS, row: /, 10 nodes/, key: "ratio", atMost: 8, unit: BARE },
  // The baselines only verify. Decoding, checking and joining 8,000 link reports takes longer than that.
  { program: LISTINGS, row: /(metrics|links), 1000 nodes/, key: "ratio", atMost: 4.5, unit: BARE },
  { program: "cold-listing", key: "ratio", atMost: 10, unit: "× one read and bare verify" },
  // An open page makes the sidecar read, verify and diagnose the whole cluster.
  { program: "cold-listing", key: "pageRatio", atMost: 40, unit: "× one read and bare verify, a minute" },
  { program: "page", row: /^1000$/, key: "stateRatio", atMost: 15, unit: "× JSON.stringify" },
  { program: "page", row: /^1000$/, key: "paintRatio", atMost: 2, unit: "× the page of 10 nodes" },
  // A sidecar at rest still probes and scans its links, and reads the counters of its host.
  { program: "idle-sidecar --nodes 9", row: /^sidecar/, key: "cpuRatio", atMost: 2.5, unit: "× a Consul client" },
];

await runBench({ only: "" }, ({ only }) => {
  const limits = LIMITS.filter(({ program }) => program.startsWith(only));
  if (limits.length === 0) throw new RangeError(`--only ${only}: no such benchmark has a limit`);
  const reports = new Map<string, readonly Row[]>();
  const rowsOf = (program: string): readonly Row[] => {
    const [name = "", ...flags] = program.split(" ");
    console.error(`node build/bench/${name}.js ${flags.join(" ")}`);
    const { status, stdout } = spawnSync(
      process.execPath,
      [join(import.meta.dirname, `${name}.js`), "--json", ...flags],
      { encoding: "utf8", stdio: ["ignore", "pipe", "inherit"] },
    );
    if (status !== 0) throw new Error(`${program} ended with ${String(status)}`);
    return (JSON.parse(stdout) as Report).rows;
  };
  const rows = limits.flatMap(({ program, row = /^/, key, atMost, unit }) => {
    const all = reports.get(program) ?? rowsOf(program);
    reports.set(program, all);
    const matching = all.filter((found) => row.test(nameOf(found)));
    if (matching.length === 0) throw new Error(`${program} has no row that matches ${row}`);
    return matching.map((found) => {
      const value = found[key] ?? null;
      const result = typeof value === "number" && value <= atMost ? "met" : "MISSED";
      return { what: `${program.replace(/ .*/, "")}: ${nameOf(found)} ${key}`, value, atMost, unit, result };
    });
  });
  if (rows.some(({ result }) => result !== "met")) process.exitCode = 1;
  return {
    title: "What has a limit",
    method: "Method: as the programs say that are named first.",
    columns: [
      { key: "what", heading: "What" },
      { key: "value", heading: "Value", digits: 2 },
      { key: "atMost", heading: "Regression limit", digits: 1 },
      { key: "unit", heading: "Unit" },
      { key: "result", heading: "Result" },
    ],
    rows,
  };
});

function nameOf(row: Row): string {
  return String(Object.values(row)[0]);
}
