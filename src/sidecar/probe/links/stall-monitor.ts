/**
 * Detects whether this process was stalled for more than a tenth of the last minute, because it was suspended, starved
 * of CPU or busy with one long task. Its measurements then say little about the network. stamp/stall-detector.ts
 * handles stalls that delay single packets.
 *
 * The monitor has no timer of its own. It samples the probing loop, which sleeps for about a second at a time. The
 * share of late wake-ups equals the share of stalled time, so each late sleep counts with its whole length.
 */
const WINDOW_MS = 60_000;
const MAX_STALLED_SHARE = 0.1;
/** A timer that is less late than this is not a stall, because timers on a busy machine are up to 10 ms late. */
const MIN_STALL_MS = 50;
/**
 * The process counts as starved of CPU if LATE_WAKE_UPS_FOR_STARVATION sleeps of the last minute ended at least this
 * late.
 */
const MIN_LATE_WAKE_UP_MS = 15;
const LATE_WAKE_UPS_FOR_STARVATION = 10;
/** A single wake-up this late means that the process was frozen. */
const MIN_FREEZE_MS = 2_000;
const SLEEP_PHASE_INCREMENT = 0.618;

interface Stall {
  untilMs: number;
  ms: number;
}

/** Estimates how long this process was stalled in the last minute. All times are monotonic. */
export class StallMonitor {
  #stalls: readonly Stall[] = [];
  #pendingSleep: { dueMs: number; ms: number } | undefined;
  #sleepLengthPhase = 0;
  /** The last minute's late wake-ups, each with its time and delay. */
  #lateWakeUps: readonly Stall[] = [];

  /**
   * Returns the length of the next sleep, 0.5 to 1.5 s. It varies, because a fixed length could stay in phase with
   * periodic stalls.
   */
  beginSleep(nowMs: number): number {
    this.#sleepLengthPhase = (this.#sleepLengthPhase + SLEEP_PHASE_INCREMENT) % 1;
    const ms = Math.round(1_000 * (0.5 + this.#sleepLengthPhase));
    this.#pendingSleep = { dueMs: nowMs + ms, ms };
    return ms;
  }

  endSleep(nowMs: number): void {
    const ms = nowMs - (this.#pendingSleep?.dueMs ?? nowMs);
    const late = ms < MIN_LATE_WAKE_UP_MS ? [] : [{ untilMs: nowMs, ms }];
    this.#lateWakeUps = [...this.#lateWakeUps.filter(({ untilMs }) => nowMs - untilMs < WINDOW_MS), ...late];
    this.#stalls = this.#stallsInLastMinute(nowMs);
    this.#pendingSleep = undefined;
  }

  /**
   * The value is true if the process was frozen or starved of CPU in the last minute. It takes less stalling than
   * `hasLongStall` does.
   */
  get hasStalled(): boolean {
    return (
      this.#lateWakeUps.length >= LATE_WAKE_UPS_FOR_STARVATION ||
      this.#lateWakeUps.some(({ ms }) => ms >= MIN_FREEZE_MS)
    );
  }

  /** Returns whether stalls took over a tenth of the last minute, including a sleep that is overdue at this moment. */
  hasLongStall(nowMs: number): boolean {
    return this.#stallsInLastMinute(nowMs).reduce((sum, { ms }) => sum + ms, 0) > WINDOW_MS * MAX_STALLED_SHARE;
  }

  #stallsInLastMinute(nowMs: number): Stall[] {
    const { dueMs, ms } = this.#pendingSleep ?? { dueMs: nowMs, ms: 0 };
    const lateMs = nowMs - dueMs;
    const stop = lateMs < MIN_STALL_MS ? [] : [{ untilMs: nowMs, ms: ms / 2 + Math.max(ms / 2, lateMs) }];
    return [...this.#stalls.filter(({ untilMs }) => nowMs - untilMs < WINDOW_MS), ...stop];
  }
}
