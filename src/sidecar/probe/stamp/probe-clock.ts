/**
 * Provides the prober's time. Intervals come from the monotonic clock alone. The wall clock only labels them through a
 * stored offset (the anchor), so stepping the wall clock changes no round-trip time and no residence time.
 */
import { onTimeout } from "../../../runtime/clock.js";

export interface ProbeClock {
  /** Returns nanoseconds from an arbitrary start. The value never decreases. */
  monotonicNs(): bigint;
  /** Converts a monotonic reading to Unix nanoseconds, using the current offset between the two clocks. */
  unixNsAt(monotonicNs: bigint): bigint;
}

/** Schedules timers that never fire early. Each method returns a function that cancels the timer. */
export interface ProbeTimers {
  after(delayMs: number, run: () => void): () => void;
  /** Also waits until the event loop has read its sockets, even if the thread stalls. */
  afterRead(delayMs: number, run: () => void): () => void;
}

const NS_PER_MS = 1_000_000n;
/** A smaller drift leaves the offset unchanged, because Date.now() is only accurate to a millisecond. */
const TOLERATED_DRIFT_NS = 2n * NS_PER_MS;

export class SystemProbeClock implements ProbeClock {
  private offsetNs = readOffsetNs();

  monotonicNs(): bigint {
    return process.hrtime.bigint();
  }

  unixNsAt(monotonicNs: bigint): bigint {
    return monotonicNs + this.offsetNs;
  }

  /**
   * Updates the offset between the monotonic and the wall clock after a step or drift. Call it periodically, but never
   * between receiving a probe and timestamping its reply.
   */
  reanchor(): void {
    const offsetNs = readOffsetNs();
    const driftNs = offsetNs - this.offsetNs;
    if (driftNs > TOLERATED_DRIFT_NS || driftNs < -TOLERATED_DRIFT_NS) this.offsetNs = offsetNs;
  }
}

export const systemTimers: ProbeTimers = {
  after(delayMs, run) {
    // Node counts whole milliseconds from the start of the current one, so a timer can fire up to 1 ms early.
    const timer = setTimeout(run, Math.ceil(delayMs) + 1);
    return () => clearTimeout(timer);
  },
  afterRead: onTimeout,
};

function readOffsetNs(): bigint {
  return BigInt(Date.now()) * NS_PER_MS - process.hrtime.bigint();
}
