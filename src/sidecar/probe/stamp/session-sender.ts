/**
 * The STAMP session-sender. Once in each interval it probes all peers in one round, because waking this thread costs
 * more than a probe. At most one probe is in flight to a peer. Every sample goes to the owner. Sockets, clock, timers
 * and random numbers are given to it.
 *
 *   interval  | abcd                |   cdab              |     a round is moved by up to half of spacingJitter to either side
 *
 * In a round, a probe leaves as soon as the one before it is answered: so no answer waits while a packet is sent. If
 * the answer takes long, the next probe leaves after STEP_MS.
 */
import { isDeepStrictEqual } from "node:util";
import type { ProbeSample } from "../../../beacon/quality/statistics.js";
import { canonicalAddress } from "./udp-socket.js";
import { type AnswerResult, PeerSession } from "./peer-session.js";
import type { ProbeClock, ProbeTimers } from "./probe-clock.js";
import type { ProbeEndpoint, ProbeSettings, ProbeTarget } from "../probe-settings.js";
import { beatNs, StallDetector } from "./stall-detector.js";

type SenderSettings = Pick<
  ProbeSettings,
  "intervalMs" | "timeoutMs" | "spacingJitter" | "packetBytes" | "greetingProbes"
>;

export interface SessionSenderParts {
  clock: ProbeClock;
  timers: ProbeTimers;
  /** In [0, 1). */
  random: () => number;
  /** Hands a packet to the kernel at once. If it cannot, the probe is lost. */
  send(packet: Uint8Array, to: ProbeEndpoint): void;
  onSample(target: ProbeTarget, sample: ProbeSample): void;
}

type RefusedAnswer = Extract<AnswerResult, { ok: false }>["reason"] | "unknown-peer";

export interface SenderCounters {
  sent: number;
  /** Turns that passed while the probe before was still in flight. */
  skipped: number;
  /** Packets that were no answer to any probe, by reason. */
  refused: Record<RefusedAnswer, number>;
}

interface Slot {
  session: PeerSession;
  /** Canonical, for comparing with where an answer came from. */
  address: string;
  /** The probe in flight was found to be past its timeout. */
  overdue: boolean;
  /** So many more probes may be lost before the first answer without being counted. */
  greetings: number;
}

const STEP_MS = 2;
/** A timer that far away lets the loop read its sockets first. */
const REREAD_MS = 1;

export class SessionSender {
  readonly counters: SenderCounters = {
    sent: 0,
    skipped: 0,
    refused: { short: 0, long: 0, "bad-hmac": 0, malformed: 0, unmatched: 0, "bad-residence": 0, "unknown-peer": 0 },
  };
  private readonly slots = new Map<string, Slot>();
  private readonly stalls = new StallDetector();
  /** Even places are n · interval apart; the next round begins at `roundNs` around its place. */
  private placeNs: bigint;
  private roundNs: bigint;
  /** Targets that this round has still to probe, and when the next one is probed without an answer of the latest. */
  private waiting: string[] = [];
  private stepNs = 0n;
  private latest: Slot | undefined;
  private cancelWake: (() => void) | undefined;
  private running = false;
  private pausedUntilNs = 0n;

  constructor(
    private readonly settings: SenderSettings,
    private readonly parts: SessionSenderParts,
  ) {
    this.placeNs = this.roundNs = parts.clock.monotonicNs();
  }

  start(): void {
    this.running = true;
    this.wake();
  }

  stop(): void {
    this.running = false;
    this.cancelWake?.();
  }

  /**
   * Sends no probes for so long. The times of answers that come meanwhile are not used: something else filled the link.
   */
  pause(forMs: number): void {
    this.pausedUntilNs = this.parts.clock.monotonicNs() + nsOf(forMs);
    this.waiting = [];
  }

  /** Sessions of targets that did not change go on. Targets without a numeric address are left out. */
  setTargets(targets: readonly ProbeTarget[]): void {
    const before = new Map(this.slots);
    this.slots.clear();
    for (const target of targets) {
      const address = canonicalAddress(target.address);
      if (address === undefined) continue;
      const known = before.get(target.id);
      const isSame = known !== undefined && isDeepStrictEqual(known.session.target, target);
      const { greetingProbes: greetings } = this.settings;
      this.slots.set(
        target.id,
        isSame ? known : { session: this.newSession(target), address, overdue: false, greetings },
      );
    }
    if (this.running) this.wake();
  }

  /** The sessions that go on now, in no order. */
  sessions(): PeerSession[] {
    return [...this.slots.values()].map((slot) => slot.session);
  }

