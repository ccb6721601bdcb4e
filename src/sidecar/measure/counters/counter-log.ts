/** Keeps the recent rises of this node's counters, and tells which of them rose with a fault. It does no I/O. */
import { RISE_WINDOW_MS } from "../../../beacon/diagnosis/causes/counters.js";
import { COUNTER_SOURCES, DEFAULT_MIN_COUNT } from "../../../beacon/diagnosis/causes/sources.js";
import type { Cause, CounterReport } from "../../../beacon/records/record.js";
import { MAX_CAUSES } from "../../../beacon/records/codecs/state-codec.js";
import { type CounterValue, isSameCounter, risesBetween } from "./counter-reader.js";

/** An interval is the time between two readings. */
interface Interval {
  fromMs: number;
  toMs: number;
  /** A rise that has explained a fault is no part of the usual rate, so that it also explains the fault's return. */
  rises: (CounterValue & { wasCause?: true })[];
}

/** The usual rate is that of this time before a fault. With under 10 s of history, the usual rate is unknown. */
const BASELINE_MS = 3_600_000;
const MIN_BASELINE_MS = 10_000;
/** The links tell a fault's start only by its first lost or late probe, which can come this much later. */
const START_MARGIN_MS = 10_000;
const ABOVE_USUAL_FACTOR = 5;
/** A fault that lasts longer than this loses its report. Its incident keeps the cause. */
const MAX_FAULT_AGE_MS = 86_400_000;

export class CounterLog {
  #intervals: Interval[] = [];
  #last: { values: readonly CounterValue[]; atMs: number } | undefined;

  add(values: readonly CounterValue[], atMs: number, faultStartsMs: readonly number[]): void {
    const last = this.#last;
    this.#last = { values, atMs };
    // After a step of the clock, the stored times do not fit those of new faults.
    if (last === undefined || atMs < last.atMs) return void (this.#intervals = []);
    this.#intervals.push({ fromMs: last.atMs, toMs: atMs, rises: risesBetween(last.values, values) });
    const oldestMs = Math.max(atMs - MAX_FAULT_AGE_MS, Math.min(atMs, ...faultStartsMs)) - BASELINE_MS;
    this.#intervals = this.#intervals.filter(({ toMs }) => toMs > oldestMs);
  }

  /** Returns undefined if no counter was read before one of these faults began, so that no usual rate is known. */
  report(faultStartsMs: readonly number[]): CounterReport | undefined {
    const { values = [] } = this.#last ?? {};
    const splits = faultStartsMs.toSorted((a, b) => a - b).flatMap((startMs) => this.#splitAt(startMs) ?? []);
    if (splits.length === 0 || values.length === 0) return undefined;
    const causes = values.flatMap((counter) => {
      for (const split of splits) {
        const cause = causeOf(counter, split);
        if (cause !== undefined) return cause;
      }
      return [];
    });
    return { read: [...new Set(values.map(({ counter }) => counter))], causes: causes.slice(0, MAX_CAUSES) };
  }

  #splitAt(startMs: number): Split | undefined {
    const first = this.#intervals.findIndex(({ toMs }) => toMs > startMs - START_MARGIN_MS);
    const before = this.#intervals.slice(0, Math.max(0, first)).filter(({ toMs }) => toMs > startMs - BASELINE_MS);
    if (durationMs(before) < MIN_BASELINE_MS) return undefined;
    const during = this.#intervals.slice(first);
    return { before, during, onset: during.filter(({ fromMs }) => fromMs < startMs + RISE_WINDOW_MS) };
  }
}

/** `onset` is the first part of `during`. */
type Split = Record<"before" | "onset" | "during", readonly Interval[]>;

function causeOf(now: CounterValue, { before, onset, during }: Split): Cause | undefined {
  const { value, ...counter } = now;
  const { minCount = DEFAULT_MIN_COUNT, isCondition } = COUNTER_SOURCES.find(({ name }) => name === now.counter) ?? {};
  const risesIn = (intervals: readonly Interval[]) =>
    intervals.flatMap(({ rises }) => rises.filter((rise) => isSameCounter(rise, counter)));
  const early = total(risesIn(onset));
  if (early < minCount || (isCondition && value === 0)) return undefined;
  const usualPerMs = total(risesIn(before).filter(({ wasCause }) => !wasCause)) / durationMs(before);
  if (early <= ABOVE_USUAL_FACTOR * usualPerMs * durationMs(onset)) return undefined;
  const rises = risesIn(during);
  for (const rise of rises) rise.wasCause = true;
  const risen = during.filter((interval) => interval.rises.some((rise) => isSameCounter(rise, counter)));
  return { ...counter, count: total(rises), sinceMs: risen[0]?.fromMs ?? 0, untilMs: risen.at(-1)?.toMs ?? 0 };
}

function total(rises: readonly CounterValue[]): number {
  return rises.reduce((sum, { value }) => sum + value, 0);
}

function durationMs(intervals: readonly Interval[]): number {
  return (intervals.at(-1)?.toMs ?? 0) - (intervals[0]?.fromMs ?? 0);
}
