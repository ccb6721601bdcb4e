/**
 * Detects whether this process was stalled for more than a tenth of the last minute, because it was suspended, starved
 * of CPU or busy with one long task. Its measurements then say little about the network. stamp/stall-detector.ts
 * handles stalls that delay single packets.
 *
 * The monitor has no timer of its own. It samples the probing loop, which sleeps for about a second at a time. The
 * share of late wake-ups equals the share of stalled time, so each late sleep counts with its whole length.
 */
const WINDOW_MS = 60_000;
const MOST = 0.1;
/** A smaller delay is no stall, because timers on a busy machine are up to 10 ms late. */
const LATE_MS = 50;
/** The process counts as starved of CPU if STARVED_SLEEPS sleeps of the last minute ended at least this late. */
const STARVED_LATE_MS = 15;
const STARVED_SLEEPS = 10;
/** A single wake-up this late means that the process was frozen. */
const FROZEN_MS = 2_000;
const GOLDEN_RATIO = 0.618;

interface Stop {
  untilMs: number;
  ms: number;
}

/** Estimates how long this process was stalled in the last minute. All times are monotonic. */
export class Standstill {
  #stops: readonly Stop[] = [];
  #slept: { dueMs: number; ms: number } | undefined;
  #turn = 0;
  /** The last minute's late wake-ups, each with its time and delay. */
  #late: readonly Stop[] = [];

  /**
   * Returns the length of the next sleep, 0.5 to 1.5 s. It varies, because a fixed length could stay in phase with
   * periodic stalls.
   */
  sleeps(nowMs: number): number {
    this.#turn = (this.#turn + GOLDEN_RATIO) % 1;
    const ms = Math.round(1_000 * (0.5 + this.#turn));
    this.#slept = { dueMs: nowMs + ms, ms };
    return ms;
  }

  woke(nowMs: number): void {
    const ms = nowMs - (this.#slept?.dueMs ?? nowMs);
    const late = ms < STARVED_LATE_MS ? [] : [{ untilMs: nowMs, ms }];
    this.#late = [...this.#late.filter(({ untilMs }) => nowMs - untilMs < WINDOW_MS), ...late];
    this.#stops = this.#until(nowMs);
    this.#slept = undefined;
  }

  /**
   * Whether the process was frozen or starved of CPU in the last minute. The threshold is lower than that of `isLong`.
   */
  get hasStalled(): boolean {
    return this.#late.length >= STARVED_SLEEPS || this.#late.some(({ ms }) => ms >= FROZEN_MS);
  }

  /** Returns whether stalls took over a tenth of the last minute, including a sleep that is overdue at this moment. */
  isLong(nowMs: number): boolean {
    return this.#until(nowMs).reduce((sum, { ms }) => sum + ms, 0) > WINDOW_MS * MOST;
  }

  #until(nowMs: number): Stop[] {
    const { dueMs, ms } = this.#slept ?? { dueMs: nowMs, ms: 0 };
    const lateMs = nowMs - dueMs;
    const stop = lateMs < LATE_MS ? [] : [{ untilMs: nowMs, ms: ms / 2 + Math.max(ms / 2, lateMs) }];
    return [...this.#stops.filter(({ untilMs }) => nowMs - untilMs < WINDOW_MS), ...stop];
  }
}
