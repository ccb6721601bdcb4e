/** The sidecar's clock. Tests inject another one to skip time. */
import { DEFAULT_SKEW_MS } from "../beacon/records/record.js";

export interface Clock {
  /**
   * Returns the wall-clock time in Unix milliseconds. It can jump, so use it only for timestamps and the age of
   * records.
   */
  nowMs(): number;
  /** Returns monotonic time in milliseconds, for measuring durations. */
  monoMs(): number;
  /** Resolves after `ms`, or as soon as the signal aborts. Never rejects. */
  sleep(ms: number, signal?: AbortSignal): Promise<void>;
}

export const systemClock: Clock = {
  nowMs: () => Date.now(),
  monoMs: () => performance.now(),
  sleep: (ms, signal) =>
    new Promise((resolve) => {
      if (signal?.aborted === true) return resolve();
      const wake = (): void => {
        clearTimeout(timer);
        signal?.removeEventListener("abort", wake);
        resolve();
      };
      const timer = setTimeout(wake, Math.max(0, ms));
      signal?.addEventListener("abort", wake);
    }),
};

/** Resolves with undefined if `work` has not settled after `ms`. The work itself continues. */
export async function waitAtMost<T>(clock: Pick<Clock, "sleep">, ms: number, work: Promise<T>): Promise<T | undefined> {
  const timer = new AbortController();
  return Promise.race([work, clock.sleep(ms, timer.signal).then(() => undefined)]).finally(() => timer.abort());
}

/** A timer can fire slightly early. Without this tolerance, its loop would run twice for the same tick. */
const EARLY_TIMER_TOLERANCE_MS = 5;

/** Returns the time from `monoMs` to the next multiple of `periodMs`. */
export function msUntilTick(monoMs: number, periodMs: number): number {
  return periodMs + EARLY_TIMER_TOLERANCE_MS - ((monoMs + EARLY_TIMER_TOLERANCE_MS) % periodMs);
}

/**
 * Returns a function that reports whether the wall clock has jumped since its previous call, because it was set or the
 * host was suspended. After a jump, the timestamps and expiry checks from before it are unreliable.
 */
export function clockStepDetector(clock: Pick<Clock, "nowMs" | "monoMs">): () => boolean {
  let offsetMs = clock.nowMs() - clock.monoMs();
  return () => {
    const previousOffsetMs = offsetMs;
    offsetMs = clock.nowMs() - clock.monoMs();
    return Math.abs(offsetMs - previousOffsetMs) > DEFAULT_SKEW_MS;
  };
}

/**
 * Runs the function after the timeout, and after the event loop has read its sockets once more. A thread that has waited
 * for a CPU would otherwise run the timer first. Returns the function that cancels it.
 */
export function onTimeout(timeoutMs: number, run: () => void): () => void {
  let immediate: NodeJS.Immediate | undefined;
  const timer = setTimeout(() => (immediate = setImmediate(run)), timeoutMs);
  return () => {
    clearTimeout(timer);
    clearImmediate(immediate);
  };
}
