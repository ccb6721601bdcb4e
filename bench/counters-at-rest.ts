/**
 * Measures the CPU time that reading the counters adds to an idle sidecar. Sidecars on loopback read none, so they are
 * the baseline. This process reads the machine's own interface meanwhile, at a sidecar's pace. It runs only on Linux.
 */
import { networkInterfaces } from "node:os";
import { setTimeout as sleep } from "node:timers/promises";
import { systemClock } from "../src/runtime/clock.js";
import { startLocalCluster } from "../src/dev/local-cluster.js";
import { createProgress } from "../src/dev/progress.js";
import { LINUX } from "../src/sidecar/measure/counters/counter-reader.js";
import { OwnCauses } from "../src/sidecar/measure/counters/own-causes.js";
import { clockTicksPerSecond, cpuTicks } from "./proc.js";
import { median, runBench } from "./report.js";

/** This shift avoids the ports of `hypercore dev`, of the tests and of the other benchmarks. */
const PORT_SHIFT = 18;
const TICK_MS = 5_000;

await runBench({ nodes: 4, "warm-up": 120, seconds: 180 }, async ({ nodes, "warm-up": warmUp, seconds }, signal) => {
  const { address } =
    Object.values(networkInterfaces()).flatMap((all = []) => all.filter(({ internal }) => !internal))[0] ?? {};
  if (address === undefined) throw new Error("This machine has no network interface besides loopback.");
  const causes = new OwnCauses({
    kernel: LINUX,
    clock: systemClock,
    logger: { info: () => {}, warn: () => {} },
    speeds: { slowPortsOf: () => [] },
  });
  /** Returns the CPU time of the readings in seconds, with that of the threads that read the files. */
  const readFor = async (forSeconds: number): Promise<number> => {
    let usedUs = 0;
    for (let ms = 0; ms < forSeconds * 1_000; ms += TICK_MS) {
      await sleep(TICK_MS, undefined, { signal });
      const before = process.cpuUsage();
      await causes.fields({
        node: "bench",
        address,
        gossipPort: undefined,
        links: [],
        recentProbes: () => [],
        isReported: false,
      });
      const { user, system } = process.cpuUsage(before);
      usedUs += user + system;
    }
    return usedUs / 1e6;
  };
  const options = { firstShift: PORT_SHIFT, folderPrefix: "hypercore-bench", env: process.env, signal };
  const cluster = await startLocalCluster({ nodes, progress: createProgress(), ...options });
  try {
    await readFor(warmUp);
    const ticks = () => cluster.nodes.map(({ sidecar }) => cpuTicks(sidecar?.pid as number));
    const before = ticks();
    const reading = await readFor(seconds);
    const sidecar = median(ticks().map((now, i) => now - (before[i] as number))) / clockTicksPerSecond();
    const row = (what: string, used: number) => ({ what, cpuPercent: (100 * used) / seconds, ratio: used / sidecar });
    return {
      title: `Reading the counters at rest, ${String(nodes)} nodes`,
      method: `Method: CPU time in percent of one core over ${String(seconds)} s. The ratio is to the median sidecar.`,
      columns: [
        { key: "what", heading: "Work" },
        { key: "cpuPercent", heading: "CPU %", digits: 3 },
        { key: "ratio", heading: "Ratio", digits: 3 },
      ],
      rows: [row("sidecar without counters", sidecar), row("reading the counters", reading)],
    };
  } finally {
    await cluster.stop();
  }
});
