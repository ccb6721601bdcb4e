/** Collects what long-running sidecars use, and decides whether it has grown. */

/**
 * The limits apply to the sum over the sidecars, because a dead leader's work moves to another one.
 *
 * Memory uses a quarter's minimum, which follows a garbage collection. The others use the maximum, because a sidecar
 * loses about ten open connections when its agent dies, and reopens them.
 */
const RESOURCES = {
  heapBytes: { metric: "nodejs_heap_size_used_bytes", of: Math.min, most: (before: number) => before * 1.1 + 2e6 },
  residentBytes: { metric: "process_resident_memory_bytes", of: Math.min, most: (before: number) => before * 1.05 },
  openFiles: { metric: "process_open_fds", of: Math.max, most: (before: number) => before + 5 },
  timersAndHandles: { metric: "nodejs_active_resources_total", of: Math.max, most: (before: number) => before + 5 },
};

/** Returns the value of a metric without labels in a response of /metrics. */
export function valueIn(metrics: string, name: string): number {
  return Number(new RegExp(`^${name} (.*)`, "m").exec(metrics)?.[1]);
}

const sum = (values: readonly number[]) => values.reduce((total, value) => total + value, 0);

export class ResourceUsage {
  readonly #beganMs = performance.now();
  readonly #samples: { atMs: number; node: string; values: number[] }[] = [];

  constructor(private readonly resources: readonly (keyof typeof RESOURCES)[]) {}

  add(node: string, metrics: string): void {
    const values = this.resources.map((name) => valueIn(metrics, RESOURCES[name].metric));
    this.#samples.push({ atMs: performance.now() - this.#beganMs, node, values });
  }

  /** Compares the last quarter of the run with an earlier one. Throws if a sidecar has no sample in one of them. */
  growthSinceQuarter(earlier: 2 | 3): { text: string; isFlat: boolean }[] {
    const quarterMs = (performance.now() - this.#beganMs) / 4;
    const nodes = [...new Set(this.#samples.map(({ node }) => node))].sort();
    return this.resources.map((name, column) => {
      const { of, most } = RESOURCES[name];
      const inQuarter = (quarter: number) =>
        nodes.map((each) =>
          this.#samples
            .filter(({ node, atMs }) => node === each && Math.ceil(atMs / quarterMs) === quarter)
            .map(({ values }) => values[column] ?? NaN)
            .reduce((a, b) => of(a, b)),
        );
      const [before, after] = [inQuarter(earlier), inQuarter(4)];
      const isFlat = nodes.length > 0 && sum(after) <= most(sum(before));
      return { text: `${name} ${before.join(" ")} → ${after.join(" ")}`, isFlat };
    });
  }
}
