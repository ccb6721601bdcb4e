/**
 * Decides when a record is written to Consul: at once if it changed enough and the write limit allows it, otherwise
 * after the publish interval, and after a failure not before its backoff ends. It keeps only the record that was
 * written last, so that an outage ends in one write, of the newest record.
 */
import type { Backoff } from "../../runtime/backoff.js";
import type { Moved } from "./significance.js";
import type { TokenBucket } from "../../runtime/token-bucket.js";

export type WriteOutcome = "written" | "not-due" | "deferred" | "failed";
/** Why a record is written. `first`: Consul has none as far as is known. `hastened`: the other record was written. */
export type WriteReason = "first" | "changed" | "hastened" | "interval";

export class ThrottledWriter<R> {
  #last: R | undefined;
  #dueAtMs = 0;
  #notBeforeMs = 0;

  constructor(
    private readonly deps: {
      moved: Moved<R>;
      /** Shared by all that this node writes. */
      budget: TokenBucket;
      backoff: Backoff;
      random: () => number;
      /** Monotonic. */
      monoMs: () => number;
    },
  ) {}

  /** What Consul has, as far as is known. */
  get last(): R | undefined {
    return this.#last;
  }

  /** Consul lost it, or may have: the next offer writes. */
  forget(): void {
    this.#last = undefined;
  }

  /** The next offer writes, within the write limit. */
  hasten(): void {
    this.#dueAtMs = 0;
  }

  /** Rejects with what `write` rejects with, after taking note of the failure. */
  async offer(record: R, publishIntervalMs: number, write: (why: WriteReason) => Promise<void>): Promise<WriteOutcome> {
    const nowMs = this.deps.monoMs();
    const moved = this.#last !== undefined && this.deps.moved(this.#last, record, nowMs);
    if (this.#last !== undefined && nowMs < this.#dueAtMs && !moved) return "not-due";
    if (nowMs < this.#notBeforeMs) return "failed";
    const why = this.#last === undefined ? "first" : moved ? "changed" : this.#dueAtMs === 0 ? "hastened" : "interval";
    // What did not change leaves a write for what will.
    if (!this.deps.budget.tryTake(nowMs, why === "interval" ? 1 : 0)) return "deferred";
    try {
      await write(why);
    } catch (error) {
      this.#notBeforeMs = this.deps.monoMs() + this.deps.backoff.next(); // from here: the try itself may have taken its deadline
      throw error;
    }
    this.deps.backoff.reset();
    this.#last = record;
    // Counted from the write's end, since Consul holds a write until there is a leader. Up to a tenth later, so that
    // nodes that started together drift apart and the rate stays below its bound.
    this.#dueAtMs = this.deps.monoMs() + publishIntervalMs * (1 + 0.1 * this.deps.random());
    return "written";
  }
}
