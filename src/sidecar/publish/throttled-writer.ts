/**
 * Decides when a record is written: early if it changed significantly and the write budget allows it, otherwise after
 * the publish interval, and after a failure only when the backoff has ended. Nothing is queued, so an outage ends with
 * a single write of the newest record.
 */
import type { Backoff } from "../../runtime/limits/backoff.js";
import type { ChangeDetector } from "./significance.js";
import type { TokenBucket } from "../../runtime/limits/token-bucket.js";

export type WriteOutcome = "written" | "not-due" | "deferred" | "failed";
/** `first` means that no record is known to be stored. `hastened` means that `hasten()` asked for the write. */
export type WriteReason = "first" | "changed" | "hastened" | "interval";
/** Either the reason why a record is to be written, or the outcome of an offer that writes nothing. */
type Reservation = { reason: WriteReason; outcome?: never } | { reason?: never; outcome: WriteOutcome };

export interface ThrottledWriterDeps<R> {
  hasChanged: ChangeDetector<R>;
  /** Writers that write to the same Raft log share this token bucket. */
  budget: TokenBucket;
  backoff: Backoff;
  random: () => number;
  monoMs: () => number;
}

export class ThrottledWriter<R> {
  #lastWritten: R | undefined;
  #dueAtMs = 0;
  #hastenCount = 0;
  #backoffEndsAtMs = 0;

  constructor(private readonly deps: ThrottledWriterDeps<R>) {}

  /** Returns the record that was written last, or undefined if none is known to be stored. */
  get last(): R | undefined {
    return this.#lastWritten;
  }

  /** Makes the next call of `offer` write its record. Call it if the stored record might have been lost. */
  forget(): void {
    this.#lastWritten = undefined;
  }

  /**
   * Ends the publish interval early, so that the next call of `offer` writes if the token bucket allows it. A write that
   * has already begun does not count.
   */
  hasten(): void {
    this.#dueAtMs = 0;
    this.#hastenCount += 1;
  }

  /**
   * Calls `write` if the record is due. If `write` rejects, this starts the backoff and rejects with the same error.
   */
  async offer(
    record: R,
    publishIntervalMs: number,
    write: (reason: WriteReason) => Promise<void>,
  ): Promise<WriteOutcome> {
    const { reason, outcome } = this.reserve(record);
    return reason === undefined ? outcome : this.write(record, publishIntervalMs, () => write(reason));
  }

  /** The first half of `offer`, for a caller that delays its write. Takes a token if the record is due. */
  reserve(record: R): Reservation {
    const nowMs = this.deps.monoMs();
    const isChanged = this.#lastWritten !== undefined && this.deps.hasChanged(this.#lastWritten, record, nowMs);
    if (this.#lastWritten !== undefined && nowMs < this.#dueAtMs && !isChanged) return { outcome: "not-due" };
    if (nowMs < this.#backoffEndsAtMs) return { outcome: "failed" };
    const reason =
      this.#lastWritten === undefined ? "first" : isChanged ? "changed" : this.#dueAtMs === 0 ? "hastened" : "interval";
    // A routine rewrite leaves one token in the bucket for a real change.
    return this.deps.budget.tryTake(nowMs, reason === "interval" ? 1 : 0) ? { reason } : { outcome: "deferred" };
  }

  /** The second half of `offer`. The record can be newer than the one that was passed to `reserve`. */
  async write(record: R, publishIntervalMs: number, write: () => Promise<void>): Promise<"written"> {
    const hastenCount = this.#hastenCount;
    try {
      await write();
    } catch (error) {
      // The backoff starts after the attempt, which may have been slow.
      this.#backoffEndsAtMs = this.deps.monoMs() + this.deps.backoff.next();
      throw error;
    }
    this.deps.backoff.reset();
    this.#lastWritten = record;
    // The interval starts when the write ends, because Consul holds a write until it has a leader. Up to 10 % of jitter
    // makes nodes that started together drift apart.
    const dueAtMs = this.deps.monoMs() + publishIntervalMs * (1 + 0.1 * this.deps.random());
    if (this.#hastenCount === hastenCount) this.#dueAtMs = dueAtMs;
    return "written";
  }
}
