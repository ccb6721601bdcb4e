/**
 * Decides when this node tests which peer. Each node picks its times at random, so no node can choose its testers. On
 * average, a node is tested three times a day, and a new node three times within its first minutes.
 */

import { isNotInFuture } from "../../beacon/records/record.js";
import { DAY_MS, HOUR_MS } from "../../base/text/time-text.js";

const TESTS_PER_DAY = 3;
const MIN_DAYS_BETWEEN_TESTS = 0.5;
/** A new peer's first test is due within this time. With more than three peers, the time grows in proportion. */
const FIRST_TEST_WINDOW_MS = 120_000;
/** A failed test is retried after this delay plus half the time since its first failure. */
const MIN_RETRY_DELAY_MS = 20_000;
const MAX_RETRY_DELAY_MS = 3_600_000;

/** The schedule entry of one peer. It is stored on disk, with times in Unix milliseconds. */
export interface ScheduledTest {
  dueMs: number;
  /** The first failed attempt was at this time. Absent unless the test is being retried. */
  triedSinceMs?: number;
}

export class TestSchedule {
  readonly #scheduled: Map<string, ScheduledTest>;

  /** `before` is the schedule that the sidecar's previous run stored, keyed by node name. */
  constructor(
    private readonly random: () => number,
    before: Iterable<readonly [string, ScheduledTest]> = [],
  ) {
    this.#scheduled = new Map(before);
  }

  /** Returns a random one of the named peers whose test is due, or undefined if none is. */
  pickDuePeer(names: readonly string[], nowMs: number): string | undefined {
    for (const name of names) {
      if (!this.#scheduled.has(name))
        this.#scheduled.set(name, {
          dueMs: nowMs + this.random() * this.#meanDaysBetweenTests(names) * FIRST_TEST_WINDOW_MS,
        });
    }
    // A time later than any that could be scheduled comes from a clock that was ahead, so it counts as due.
    const latestMs = nowMs + this.#maxDaysBetweenTests(names) * DAY_MS;
    const due = names.filter((name) => {
      const { dueMs = Infinity } = this.#scheduled.get(name) ?? {};
      return dueMs <= nowMs || !isNotInFuture(dueMs, latestMs);
    });
    return due[Math.floor(this.random() * due.length)];
  }

  /**
   * Schedules the peer's next test. The time is sampled from a wide range, so that tests which all ran at the start
   * soon spread over the days.
   */
  scheduleNextTest(name: string, names: readonly string[], nowMs: number): void {
    const days = MIN_DAYS_BETWEEN_TESTS + (this.#maxDaysBetweenTests(names) - MIN_DAYS_BETWEEN_TESTS) * this.random();
    this.#scheduled.set(name, { dueMs: nowMs + days * DAY_MS });
  }

  /**
   * Schedules a retry of a failed test or, after a day of failures, the next regular test. Returns the time since the
   * first failure, in ms.
   */
  scheduleRetry(name: string, names: readonly string[], nowMs: number): number {
    const { triedSinceMs: before = nowMs } = this.#scheduled.get(name) ?? {};
    const triedSinceMs = isNotInFuture(before, nowMs) ? Math.min(before, nowMs) : nowMs;
    const forMs = nowMs - triedSinceMs;
    const waitMs = Math.min(MAX_RETRY_DELAY_MS, MIN_RETRY_DELAY_MS + forMs / 2);
    if (forMs >= DAY_MS) this.scheduleNextTest(name, names, nowMs);
    else this.#scheduled.set(name, { dueMs: nowMs + waitMs * (0.75 + this.random() / 2), triedSinceMs });
    return forMs;
  }

  /** Returns the entries to store on disk. Entries that have been overdue for a week are dropped. */
  entriesToStore(nowMs: number): [string, ScheduledTest][] {
    return [...this.#scheduled].filter(([, { dueMs }]) => nowMs - dueMs < 7 * DAY_MS);
  }

  #maxDaysBetweenTests(names: readonly string[]): number {
    return 2 * this.#meanDaysBetweenTests(names) - MIN_DAYS_BETWEEN_TESTS;
  }

  /** Returns the factor that stretches the intervals, so that all peers together test a node three times a day. */
  #meanDaysBetweenTests(names: readonly string[]): number {
    return Math.max(1, names.length / TESTS_PER_DAY);
  }
}

const HOURS_PER_DAY = 24;
const QUIET_HOURS_PER_DAY = 8;
/** An hour's typical traffic is an exponentially weighted moving average, in which the newest day has this weight. */
const EWMA_WEIGHT = 1 / 4;

/** Learns which hours of the day have the least traffic on this node. Nothing is stored, so a restart starts over. */
export class QuietHours {
  /** The average rate in kbit/s, keyed by hour of the day (UTC). */
  readonly #averageKbitByHour = new Map<number, number>();
  #currentHour = 0;
  #currentHourRates: number[] = [];

  addSample(nowMs: number, kbit: number): void {
    const hour = Math.floor(nowMs / HOUR_MS);
    if (hour !== this.#currentHour && this.#currentHourRates.length > 0) {
      const average = this.#currentHourRates.reduce((sum, rate) => sum + rate, 0) / this.#currentHourRates.length;
      const before = this.#averageKbitByHour.get(this.#currentHour % HOURS_PER_DAY) ?? average;
      this.#averageKbitByHour.set(this.#currentHour % HOURS_PER_DAY, before + EWMA_WEIGHT * (average - before));
      this.#currentHourRates = [];
    }
    this.#currentHour = hour;
    this.#currentHourRates.push(kbit);
  }

  /** Returns true in the eight quietest hours of the day, and in every hour until a whole day has been observed. */
  isQuiet(nowMs: number): boolean {
    const own = this.#averageKbitByHour.get(Math.floor(nowMs / HOUR_MS) % HOURS_PER_DAY);
    if (own === undefined || this.#averageKbitByHour.size < HOURS_PER_DAY) return true;
    return [...this.#averageKbitByHour.values()].filter((average) => average < own).length < QUIET_HOURS_PER_DAY;
  }
}
