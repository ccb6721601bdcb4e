/** Provides a clock that moves only when a test changes `ms`. For code that must wait, use virtual-time.ts. */
import type { Clock } from "../../src/runtime/clock.js";

/** The monotonic time is `ms`, the wall clock shows `startMs + ms`, and a sleep ends at once. */
export function manualClock(startMs = 0): Clock & { ms: number } {
  const clock = { ms: 0, monoMs: () => clock.ms, nowMs: () => startMs + clock.ms, sleep: async () => {} };
  return clock;
}
