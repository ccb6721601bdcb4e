/**
 * Runs the benchmarks listed below, one after the other: `node build/bench/all.js`. This takes more than an hour on two
 * idle cores. The long ones come last.
 */
import { spawnSync } from "node:child_process";
import { join } from "node:path";

const PROGRAMS = [
  "fuzz",
  "prober-error",
  "prober-cpu",
  "reflector-flood",
  "time-to-listing --runs 5",
  "start",
  "list-over-grpc",
  "memory-under-load",
  "cold-listing",
  "usage-queries",
  "idle-sidecar --nodes 9",
  "cluster-size --to 60",
  "simulate-cluster",
];

let failed = 0;
for (const line of PROGRAMS) {
  const [program = "", ...flags] = line.split(" ");
  console.log(`\n# node build/bench/${[`${program}.js`, ...flags].join(" ")}\n`);
  const { status, signal } = spawnSync(process.execPath, [join(import.meta.dirname, `${program}.js`), ...flags], {
    stdio: ["ignore", "inherit", "inherit"],
  });
  if (status !== 0) console.log(`${program} ended with ${String(status ?? signal)}`);
  if (status !== 0) failed += 1;
  if (status === 130 || signal !== null) break; // Ctrl-C stops the whole series.
}
process.exitCode = failed === 0 ? 0 : 1;
