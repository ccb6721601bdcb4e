/** Turns the byte counters that the meter has installed, which can restart at 0, into traffic deltas. */
import type { ByteCounts } from "../../../beacon/proofs/usage-record.js";
import { type CounterGroup, type Counter, counterId } from "./counters.js";

/** A delta is the traffic of one group of counters between two reads. */
export interface TrafficDelta extends ByteCounts {
  of: CounterGroup["of"];
  /** The counters ran for this long. The time is 0 at their first read, because their start is unknown. */
  meteredMs: number;
}

export class TrafficAccounts {
  #counterGroups: readonly {
    of: CounterGroup["of"];
    counters: readonly (readonly [id: string, Counter["direction"]])[];
  }[] = [];
  /** The kernel's last value in bytes, keyed by counterId(). */
  readonly #lastCounts = new Map<string, number>();
  /** A monotonic time. Undefined before the first read and after reset(). */
  #readAtMs: number | undefined;

  /** Sets the groups of kernel counters that the next update() reads. */
  track(groups: readonly CounterGroup[]): void {
    this.#counterGroups = groups.map(({ of, counters }) => ({
      of,
      counters: counters.map((counter) => [counterId(counter), counter.direction]),
    }));
    const ids = new Set(this.#counterIds);
    for (const id of this.#lastCounts.keys()) if (!ids.has(id)) this.#lastCounts.delete(id);
  }

  /**
   * Returns the traffic of each group of counters since the previous call. `counts` holds the kernel's byte counters,
   * keyed by counterId(). A group is skipped if one of its counters is missing.
   */
  update(counts: ReadonlyMap<string, number>, monoMs: number): TrafficDelta[] {
    const elapsedMs = this.#readAtMs === undefined ? 0 : Math.max(0, Math.round(monoMs - this.#readAtMs));
    this.#readAtMs = monoMs;
    const deltas = this.#counterGroups.flatMap(({ of, counters }): TrafficDelta[] => {
      if (!counters.every(([id]) => counts.has(id))) return [];
      const known = counters.every(([id]) => this.#lastCounts.has(id));
      const sum = (direction: Counter["direction"]) =>
        counters.reduce(
          (bytes, [id, way]) => (way === direction ? bytes + this.#bytesSinceLastRead(id, counts) : bytes),
          0,
        );
      return [{ of, bytesIn: sum("in"), bytesOut: sum("out"), meteredMs: known ? elapsedMs : 0 }];
    });
    for (const id of this.#counterIds) {
      const now = counts.get(id);
      if (now !== undefined) this.#lastCounts.set(id, now);
    }
    return deltas;
  }

  /** Forgets the last read because the nftables table is gone. The traffic since that read is lost. */
  reset(): void {
    this.#lastCounts.clear();
    this.#readAtMs = undefined;
  }

  get #counterIds(): string[] {
    return this.#counterGroups.flatMap(({ counters }) => counters.map(([id]) => id));
  }

  #bytesSinceLastRead(id: string, counts: ReadonlyMap<string, number>): number {
    const [before, now] = [this.#lastCounts.get(id) ?? 0, counts.get(id) ?? 0];
    return now >= before ? now - before : now;
  }
}
