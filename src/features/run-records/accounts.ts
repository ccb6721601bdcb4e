/**
 * Turns the kernel's byte counters, which can restart at 0, into traffic deltas and into a total per local allocation
 * that only grows.
 */
import { addTraffic } from "../../beacon/proofs/proof-record.js";
import type { Traffic } from "../../beacon/records/record.js";
import type { Carried } from "../../beacon/proofs/usage-record.js";
import { type Counted, type Counter, counterId } from "./counters.js";

/** The totals of this many ended allocations stay in memory. */
const KEPT_TOTALS = 1_000;

/** A delta is the traffic that one counter group saw between two reads of the kernel's counters. */
export interface Added extends Carried {
  of: Counted["of"];
  /** The counters ran for this long. The time is 0 at their first read, because their start is unknown. */
  meteredMs: number;
}

export class TrafficAccounts {
  #counted: readonly { of: Counted["of"]; counters: readonly (readonly [id: string, Counter["direction"]])[] }[] = [];
  /** The map holds the kernel's last value in bytes, keyed by counterId(). */
  readonly #last = new Map<string, number>();
  /** The map is keyed by allocation ID, with the least recently counted allocation first. */
  readonly #totals = new Map<string, Traffic>();
  /** This monotonic time is undefined before the first read and after reset(). */
  #readAtMs: number | undefined;

  /** Returns the traffic of each local allocation since this process started, keyed by allocation ID. */
  get totals(): ReadonlyMap<string, Traffic> {
    return this.#totals;
  }

  /** Sets the groups that the next update() accounts for, and drops the oldest totals of ended allocations. */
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

  /**
   * Returns each group's traffic since the previous call. `counts` holds the kernel's byte counters, keyed by
   * counterId(). A group is skipped if one of its counters is missing.
   */
  take(counts: ReadonlyMap<string, number>, monoMs: number): Added[] {
    const elapsedMs = this.#readAtMs === undefined ? 0 : Math.max(0, Math.round(monoMs - this.#readAtMs));
    this.#readAtMs = monoMs;
    const added = this.#counted.flatMap(({ of, counters }): Added[] => {
      if (!counters.every(([id]) => counts.has(id))) return [];
      const known = counters.every(([id]) => this.#last.has(id));
      const sum = (direction: Counter["direction"]) =>
        counters.reduce((bytes, [id, way]) => (way === direction ? bytes + this.#growth(id, counts) : bytes), 0);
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

  /** Forgets the last read because the nftables table is gone. The traffic since that read is lost; the totals stay. */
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
