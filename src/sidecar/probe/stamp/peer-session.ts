/**
 * Holds the sender's side of one STAMP session. It numbers the probes, remembers the recent ones, and turns replies and
 * timeouts into samples, but sends nothing itself.
 *
 *   sent ──reply──▶ received ──reply──▶ duplicate …
 *     └──timeout──▶ lost ──reply──▶ late ──reply──▶ duplicate …
 *
 * The round-trip time is (T4 − T1) − (T3 − T2), and each host measures its own difference. The time is exact if the
 * kernels give all four timestamps. T3 − T2 then comes in a follow-up (stamp-packet.ts), usually with the next reply.
 * Samples must not wait for that, so each has the exact time of the probe before it. If the two clocks' rates differ by
 * 10 ppm, each 100 ms that a probe waits for the reflector adds an error of 1 µs.
 *
 * Otherwise T3 − T2 comes from the reply itself. If this host's kernel gives no T1 either, it is the midpoint of two
 * clock readings around the send call, which takes about 0.1 ms.
 */
import type { DiscardedProbe, ProbeSample, ReceivedProbe } from "../../../beacon/quality/statistics.js";
import { ExchangeLog } from "../../../beacon/quality/exchange.js";
import { type KernelTime, knownNs } from "./kernel-clock.js";
import { ntpFromUnixNs, timestampDifferenceNs } from "./ntp-time.js";
import type { ProbeSettings, ProbeTarget } from "../probe-settings.js";
import {
  CLOCK_ERROR_ESTIMATE,
  decodeReflectorPacket,
  encodeSenderPacket,
  type FollowUp,
  type PacketFault,
  type ReflectorPacket,
} from "./stamp-packet.js";

/** A reply is still recognised as late or duplicate if its probe is among this many most recent ones. */
const REMEMBERED_PROBES = 64;

/** A send that takes longer than this was interrupted, so only the kernel knows when the probe left. */
const MAX_SEND_NS = 1_000_000n;

/**
 * If more exchanges in a row lack a timestamp, the times are inexact until the timestamps return. A firewall that
 * passes each packet to a program has that effect.
 */
const MAX_UNSTAMPED_EXCHANGES = 3;

interface SentProbe {
  sequence: number;
  timestamp: bigint;
  sentAtMs: number;
  state: "in-flight" | "answered" | "lost";
  /** The monotonic times before and after the send call. */
  earliestNs: bigint;
  latestNs: bigint;
  /** Undefined if the socket has no timestamps. */
  departure?: KernelTime | undefined;
  /** T4 − T1 by the kernel, until the follow-up has been used. */
  elapsedNs?: bigint | undefined;
  /** The reply and the extra packet can arrive in either order, and the first waits here for the other. */
  answer?: Answer;
  extraPacket?: ReflectorPacket;
}

interface Timing {
  sample: ProbeSample;
  /** True if the reflector claims to have held a probe for a negative time, or for longer than the whole round trip. */
  isImpossible?: true;
}

/** What a reply in time says without a follow-up. `reply` is its sample without a time. */
interface Answer {
  reply: DiscardedProbe;
  residenceNs: bigint;
  times: ReplyTimes;
}

interface AcceptedPacket {
  ok: true;
  /** Absent for the first of a reply and its extra packet. */
  timing: Timing | undefined;
  /** The reply says that its probe, which was sent at `sentAtMs`, spent `residenceNs` in the reflector's host. */
  held?: { sentAtMs: number; residenceNs: bigint };
}

/** What a received packet yields, or the reason why it was refused. */
export type ReplyResult = AcceptedPacket | { ok: false; reason: PacketFault | "unmatched" };

export interface ReplyTimes {
  readNs: bigint;
  /** Undefined if the socket has no timestamps. */
  arrival: KernelTime | undefined;
  /** True if this node saturates the link itself, so that the reply must not be timed. */
  isSaturated: boolean;
}

