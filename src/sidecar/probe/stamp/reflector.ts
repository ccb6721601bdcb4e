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
 */
import type { ExchangeRecord } from "../../../beacon/quality/exchange.js";
import { KnownSenders, type SenderEntry } from "./known-senders.js";
import { ntpFromUnixNs } from "./ntp-time.js";
import type { ProbeClock } from "./probe-clock.js";
import type { KnownSender, ProbeEndpoint, ReflectorSettings } from "../probe-settings.js";
import type { ReflectorSessionCounters } from "./reflector-session.js";
import { decodeRequestedRounds, encodeScanReplySequence } from "./scan-packet.js";
import {
  CLOCK_ERROR_ESTIMATE,
  decodeSenderPacket,
  encodeReflectorPacket,
  type HmacKey,
  type PacketFault,
  type SenderPacket,
} from "./stamp-packet.js";
import { TokenBucket } from "../../../runtime/limits/token-bucket.js";

export type DropReason = PacketFault | "unknown-peer" | "replay" | "rate";

export interface ReflectorCounters {
  answered: number;
  dropped: Record<DropReason, number>;
}

/** If `delayMs` is present, the caller sends the reply only after that time. */
export type Reflection = { ok: true; reply: Uint8Array; delayMs?: number } | { ok: false; reason: DropReason };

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

export class Reflector {
  readonly counters: ReflectorCounters = {
    answered: 0,
    dropped: { short: 0, long: 0, "bad-hmac": 0, malformed: 0, "unknown-peer": 0, replay: 0, rate: 0 },
  };
  /** Unknown senders have probed from these addresses. The probe engine clears the set after each report. */
  readonly unknownSenders = new Set<string>();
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
   * Returns the reply to a datagram that was read at the monotonic time `receivedNs`, or the reason for dropping it.
   */
  reflect(bytes: Uint8Array, from: ProbeEndpoint, receivedNs: bigint): Reflection {
    const result = this.answer(bytes, from, receivedNs);
    if (result.ok) this.counters.answered += 1;
    else this.counters.dropped[result.reason] += 1;
    return result;
  }

  private answer(bytes: Uint8Array, from: ProbeEndpoint, receivedNs: bigint): Reflection {
    const entries = this.known.findByAddress(from.address, from.port);
    if (entries.length === 0) {
      if (this.unknownSenders.size < MAX_UNKNOWN_SENDERS) this.unknownSenders.add(from.address);
      return this.answerUnknown(bytes, receivedNs);
    }
    const receivedMs = Number(receivedNs) / 1e6;
    let reason: DropReason = "unknown-peer";
    for (const entry of entries) {
      const { key } = entry.sender;
      if (key !== undefined && !entry.tryTakeHmacCheck(from.port, receivedMs)) {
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
      if (key !== undefined && packet.ssid === 0) return this.answerScan(entry, packet, bytes, receivedNs);
      const session = entry.session(from.port, packet.ssid);
      if (session.isReplay(packet.sequence)) return { ok: false, reason: "replay" };
      if (key !== undefined) entry.markVerified(from.port);
      if (!entry.replyRateLimit.tryTake(receivedMs)) return { ok: false, reason: "rate" };
      const delayMs = entry.scheduleReply(receivedNs);
      session.answeredNs = receivedNs;
      const { reply, timestamp } = this.encode(packet, session.accept(packet.sequence), bytes, receivedNs, key);
      session.recordExchange(packet.sequence, packet.timestamp, timestamp);
      return delayMs > 0 ? { ok: true, reply, delayMs } : { ok: true, reply };
    }
    return { ok: false, reason };
  }

  private answerScan(entry: SenderEntry, packet: SenderPacket, bytes: Uint8Array, receivedNs: bigint): Reflection {
    if (!entry.acceptScan(packet)) return { ok: false, reason: "replay" };
    if (!entry.scanReplyRateLimit.tryTake(Number(receivedNs) / 1e6)) {
      entry.rateDrops += 1;
      return { ok: false, reason: "rate" };
    }
    const rounds = decodeRequestedRounds(packet.sequence);
    if (rounds > 0) this.onScanRequest(entry.sender.id, rounds);
    const { reply } = this.encode(
      packet,
      encodeScanReplySequence(entry.rateDrops),
      bytes,
      receivedNs,
      entry.sender.key,
    );
    return { ok: true, reply };
  }

  private answerUnknown(bytes: Uint8Array, receivedNs: bigint): Reflection {
    if (this.openModeBudget === undefined) return { ok: false, reason: "unknown-peer" };
    const decoded = decodeSenderPacket(bytes);
    if (!decoded.ok) return decoded;
    if (!this.openModeBudget.tryTake(Number(receivedNs) / 1e6)) return { ok: false, reason: "rate" };
    return { ok: true, reply: this.encode(decoded.packet, decoded.packet.sequence, bytes, receivedNs).reply };
  }

  private encode(
    packet: SenderPacket,
    sequence: number,
    received: Uint8Array,
    receivedNs: bigint,
    key?: HmacKey,
  ): { reply: Uint8Array; timestamp: bigint } {
    const receiveTimestamp = ntpFromUnixNs(this.clock.unixNsAt(receivedNs));
    const timestamp = ntpFromUnixNs(this.clock.unixNsAt(this.clock.monotonicNs()));
    const reply = encodeReflectorPacket(
      {
        sequence,
        timestamp,
        receiveTimestamp,
        error: CLOCK_ERROR_ESTIMATE,
        ssid: packet.ssid,
        senderSequence: packet.sequence,
        senderTimestamp: packet.timestamp,
        senderError: packet.error,
        senderTtl: 0,
      },
      received,
      key,
    );
    return { reply, timestamp };
  }
}
