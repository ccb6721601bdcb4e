/** Formats times for people. They are in UTC, so that they can be compared with logs. */

export function formatSinceUtc(atMs: number, nowMs: number): string {
  return `since ${formatUtcTime(atMs, nowMs)} UTC`;
}

/** Includes the date if the time is more than a day ago. */
export function formatUtcTime(atMs: number, nowMs: number): string {
  const time = new Date(atMs).toISOString();
  return `${nowMs - atMs >= 86_400_000 ? `${time.slice(0, 10)} ` : ""}${time.slice(11, 19)}`;
}
