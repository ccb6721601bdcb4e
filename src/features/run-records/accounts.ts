/**
 * Turns the kernel's counters, which can restart at 0, into totals that only grow: for each allocation, for its traffic
 * with each peer, and for peers' allocations. Each read also returns the difference to the one before.
 */
import { addTraffic } from "../../beacon/proofs/proof-record.js";
import type { Traffic } from "../../beacon/records/record.js";
import type { Carried } from "../../beacon/proofs/usage-record.js";
import { type Counted, type Counter, counterId } from "./counters.js";

/** How many ended allocations to keep. */
const KEPT_TOTALS = 1_000;

/** Since the read before. */
export interface Added extends Carried {
  of: Counted["of"];
  /** How long it was counted; only of allocations here. */
  meteredMs: number;
}

export class TrafficAccounts {
  #counted: readonly { of: Counted["of"]; counters: readonly (readonly [id: string, Counter["direction"]])[] }[] = [];
  /** By counter: the kernel's last value. */
  readonly #last = new Map<string, number>();
  /** In the order in which they were counted last. */
  readonly #totals = new Map<string, Traffic>();
  /** Monotonic; undefined before the first read, and after one that failed. */
  #readAtMs: number | undefined;

  /** By allocation of this node, since this process began. */
  get totals(): ReadonlyMap<string, Traffic> {
    return this.#totals;
  }

  /** From the next read on. The newest totals of ended allocations are kept. */
  follow(counted: readonly Counted[]): void {
    this.#counted = counted.map(({ of, counters }) => ({
      of,
      counters: counters.map((counter) => [counterId(counter), counter.direction]),
    }));
    const ids = new Set(this.#ids);
    for (const id of this.#last.keys()) if (!ids.has(id)) this.#last.delete(id);
    const surplus = this.#totals.size - counted.length - KEPT_TOTALS;
    for (const allocation of [...this.#totals.keys()].slice(0, Math.max(0, surplus))) this.#totals.delete(allocation);
  }

  /** `counts`: from the kernel, by counterId. A missing one was not counted. */
  take(counts: ReadonlyMap<string, number>, monoMs: number): Added[] {
    const elapsedMs = this.#readAtMs === undefined ? 0 : Math.max(0, Math.round(monoMs - this.#readAtMs));
    this.#readAtMs = monoMs;
    const added = this.#counted.flatMap(({ of, counters }): Added[] => {
      if (!counters.every(([id]) => counts.has(id))) return [];
      const known = counters.every(([id]) => this.#last.has(id));
      const sum = (direction: Counter["direction"]) =>
        counters.reduce((bytes, [id, way]) => (way === direction ? bytes + this.#growth(id, counts) : bytes), 0);
      // Counts from the first read that has it. The time before is unknown.
      return [{ of, bytesIn: sum("in"), bytesOut: sum("out"), meteredMs: known ? elapsedMs : 0 }];
    });
    for (const id of this.#ids) {
      const now = counts.get(id);
      if (now !== undefined) this.#last.set(id, now);
    }
    for (const { of, ...more } of added)
      if ("allocation" in of && of.peer === undefined) this.#add(of.allocation.id, more);
    return added;
  }

  /** The table is gone. Its counts since the last read are lost, and counting starts again. */
  lost(): void {
    this.#last.clear();
    this.#readAtMs = undefined;
  }

  get #ids(): string[] {
    return this.#counted.flatMap(({ counters }) => counters.map(([id]) => id));
  }

  #growth(id: string, counts: ReadonlyMap<string, number>): number {
    const [before, now] = [this.#last.get(id) ?? 0, counts.get(id) ?? 0];
    return now >= before ? now - before : now;
  }

  #add(allocation: string, more: Traffic): void {
    const sum = addTraffic(this.#totals.get(allocation), more) ?? more;
    this.#totals.delete(allocation);
    this.#totals.set(allocation, sum);
  }
}
