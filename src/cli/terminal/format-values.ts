/** Formats numbers, times and sizes in the same way for all views. */
import { percentText } from "../../base/text/figure-text.js";
import { formatDuration, formatTimeSpan } from "../../base/text/time-text.js";
import { isCurrent, type NodeView } from "../../beacon/trust/node-view.js";

/** Formats a score from 0 to 1 with two decimals, or one if the second is 0: `0.87`, `1.0`. */
export function formatScore(ratio: number): string {
  const text = ratio.toFixed(2);
  return text.endsWith("0") ? text.slice(0, -1) : text;
}

/** Rounds down, so that only a node without downtime shows 100%. */
export function formatUptime(ratio: number): string {
  return `${Math.floor(Math.round(ratio * 1_000_000) / 100) / 100}%`;
}

export function formatMs(ms: number): string {
  return `${formatMsNumber(ms)} ms`;
}

export function formatMedianAndP95({ ms, p95Ms }: { ms: number; p95Ms: number }): string {
  return `${formatMs(ms)}, 95 % below ${formatMs(p95Ms)}`;
}

/** Formats milliseconds with two decimals, or with three below 0.1 ms, so that a few microseconds do not look like 0. */
export function formatMsNumber(ms: number): string {
  return ms.toFixed(ms > 0 && ms < 0.0995 ? 3 : 2);
}

/** Formats a ratio from 0 to 1 as a percentage with two decimals. */
export function formatPercent(ratio: number): string {
  return `${(ratio * 100).toFixed(2)}%`;
}

/** Formats a ratio with the digits that a sentence has, for a table that a terminal shows below one: `9.3%`, `19%`. */
export function formatRoundedPercent(ratio: number): string {
  return percentText(ratio).replace(" ", "");
}

export function formatDollars(usd: number): string {
  return `$${usd.toFixed(4)}`;
}

/** Formats a rate in whole Mbit/s, or with two significant digits below 10: `4.3 Mbit/s`, `0.034 Mbit/s`. */
export function formatMbit(mbit: number): string {
  return `${mbit < 10 ? Number(mbit.toPrecision(2)) : Math.round(mbit)} Mbit/s`;
}

/** Formats a Unix time in milliseconds as ISO 8601 in UTC. */
export function formatIsoTime(ms: number): string {
  return new Date(ms).toISOString();
}

/** Returns the count with the noun in singular or plural: `1 restart`, `2 restarts`. */
export function pluralize(count: number, noun: string): string {
  return `${count} ${noun}${count === 1 ? "" : "s"}`;
}

/** Formats a value, or returns `-` if it is undefined. */
export function formatOrDash<T>(value: T | undefined, write: (value: T) => string): string {
  return value === undefined ? "-" : write(value);
}

export { formatDuration, formatTimeSpan };

/** Returns the suffix ` (last, 2 min ago)` if the node's values are stale, and an empty string otherwise. */
export function staleSuffix(view: NodeView): string {
  return view.beacon === undefined || isCurrent(view) ? "" : ` (last, ${formatDuration(view.beacon.ageMs)} ago)`;
}

/** Formats a size in decimal units, as prices use them: `512 B`, `1.50 kB`, `12.3 GB`. */
export function formatBytes(bytes: number): string {
  const unit = BYTE_UNITS.findLast(([, size]) => bytes >= size);
  if (unit === undefined) return `${bytes} B`;
  const value = bytes / unit[1];
  return `${value.toFixed(value < 10 ? 2 : value < 100 ? 1 : 0)} ${unit[0]}`;
}

const BYTE_UNITS: readonly (readonly [unit: string, size: number])[] = [
  ["kB", 1e3],
  ["MB", 1e6],
  ["GB", 1e9],
  ["TB", 1e12],
  ["PB", 1e15],
];
