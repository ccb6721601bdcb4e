/** Splits a chart's time into columns, and decides in which of them a link was faulty. Pure. */
import { DAY_MS } from "../../base/text/time-text.js";
import { type LinkIssue, isLossy, isSlow } from "../../beacon/diagnosis/link-issue.js";
import type { LinkStepStats } from "../../sidecar/probe/links/link-history.js";

export const HISTORY_STEP_MS = 300_000;
export const STEPS_PER_DAY = 288;

/** The five-minute steps of the last day, oldest first. A step without a measurement is null. */
export type LinkHistory = readonly (LinkStepStats | null)[];

export interface TimeRange {
  sinceMs: number;
  untilMs: number;
}

export interface FaultPeriod extends TimeRange {
  level: LinkIssue["level"] | "silenced";
  /** False if the link only lies within the fault's scope, and might not have existed at that time. */
  isCertain: boolean;
  kind: LinkIssue["kind"];
}

/** The time of a state, and of its first measurements. */
export interface ChartTimes {
  atMs: number;
  historySinceMs?: number | undefined;
}

/** Returns as many columns as a day has steps. Without a range they are those steps, and the last contains `atMs`. */
export function columnsOf(range: TimeRange | undefined, atMs: number): TimeRange[] {
  const endOfDayMs = (Math.floor(atMs / HISTORY_STEP_MS) + 1) * HISTORY_STEP_MS;
  const { sinceMs, untilMs } = range ?? { sinceMs: endOfDayMs - DAY_MS, untilMs: endOfDayMs };
  const widthMs = (untilMs - sinceMs) / STEPS_PER_DAY;
  return Array.from({ length: STEPS_PER_DAY }, (_, i) => ({
    sinceMs: sinceMs + i * widthMs,
    untilMs: sinceMs + (i + 1) * widthMs,
  }));
}

export function historyStepIndex(ms: number, atMs: number): number {
  return STEPS_PER_DAY - 1 + Math.floor(ms / HISTORY_STEP_MS) - Math.floor(atMs / HISTORY_STEP_MS);
}

/** The first step begins before the first measurement, and has no value for that time. */
export function momentOf(history: LinkHistory, column: TimeRange, { atMs, historySinceMs = 0 }: ChartTimes) {
  return column.untilMs <= historySinceMs ? null : (history[historyStepIndex(column.sinceMs, atMs)] ?? null);
}

export function overlaps(fault: TimeRange, column: TimeRange): boolean {
  return fault.sinceMs <= column.untilMs && fault.untilMs >= column.sinceMs;
}

function roundTripLossOf(moment: LinkStepStats | null): number {
  return moment ? 1 - (1 - moment.toLossRatio) * (1 - moment.fromLossRatio) : 0;
}

/** These faults cost regular probes. Lost large probes, new flows and handshakes are faults of their own. */
const LOSSY_KINDS: readonly LinkIssue["kind"][] = ["no-answer", "probe-port", "loss", "some-paths", "flapping"];

export function isLossFault({ kind }: FaultPeriod): boolean {
  return LOSSY_KINDS.includes(kind);
}

/**
 * Returns each column's round-trip loss. A step's average also covers the time before and after a fault, and the next
 * step's five minutes can still reach into it. These steps therefore show loss only while the fault lasts.
 */
export function lossesOf(
  columns: readonly TimeRange[],
  history: LinkHistory,
  faults: readonly FaultPeriod[],
  times: ChartTimes,
): number[] {
  const lossy = faults.filter(isLossFault);
  const stepOf = (ms: number): number => historyStepIndex(ms, times.atMs);
  const edges = new Set(
    lossy.flatMap(({ sinceMs, untilMs }) => [sinceMs, untilMs, untilMs + HISTORY_STEP_MS].map(stepOf)),
  );
  return columns.map((column) => {
    const isBeside = edges.has(stepOf(column.sinceMs)) && !lossy.some((fault) => overlaps(fault, column));
    return isBeside ? 0 : roundTripLossOf(momentOf(history, column, times));
  });
}

export function usualUsOf(history: LinkHistory): number | undefined {
  const times = history.flatMap((moment) => moment?.p50Us ?? []).sort((a, b) => a - b);
  return times[Math.floor(times.length / 2)];
}

/**
 * The known faults take precedence over the history, because their times are exact. The history's five-minute averages
 * miss a short fault and outlast a long one, so near a fault they count only where they continue an outage.
 */
export function levelsOf(
  columns: readonly TimeRange[],
  history: LinkHistory,
  faults: readonly FaultPeriod[],
  times: ChartTimes,
): (FaultPeriod["level"] | undefined)[] {
  const usualUs = usualUsOf(history);
  // Peers stop probing a dead node, so a link can lack all measurements between the two ends of its outage.
  const own = faults.filter((fault) => fault.isCertain || isMeasuredAround(fault, history, times.atMs));
  const levels = columns.map((column) => {
    const present = own.filter((fault) => overlaps(fault, column));
    if (present.length > 0) return present.some(({ level }) => level === "bad") ? "bad" : present[0]?.level;
    const moment = momentOf(history, column, times);
    if (moment === null) return undefined;
    const { p50Us } = moment;
    const near = { sinceMs: column.sinceMs - 2 * HISTORY_STEP_MS, untilMs: column.untilMs + HISTORY_STEP_MS };
    if (faults.some((fault) => overlaps(fault, near))) return p50Us === undefined ? "unanswered" : undefined;
    return p50Us === undefined || isLossy(roundTripLossOf(moment)) || isSlow(p50Us, usualUs ?? p50Us)
      ? "bad"
      : undefined;
  });
  const isDecided = (level: (typeof levels)[number]): boolean => level !== "unanswered";
  return levels.map((level, i) => {
    if (level !== "unanswered") return level;
    // An outage can also begin before the chart does.
    const before = levels.findLastIndex((one, j) => j < i && isDecided(one));
    const after = levels.slice(i).find(isDecided);
    return (before === -1 || levels[before] !== undefined) && after !== "unanswered" ? after : undefined;
  });
}

function isMeasuredAround({ sinceMs, untilMs }: TimeRange, history: LinkHistory, atMs: number): boolean {
  const first = Math.max(0, historyStepIndex(sinceMs, atMs) - 1);
  return history.slice(first, historyStepIndex(untilMs, atMs) + 2).some(Boolean);
}
