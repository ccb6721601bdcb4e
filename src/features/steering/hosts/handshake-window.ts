/** Counts one sidecar's last handshakes with one host, and decides when they show a fault. It does no I/O. */
import { omitUndefined } from "../../../base/omit-undefined.js";
import { type HandshakeReport, REPORTED_HANDSHAKES } from "../../../beacon/records/codecs/handshake-codec.js";

/** A `late` handshake has needed a retransmission. A `refused` one shows a working path, but may come from a firewall. */
export type Handshake = { atMs: number } & (
  | { outcome: "answered"; rttUs: number }
  | { outcome: "late" | "unanswered" | "refused" }
);

/** The numbers of lost handshakes in the window at which a loss begins and ends. */
const LOSS = { begins: 5, ends: 1 };
const UNANSWERED_FOR_OUTAGE = 5;
const MAX_LOSS_RATIO = 0.99;
const SUSPICIOUS_FOR_MS = 60_000;

export class HandshakeWindow {
  #window: readonly Handshake[] = [];
  /** The handshakes since the last answer. They count as loss if an answer follows soon, and otherwise as an outage. */
  #unanswered: readonly Handshake[] = [];
  #lossSinceMs: number | undefined;

  /** `hasAnswered` is true if the host has answered this node before the sidecar started. */
  constructor(private hasAnswered: boolean) {}

  /** True if the host has never answered, as behind a firewall. */
  get isHidden(): boolean {
    return !this.hasAnswered && this.#isSilent;
  }

  add(handshake: Handshake): void {
    const { outcome } = handshake;
    if (outcome === "unanswered" || (outcome === "refused" && !this.hasAnswered)) {
      this.#unanswered = [...this.#unanswered, handshake].slice(0, REPORTED_HANDSHAKES.full);
      return;
    }
    const missed = this.hasAnswered && !this.#isSilent ? this.#unanswered : [];
    this.#window = [...this.#window, ...missed, handshake].slice(-REPORTED_HANDSHAKES.full);
    this.#unanswered = [];
    this.hasAnswered = true;
    const lost = this.#window.filter(isLost);
    if (lost.length >= LOSS.begins) this.#lossSinceMs ??= onsetMs(lost);
    if (lost.length <= LOSS.ends) this.#lossSinceMs = undefined;
  }

  /** Returns true if more handshakes would soon give a first report, or show that a loss has begun or ended. */
  isUndecided(nowMs: number): boolean {
    if (this.#isSilent) return false;
    const lastLostMs = (this.#unanswered.at(-1) ?? this.#window.findLast(isLost))?.atMs ?? -Infinity;
    const isNew = this.#window.length < REPORTED_HANDSHAKES.first;
    return isNew || this.#lossSinceMs !== undefined || nowMs - lastLostMs < SUSPICIOUS_FOR_MS;
  }

  /** Returns undefined while there are too few handshakes to say anything. */
  report(): Pick<HandshakeReport, "sent" | "lost" | "minRttUs" | "fault"> | undefined {
    if (this.isHidden) return { sent: 0, lost: 0 };
    const fault = this.#fault();
    const all = [...this.#window, ...this.#unanswered].slice(-REPORTED_HANDSHAKES.full);
    if (fault === undefined && all.length < REPORTED_HANDSHAKES.first) return undefined;
    const rttsUs = all.flatMap((one) => (one.outcome === "answered" ? one.rttUs : []));
    const minRttUs = rttsUs.length === 0 ? undefined : Math.min(...rttsUs);
    return omitUndefined({ sent: all.length, lost: all.filter(isLost).length, minRttUs, fault });
  }

  get #isSilent(): boolean {
    return this.#unanswered.length >= UNANSWERED_FOR_OUTAGE;
  }

  #fault(): HandshakeReport["fault"] {
    const [firstUnanswered] = this.#unanswered;
    if (firstUnanswered && this.#isSilent) return { sinceMs: firstUnanswered.atMs, lossRatio: 1 };
    const sinceMs = this.#lossSinceMs;
    if (sinceMs === undefined) return undefined;
    // The ratio covers only the time since the loss began. Over the whole window it would start too low and keep rising,
    // and so exceed the limit of a silence that an operator has created from the first figure.
    const since = this.#window.slice(this.#window.findIndex((one) => isLost(one) && one.atMs >= sinceMs) + 1);
    const lossRatio = Math.min(MAX_LOSS_RATIO, since.filter(isLost).length / since.length);
    return { sinceMs, lossRatio };
  }
}

/**
 * Returns when the loss began, ignoring an isolated loss long before the others. The last two lost handshakes are never
 * the start, so that the first loss ratio has some data.
 */
function onsetMs(lost: readonly Handshake[]): number | undefined {
  const timesMs = lost.slice(0, -2).map(({ atMs }) => atMs);
  return timesMs.findLast((atMs, i) => atMs - (timesMs[i - 1] ?? -Infinity) > SUSPICIOUS_FOR_MS);
}

function isLost({ outcome }: Handshake): boolean {
  return outcome === "late" || outcome === "unanswered";
}
