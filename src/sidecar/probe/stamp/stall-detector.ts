/**
 * Detects that this thread has just been stalled. A packet that arrives during a stall is read right after it, and the
 * wait would be measured as network delay, so the sender discards that sample. A stall that ended earlier is harmless,
 * because the event loop reads its sockets in every iteration. To notice stalls, the sender wakes up every few
 * milliseconds while a reply is expected, and announces each wake-up in advance.
 *
 *   wake ──4 ms── wake ──4 ms── (busy 40 ms) ────── wake: 36 ms late → stall
 */

const MIN_WAKE_INTERVAL_NS = 4_000_000n;
/** Timers fire up to 2 ms late on a quiet machine. The rest of the tolerance is for a busy one. */
const WAKE_DELAY_TOLERANCE_NS = 4_000_000n;
/** Packets that waited in the sockets are read within this time after a stall. */
const SOCKET_DRAIN_TIME_NS = 2_000_000n;

/**
 * Returns how soon to wake up, given the age of the youngest probe in flight. The interval grows with that age, so a
 * dead peer costs few wake-ups, while the error of a late reply stays below an eighth of its round trip.
 */
export function wakeIntervalNs(ageNs: bigint): bigint {
  return ageNs / 8n > MIN_WAKE_INTERVAL_NS ? ageNs / 8n : MIN_WAKE_INTERVAL_NS;
}

export class StallDetector {
  private expectedWakeNs: bigint | undefined;
  private lastStallEndNs: bigint | undefined;

  /** Announces that the thread will wake within `delayNs`. The delay is undefined while no reply is expected. */
  expectWake(nowNs: bigint, delayNs: bigint | undefined): void {
    this.expectedWakeNs =
      delayNs === undefined ? undefined : nowNs + (delayNs > MIN_WAKE_INTERVAL_NS ? delayNs : MIN_WAKE_INTERVAL_NS);
  }

  /**
   * Checks whether this wake-up is late. Call it first for each timer and each packet, because after a long callback
   * the event loop may read sockets before it runs timers.
   */
  onWake(nowNs: bigint): void {
    if (this.expectedWakeNs === undefined || nowNs - this.expectedWakeNs <= WAKE_DELAY_TOLERANCE_NS) return;
    this.lastStallEndNs = nowNs;
    // The overdue timer fires next, so the following wake-up is expected soon.
    this.expectedWakeNs = nowNs + MIN_WAKE_INTERVAL_NS;
  }

  /**
   * Returns whether a reply read at `nowNs` might have waited in the socket, because a stall of this thread ended just
   * before and its probe left earlier.
   */
  mayHaveDelayed(sentNs: bigint | undefined, nowNs: bigint): boolean {
    const endNs = this.lastStallEndNs;
    return endNs !== undefined && nowNs - endNs <= SOCKET_DRAIN_TIME_NS && (sentNs === undefined || sentNs < endNs);
  }
}
