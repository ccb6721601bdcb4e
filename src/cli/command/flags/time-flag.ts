/** Parses flags that take a point in time, such as --since and --until. */
import { trimAndUnquote } from "../../../base/node/setting-text.js";
import { parseDuration } from "../../../runtime/settings/setting-values.js";
import { UsageError } from "../failure.js";
import { DAY_MS, startOfMonth } from "../../../base/text/time-text.js";

/** A time counts as future only beyond this margin, because it can come from a node whose clock is slightly ahead. */
const CLOCK_MARGIN_MS = 60_000;

/** The pattern that splits a text into its day and the rest. Either can be absent. */
const DAY_PATTERN = /^(?:(\d{4}-\d{2}-\d{2}|today|yesterday)(?:[T ]|$))?(.*)$/is;
/** Matches the time of day of ISO 8601 and of Go's default format, such as `10:00:00.123456789 +0100 CET`. */
const TIME_OF_DAY_PATTERN =
  /^(\d{1,2})(:\d{2}(?::\d{2}(?:\.\d{1,9})?)?) ?(?:Z|UTC|([+-]\d{2}):?(\d{2})(?: [A-Z]{3,5})?)?$/i;

/**
 * Parses a date, a time (UTC by default) or a duration before now into Unix milliseconds. A time of day alone means the
 * last time that the clock showed it, as in the commands' output. Throws UsageError.
 */
export function parseTimeFlag(flag: string, text: string | undefined, nowMs: number): number | undefined {
  if (text === undefined) return undefined;
  const given = trimAndUnquote(text);
  const monthsAgo = ["this-month", "last-month"].indexOf(given.toLowerCase());
  if (monthsAgo >= 0) return startOfMonth(nowMs, -monthsAgo);
  const agoMs = parseDuration(given.replace(/^-| ago$/, ""));
  if (!Number.isNaN(agoMs)) return nowMs - agoMs;
  const [, day, time = ""] = DAY_PATTERN.exec(given) ?? [];
  const timeMs = day !== undefined && time === "" ? 0 : parseTimeOfDay(time);
  const ms = parseDay(day ?? "today", nowMs) + timeMs;
  if (Number.isNaN(ms))
    throw new UsageError(
      `${flag}: ${JSON.stringify(text)} is not a time. Write a date (2026-11-29, today), a time in UTC (10:00, ` +
        "2026-11-29T10:00Z), or how long ago (90m, 24h, 7d).",
    );
  return day === undefined ? ms + Math.floor((nowMs + CLOCK_MARGIN_MS - ms) / DAY_MS) * DAY_MS : ms;
}

export function parseSinceFlag(text: string | undefined, nowMs: number): number | undefined {
  return parsePastTimeFlag("--since", text, nowMs);
}

/** Rejects a time in the future, because its empty result would look like good news. */
export function parsePastTimeFlag(flag: string, text: string | undefined, nowMs: number): number | undefined {
  const ms = parseTimeFlag(flag, text, nowMs);
  if (ms === undefined || ms <= nowMs + CLOCK_MARGIN_MS) return ms;
  const now = `${new Date(nowMs).toISOString().slice(0, 16)}Z`;
  throw new UsageError(`${flag}: ${JSON.stringify(text)} is in the future. Times are in UTC, and it is now ${now}.`);
}

/** Returns the start of the day in UTC, or NaN if there is no such day. */
function parseDay(day: string, nowMs: number): number {
  const daysAgo = ["today", "yesterday"].indexOf(day.toLowerCase());
  if (daysAgo >= 0) return (Math.floor(nowMs / DAY_MS) - daysAgo) * DAY_MS;
  const ms = Date.parse(`${day}T00:00Z`);
  // Date.parse would accept February 30 and return a day in March.
  return !Number.isNaN(ms) && new Date(ms).toISOString().startsWith(day) ? ms : Number.NaN;
}

/** Returns the milliseconds since midnight in UTC, or NaN. A time zone can move the result into another day. */
function parseTimeOfDay(time: string): number {
  const [, hour, rest = "", zoneHours = "+00", zoneMinutes = "00"] = TIME_OF_DAY_PATTERN.exec(time) ?? [];
  if (hour === undefined) return Number.NaN;
  return Date.parse(`1970-01-01T${hour.padStart(2, "0")}${rest}${zoneHours}:${zoneMinutes}`);
}
