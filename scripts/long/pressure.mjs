// Measures for what share of the time some process had to wait for a CPU, from Linux's pressure stall information.
import { readFileSync } from "node:fs";

const SAMPLE_INTERVAL_MS = 10_000;

/** Returns a function that ends the measurement. Its result is undefined if the kernel reports no pressure. */
export function measurePressure() {
  const first = readPressure();
  if (first === undefined) return () => undefined;
  const startedAtMs = performance.now();
  let peakRatio = 0;
  const sample = () => {
    const now = readPressure();
    peakRatio = Math.max(peakRatio, now.lastMinuteRatio);
    return now;
  };
  const timer = setInterval(sample, SAMPLE_INTERVAL_MS);
  return () => {
    clearInterval(timer);
    const meanRatio = (sample().totalMs - first.totalMs) / (performance.now() - startedAtMs);
    return { meanRatio, peakRatio };
  };
}

/** Reads the line "some", because "full" is always 0 for a whole machine. */
function readPressure() {
  try {
    const [, avg60, totalUs] = /^some .*avg60=([\d.]+) .*total=(\d+)/.exec(readFileSync("/proc/pressure/cpu", "utf8"));
    return { lastMinuteRatio: avg60 / 100, totalMs: totalUs / 1_000 };
  } catch {
    return undefined;
  }
}
