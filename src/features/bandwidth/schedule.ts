/**
 * When this node tests which other one. Pure. Each node draws its times at random, so no node can choose its testers.
 * On average a node is tested by three others a day. A new node is tested by three within the first minutes.
 */

import { isPast } from "../../beacon/records/record.js";

const TESTS_A_DAY = 3;
export const DAY_MS = 86_400_000;
/** Between two tests of the same pair. */
const LEAST_DAYS = 0.5;
const FIRST_MS = 120_000;
/** Between two attempts at first, and at most. */
const RETRY_MS = 20_000;
const LAST_RETRY_MS = 3_600_000;

export interface Turn {
  dueMs: number;
  /** Since when it has been tried in vain. */
  triedSinceMs?: number;
}

export class TestSchedule {
  readonly #turns: Map<string, Turn>;

  /** `before`: from an earlier run of this sidecar, by node name. */
  constructor(
    private readonly random: () => number,
    before: Iterable<readonly [string, Turn]> = [],
  ) {
    this.#turns = new Map(before);
  }

  /** Of these nodes the one whose turn it is. */
  next(names: readonly string[], nowMs: number): string | undefined {
    for (const name of names) {
      if (!this.#turns.has(name))
        this.#turns.set(name, { dueMs: nowMs + this.random() * this.#share(names) * FIRST_MS });
    }
    // A turn that is later than any that can be drawn is of a clock that was ahead.
    const latestMs = nowMs + this.#mostDays(names) * DAY_MS;
    const due = names.filter((name) => {
      const { dueMs = Infinity } = this.#turns.get(name) ?? {};
      return dueMs <= nowMs || !isPast(dueMs, latestMs);
    });
    return due[Math.floor(this.random() * due.length)];
  }

  /**
   * The next time is drawn from a wide range: after all were tested at the start, the tests are soon spread over the
   * days.
   */
  tested(name: string, names: readonly string[], nowMs: number): void {
    const days = LEAST_DAYS + (this.#mostDays(names) - LEAST_DAYS) * this.random();
    this.#turns.set(name, { dueMs: nowMs + days * DAY_MS });
  }

  /** Returns for how long it has failed in this turn, which ends after a day. */
  failed(name: string, names: readonly string[], nowMs: number): number {
    const { triedSinceMs: before = nowMs } = this.#turns.get(name) ?? {};
    const triedSinceMs = isPast(before, nowMs) ? Math.min(before, nowMs) : nowMs;
    const forMs = nowMs - triedSinceMs;
    const waitMs = Math.min(LAST_RETRY_MS, RETRY_MS + forMs / 2);
    if (forMs >= DAY_MS) this.tested(name, names, nowMs);
    else this.#turns.set(name, { dueMs: nowMs + waitMs * (0.75 + this.random() / 2), triedSinceMs });
    return forMs;
  }

  /** For the next run. Without nodes that have been gone for long. */
  all(nowMs: number): [string, Turn][] {
    return [...this.#turns].filter(([, { dueMs }]) => nowMs - dueMs < 7 * DAY_MS);
  }

  #mostDays(names: readonly string[]): number {
    return 2 * this.#share(names) - LEAST_DAYS;
  }

  /** So many times as long as if all others would test a node three times a day. */
  #share(names: readonly string[]): number {
    return Math.max(1, names.length / TESTS_A_DAY);
  }
}
