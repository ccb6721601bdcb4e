/**
 * Holds a stateful reflector's data for one session: the number of its next reply, which of the last 16 probes were
 * answered (the anti-replay window of RFC 4303, 3.4.3), and a log of the answered probes. Its memory is bounded to a
 * few hundred bytes plus that log.
 */
import { ExchangeLog } from "../../../beacon/quality/exchange.js";
import type { FollowUp } from "./stamp-packet.js";

/**
 * A wider anti-replay window would delay the finishing of the log's 16-probe chunks. It is not needed, because a sender
 * has one probe in flight.
 */
const REPLAY_WINDOW = 16;

export interface ReflectorSessionCounters {
  answered: number;
  /** Counts the probes that arrived after a later one. */
  reordered: number;
}

export class ReflectorSession {
  readonly counters: ReflectorSessionCounters = { answered: 0, reordered: 0 };
  readonly exchanges: ExchangeLog;
  /** When the session's last probe was answered, on the monotonic clock. */
  answeredNs = 0n;
  /** The follow-up of the reply that left last. It is undefined if the kernel gave no timestamps for it. */
  followUp: FollowUp | undefined;
  private highestSequence = -1;
  /** In this bitmap, bit i is set if the probe with sequence number `highest - i` was answered. */
  private answeredBitmap = 0;

  constructor(readonly ssid: number) {
    this.exchanges = new ExchangeLog(ssid);
  }

  /** Returns whether the probe was answered before, or is older than the anti-replay window. */
  isReplay(sequence: number): boolean {
    const age = this.highestSequence - sequence;
    return age >= REPLAY_WINDOW || (age >= 0 && ((this.answeredBitmap >>> age) & 1) === 1);
  }

  /** Marks a probe that is not a replay as seen, and returns the sequence number for its reply. */
  accept(sequence: number): number {
    const age = this.highestSequence - sequence;
    if (age >= 0) {
      this.answeredBitmap |= 1 << age;
      this.counters.reordered += 1;
    } else {
      this.answeredBitmap = -age >= REPLAY_WINDOW ? 1 : (this.answeredBitmap << -age) | 1;
      this.highestSequence = sequence;
    }
    return this.counters.answered++;
  }

  /** Logs an answered probe, with the probe's timestamp and the timestamp that was sent in the reply. */
  recordExchange(sequence: number, sentTimestamp: bigint, answeredTimestamp: bigint): void {
    this.exchanges.add(sequence, sentTimestamp, answeredTimestamp);
    this.exchanges.closeBelow(Math.max(0, this.highestSequence - REPLAY_WINDOW + 1));
  }
}