export class PeerSession {
  readonly exchanges: ExchangeLog;
  /** The recent probes, in a ring buffer indexed by sequence number. */
  private readonly probes: SentProbe[] = [];
  private nextSequence = 0;
  private highestAnsweredSequence = -1;
  private inFlight: SentProbe | undefined;
  private unstampedExchanges = 0;

  constructor(
    readonly target: ProbeTarget,
    /** The session identifier of RFC 8972, 1..65535. */
    readonly ssid: number,
    private readonly settings: Pick<ProbeSettings, "packetBytes" | "timeoutMs" | "followUpMode">,
  ) {
    this.exchanges = new ExchangeLog(ssid);
    this.exchanges.startAtZero();
  }

  /** When the probe in flight was sent, on the monotonic clock. */
  get sentNs(): bigint | undefined {
    return this.inFlight?.latestNs;
  }

  /** Returns the next probe, or undefined while one is in flight. The caller must send it at once and call `onSent`. */
  nextPacket(unixNs: bigint): Buffer | undefined {
    if (this.inFlight !== undefined) return undefined;
    const sequence = this.nextSequence++;
    const timestamp = ntpFromUnixNs(unixNs);
    const sentAtMs = Number(unixNs / 1_000_000n);
    this.inFlight = { sequence, timestamp, sentAtMs, state: "in-flight", earliestNs: 0n, latestNs: 0n };
    this.probes[sequence % REMEMBERED_PROBES] = this.inFlight;
    const { followUpMode, packetBytes } = this.settings;
    const packet = { sequence, timestamp, error: CLOCK_ERROR_ESTIMATE, ssid: this.ssid, followUpMode };
    return encodeSenderPacket(packet, this.target.key, packetBytes);
  }

  /** Records that the packet left between the two monotonic times. */
  onSent(earliestNs: bigint, latestNs: bigint, departure: KernelTime | undefined): void {
    if (this.inFlight === undefined) return;
    this.inFlight.earliestNs = earliestNs;
    this.inFlight.latestNs = latestNs;
    this.inFlight.departure = departure;
  }

  /** Ends the probe in flight. The caller must have read the socket since the timeout passed. */
  timeout(): ProbeSample | undefined {
    const probe = this.inFlight;
    if (probe === undefined) return undefined;
    this.settle(probe);
    if (probe.answer !== undefined) return probe.answer.reply;
    probe.state = "lost";
    return { outcome: "lost", sequence: probe.sequence, sentAtMs: probe.sentAtMs };
  }

  handleReply(bytes: Uint8Array, times: ReplyTimes): ReplyResult {
    const decoded = decodeReflectorPacket(bytes, this.target.key);
    if (!decoded.ok) return decoded;
    const { packet } = decoded;
    const probe = this.probeOf(packet.senderSequence);
    // A reflector older than RFC 8972 returns 0 for the session identifier.
    const isOurs = packet.ssid === this.ssid || packet.ssid === 0;
    // The reply must echo the probe's exact timestamp, which an off-path forger would have to guess.
    if (probe?.timestamp !== packet.senderTimestamp || !isOurs) return { ok: false, reason: "unmatched" };
    if (packet.followUpMode === "only-follow-up") {
      probe.extraPacket = packet;
      return { ok: true, timing: this.joinExtraPacket(probe) };
    }
    const { sequence, sentAtMs, state } = probe;
    const reordered = sequence < this.highestAnsweredSequence;
    const reply = { outcome: "discarded", sequence, sentAtMs, reflectorSequence: packet.sequence, reordered } as const;
    if (state === "answered") return { ok: true, timing: { sample: { ...reply, outcome: "duplicate" } } };
    probe.state = "answered";
    this.highestAnsweredSequence = Math.max(this.highestAnsweredSequence, sequence);
    const leftNs = knownNs(probe.departure);
    const arrivedNs = knownNs(times.arrival);
    if (leftNs !== undefined && arrivedNs !== undefined && !times.isSaturated) probe.elapsedNs = arrivedNs - leftNs;
    const residenceNs = timestampDifferenceNs(packet.timestamp, packet.receiveTimestamp, packet.error);
    const held = { sentAtMs, residenceNs };
    if (state === "lost") return { ok: true, timing: { sample: { ...reply, outcome: "late" } }, held };
    this.exchanges.add(sequence, probe.timestamp, packet.timestamp);
    const answer = { reply, residenceNs, times };
    const mode = times.arrival === undefined ? undefined : packet.followUpMode;
    if (mode === "extra-packet") {
      probe.answer = answer;
      return { ok: true, timing: this.joinExtraPacket(probe), held };
    }
    this.settle(probe);
    const timing =
      mode === undefined ? this.inexactTime(probe, answer) : this.exactTime(probe, answer, packet.followUp);
    return { ok: true, timing, held };
  }

