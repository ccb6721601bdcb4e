/** Follows the counters that the kernel creates for each other end of a local allocation's traffic (nft-table.ts). */
import type { ByteCounts } from "../../../beacon/proofs/usage-record.js";
import { type Counter, counterId, MAX_COUNTERS, parseCounterId } from "./counters.js";

const CLEAN_UP_INTERVAL_MS = 60_000;

export class EndCounters {
  #cleanUpAtMs = 0;
  #lastCounts: ReadonlyMap<string, number> = new Map();
  /** The map has the bytes between the last two reads. Its key is the ID of the counter that the ends split up. */
  readonly #ends = new Map<string, { counter: Counter; other: string; bytes: number }[]>();

  get isEmpty(): boolean {
    return this.#ends.size === 0;
  }

  /** `counts` holds all of the kernel's byte counters, keyed by counterId(). */
  update(counts: ReadonlyMap<string, number>): void {
    this.#ends.clear();
    for (const [id, now] of counts) {
      const counter = parseCounterId(id);
      const { other, ...whole } = counter;
      if (counter.kind === "far" || other === undefined) continue;
      const before = this.#lastCounts.get(id) ?? 0;
      const ends = this.#ends.get(counterId(whole)) ?? [];
      ends.push({ counter, other, bytes: now >= before ? now - before : now });
      this.#ends.set(counterId(whole), ends);
    }
    this.#lastCounts = counts;
  }

  /** Returns the traffic of these counters between the last two reads, keyed by its other end. */
  split(counters: readonly Counter[]): Map<string, ByteCounts> {
    const byEnd = new Map<string, ByteCounts>();
    for (const { counter, other, bytes } of counters.flatMap((whole) => this.#ends.get(counterId(whole)) ?? [])) {
      const sum = byEnd.get(other) ?? { bytesIn: 0, bytesOut: 0 };
      sum[counter.direction === "in" ? "bytesIn" : "bytesOut"] += bytes;
      if (bytes > 0) byEnd.set(other, sum);
    }
    return byEnd;
  }

  /**
   * Returns the counters to delete, which are those of ended allocations. Idle ones go only if the sets are filling up,
   * because a packet between the read and the deletion is lost.
   */
  takeObsolete(wanted: ReadonlyMap<string, Counter>, monoMs: number): Counter[] {
    if (monoMs < this.#cleanUpAtMs) return [];
    this.#cleanUpAtMs = monoMs + CLEAN_UP_INTERVAL_MS;
    const isCrowded = [...this.#ends.values()].flat().length > MAX_COUNTERS / 2;
    return [...this.#ends].flatMap(([id, ends]) =>
      ends.filter(({ bytes }) => !wanted.has(id) || (isCrowded && bytes === 0)).map(({ counter }) => counter),
    );
  }
}
