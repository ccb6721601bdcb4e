/**
 * Runs the benchmarks of response times and idle cost, one after the other, and prints each value that has a limit.
 * Each value is measured together with its baseline. The run takes 12 minutes on two idle cores.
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
const LIMITS: readonly Limit[] = [
  { program: "list-over-grpc", row: /, 10 nodes/, key: "ratio", atMost: 2.5, unit: BARE },
  { program: "list-over-grpc", row: /(metrics|links), 1000 nodes/, key: "ratio", atMost: 1.6, unit: BARE },
  { program: "cold-listing", key: "ratio", atMost: 3, unit: "× one read and bare verify" },
  { program: "cold-listing", key: "pagePercent", atMost: 1, unit: "% of a core" },
  { program: "page", row: /^1000$/, key: "percent", atMost: 1, unit: "% of a core" },
  { program: "page", row: /^1000$/, key: "paintMs", atMost: 1_000, unit: "ms" },
  { program: "idle-sidecar --nodes 9", row: /^sidecar/, key: "cpuPercent", atMost: 0.8, unit: "% of a core" },
  { program: "prober-cpu", row: /default/, key: "ratio", atMost: 3.2, unit: "× C sender" },
];

await runBench({}, () => {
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
  const rows = LIMITS.flatMap(({ program, row = /^/, key, atMost, unit }) => {
    const all = reports.get(program) ?? rowsOf(program);
    reports.set(program, all);
    return all.flatMap((found) => {
      const name = String(Object.values(found)[0]);
      const what = `${program.replace(/ .*/, "")}: ${name} ${key}`;
      return row.test(name) ? [{ what, value: found[key] ?? null, atMost, unit }] : [];
    });
  });
  return {
    title: "What has a limit",
    method: "Method: as the programs say that are named first.",
    columns: [
      { key: "what", heading: "What" },
      { key: "value", heading: "Value", digits: 2 },
      { key: "atMost", heading: "At most", digits: 1 },
      { key: "unit", heading: "Unit" },
    ],
    rows,
  };
});
