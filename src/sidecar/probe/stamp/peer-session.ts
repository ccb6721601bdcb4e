/**
 * One STAMP session with one peer, seen from the sender: numbers the probes, keeps the few that an
 * answer may still belong to, and turns answers and timeouts into samples. It sends nothing itself.
 * Round trip: (T4 − T1) − (T3 − T2), where T4 − T1 is monotonic and local and T3 − T2 comes from the
 * answer. For T1 the clock is read once more on either side of the send and the middle is taken: the
 * send costs some 0.1 ms, in the midst of which the packet leaves, and the HMAC is no part of the path.
 *
 *   sent ──answer──▶ received ──answer──▶ duplicate …
 *     └──timeout──▶ lost ──answer──▶ late ──answer──▶ duplicate …
 */
import type { ProbeSample } from "../../../beacon/quality/statistics.js";
import { ExchangeLog } from "../../../beacon/quality/exchange.js";
import { ntpFromUnixNs, timestampDifferenceNs } from "./ntp-time.js";
import type { ProbeTarget } from "../probe-settings.js";
import { CLOCK_ERROR, decodeReflectorPacket, encodeSenderPacket, type PacketFault } from "./stamp-packet.js";

/** How many probes back an answer is still recognised as late or duplicate. */
const REMEMBERED_PROBES = 64;

/** A send that takes longer was interrupted. */
const LONGEST_SEND_NS = 1_000_000n;

interface SentProbe {
  sequence: number;
  timestamp: bigint;
  /** Middle and beginning of the send. */
  sentNs: bigint;
  earliestNs: bigint;
  sentAtMs: number;
  /** The thread was interrupted while it sent, so nobody knows when the packet left. */
  interrupted: boolean;
  state: "in-flight" | "answered" | "lost";
}

/** What an arriving packet was: a sample, or why it is none. */
export type AnswerResult =
  | { ok: true; sample: ProbeSample }
  | { ok: false; reason: PacketFault | "unmatched" | "bad-residence" };

export class PeerSession {
  readonly exchanges: ExchangeLog;
  /** A ring, by sequence number. */
  private readonly probes: SentProbe[] = [];
  private nextSequence = 0;
  private highestAnswered = -1;
  private inFlight: SentProbe | undefined;

  constructor(
    readonly target: ProbeTarget,
    /** The session identifier of RFC 8972, 1..65535. */
    readonly ssid: number,
    private readonly packetBytes: number,
  ) {
    this.exchanges = new ExchangeLog(ssid);
    this.exchanges.startAtZero();
  }

  get sentNs(): bigint | undefined {
    return this.inFlight?.sentNs;
  }

  /** The next packet; to be sent at once and followed by `sent`. None while a probe is in flight. */
  nextPacket(unixNs: bigint): Buffer | undefined {
    if (this.inFlight !== undefined) return undefined;
    const sequence = this.nextSequence++;
    const timestamp = ntpFromUnixNs(unixNs);
    const sentAtMs = Number(unixNs / 1_000_000n);
    this.inFlight = {
      sequence,
      timestamp,
      sentNs: 0n,
      earliestNs: 0n,
      sentAtMs,
      interrupted: false,
      state: "in-flight",
    };
    this.probes[sequence % REMEMBERED_PROBES] = this.inFlight;
    const packet = { sequence, timestamp, error: CLOCK_ERROR, ssid: this.ssid };
    return encodeSenderPacket(packet, this.target.key, this.packetBytes);
  }

  /** The packet left between the two monotonic times. */
  sent(earliestNs: bigint, latestNs: bigint): void {
    if (this.inFlight === undefined) return;
    this.inFlight.sentNs = (earliestNs + latestNs) / 2n;
    this.inFlight.earliestNs = earliestNs;
    this.inFlight.interrupted = latestNs - earliestNs > LONGEST_SEND_NS;
  }

  /** The probe in flight was not answered in time, and its socket was read since. */
  timeout(): ProbeSample | undefined {
    const probe = this.inFlight;
    if (probe === undefined) return undefined;
    probe.state = "lost";
    this.settle(probe);
    return { outcome: "lost", sequence: probe.sequence, sentAtMs: probe.sentAtMs };
  }

  /**
   * `stalled`: the packet may have waited for this thread, so that its round trip means nothing. An
   * answer whose reflector claims to have held the probe for longer than it was away is refused.
   */
  answer(bytes: Uint8Array, receivedNs: bigint, stalled: boolean): AnswerResult {
    const decoded = decodeReflectorPacket(bytes, this.target.key);
    if (!decoded.ok) return decoded;
    const { packet } = decoded;
    const { senderSequence: sequence, sequence: reflectorSequence } = packet;
    const probe = this.probes[sequence % REMEMBERED_PROBES];
    // A reflector older than RFC 8972 returns 0 for the session identifier.
    const isOurs = packet.ssid === this.ssid || packet.ssid === 0;
    // T1 comes back as it was sent, which a blind forger would have to guess.
    if (probe?.sequence !== sequence || probe.timestamp !== packet.senderTimestamp || !isOurs) {
      return { ok: false, reason: "unmatched" };
    }
    const { sentAtMs, state } = probe;
    const reordered = sequence < this.highestAnswered;
    const untimed = (outcome: "duplicate" | "late" | "discarded"): AnswerResult => ({
      ok: true,
      sample: { outcome, sequence, sentAtMs, reflectorSequence, reordered },
    });
    if (state === "answered") return untimed("duplicate");
    this.highestAnswered = Math.max(this.highestAnswered, sequence);
    if (state === "lost") {
      probe.state = "answered";
      return untimed("late");
    }
    const residenceNs = timestampDifferenceNs(packet.timestamp, packet.receiveTimestamp, packet.error);
    if (residenceNs < 0n || residenceNs > receivedNs - probe.earliestNs) return { ok: false, reason: "bad-residence" };
    const rttNs = receivedNs - probe.sentNs - residenceNs;
    probe.state = "answered";
    this.exchanges.add(sequence, probe.timestamp, packet.timestamp);
    this.settle(probe);
    // Below zero: the send was interrupted, the packet was gone before its middle.
    if (stalled || probe.interrupted || rttNs < 0n) return untimed("discarded");
    const rttUs = Number(rttNs) / 1000;
    return { ok: true, sample: { outcome: "received", rttUs, sequence, sentAtMs, reflectorSequence, reordered } };
  }

  private settle(probe: SentProbe): void {
    this.inFlight = undefined;
    this.exchanges.closeBelow(probe.sequence + 1);
  }
}
