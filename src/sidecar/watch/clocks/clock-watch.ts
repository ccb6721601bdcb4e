/**
 * Detects wrong clocks. It estimates each peer's clock offset from the issue times of its records, including those that
 * were rejected only for their time. Records that arrive in a burst, such as at startup or after a stall, are old and
 * are ignored.
 */
import type { Signed } from "../../../beacon/records/envelope.js";
import { compareRecordOrder, type RecordHeader } from "../../../beacon/records/record.js";
import type { Clock } from "../../../runtime/clock.js";
import type { Self } from "../../self/self.js";

/** A beacon that arrives sooner than this after the peer's previous one is part of a burst. */
const MIN_ARRIVAL_GAP_MS = 150;
/** A peer's offset is the maximum of this many samples, because a delay in transit can only lower a sample. */
const SAMPLES_PER_PEER = 3;
/** A peer is dropped if no beacon has arrived from it for this long. */
const PEER_TTL_MS = 600_000;
/** This limit bounds the memory that a flood of node names can take. */
const MAX_PEERS = 20_000;

/** A clock that is more than this ahead of the cluster's median counts as wrong, because peers reject its records. */
const MAX_AHEAD_MS = 10_000;
/**
 * A clock that is more than this behind counts as wrong. The limit is wider than for a fast clock, because a record
 * that seems old might only have been delayed.
 */
const MAX_BEHIND_MS = 60_000;
/** This node's wall clock has stepped if it moved by more than this against the monotonic clock. */
const CLOCK_STEP_MS = 5_000;
/** With a single peer, nobody can tell which of the two clocks is wrong. */
const MIN_PEERS = 2;

interface PeerClockSamples {
  key: string;
  last: RecordHeader;
  atMs: number;
  /** Each sample is a beacon's issue time minus its arrival time on the local monotonic clock. The newest is last. */
  aheadMs: readonly number[];
}

/** All offsets are in milliseconds, and are positive if the other clock is ahead. */
export interface ClockFaults {
  /** The median offset of all clocks, including this node's. It is absent with fewer than two peers. */
  medianMs?: number;
  /** `own` if this node's clock is wrong, and `fleet` if most other clocks moved together while this one did not. */
  whose?: "own" | "fleet";
  /** The offset from the median of each peer whose clock is wrong, by node name. */
  peers: ReadonlyMap<string, number>;
}

export class ClockWatch {
  readonly #peers = new Map<string, PeerClockSamples>();
  /**
   * The difference between the local wall clock and monotonic clock at the last time that most peers' clocks agreed
   * with this node's.
   */
  #wallMinusMonoAtAgreementMs: number | undefined;

  constructor(
    private readonly clock: Pick<Clock, "nowMs" | "monoMs">,
    private readonly self: Pick<Self, "key">,
  ) {}

  /**
   * Takes a sample from a record with a valid signature. It is ignored unless its key is trusted for its node.
   * `isBacklog` is true if the record may have waited in Consul, so that its age says nothing about a clock.
   */
  observe({ record, key }: Signed<RecordHeader>, isTrusted: boolean, isBacklog = false): void {
    if (!isTrusted || key.hex === this.self.key) return;
    const atMs = this.clock.monoMs();
    const before = this.#peers.get(record.node);
    if (before !== undefined && before.key === key.hex && compareRecordOrder(record, before.last) <= 0) return;
    if (before === undefined && this.#peers.size >= MAX_PEERS) return;
    const isOutsideBurst = !isBacklog && before !== undefined && atMs - before.atMs >= MIN_ARRIVAL_GAP_MS;
    const aheadMs = [...(before?.aheadMs ?? []), ...(isOutsideBurst ? [record.issuedAtMs - atMs] : [])].slice(
      -SAMPLES_PER_PEER,
    );
    this.#peers.set(record.node, { key: key.hex, last: record, atMs, aheadMs });
  }

  faults(): ClockFaults {
    const monoMs = this.clock.monoMs();
    const offsets = new Map<string, number>();
    const wallMinusMonoMs = this.clock.nowMs() - monoMs;
    for (const [node, { atMs, aheadMs }] of this.#peers) {
      if (monoMs - atMs > PEER_TTL_MS) this.#peers.delete(node);
      else if (aheadMs.length > 0) offsets.set(node, Math.max(...aheadMs) - wallMinusMonoMs);
    }
    const faults = clockFaults(
      offsets,
      this.#wallMinusMonoAtAgreementMs === undefined ? undefined : wallMinusMonoMs - this.#wallMinusMonoAtAgreementMs,
    );
    if (faults.medianMs !== undefined && faults.whose === undefined && faults.peers.size * 2 < offsets.size)
      this.#wallMinusMonoAtAgreementMs = wallMinusMonoMs;
    return faults;
  }
}

/**
 * Decides by majority which clocks are wrong: those of single peers, this node's own, or those of most peers, if they
 * moved together while this node's did not. `movedMs` is how far the local wall clock has moved against the monotonic
 * clock since it last agreed with the peers, or undefined if it never agreed.
 */
export function clockFaults(offsets: ReadonlyMap<string, number>, movedMs: number | undefined): ClockFaults {
  if (offsets.size < MIN_PEERS) return { peers: new Map() };
  const medianMs = median([0, ...offsets.values()]); // The 0 is this node's own clock.
  const peers = new Map(
    [...offsets]
      // Late records lower the median, so a clock that agrees with this node's is wrong only if this node's is.
      .filter(([, offsetMs]) => exceedsOffsetLimits(offsetMs) || exceedsOffsetLimits(medianMs))
      .map(([node, offsetMs]): [string, number] => [node, offsetMs - medianMs])
      .filter(([, fromMedianMs]) => exceedsOffsetLimits(fromMedianMs)),
  );
  if (!exceedsOffsetLimits(medianMs)) return { medianMs, peers };
  // The median means nothing unless most peers are close to it.
  if (peers.size * 2 >= offsets.size) return { medianMs, peers };
  return { medianMs, whose: movedMs === undefined || Math.abs(movedMs) > CLOCK_STEP_MS ? "own" : "fleet", peers };
}

function exceedsOffsetLimits(offsetMs: number): boolean {
  return offsetMs > MAX_AHEAD_MS || offsetMs < -MAX_BEHIND_MS;
}

/** Returns the median. With an even count, it returns the middle value that is closer to zero, this node's clock. */
function median(clocks: readonly number[]): number {
  const sorted = [...clocks].sort((a, b) => a - b);
  const [low, high] = [sorted[Math.floor((sorted.length - 1) / 2)] ?? 0, sorted[Math.floor(sorted.length / 2)] ?? 0];
  return Math.abs(low) <= Math.abs(high) ? low : high;
}
