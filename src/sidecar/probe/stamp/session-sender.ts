/**
 * Implements the STAMP session-sender. It probes all peers in one round per interval, because waking this thread costs
 * more than a probe. At most one probe is in flight to each peer.
 *
 *   interval  | abcd          |   cdab        |     Each round shifts by up to half of spacingJitter to either side.
 *
 * A round with many peers is sent in several groups. With the kernel's timestamps, a group's probes leave back to back,
 * which saves a wake-up for each. Without them, no reply may wait behind a send, so a probe leaves when the previous one
 * has its reply, or after PROBE_GAP_MS.
 * A link's probes keep one source port, because a lossy path would take longer to find with a rotating one.
 */
import { isDeepStrictEqual } from "node:util";
import type { ProbeSample } from "../../../beacon/quality/statistics.js";
import { canonicalAddress } from "./udp-socket.js";
import type { KernelTime } from "./kernel-clock.js";
import { type ReplyResult, PeerSession } from "./peer-session.js";
import type { ProbeClock, ProbeTimers } from "./probe-clock.js";
import type { ProbeEndpoint, ProbeSettings, ProbeTarget } from "../probe-settings.js";

type SenderSettings = Pick<
  ProbeSettings,
  "intervalMs" | "timeoutMs" | "spacingJitter" | "packetBytes" | "warmUpProbes" | "followUpMode"
>;

export interface SessionSenderDeps {
  clock: ProbeClock;
  timers: ProbeTimers;
  /** Returns a random number in [0, 1). */
  random: () => number;
  /** Hands a packet to the kernel at once, or loses it. Returns its departure if the socket has timestamps. */
  send(packet: Uint8Array, to: ProbeTarget): KernelTime | undefined;
  onSample(target: ProbeTarget, sample: ProbeSample): void;
  /** Tells, before a reply's sample, how long its probe from `sentAtMs` was in the peer's host. */
  onResidence?(target: ProbeTarget, sentAtMs: number, residenceNs: bigint): void;
}

type RefusalReason = Extract<ReplyResult, { ok: false }>["reason"] | "bad-residence" | "unknown-peer";

export interface SenderCounters {
  sent: number;
  /** How often a peer was skipped in a round, because its previous probe was still in flight. */
  skipped: number;
  /**
   * Counts the received packets that were not a valid reply to any probe, by reason. With `bad-residence` only the time
   * is refused, and the probe counts as received.
   */
  refused: Record<RefusalReason, number>;
}

interface TargetState {
  session: PeerSession;
  /** The target's address in canonical form, for comparison with the source of a reply. */
  address: string;
  /** True if the probe in flight was already past its timeout when the timer last fired. */
  overdue: boolean;
  /** Until the peer's first reply, this many more probes may be lost without being counted. */
  warmUpsLeft: number;
}

/** Within a round, the next probe leaves after this time if the previous one has no reply yet. */
const PROBE_GAP_MS = 2;
/**
 * The replies to a group of probes arrive almost at once, and a firewall's rate limit often allows a burst of only 20
 * packets. With default settings, a round is one group.
 */
const MAX_PROBES_PER_GROUP = 12;
/** A round that is later than this follows a stall, or a time without targets. */
const MAX_ROUND_DELAY_MS = 100;
/** An overdue probe is lost after this further time. */
const SOCKET_READ_GRACE_MS = 1;

export class SessionSender {
  readonly counters: SenderCounters = {
    sent: 0,
    skipped: 0,
    refused: { short: 0, long: 0, "bad-hmac": 0, malformed: 0, unmatched: 0, "bad-residence": 0, "unknown-peer": 0 },
  };
  private readonly targetStates = new Map<string, TargetState>();
  /**
   * `gridNs` advances by exactly one interval per round of probes. The next round starts at `roundNs`, which is
   * `gridNs` plus jitter.
   */
  private gridNs: bigint;
  private roundNs: bigint;
  /** The IDs of the targets that this round has yet to probe. */
  private targetsLeftInRound: string[] = [];
  /** When the next target is probed if the latest one has not replied by then. */
  private nextProbeNs = 0n;
  private probesInGroup = 0;
  private wasRoundPostponed = false;
  private lastProbedTarget: TargetState | undefined;
  private cancelWake: (() => void) | undefined;
  private running = false;
  private pausedUntilNs = 0n;