  /** A datagram from `from`, read at monotonic `receivedNs`. */
  receive(bytes: Uint8Array, from: ProbeEndpoint, receivedNs: bigint): void {
    let reason: RefusedAnswer = "unknown-peer";
    this.stalls.note(receivedNs);
    for (const slot of this.slots.values()) {
      const { session, address } = slot;
      if (address !== from.address || session.target.port !== from.port) continue;
      const result = session.answer(
        bytes,
        receivedNs,
        receivedNs < this.pausedUntilNs || this.stalls.delayed(session.sentNs, receivedNs),
      );
      if (result.ok) {
        slot.greetings = 0;
        this.parts.onSample(session.target, result.sample);
        // The timer that is set comes before anything that this makes due. It stays after the last answer too: Node
        // wakes for a timer that was cleared.
        if (this.running && slot === this.latest) this.probeNext();
        return;
      }
      reason = result.reason;
    }
    this.counters.refused[reason] += 1;
  }

  private wake(): void {
    const nowNs = this.parts.clock.monotonicNs();
    this.stalls.note(nowNs);
    for (const slot of this.slots.values()) this.expire(slot, nowNs);
    if (this.waiting.length === 0 && this.roundNs <= nowNs) this.beginRound(nowNs);
    // With many peers and a short interval, several at once: a round is to be over in half the interval.
    const atOnce = Math.ceil((2 * STEP_MS * this.slots.size) / this.settings.intervalMs);
    if (this.stepNs <= nowNs) for (let count = 0; count < atOnce; count += 1) this.probeNext();
    this.schedule();
  }

  private schedule(): void {
    this.cancelWake?.();
    // Whoever heard of a sample may have stopped us.
    if (!this.running || this.slots.size === 0) return;
    const nowNs = this.parts.clock.monotonicNs();
    const dueNs = [this.waiting.length > 0 ? this.stepNs : this.roundNs];
    for (const { session, overdue } of this.slots.values()) {
      if (session.sentNs === undefined) continue;
      dueNs.push(overdue ? nowNs + nsOf(REREAD_MS) : session.sentNs + nsOf(this.settings.timeoutMs));
      dueNs.push(nowNs + beatNs(nowNs - session.sentNs));
    }
    const delayNs = dueNs.reduce((first, next) => (next < first ? next : first)) - nowNs;
    this.stalls.expectWake(nowNs, dueNs.length > 1 ? delayNs : undefined);
    this.cancelWake = this.parts.timers.after(Math.max(0, Number(delayNs) / 1e6), () => this.wake());
  }

  /**
   * A probe is lost when it is found overdue twice with a reading of the sockets in between: after a
   * stall, timers run before the answers that wait in the sockets are seen.
   */
  private expire(slot: Slot, nowNs: bigint): void {
    const { session } = slot;
    const { sentNs } = session;
    const overdue = sentNs !== undefined && nowNs - sentNs >= nsOf(this.settings.timeoutMs);
    const isLost = overdue && slot.overdue;
    slot.overdue = overdue && !isLost;
    if (!isLost) return;
    if (slot.greetings > 0) {
      // The peer may not know this node yet. Its first answer begins the session.
      slot.session = this.newSession(session.target);
      slot.greetings -= 1;
      return;
    }
    const sample = session.timeout();
    if (sample !== undefined) this.parts.onSample(session.target, sample);
  }

  private beginRound(nowNs: bigint): void {
    const { intervalMs, spacingJitter } = this.settings;
    const intervalNs = nsOf(intervalMs);
    // After a pause the places that passed are left out, instead of being caught up with in a burst.
    this.placeNs += intervalNs;
    if (this.placeNs < nowNs) this.placeNs += ((nowNs - this.placeNs) / intervalNs + 1n) * intervalNs;
    this.roundNs = this.placeNs + nsOf(intervalMs * spacingJitter * (this.parts.random() - 0.5));
    if (nowNs < this.pausedUntilNs) return;
    // The first one is sent from cold caches: each time another peer's.
    const ids = [...this.slots.keys()];
    const first = Math.floor(this.parts.random() * ids.length);
    this.waiting = [...ids.slice(first), ...ids.slice(0, first)];
    this.stepNs = nowNs;
  }

  /** Probes the next target that has no probe in flight. */
  private probeNext(): void {
    const { clock } = this.parts;
    for (let id = this.waiting.shift(); id !== undefined; id = this.waiting.shift()) {
      const slot = this.slots.get(id);
      if (slot === undefined) continue;
      const packet = slot.session.nextPacket(clock.unixNsAt(clock.monotonicNs()));
      if (packet === undefined) {
        this.counters.skipped += 1;
        continue;
      }
      const beforeNs = clock.monotonicNs();
      this.parts.send(packet, slot.session.target);
      this.counters.sent += 1;
      slot.session.sent(beforeNs, clock.monotonicNs());
      this.latest = slot;
      this.stepNs = beforeNs + nsOf(STEP_MS);
      return;
    }
  }

  private newSession(target: ProbeTarget): PeerSession {
    const taken = new Set(this.sessions().map((session) => session.ssid));
    let ssid: number;
    do ssid = 1 + Math.floor(this.parts.random() * 65_535);
    while (taken.has(ssid));
    return new PeerSession(target, ssid, this.settings.packetBytes);
  }
}

function nsOf(ms: number): bigint {
  return BigInt(Math.round(ms * 1e6));
}
