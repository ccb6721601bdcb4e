/** Follows the counters that the kernel creates for each other end of some traffic (nft-rules.ts). */
import { isIP } from "node:net";
import type { ByteCounts } from "../../../beacon/proofs/usage-record.js";
import { type Counter, counterId, type CounterKind, MAX_COUNTERS, parseCounterId } from "./counters.js";

const CLEAN_UP_INTERVAL_MS = 60_000;

/** The key is the other end: an address, `internet` or `unknown`. */
export type BytesByEnd = Map<string, ByteCounts>;

/** Adds the bytes of `parts` to `sums`, and returns `sums`. */
export function addByEnd(sums: BytesByEnd, ...parts: BytesByEnd[]): BytesByEnd {
  for (const [other, added] of parts.flatMap((part) => [...part])) {
    const { bytesIn = 0, bytesOut = 0 } = sums.get(other) ?? {};
    sums.set(other, { bytesIn: bytesIn + added.bytesIn, bytesOut: bytesOut + added.bytesOut });
  }
  return sums;
}

export class EndCounters {
  #cleanUpAtMs = 0;
  #lastCounts: ReadonlyMap<string, number> = new Map();
  /** The bytes between the last two reads. Its key is the ID of the counter that the ends split up. */
  readonly #ends = new Map<string, { counter: Counter; other: string; bytes: number }[]>();

  addressesOf(kind: CounterKind): Set<string> {
    return new Set(
      [...this.#ends.values()].flatMap(([end]) => (end?.counter.kind === kind ? end.counter.address : [])),
    );
  }

  /** `counts` holds all of the kernel's byte counters, keyed by counterId(). */
  update(counts: ReadonlyMap<string, number>): void {
    this.#ends.clear();
    for (const [id, now] of counts) {
      const counter = parseCounterId(id);
      const { other, ...whole } = counter;
      if (counter.kind === "far" || other === undefined) continue;
      const before = this.#lastCounts.get(id) ?? 0;
      const ends = this.#ends.getOrInsert(counterId(whole), []);
      ends.push({ counter, other, bytes: now >= before ? now - before : now });
    }
    this.#lastCounts = counts;
  }

  /** Returns the traffic of these counters between the last two reads, keyed by its other end. */
  split(counters: readonly Counter[]): BytesByEnd {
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
  takeObsolete(wanted: Pick<ReadonlySet<string>, "has">, monoMs: number): Counter[] {
    if (monoMs < this.#cleanUpAtMs) return [];
    this.#cleanUpAtMs = monoMs + CLEAN_UP_INTERVAL_MS;
    const isCrowded = [...this.#ends.values()].flat().length > MAX_COUNTERS / 2;
    const isObsolete = (id: string, { kind, other = "" }: Counter, bytes: number) => {
      if (kind === "forwarded" || kind === "sender") return false; // The kernel expires these.
      if (kind === "uplink") return isCrowded && bytes === 0 && isIP(other) !== 0;
      return !wanted.has(id) || (isCrowded && bytes === 0);
    };
    return [...this.#ends].flatMap(([id, ends]) =>
      ends.filter(({ counter, bytes }) => isObsolete(id, counter, bytes)).map(({ counter }) => counter),
    );
  }
}
