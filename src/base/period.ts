/** Periods of time, in Unix milliseconds. */

export interface Period {
  sinceMs: number;
  /** The first time after the period. */
  untilMs: number;
}

export function overlapMs(a: Period, b: Period): number {
  return Math.max(0, Math.min(a.untilMs, b.untilMs) - Math.max(a.sinceMs, b.sinceMs));
}

export function contains({ sinceMs, untilMs }: Period, atMs: number): boolean {
  return sinceMs <= atMs && atMs < untilMs;
}
