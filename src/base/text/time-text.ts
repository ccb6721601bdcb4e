/** Formats times for people. They are in UTC, so that they can be compared with logs. */

export const HOUR_MS = 3_600_000;
export const DAY_MS = 24 * HOUR_MS;

export function formatSinceUtc(atMs: number, nowMs: number): string {
  return `since ${formatUtcTime(atMs, nowMs)} UTC`;
}

/** Includes the date if the time is more than a day ago. */
export function formatUtcTime(atMs: number, nowMs: number): string {
  const time = new Date(atMs).toISOString();
  return `${nowMs - atMs >= DAY_MS ? `${time.slice(0, 10)} ` : ""}${time.slice(11, 19)}`;
}

/** Includes the date unless the time is on the same day as `otherMs`. */
export function formatDatedUtcTime(atMs: number, otherMs: number): string {
  return formatUtcTime(atMs, Math.floor(atMs / DAY_MS) === Math.floor(otherMs / DAY_MS) ? atMs : Infinity);
}

const DURATION_UNITS: readonly (readonly [unit: string, ms: number])[] = [
  ["d", DAY_MS],
  ["h", HOUR_MS],
  ["min", 60_000],
  ["s", 1_000],
];

/** Formats a duration in its largest whole unit: `12 s`, `5 min`, `3 h`. A negative duration gives `0 s`. */
export function formatDuration(ms: number): string {
  const [unit, size] = DURATION_UNITS.find(([, size]) => ms >= size) ?? ["s", 1_000];
  return `${Math.max(0, Math.floor(ms / size))} ${unit}`;
}

/**
 * Formats how long something lasted. A count below 5 also gets the next unit: `1 min 48 s`, `2 h 5 min`, `14 min`. With
 * `isExact`, any count does.
 */
export function formatTimeSpan(ms: number, { isExact = false } = {}): string {
  const index = DURATION_UNITS.findIndex(([, size]) => ms >= size);
  const [size = 1, next = Infinity] = [index, index + 1].map((i) => DURATION_UNITS[i]?.[1]);
  const hasRest = index >= 0 && (isExact || ms < 5 * size) && ms % size >= next;
  return hasRest ? `${formatDuration(ms)} ${formatDuration(ms % size)}` : formatDuration(ms);
}

/** Returns when the month that contains this time begins in UTC, or the month that is `offset` months later. */
export function startOfMonth(atMs: number, offset = 0): number {
  const at = new Date(atMs);
  return Date.UTC(at.getUTCFullYear(), at.getUTCMonth() + offset);
}