  constructor(
    private readonly settings: SenderSettings,
    private readonly deps: SessionSenderDeps,
  ) {
    this.gridNs = this.roundNs = deps.clock.monotonicNs();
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
   * Sends no probes for this time. Replies that arrive meanwhile are not timed, because other traffic saturates the
   * link.
   */
  pause(forMs: number): void {
    this.pausedUntilNs = this.deps.clock.monotonicNs() + msToNs(forMs);
    this.targetsLeftInRound = [];
  }

  /** Replaces the targets. Unchanged targets keep their sessions, and targets without a numeric address are skipped. */
  setTargets(targets: readonly ProbeTarget[]): void {
    const before = new Map(this.targetStates);
    this.targetStates.clear();
    for (const target of targets) {
      const address = canonicalAddress(target.address);
      if (address === undefined) continue;
      const known = before.get(target.id);
      const isSame = known !== undefined && isDeepStrictEqual(known.session.target, target);
      const { warmUpProbes: warmUpsLeft } = this.settings;
      this.targetStates.set(
        target.id,
        isSame ? known : { session: this.newSession(target), address, overdue: false, warmUpsLeft },
      );
    }
    if (this.running) this.wake();
  }

  /** Begins a new session with the target. The probe in flight is forgotten. */
  restartSession(id: string): void {
    const slot = this.targetStates.get(id);
    if (slot !== undefined) slot.session = this.newSession(slot.session.target);
  }

  sessions(): PeerSession[] {
    return [...this.targetStates.values()].map((slot) => slot.session);
  }

  /** Handles a datagram that was read at the monotonic time `readNs`. */
  receive(bytes: Uint8Array, from: ProbeEndpoint, readNs: bigint, arrival?: KernelTime): void {
    let reason: RefusalReason = "unknown-peer";
    for (const slot of this.targetStates.values()) {
      const { session, address } = slot;
      if (address !== from.address || session.target.port !== from.port) continue;
      const result = session.handleReply(bytes, { readNs, arrival, isSaturated: readNs < this.pausedUntilNs });
      if (result.ok) {
        slot.warmUpsLeft = 0;
        const { held, timing } = result;
        if (held !== undefined) this.deps.onResidence?.(session.target, held.sentAtMs, held.residenceNs);
        if (timing === undefined) return;
        if (timing.isImpossible) this.counters.refused["bad-residence"] += 1;
        this.deps.onSample(session.target, timing.sample);
        // The next probe leaves without rescheduling the timer, which fires before that probe's timeout anyway. The
        // timer is also kept after the round's last reply, because Node wakes up even for a cleared timer.
        if (this.running && slot === this.lastProbedTarget) this.probeNext();
        return;
      }
      reason = result.reason;
    }
    this.counters.refused[reason] += 1;
  }

  private wake(): void {
    const nowNs = this.deps.clock.monotonicNs();
    for (const slot of this.targetStates.values()) this.expireOverdueProbe(slot, nowNs);
    if (this.targetsLeftInRound.length === 0 && this.roundNs <= nowNs) this.beginRound(nowNs);
    // With many peers and a short interval, several probes leave at once, so that a round ends within half the
    // interval.
    const atOnce = Math.ceil((2 * PROBE_GAP_MS * this.targetStates.size) / this.settings.intervalMs);
    if (this.nextProbeNs <= nowNs) for (let count = 0; count < atOnce; count += 1) if (this.probeNext()) break;
    this.schedule();
  }

  private schedule(): void {
    this.cancelWake?.();
    // The `onSample` callback might have stopped the sender.
    if (!this.running || this.targetStates.size === 0) return;
    const nowNs = this.deps.clock.monotonicNs();
    const dueNs = [this.targetsLeftInRound.length > 0 ? this.nextProbeNs : this.roundNs];
    let isAnyOverdue = false;
    for (const { session, overdue } of this.targetStates.values()) {
      if (session.sentNs === undefined) continue;
      isAnyOverdue ||= overdue;
      dueNs.push(overdue ? nowNs + msToNs(SOCKET_READ_GRACE_MS) : session.sentNs + msToNs(this.settings.timeoutMs));
    }
    const delayNs = dueNs.reduce((first, next) => (next < first ? next : first)) - nowNs;
    this.cancelWake = this.deps.timers[isAnyOverdue ? "afterRead" : "after"](Math.max(0, Number(delayNs) / 1e6), () =>
      this.wake(),
    );
  }

  /**
   * Declares a probe lost only when it is found overdue twice, with a read of the sockets in between. After a stall,
   * the event loop runs timers before it reads the replies that are waiting.
   */
  private expireOverdueProbe(slot: TargetState, nowNs: bigint): void {
    const { session } = slot;
    const { sentNs } = session;
    const overdue = sentNs !== undefined && nowNs - sentNs >= msToNs(this.settings.timeoutMs);
    const isLost = overdue && slot.overdue;
    slot.overdue = overdue && !isLost;
    if (!isLost) return;
    if (slot.warmUpsLeft > 0) {
      // The peer might not know this node yet, so the session starts over until the first reply.
      slot.session = this.newSession(session.target);
      slot.warmUpsLeft -= 1;
      return;
    }
    const sample = session.timeout();
    if (sample !== undefined) this.deps.onSample(session.target, sample);
  }

  private beginRound(nowNs: bigint): void {
    const { intervalMs, spacingJitter } = this.settings;
    const intervalNs = msToNs(intervalMs);
    // Sidecars that stall together, as on one hypervisor, also resume together. A late round therefore moves to a
    // random time. It moves only once, so that a sidecar that keeps stalling still probes.
    const isLate = nowNs - this.roundNs > msToNs(MAX_ROUND_DELAY_MS);
    this.wasRoundPostponed = isLate && this.targetStates.size > 1 && !this.wasRoundPostponed;
    if (this.wasRoundPostponed) {
      this.gridNs = this.roundNs = nowNs + msToNs(intervalMs * this.deps.random());
      return;
    }
    // The missed rounds are skipped instead of being sent in a burst.
    this.gridNs = (isLate ? nowNs : this.gridNs) + intervalNs;
    if (this.gridNs < nowNs) this.gridNs += ((nowNs - this.gridNs) / intervalNs + 1n) * intervalNs;
    this.roundNs = this.gridNs + msToNs(intervalMs * spacingJitter * (this.deps.random() - 0.5));
    if (nowNs < this.pausedUntilNs) return;
    // The first probe of a round is slowed by cold caches, so each round starts with a random peer.
    const ids = [...this.targetStates.keys()];
    const first = Math.floor(this.deps.random() * ids.length);
    this.targetsLeftInRound = [...ids.slice(first), ...ids.slice(0, first)];
    this.nextProbeNs = nowNs;
    this.probesInGroup = 0;
  }

  /**
   * Probes the next target that has no probe in flight. With the kernel's timestamps it goes on to the end of the group,
   * and returns true if that was full.
   */
  private probeNext(): boolean {
    const { clock } = this.deps;
    for (let id = this.targetsLeftInRound.shift(); id !== undefined; id = this.targetsLeftInRound.shift()) {
      const slot = this.targetStates.get(id);
      if (slot === undefined) continue;
      const packet = slot.session.nextPacket(clock.unixNsAt(clock.monotonicNs()));
      if (packet === undefined) {
        this.counters.skipped += 1;
        continue;
      }
      const beforeNs = clock.monotonicNs();
      const departure = this.deps.send(packet, slot.session.target);
      this.counters.sent += 1;
      slot.session.onSent(beforeNs, clock.monotonicNs(), departure);
      this.probesInGroup = (this.probesInGroup + 1) % MAX_PROBES_PER_GROUP;
      const isGroupFull = this.probesInGroup === 0;
      this.lastProbedTarget = isGroupFull ? undefined : slot;
      this.nextProbeNs = beforeNs + msToNs(isGroupFull ? this.groupGapMs() : PROBE_GAP_MS);
      if (departure === undefined) return false;
      if (isGroupFull) return true;
    }
    return false;
  }

  /** Returns the time between two groups of probes, which spreads a round's groups over half of the interval. */
  private groupGapMs(): number {
    const groups = Math.ceil(this.targetStates.size / MAX_PROBES_PER_GROUP);
    return Math.max(PROBE_GAP_MS, this.settings.intervalMs / 2 / groups - MAX_PROBES_PER_GROUP * PROBE_GAP_MS);
  }

  private newSession(target: ProbeTarget): PeerSession {
    const taken = new Set(this.sessions().map((session) => session.ssid));
    let ssid: number;
    do ssid = 1 + Math.floor(this.deps.random() * 65_535);
    while (taken.has(ssid));
    return new PeerSession(target, ssid, this.settings);
  }
}

function msToNs(ms: number): bigint {
  return BigInt(Math.round(ms * 1e6));
}
