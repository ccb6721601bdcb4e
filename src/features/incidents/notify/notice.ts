import type { MessageStatus } from "../../../beacon/incidents/outbox.js";
import type { Clock } from "../../../runtime/clock.js";

export interface NoticeChange {
  status: MessageStatus;
  sinceMs: number;
  detail: string;
}

/** A notice tells about a problem of IBRL itself, which has no incident. This class times its two messages. */
export class Notice {
  /** The trouble was first and last seen at these monotonic times. */
  #trouble: { sinceMs: number; firstSeenMs: number; lastSeenMs: number; detail: string; isTold: boolean } | undefined;

  constructor(
    private readonly clock: Clock,
    private readonly waits: { firingMs: number; resolvedMs: number },
  ) {}

  /** Continues a notice whose first message was sent before this process started. */
  static told(clock: Clock, waits: Notice["waits"], sinceMs: number): Notice {
    const notice = new Notice(clock, waits);
    notice.#trouble = { sinceMs, firstSeenMs: -Infinity, lastSeenMs: clock.monoMs(), detail: "", isTold: true };
    return notice;
  }

  get isOpen(): boolean {
    return this.#trouble !== undefined;
  }

  /** Ends the trouble at once. Returns what must be told. */
  close(): NoticeChange | undefined {
    const ended = this.#trouble;
    this.#trouble = undefined;
    return ended?.isTold === true ? { status: "resolved", ...ended } : undefined;
  }

  /**
   * Takes a description of the trouble, or undefined while there is none. Returns what must be told now.
   * `hasLasted` skips the wait, for a trouble that its source reports only after a wait of its own.
   */
  update(detail: string | undefined, hasLasted = false): NoticeChange | undefined {
    const nowMs = this.clock.monoMs();
    if (detail !== undefined) {
      const before = this.#trouble ?? { sinceMs: this.clock.nowMs(), firstSeenMs: nowMs, detail, isTold: false };
      const isTold = before.isTold || hasLasted || nowMs - before.firstSeenMs >= this.waits.firingMs;
      this.#trouble = { ...before, lastSeenMs: nowMs, detail: detail || before.detail, isTold };
      return isTold && !before.isTold ? { status: "firing", ...this.#trouble } : undefined;
    }
    const isOver = this.#trouble !== undefined && nowMs - this.#trouble.lastSeenMs >= this.waits.resolvedMs;
    return isOver ? this.close() : undefined;
  }
}
