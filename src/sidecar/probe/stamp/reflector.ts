/**
 * Implements the STAMP session-reflector. It answers known peers, and in open mode also unknown senders without keeping
 * state. Replies are rate-limited and never longer than their probes, and drops are counted by reason. A packet from an
 * unknown address costs one map lookup and creates no session.
 *
 *   known? ─▶ length ─▶ (keyed: work budget ─▶ HMAC) ─▶ fields ─▶ replay? ─▶ rate ─▶ reply
 *
 * The rate limit comes after the HMAC and the replay check, so that forged and replayed packets do not spend the real
 * peer's budget. A source port with a verified packet has its own work budget. Scan probes have no session, and a
 * separate rate limit (scan-packet.ts). Node cannot read the TTL of a received packet, so the Session-Sender TTL is 0,
 * although RFC 8762 asks for a copy.
 *
 * A reply's T2 is the kernel's timestamp if there is one, so no sender measures how long a probe waited for this thread.
 * Rate limits and the spacing of replies go by the time of reading, because that is when the replies leave.
 */
import type { ExchangeRecord } from "../../../beacon/quality/exchange.js";
import { type KernelTime, knownNs } from "./kernel-clock.js";
import { KnownSenders, type SenderEntry } from "./known-senders.js";
import { ntpFromUnixNs } from "./ntp-time.js";
import type { ProbeClock } from "./probe-clock.js";
import type { KnownSender, ProbeEndpoint, ReflectorSettings } from "../probe-settings.js";
import type { ReflectorSession, ReflectorSessionCounters } from "./reflector-session.js";
import { decodeRequestedRounds, encodeScanReplySequence } from "./scan-packet.js";
import {
  CLOCK_ERROR_ESTIMATE,
  decodeSenderPacket,
  encodeReflectorPacket,
  type PacketFault,
  type ReflectorPacket,
  type SenderPacket,
} from "./stamp-packet.js";
import { TokenBucket } from "../../../runtime/limits/token-bucket.js";

export type DropReason = PacketFault | "unknown-peer" | "replay" | "rate";

export interface ReflectorCounters {
  answered: number;
  dropped: Record<DropReason, number>;
}

export interface Answer {
  ok: true;
  reply: Uint8Array;
  /** If this is present, the caller sends the reply only after this time. */
  delayMs?: number;
  /** Takes the reply's departure. If it returns a packet, the caller sends that too. */
  onSent?(departure: KernelTime | undefined): Uint8Array | undefined;
}

export type Reflection = Answer | { ok: false; reason: DropReason };

interface Datagram {
  bytes: Uint8Array;
  from: ProbeEndpoint;
  readNs: bigint;
  arrival: KernelTime | undefined;
}

/** What the reflector saw of one peer's probes. It becomes this node's report on a link that the peer probes. */
export interface IncomingSession extends ReflectorSessionCounters {
  id: string;
  exchanges?: ExchangeRecord;
}

/**
 * A peer that has not probed for this long, the five minutes that a link report covers, is left out of this node's
 * reports.
 */
const INCOMING_SESSION_TTL_NS = 300_000_000_000n;

/** A peer's probes count as arriving for this long after the last one. */
const RECEIVING_WINDOW_NS = 10_000_000_000n;

const MAX_UNKNOWN_SENDERS = 4;
const MAX_HOST_DELAYS = 1_000;
const NO_PADDING = new Uint8Array();

export class Reflector {
  readonly counters: ReflectorCounters = {
    answered: 0,
    dropped: { short: 0, long: 0, "bad-hmac": 0, malformed: 0, "unknown-peer": 0, replay: 0, rate: 0 },
  };
  /** Unknown senders have probed from these addresses. The probe engine clears the set after each report. */
  readonly unknownSenders = new Set<string>();
  /** How long each answered probe of a session waited for this thread. The probe engine empties the list likewise. */
  readonly hostDelaysUs: number[] = [];
  private readonly known: KnownSenders;
  private readonly openModeBudget?: TokenBucket;

  constructor(
    settings: ReflectorSettings,
    private readonly clock: ProbeClock,
    /** Runs when the peer with this ID asks this node to scan their link with this many rounds of probes. */
    private readonly onScanRequest: (id: string, rounds: number) => void = () => {},
  ) {
    this.known = new KnownSenders(settings);
    const rate = settings.openAnswersPerSecond;
    if (rate > 0) this.openModeBudget = new TokenBucket(rate, rate);
  }

  setSenders(senders: readonly KnownSender[]): void {
    this.known.replace(senders);
  }

  /** Returns the current session of each peer that has probed this node in the last five minutes. */
  incoming(): IncomingSession[] {
    const nowNs = this.clock.monotonicNs();
    return this.known.entries().flatMap((entry) => {
      const session = entry.currentSession(nowNs);
      if (session === undefined || nowNs - entry.answeredNs > INCOMING_SESSION_TTL_NS) return [];
      const exchanges = session.exchanges.record();
      return [{ id: entry.sender.id, ...session.counters, ...(exchanges && { exchanges }) }];
    });
  }

  /** Returns the IDs of the peers whose regular probes are arriving. */
  receiving(): string[] {
    const sinceNs = this.clock.monotonicNs() - RECEIVING_WINDOW_NS;
    return this.known
      .entries()
      .flatMap(({ sender, answeredNs }) => (answeredNs > 0n && answeredNs > sinceNs ? [sender.id] : []));
  }

  /** The number of sessions held in memory, over all peers. */
  get sessionCount(): number {
    return this.known.entries().reduce((sum, entry) => sum + entry.sessionCount, 0);
  }

