/**
 * Whether this process stood still for more than a tenth of the last minute: stopped, without a processor, or busy with
 * one long task. What it measured then says little about its network. Not about single packets: that is
 * stamp/stall-detector.ts.
 *
 * Nothing wakes up for it. A loop that sleeps for about a second, again and again, tells when it wakes. As many of its
 * sleeps end late as the process stands still, so that each late one stands for its whole length.
 */
const WINDOW_MS = 60_000;
const MOST = 0.1;
/** Timers of a busy machine are up to 10 ms late. */
const LATE_MS = 50;
/** A process is short of processor time if a fifth of its last minute's sleeps ended this late, or one very late. */
const STARVED_LATE_MS = 15;
const STARVED_SLEEPS = 10;
const FROZEN_MS = 2_000;
const GOLDEN_RATIO = 0.618;

interface Stop {
  untilMs: number;
  ms: number;
}

/** All times are monotonic. */
export class Standstill {
  #stops: readonly Stop[] = [];
  #slept: { dueMs: number; ms: number } | undefined;
  #turn = 0;
  /** When the sleeps of the last minute ended that were late, and by how much. */
  #late: readonly Stop[] = [];

  /** How long to sleep now: 0.5 to 1.5 s. Equal lengths would be in step with a process that stops regularly. */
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

  /** Whether the process was frozen or short of processor time in the last minute. It takes less than `isLong`. */
  get hasStalled(): boolean {
    return this.#late.length >= STARVED_SLEEPS || this.#late.some(({ ms }) => ms >= FROZEN_MS);
  }

  /** Also if the loop has not woken yet. */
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
