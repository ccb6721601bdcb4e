/**
 * Parses and applies prices by time of day, such as `00:00-06:00=0.005,18:00-23:00=0.02`, in UTC and dollars per GB.
 * The end of a range is exclusive and can be 24:00. A range can span midnight. The constant price applies at other
 * times.
 */
import { SettingsError } from "../../base/node/setting-text.js";
import { type PriceSource, parsePriceList } from "./price.js";
import { measured } from "./reading.js";

/**
 * `from` and `to` are minutes of the day, from 0 to 1440, with `from` < `to`. A range across midnight is split in two.
 */
interface MinuteRange {
  from: number;
  to: number;
}

interface PriceSpan extends MinuteRange {
  microUsdPerGb: number;
  /** Error messages quote this original text of the entry. */
  shown: string;
}

export interface PriceSchedule {
  /** The spans are sorted by time and do not overlap. */
  spans: readonly PriceSpan[];
  /** The schedule does not cover these ranges, such as `06:00-18:00`, so --beacon-price applies in them. */
  gaps: readonly string[];
  /**
   * The first time at which a single minute has no price. Such a gap is most likely a mistake, such as a range that
   * ends at 23:59.
   */
  oneMinuteGap?: string | undefined;
}

const MINUTES_PER_DAY = 1_440;
const MINUTE_MS = 60_000;

/** Throws a SettingsError that names the invalid range, or the two ranges that overlap. */
export function parsePriceSchedule(text: string): PriceSchedule {
  const refuse = (shown: string, problem: string) =>
    new SettingsError("--beacon-price-schedule", `${JSON.stringify(shown)} ${problem}`);
  const spans = parsePriceList("--beacon-price-schedule", text).flatMap(({ name, ...rest }): PriceSpan[] => {
    const times = name.split(/\s*[-\u2013]\s*/);
    const [from, to] = times.map(parseMinuteOfDay);
    if (from === undefined || to === undefined || times.length > 2 || from === MINUTES_PER_DAY)
      throw refuse(rest.shown, "is not HH:MM-HH:MM=PRICE in UTC, such as 00:00-06:00=0.005");
    if (from === to) throw refuse(rest.shown, "is empty. A whole day is 00:00-24:00");
    const pieces =
      from < to
        ? [{ from, to }]
        : [
            { from, to: MINUTES_PER_DAY },
            { from: 0, to },
          ];
    return pieces.filter((piece) => piece.from < piece.to).map((piece) => ({ ...piece, ...rest }));
  });
  spans.sort((a, b) => a.from - b.from);
  for (const [i, span] of spans.entries()) {
    const next = spans[i + 1];
    if (next !== undefined && next.from < span.to)
      throw refuse(span.shown, `and ${JSON.stringify(next.shown)} overlap at ${formatMinuteOfDay(next.from)}`);
  }
  const ends = [0, ...spans.map(({ to }) => to)];
  const gaps = [...spans.map(({ from }) => from), MINUTES_PER_DAY]
    .map((to, i) => ({ from: ends[i] ?? 0, to }))
    .filter(({ from, to }) => from < to);
  const textOf = ({ from, to }: MinuteRange): string => `${formatMinuteOfDay(from)}-${formatMinuteOfDay(to)}`;
  return { spans, gaps: gaps.map(textOf), oneMinuteGap: gaps.filter(({ from, to }) => to - from === 1).map(textOf)[0] };
}

/** Returns a price source that follows the schedule, and gives `constantMicroUsdPerGb` at times that no span covers. */
export function scheduledPrice(
  { spans }: Pick<PriceSchedule, "spans">,
  constantMicroUsdPerGb: number,
  clock: { nowMs(): number },
): PriceSource {
  return {
    read: () => {
      const minute = Math.floor(clock.nowMs() / MINUTE_MS) % MINUTES_PER_DAY;
      const span = spans.find(({ from, to }) => from <= minute && minute < to);
      return measured(span?.microUsdPerGb ?? constantMicroUsdPerGb);
    },
  };
}

function parseMinuteOfDay(time: string): number | undefined {
  const [, hours, minutes] = /^(\d\d?):(\d\d)$/.exec(time) ?? [];
  const minute = Number(hours) * 60 + Number(minutes);
  return minute <= MINUTES_PER_DAY && Number(minutes) < 60 ? minute : undefined;
}

function formatMinuteOfDay(minute: number): string {
  return `${String(Math.floor(minute / 60)).padStart(2, "0")}:${String(minute % 60).padStart(2, "0")}`;
}