  /**
   * Returns the reply to a datagram that was read at the monotonic time `readNs`, or the reason for dropping it.
   * `arrival` is undefined if the socket has no timestamps.
   */
  reflect(bytes: Uint8Array, from: ProbeEndpoint, readNs: bigint, arrival?: KernelTime): Reflection {
    const result = this.answer({ bytes, from, readNs, arrival });
    if (result.ok) this.counters.answered += 1;
    else this.counters.dropped[result.reason] += 1;
    return result;
  }

  private answer(datagram: Datagram): Reflection {
    const { bytes, from, readNs } = datagram;
    const entries = this.known.findByAddress(from.address, from.port);
    if (entries.length === 0) {
      if (this.unknownSenders.size < MAX_UNKNOWN_SENDERS) this.unknownSenders.add(from.address);
      return this.answerUnknown(datagram);
    }
    const readMs = Number(readNs) / 1e6;
    let reason: DropReason = "unknown-peer";
    for (const entry of entries) {
      const { key } = entry.sender;
      if (key !== undefined && !entry.tryTakeHmacCheck(from.port, readMs)) {
        reason = "rate";
        entry.rateDrops += 1;
        continue;
      }
      const decoded = decodeSenderPacket(bytes, key);
      if (!decoded.ok) {
        reason = decoded.reason;
        continue;
      }
      const { packet } = decoded;
      if (key !== undefined && packet.ssid === 0) return this.answerScan(entry, packet, datagram);
      const session = entry.session(from.port, packet.ssid);
      if (session.isReplay(packet.sequence)) return { ok: false, reason: "replay" };
      if (key !== undefined) entry.markVerified(from.port);
      if (!entry.replyRateLimit.tryTake(readMs)) return { ok: false, reason: "rate" };
      const delayMs = entry.scheduleReply(readNs);
      const answer = this.answerSession(entry, session, packet, datagram);
      return delayMs > 0 ? { ...answer, delayMs } : answer;
    }
    return { ok: false, reason };
  }

  private answerSession(
    entry: SenderEntry,
    session: ReflectorSession,
    probe: SenderPacket,
    datagram: Datagram,
  ): Answer {
    const { bytes, readNs, arrival } = datagram;
    const { key } = entry.sender;
    const arrivedNs = knownNs(arrival);
    if (arrivedNs !== undefined && this.hostDelaysUs.length < MAX_HOST_DELAYS)
      this.hostDelaysUs.push(Number(readNs - arrivedNs) / 1_000);
    session.answeredNs = readNs;
    const reply = this.replyTo(probe, session.accept(probe.sequence), datagram);
    session.recordExchange(probe.sequence, probe.timestamp, reply.timestamp);
    const mode = probe.followUpMode;
    if (arrival === undefined || (mode !== "next-reply" && mode !== "extra-packet"))
      return { ok: true, reply: encodeReflectorPacket(reply, bytes, key) };
    reply.followUpMode = mode;
    if (mode === "next-reply") reply.followUp = session.followUp;
    const onSent = (departure: KernelTime | undefined): Uint8Array | undefined => {
      const leftNs = knownNs(departure);
      const isStamped = leftNs !== undefined && arrivedNs !== undefined && leftNs > arrivedNs;
      const followUp = isStamped ? { senderSequence: probe.sequence, residenceNs: leftNs - arrivedNs } : undefined;
      session.followUp = followUp;
      if (mode === "next-reply") return undefined;
      return encodeReflectorPacket({ ...reply, followUpMode: "only-follow-up", followUp }, NO_PADDING, key);
    };
    return { ok: true, reply: encodeReflectorPacket(reply, bytes, key), onSent };
  }

  private answerScan(entry: SenderEntry, probe: SenderPacket, datagram: Datagram): Reflection {
    if (!entry.acceptScan(probe)) return { ok: false, reason: "replay" };
    if (!entry.scanReplyRateLimit.tryTake(Number(datagram.readNs) / 1e6)) {
      entry.rateDrops += 1;
      return { ok: false, reason: "rate" };
    }
    const rounds = decodeRequestedRounds(probe.sequence);
    if (rounds > 0) this.onScanRequest(entry.sender.id, rounds);
    const reply = this.replyTo(probe, encodeScanReplySequence(entry.rateDrops), datagram);
    return { ok: true, reply: encodeReflectorPacket(reply, datagram.bytes, entry.sender.key) };
  }

  private answerUnknown(datagram: Datagram): Reflection {
    if (this.openModeBudget === undefined) return { ok: false, reason: "unknown-peer" };
    const decoded = decodeSenderPacket(datagram.bytes);
    if (!decoded.ok) return decoded;
    if (!this.openModeBudget.tryTake(Number(datagram.readNs) / 1e6)) return { ok: false, reason: "rate" };
    const reply = this.replyTo(decoded.packet, decoded.packet.sequence, datagram);
    return { ok: true, reply: encodeReflectorPacket(reply, datagram.bytes) };
  }

  private replyTo(probe: SenderPacket, sequence: number, { readNs, arrival }: Datagram): ReflectorPacket {
    return {
      sequence,
      receiveTimestamp: ntpFromUnixNs(this.clock.unixNsAt(knownNs(arrival) ?? readNs)),
      timestamp: ntpFromUnixNs(this.clock.unixNsAt(this.clock.monotonicNs())),
      error: CLOCK_ERROR_ESTIMATE,
      ssid: probe.ssid,
      senderSequence: probe.sequence,
      senderTimestamp: probe.timestamp,
      senderError: probe.error,
      senderTtl: 0,
    };
  }
}
