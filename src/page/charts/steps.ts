/** Defines what a chart draws, and computes its scales, its time axis and its sentences. Pure. */
import { percentText } from "../../base/text/figure-text.js";
import { DAY_MS, HOUR_MS, formatDatedUtcTime, formatTimeSpan } from "../../base/text/time-text.js";
import type { FaultLevel } from "../../beacon/diagnosis/kinds.js";
import { formatMs } from "../../cli/terminal/format-values.js";

/** Unix times. `untilMs` is not a part of the range. */
export interface TimeRange {
  sinceMs: number;
  untilMs: number;
}

/** The measurements of a period. A chart takes its steps oldest first, and a time that none covers has no data. */
export interface ChartStep extends TimeRange {
  /** The median round-trip time. Absent if no reply was timed. */
  latencyUs?: number | undefined;
  /** The top of the pale band above the median, such as the 95th percentile. */
  highLatencyUs?: number | undefined;
  lossRatio: number;
  highLossRatio?: number | undefined;
  /** The number of probes. With only a few, the loss is coarse. */
  sent?: number | undefined;
  /** True if the values can be from a period that only overlaps the step. */
  isApproximate?: boolean | undefined;
}

export interface FaultPeriod extends TimeRange {
  level: FaultLevel | "silenced";
  /** The sentence for the readout. By default the readout gives the level and the start. */
  text?: string;
  /** True if only scans show the fault, so that the chart's values can be good during it. */
  isScanned?: boolean;
}

export function overlaps(a: TimeRange, b: TimeRange): boolean {
  return a.sinceMs < b.untilMs && b.sinceMs < a.untilMs;
}

export function contains({ sinceMs, untilMs }: TimeRange, atMs: number): boolean {
  return sinceMs <= atMs && atMs < untilMs;
}

/** A scale is linear if it begins at 0, and otherwise logarithmic. */
export interface Scale {
  bottom: number;
  top: number;
}

/** On a linear scale, a value that is this many times smaller than the top would look like 0. */
const MAX_LINEAR_RATIO = 25;
const MIN_LOSS_SCALE_RATIO = 0.01;

export function latencyScaleOf(steps: readonly ChartStep[]): Scale | undefined {
  const times = steps.flatMap(({ latencyUs, highLatencyUs }) => [latencyUs ?? [], highLatencyUs ?? []].flat());
  if (times.length === 0) return undefined;
  const [lowest, top] = [Math.max(1, Math.min(...times)), roundUp(Math.max(1, ...times))];
  return { bottom: top / lowest > MAX_LINEAR_RATIO ? 10 ** Math.floor(Math.log10(lowest / 2)) : 0, top };
}

export function lossScaleOf(steps: readonly ChartStep[]): Scale | undefined {
  const ratios = steps.map(({ lossRatio, highLossRatio = lossRatio }) => highLossRatio);
  return steps.length === 0 ? undefined : { bottom: 0, top: roundUp(Math.max(MIN_LOSS_SCALE_RATIO, ...ratios)) };
}

function roundUp(value: number): number {
  const power = 10 ** Math.floor(Math.log10(value));
  const tops = [1, 2, 3, 5].map((factor) => Number((factor * power).toPrecision(1)));
  return tops.find((top) => top >= value) ?? 10 * power;
}

/** Returns the value's height on the scale, from 0 to 1. */
export function heightOn({ bottom, top }: Scale, value: number): number {
  return bottom === 0 ? value / top : Math.max(0, Math.log(value / bottom) / Math.log(top / bottom));
}

/** Returns the time's place in the range, from 0 to 1. */
export function placeIn({ sinceMs, untilMs }: TimeRange, atMs: number): number {
  return Math.min(1, Math.max(0, (atMs - sinceMs) / (untilMs - sinceMs)));
}

const TICK_INTERVALS_MS = [
  ...[1, 2, 5, 15, 30, 60, 120, 300, 600, 900, 1_800].map((seconds) => seconds * 1_000),
  ...[1, 2, 3, 6, 12, 24, 48, 96].map((hours) => hours * HOUR_MS),
];
const MAX_TICKS = 5;

/** Returns the round times of the range, with labels such as `14:05`, `14:05:30`, or `01-09` for a day. */
export function ticksOf({ sinceMs, untilMs }: TimeRange): { atMs: number; label: string }[] {
  const everyMs = TICK_INTERVALS_MS.find((ms) => (untilMs - sinceMs) / ms <= MAX_TICKS) ?? 7 * DAY_MS;
  const first = Math.ceil(sinceMs / everyMs);
  return Array.from({ length: Math.ceil(untilMs / everyMs) - first }, (_, i) => {
    const atMs = (first + i) * everyMs;
    const time = new Date(atMs).toISOString();
    const isDate = atMs % DAY_MS === 0 && untilMs - sinceMs > DAY_MS;
    return { atMs, label: isDate ? time.slice(5, 10) : time.slice(11, everyMs < 60_000 ? 19 : 16) };
  });
}

