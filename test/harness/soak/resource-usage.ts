/** Collects what long-running sidecars use, and decides whether it has grown. */
import { median } from "../../../src/beacon/quality/statistics.js";

const sum = (values: readonly number[]) => values.reduce((total, value) => total + value, 0);

/** Each sidecar uses the least memory after a garbage collection, and they collect at different times. */
function sumOfMinima(readings: readonly number[][]): number {
  return sum(readings.reduce((least, values) => least.map((value, node) => Math.min(value, values[node] ?? NaN))));
}

/**
 * A leader has about seven more timers and connections than the other sidecars. The sum of each reading counts them once,
 * also if the leader changes. The median ignores calls in progress, and the connections that a dead agent closes.
 */
function medianOfSums(readings: readonly number[][]): number {
  return median(readings.map(sum)) ?? NaN;
}

const RESOURCES = {
  heapBytes: { metric: "nodejs_heap_size_used_bytes", of: sumOfMinima, most: (before: number) => before * 1.1 + 2e6 },
  residentBytes: { metric: "process_resident_memory_bytes", of: sumOfMinima, most: (before: number) => before * 1.05 },
  openFiles: { metric: "process_open_fds", of: medianOfSums, most: (before: number) => before + 5 },
  timersAndHandles: { metric: "nodejs_active_resources_total", of: medianOfSums, most: (before: number) => before + 5 },
};

/** Returns the value of a metric without labels in a response of /metrics. */
export function valueIn(metrics: string, name: string): number {
  return Number(new RegExp(`^${name} (.*)`, "m").exec(metrics)?.[1]);
}

export class ResourceUsage {
  readonly #beganMs = performance.now();
  readonly #readings: { atMs: number; byResource: number[][] }[] = [];

  constructor(private readonly resources: readonly (keyof typeof RESOURCES)[]) {}

  /** Takes one response of /metrics from each sidecar, always in the same order. It ignores them if one is missing. */
  add(responses: readonly (string | null)[]): void {
    if (!responses.every((metrics) => metrics !== null)) return;
    const byResource = this.resources.map((name) => responses.map((text) => valueIn(text, RESOURCES[name].metric)));
    this.#readings.push({ atMs: performance.now() - this.#beganMs, byResource });
  }

  /** Compares the last quarter of the run with an earlier one. Throws if one of them has no reading. */
  growthSinceQuarter(earlier: 2 | 3): { text: string; isFlat: boolean }[] {
    const quarterMs = (performance.now() - this.#beganMs) / 4;
    return this.resources.map((name, column) => {
      const { of, most } = RESOURCES[name];
      const inQuarter = (quarter: number) => {
        const readings = this.#readings.filter(({ atMs }) => Math.ceil(atMs / quarterMs) === quarter);
        if (readings.length === 0) throw new Error(`quarter ${quarter} has no reading of all sidecars`);
        return of(readings.map(({ byResource }) => byResource[column] ?? []));
      };
      const [before, after] = [inQuarter(earlier), inQuarter(4)];
      return { text: `${name} ${before} → ${after}`, isFlat: after <= most(before) };
    });
  }
}
