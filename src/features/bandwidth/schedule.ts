/**
 * Decides when this node tests which peer. Each node picks its times at random, so no node can choose its testers. On
 * average, a node is tested three times a day, and a new node three times within its first minutes.
 */

import { isPast } from "../../beacon/records/record.js";

const TESTS_A_DAY = 3;
export const DAY_MS = 86_400_000;
const LEAST_DAYS = 0.5;
/** A new peer's first test is due within this time, multiplied by the schedule's stretch factor. */
const FIRST_MS = 120_000;
/** The delay between attempts starts at the minimum and grows by half the time for which the test has failed. */
const RETRY_MS = 20_000;
const LAST_RETRY_MS = 3_600_000;

/** This is the schedule entry of one peer. It is stored on disk, with times in Unix milliseconds. */
export interface Turn {
  dueMs: number;
  /** The first failed attempt was at this time. The field is absent unless the test is being retried. */
  triedSinceMs?: number;
}

export class TestSchedule {
  readonly #turns: Map<string, Turn>;

  /** `before` is the schedule that the sidecar's previous run stored, keyed by node name. */
  constructor(
    private readonly random: () => number,
    before: Iterable<readonly [string, Turn]> = [],
  ) {
    this.#turns = new Map(before);
  }

  /** Returns a random one of the named peers whose test is due, or undefined if none is. */
  next(names: readonly string[], nowMs: number): string | undefined {
    for (const name of names) {
      if (!this.#turns.has(name))
        this.#turns.set(name, { dueMs: nowMs + this.random() * this.#share(names) * FIRST_MS });
    }
    // A time later than any that could be scheduled comes from a clock that was ahead, so it counts as due.
    const latestMs = nowMs + this.#mostDays(names) * DAY_MS;
    const due = names.filter((name) => {
      const { dueMs = Infinity } = this.#turns.get(name) ?? {};
      return dueMs <= nowMs || !isPast(dueMs, latestMs);
    });
    return due[Math.floor(this.random() * due.length)];
  }

  /**
   * Schedules the peer's next test. The time is sampled from a wide range, so that tests which all ran at the start
   * soon spread over the days.
   */
  tested(name: string, names: readonly string[], nowMs: number): void {
    const days = LEAST_DAYS + (this.#mostDays(names) - LEAST_DAYS) * this.random();
    this.#turns.set(name, { dueMs: nowMs + days * DAY_MS });
  }

  /** Schedules a retry, or gives up until the next regular test after a day. Returns how long it has failed, in ms. */
  failed(name: string, names: readonly string[], nowMs: number): number {
    const { triedSinceMs: before = nowMs } = this.#turns.get(name) ?? {};
    const triedSinceMs = isPast(before, nowMs) ? Math.min(before, nowMs) : nowMs;
    const forMs = nowMs - triedSinceMs;
    const waitMs = Math.min(LAST_RETRY_MS, RETRY_MS + forMs / 2);
    if (forMs >= DAY_MS) this.tested(name, names, nowMs);
    else this.#turns.set(name, { dueMs: nowMs + waitMs * (0.75 + this.random() / 2), triedSinceMs });
    return forMs;
  }

  /** Returns the entries to store on disk. Entries that have been overdue for a week are dropped. */
  all(nowMs: number): [string, Turn][] {
    return [...this.#turns].filter(([, { dueMs }]) => nowMs - dueMs < 7 * DAY_MS);
  }

  #mostDays(names: readonly string[]): number {
    return 2 * this.#share(names) - LEAST_DAYS;
  }

  /** Returns the factor that stretches the intervals, so that all peers together test a node three times a day. */
  #share(names: readonly string[]): number {
    return Math.max(1, names.length / TESTS_A_DAY);
  }
}