/**
 * Returns the time to which an arrow key moves the pointer: the middle of the next step, gap or fault. Without a
 * pointer, both keys begin with the newest.
 */
export function nextStopMs(
  range: TimeRange,
  parts: readonly TimeRange[],
  fromMs: number | undefined,
  direction: number,
): number {
  const inner = parts.flatMap(({ sinceMs, untilMs }) => [sinceMs, untilMs]).filter((ms) => contains(range, ms));
  const edges = [...new Set([range.sinceMs, ...inner, range.untilMs])].sort((a, b) => a - b);
  const last = edges.length - 2;
  const wanted = fromMs === undefined ? last : edges.findLastIndex((ms) => ms <= fromMs) + direction;
  const index = Math.min(last, Math.max(0, wanted));
  return ((edges[index] ?? 0) + (edges[index + 1] ?? 0)) / 2;
}

const latencyText = (us: number): string => formatMs(us / 1_000);

/** Returns a text such as `14:05:00, 30 s: 0.49 ms (p95 0.61 ms), 13 % loss (4 of 30)`. */
export function stepText(step: ChartStep, highName: string, nowMs: number): string {
  const { sinceMs, untilMs, latencyUs, highLatencyUs, lossRatio, highLossRatio, sent, isApproximate } = step;
  const time = `${isApproximate ? "about " : ""}${formatDatedUtcTime(sinceMs, nowMs)}`;
  const high = highLatencyUs === undefined ? "" : ` (${highName} ${latencyText(highLatencyUs)})`;
  const untimed = lossRatio === 1 ? "no reply" : "not timed";
  const latency = latencyUs === undefined ? untimed : `${latencyText(latencyUs)}${high}`;
  const count = sent === undefined ? "" : ` (${Math.round(lossRatio * sent)} of ${sent})`;
  const highLoss = highLossRatio === undefined ? "" : ` (${highName} ${percentText(highLossRatio)})`;
  return `${time}, ${formatTimeSpan(untilMs - sinceMs)}: ${latency}, ${percentText(lossRatio)} loss${count}${highLoss}`;
}

/** The newest step is a few seconds old, which is no reason to speak of a gap. */
const MIN_COVERED_SHARE = 0.95;
/** The summary names a high value that exceeds every median by this much. */
const NOTABLE_PEAK_US = 5_000;

/** Sums up the steps of the range, and says how much of it they cover. */
export function summaryText(steps: readonly ChartStep[], range: TimeRange): string {
  if (steps.length === 0) return "No data in this period.";
  const times = steps.flatMap(({ latencyUs }) => latencyUs ?? []);
  const span = [...new Set([Math.min(...times), Math.max(...times)].map(latencyText))].join(" to ");
  const lossRatio = Math.max(...steps.map((step) => step.highLossRatio ?? step.lossRatio));
  const loss = lossRatio === 0 ? "no loss" : `up to ${percentText(lossRatio)} loss`;
  const share = steps.reduce((sum, step) => sum + placeIn(range, step.untilMs) - placeIn(range, step.sinceMs), 0);
  const covered = formatTimeSpan(Math.round(share * (range.untilMs - range.sinceMs)));
  const highestUs = Math.max(...steps.map((step) => step.highLatencyUs ?? 0));
  const peaks = highestUs > Math.max(...times) + NOTABLE_PEAK_US ? ` with peaks of ${latencyText(highestUs)}` : "";
  const values = `${times.length === 0 ? "No reply was timed" : `Median ${span}${peaks}`}, ${loss}`;
  return share < MIN_COVERED_SHARE ? `${values} in the ${covered} with data.` : `${values}.`;
}

/** Returns a text such as `bad 06:20:11 to 06:34:02` or `degraded since 08:40:00`. */
export function faultPeriodText({ level, sinceMs, untilMs, isScanned }: FaultPeriod, nowMs: number): string {
  const [since, until] = [sinceMs, untilMs].map((ms) => formatDatedUtcTime(ms, nowMs));
  const period = untilMs >= nowMs ? `since ${since}` : `${since} to ${until}`;
  return `${level} ${period}${isScanned ? ", which these probes can miss" : ""}`;
}
