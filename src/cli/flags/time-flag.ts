/** Parses flags that take a point in time, such as --since and --until. */
import { trimAndUnquote } from "../../agents/setting-text.js";
import { parseDuration } from "../../runtime/setting-values.js";
import { UsageError } from "../command/failure.js";

/** Matches ISO 8601 and Go's default time format, such as `2026-11-29 10:00:00.123456789 +0100 CET`. */
const TIME_PATTERN =
  /^(\d{4}-\d{2}-\d{2})(?:[T ](\d{2}:\d{2}(?::\d{2}(?:\.\d{1,9})?)?) ?(Z|UTC|[+-]\d{2}:?\d{2}(?: [A-Z]{3,5})?)?)?$/i;

/** Parses a date, a time (UTC by default) or a duration before now into Unix milliseconds. Throws UsageError. */
export function parseTimeFlag(flag: string, text: string | undefined, nowMs: number): number | undefined {
  if (text === undefined) return undefined;
  const given = trimAndUnquote(text);
  const agoMs = parseDuration(given.replace(/ ago$/, ""));
  if (!Number.isNaN(agoMs)) return nowMs - agoMs;
  const [, date = "", time = "00:00", zone = "Z"] = TIME_PATTERN.exec(given) ?? [];
  const ms = Date.parse(`${date}T${time}${/^[a-z]/i.test(zone) ? "Z" : zone.replace(/(\d\d):?(\d\d).*/, "$1:$2")}`);
  // Date.parse would accept February 30 and return a day in March.
  if (Number.isNaN(ms) || new Date(`${date}T00:00Z`).toISOString().slice(0, 10) !== date)
    throw new UsageError(
      `${flag}: ${JSON.stringify(text)} is not a time. Write a date (2026-11-29), a time in UTC (2026-11-29T10:00Z), or how long ago (90m, 24h, 7d).`,
    );
  return ms;
}
