/**
 * Turns the kernel's byte counters, which can restart at 0, into traffic deltas and into a total per local allocation
 * that only grows.
 */
import { addTraffic } from "../../../beacon/proofs/proof-record.js";
import type { Traffic } from "../../../beacon/records/record.js";
import type { ByteCounts } from "../../../beacon/proofs/usage-record.js";
import { type CounterGroup, type Counter, counterId } from "./counters.js";

/** The traffic totals of this many ended allocations stay in memory. */
const MAX_ENDED_TOTALS = 1_000;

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
  /** The map holds the kernel's last value in bytes, keyed by counterId(). */
  readonly #lastCounts = new Map<string, number>();
  /** The map is keyed by allocation ID, with the least recently counted allocation first. */
  readonly #totals = new Map<string, Traffic>();
  /** This monotonic time is undefined before the first read and after reset(). */
  #readAtMs: number | undefined;

  /** Returns the traffic of each local allocation since this process started, keyed by allocation ID. */
  get totals(): ReadonlyMap<string, Traffic> {
    return this.#totals;
  }

  /**
   * Sets the groups of kernel counters that the next update() reads, and drops the oldest totals of ended allocations.
   */
  track(groups: readonly CounterGroup[]): void {
    this.#counterGroups = groups.map(({ of, counters }) => ({
      of,
      counters: counters.map((counter) => [counterId(counter), counter.direction]),
    }));
    const ids = new Set(this.#counterIds);
    for (const id of this.#lastCounts.keys()) if (!ids.has(id)) this.#lastCounts.delete(id);
    const surplus = this.#totals.size - groups.length - MAX_ENDED_TOTALS;
    for (const allocation of [...this.#totals.keys()].slice(0, Math.max(0, surplus))) this.#totals.delete(allocation);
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
    for (const { of, ...traffic } of deltas) if ("allocation" in of) this.#addToTotal(of.allocation.id, traffic);
    return deltas;
  }

  /** Forgets the last read because the nftables table is gone. The traffic since that read is lost; the totals stay. */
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

  #addToTotal(allocation: string, traffic: Traffic): void {
    const sum = addTraffic(this.#totals.get(allocation), traffic) ?? traffic;
    this.#totals.delete(allocation);
    this.#totals.set(allocation, sum);
  }
}