  private joinExtraPacket(probe: SentProbe): Timing | undefined {
    const { answer, extraPacket } = probe;
    if (probe !== this.inFlight || answer === undefined || extraPacket === undefined) return undefined;
    this.settle(probe);
    return this.exactTime(probe, answer, extraPacket.followUp);
  }

  private exactTime(probe: SentProbe, answer: Answer, followUp: FollowUp | undefined): Timing {
    const { reply } = answer;
    const isStamped = probe.elapsedNs !== undefined && followUp !== undefined;
    this.unstampedExchanges = isStamped ? 0 : this.unstampedExchanges + 1;
    if (this.unstampedExchanges > MAX_UNSTAMPED_EXCHANGES) return this.inexactTime(probe, answer);
    const timed = followUp && this.probeOf(followUp.senderSequence);
    if (followUp === undefined || timed?.elapsedNs === undefined) return { sample: reply };
    const rttNs = timed.elapsedNs - followUp.residenceNs;
    timed.elapsedNs = undefined;
    return rttNs > 0n ? this.withTime(reply, rttNs, true) : { sample: reply, isImpossible: true };
  }

  private inexactTime(probe: SentProbe, { reply, residenceNs, times }: Answer): Timing {
    if (times.isSaturated) return { sample: reply };
    const { earliestNs, latestNs } = probe;
    const leftNs = knownNs(probe.departure);
    const arrivedNs = knownNs(times.arrival) ?? times.readNs;
    if (residenceNs < 0n || residenceNs > arrivedNs - earliestNs) return { sample: reply, isImpossible: true };
    const rttNs = arrivedNs - (leftNs ?? (earliestNs + latestNs) / 2n) - residenceNs;
    // A negative time also means that the send was interrupted, after the packet had left.
    const wasInterrupted = rttNs <= 0n || (leftNs === undefined && latestNs - earliestNs > MAX_SEND_NS);
    return wasInterrupted ? { sample: reply } : this.withTime(reply, rttNs, false);
  }

  /** A time beyond the timeout is left out. Its reply was late, or has waited for a frozen thread. */
  private withTime(reply: DiscardedProbe, rttNs: bigint, isExact: boolean): Timing {
    const rttUs = Number(rttNs) / 1_000;
    if (rttUs > this.settings.timeoutMs * 1_000) return { sample: reply };
    const { sequence, sentAtMs, reflectorSequence, reordered } = reply;
    const sample: ReceivedProbe = { outcome: "received", sequence, sentAtMs, reflectorSequence, reordered, rttUs };
    if (isExact) sample.isExact = true;
    return { sample };
  }

  private probeOf(sequence: number): SentProbe | undefined {
    const probe = this.probes[sequence % REMEMBERED_PROBES];
    return probe?.sequence === sequence ? probe : undefined;
  }

  private settle(probe: SentProbe): void {
    this.inFlight = undefined;
    this.exchanges.closeBelow(probe.sequence + 1);
  }
}
