/**
 * Holds the sender's side of one STAMP session. It numbers the probes, remembers the recent ones, and turns replies and
 * timeouts into samples, but sends nothing itself.
 *
 * The round-trip time is (T4 − T1) − (T3 − T2). T4 − T1 is measured on the local monotonic clock, and T3 − T2 comes
 * from the reply. T1 is the midpoint of two clock readings around the send call, which takes about 0.1 ms. The time to
 * compute the HMAC is thus excluded.
 *
 *   sent ──reply──▶ received ──reply──▶ duplicate …
 *     └──timeout──▶ lost ──reply──▶ late ──reply──▶ duplicate …
 */
import type { ProbeSample } from "../../../beacon/quality/statistics.js";
import { ExchangeLog } from "../../../beacon/quality/exchange.js";
import { ntpFromUnixNs, timestampDifferenceNs } from "./ntp-time.js";
import type { ProbeTarget } from "../probe-settings.js";
import { CLOCK_ERROR_ESTIMATE, decodeReflectorPacket, encodeSenderPacket, type PacketFault } from "./stamp-packet.js";

/** A reply is still recognised as late or duplicate if its probe is among this many most recent ones. */
const REMEMBERED_PROBES = 64;

/** A send that takes longer than this was interrupted, so the probe's send time is unknown. */
const MAX_SEND_NS = 1_000_000n;

interface SentProbe {
  sequence: number;
  timestamp: bigint;
  /** `sentNs` is the monotonic time at the middle of the send call, and `earliestNs` at its start. */
  sentNs: bigint;
  earliestNs: bigint;
  sentAtMs: number;
  /** Whether the thread was interrupted during the send, so that the packet's send time is unknown. */
  interrupted: boolean;
  state: "in-flight" | "answered" | "lost";
}

/** The sample that a received packet yields, or the reason why the packet was refused. */
export type ReplyResult =
  | { ok: true; sample: ProbeSample }
  | { ok: false; reason: PacketFault | "unmatched" | "bad-residence" };

export class PeerSession {
  readonly exchanges: ExchangeLog;
  /** The recent probes, in a ring buffer indexed by sequence number. */
  private readonly probes: SentProbe[] = [];
  private nextSequence = 0;
  private highestAnsweredSequence = -1;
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

  /**
   * Returns the next probe, or undefined while one is in flight. The caller must send it at once and then call `sent`.
   */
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
    const packet = { sequence, timestamp, error: CLOCK_ERROR_ESTIMATE, ssid: this.ssid };
    return encodeSenderPacket(packet, this.target.key, this.packetBytes);
  }

  /** Records that the packet left between the two monotonic times. */
  recordSendTime(earliestNs: bigint, latestNs: bigint): void {
    if (this.inFlight === undefined) return;
    this.inFlight.sentNs = (earliestNs + latestNs) / 2n;
    this.inFlight.earliestNs = earliestNs;
    this.inFlight.interrupted = latestNs - earliestNs > MAX_SEND_NS;
  }

  /** Marks the probe in flight as lost. The caller must have read the socket since the timeout passed. */
  timeout(): ProbeSample | undefined {
    const probe = this.inFlight;
    if (probe === undefined) return undefined;
    probe.state = "lost";
    this.settle(probe);
    return { outcome: "lost", sequence: probe.sequence, sentAtMs: probe.sentAtMs };
  }

  /**
   * Turns a received packet into a sample. `stalled` means that the packet may have waited for this thread, so its
   * round-trip time is discarded. A reply is refused if the reflector claims to have held the probe for longer than the
   * whole round trip.
   */
  handleReply(bytes: Uint8Array, receivedNs: bigint, stalled: boolean): ReplyResult {
    const decoded = decodeReflectorPacket(bytes, this.target.key);
    if (!decoded.ok) return decoded;
    const { packet } = decoded;
    const { senderSequence: sequence, sequence: reflectorSequence } = packet;
    const probe = this.probes[sequence % REMEMBERED_PROBES];
    // A reflector older than RFC 8972 returns 0 for the session identifier.
    const isOurs = packet.ssid === this.ssid || packet.ssid === 0;
    // The reply must echo the probe's exact timestamp, which an off-path forger would have to guess.
    if (probe?.sequence !== sequence || probe.timestamp !== packet.senderTimestamp || !isOurs) {
      return { ok: false, reason: "unmatched" };
    }
    const { sentAtMs, state } = probe;
    const reordered = sequence < this.highestAnsweredSequence;
    const untimed = (outcome: "duplicate" | "late" | "discarded"): ReplyResult => ({
      ok: true,
      sample: { outcome, sequence, sentAtMs, reflectorSequence, reordered },
    });
    if (state === "answered") return untimed("duplicate");
    this.highestAnsweredSequence = Math.max(this.highestAnsweredSequence, sequence);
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
    // A negative time means that the send was interrupted after the packet had left.
    if (stalled || probe.interrupted || rttNs < 0n) return untimed("discarded");
    const rttUs = Number(rttNs) / 1000;
    return { ok: true, sample: { outcome: "received", rttUs, sequence, sentAtMs, reflectorSequence, reordered } };
  }

  private settle(probe: SentProbe): void {
    this.inFlight = undefined;
    this.exchanges.closeBelow(probe.sequence + 1);
  }
}
