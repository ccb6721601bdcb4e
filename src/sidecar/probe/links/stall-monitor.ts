/**
 * Detects whether this process was stalled for more than a tenth of the last minute, because it was suspended, starved
 * of CPU or busy with one long task. Its measurements then say little about the network.
 *
 * The monitor has no timer of its own. It samples the probing loop, which sleeps for about a second at a time. The
 * share of late wake-ups equals the share of stalled time, so each late sleep counts with its whole length.
 */
import { omitUndefined } from "../../../base/omit-undefined.js";
import { median } from "../../../beacon/quality/statistics.js";
import { MAX_RTT_US } from "../../../beacon/records/codecs/beacon-codec.js";
import type { NodeState } from "../../../beacon/records/record.js";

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
/** During continued stalls the signed figures change only this often, because each change causes a write to Consul. */
const SIGNED_STALLS_INTERVAL_MS = 100_000;

export type StallFields = Pick<NodeState, "stalledAtMs" | "stalls" | "isTooBusy">;

interface Stall {
  untilMs: number;
  ms: number;
}

/** Estimates how long this process was stalled in the last minute. Times are monotonic, except for `unixMs`. */
export class StallMonitor {
  #stalls: readonly Stall[] = [];
  #pendingSleep: { dueMs: number; ms: number } | undefined;
  #sleepLengthPhase = 0;
  /** The last minute's wake-ups, each with its time and delay. */
  #wakeUps: readonly Stall[] = [];
  #signed: Omit<StallFields, "isTooBusy"> = {};
  #longStallAtMs = -Infinity;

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
    this.#wakeUps = [...this.#wakeUps.filter(({ untilMs }) => nowMs - untilMs < WINDOW_MS), { untilMs: nowMs, ms }];
    this.#stalls = this.#stallsInLastMinute(nowMs);
    this.#pendingSleep = undefined;
  }

  /**
   * Returns what the node signs about its stalls. `isTooBusy` stays for a minute after a long stall, so that a process
   * near the limit does not write to Consul at every tick.
   */
  fieldsToSign(nowMs: number, unixMs: number): StallFields {
    if (Math.abs(unixMs - (this.#signed.stalledAtMs ?? 0)) >= SIGNED_STALLS_INTERVAL_MS) {
      const stalls = this.#measureStalls();
      if (stalls !== undefined) this.#signed = { stalledAtMs: unixMs, stalls };
    }
    if (this.hasLongStall(nowMs)) this.#longStallAtMs = nowMs;
    return omitUndefined({ ...this.#signed, isTooBusy: nowMs - this.#longStallAtMs < WINDOW_MS || undefined });
  }

  /** Returns whether stalls took over a tenth of the last minute, including a sleep that is overdue at this moment. */
  hasLongStall(nowMs: number): boolean {
    return this.#stallsInLastMinute(nowMs).reduce((sum, { ms }) => sum + ms, 0) > WINDOW_MS * MAX_STALLED_SHARE;
  }

  /**
   * Returns undefined unless the process was frozen or starved of CPU in the last minute. That takes less stalling than
   * `hasLongStall` does.
   */
  #measureStalls(): NodeState["stalls"] {
    const isLate = ({ ms }: Stall): boolean => ms >= MIN_LATE_WAKE_UP_MS;
    const lateMs = this.#wakeUps.filter(isLate).map(({ ms }) => ms);
    const isStarved = lateMs.length >= LATE_WAKE_UPS_FOR_STARVATION;
    if (!isStarved && !lateMs.some((ms) => ms >= MIN_FREEZE_MS)) return undefined;
    // Starvation can begin or end within the minute, and the rest of the minute must not dilute its share.
    const span = this.#wakeUps.findLastIndex(isLate) - this.#wakeUps.findIndex(isLate) + 1;
    return {
      shareRatio: lateMs.length / (isStarved ? span : Math.max(span, WINDOW_MS / 1_000)),
      delayUs: Math.min(MAX_RTT_US, Math.round((median(lateMs) ?? 0) * 1_000)),
    };
  }

  #stallsInLastMinute(nowMs: number): Stall[] {
    const { dueMs, ms } = this.#pendingSleep ?? { dueMs: nowMs, ms: 0 };
    const lateMs = nowMs - dueMs;
    const stop = lateMs < MIN_STALL_MS ? [] : [{ untilMs: nowMs, ms: ms / 2 + Math.max(ms / 2, lateMs) }];
    return [...this.#stalls.filter(({ untilMs }) => nowMs - untilMs < WINDOW_MS), ...stop];
  }
}
