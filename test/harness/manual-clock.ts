/** Provides clocks that move only when a test moves them. For code that must wait, use virtual-time.ts. */
import type { Clock } from "../../src/runtime/clock.js";

/** The monotonic time is `ms`, the wall clock shows `startMs + ms`, and a sleep ends at once. */
export function manualClock(startMs = 0): Clock & { ms: number } {
  const clock = { ms: 0, monoMs: () => clock.ms, nowMs: () => startMs + clock.ms, sleep: async () => {} };
  return clock;
}

/** Returns a manual clock on which a sleep also adds its duration to `ms`. */
export function skippingClock(startMs = 0): Clock & { ms: number } {
  const clock = manualClock(startMs);
  clock.sleep = async (ms) => void (clock.ms += Math.max(0, ms));
  return clock;
}
