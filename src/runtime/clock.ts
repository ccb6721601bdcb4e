/** The sidecar's clock. Tests inject another one to skip time. */
import { DEFAULT_SKEW_MS } from "../beacon/records/record.js";

export interface Clock {
  /** Unix milliseconds. Only for the age of records. */
  nowMs(): number;
  /** Milliseconds that only go forward. */
  monoMs(): number;
  /** Resolves after `ms`, or at once when the signal aborts; never rejects. */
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

/** A timer can fire a little before its time, and must not meet the same beat again. */
const EARLY_MS = 5;

/** From `monoMs` to the next multiple of `periodMs`. */
export function msUntilTick(monoMs: number, periodMs: number): number {
  return periodMs + EARLY_MS - ((monoMs + EARLY_MS) % periodMs);
}

/**
 * Tells whether the wall clock was set since it was asked last, or the host was suspended: what was signed or judged by
 * the time before says nothing now.
 */
export function clockStepDetector(clock: Pick<Clock, "nowMs" | "monoMs">): () => boolean {
  let offsetMs = clock.nowMs() - clock.monoMs();
  return () => {
    const beforeMs = offsetMs;
    offsetMs = clock.nowMs() - clock.monoMs();
    return Math.abs(offsetMs - beforeMs) > DEFAULT_SKEW_MS;
  };
}
