/**
 * Finds wrong clocks: how far each peer's clock is from this node's, from the time in the records that it signs, also
 * in those that are rejected for their time alone. A record is signed before it arrives, so a peer's freshest record
 * tells most. Records that arrive together after a pause (the ring of events at the start, a stall) are old and are not
 * used.
 */
import type { Signed } from "../../beacon/records/envelope.js";
import { type Beacon, compareOrder, type RecordHeader } from "../../beacon/records/record.js";
import type { Clock } from "../../runtime/clock.js";
import type { Self } from "../self/self.js";

/** If two records of a peer are this far apart, they did not arrive together. */
const APART_MS = 150;
/** A peer's offset is the highest of this many records. */
const KEPT = 3;
/** A peer without a record for this long is not counted. */
const SILENT_MS = 600_000;
/** Limits the memory that a flood of names can take. */
const MAX_PEERS = 20_000;

/** Readers refuse a record that is this far in the future. */
const AHEAD_MS = 10_000;
/** A record from the past may have been delayed. */
const BEHIND_MS = 60_000;
/** Between two comparisons that agree, a clock that is only adjusted moves less than this against the monotonic one. */
const STEP_MS = 5_000;
/** With a single peer, nobody can tell which of the two clocks is wrong. */
const MIN_PEERS = 2;

interface Peer {
  key: string;
  last: RecordHeader;
  atMs: number;
  /**
   * Time of issue by the peer's clock less time of receipt by this node's monotonic one, which never steps; the newest
   * last.
   */
  aheadMs: readonly number[];
}

/** Milliseconds, positive if a clock is ahead. */
export interface ClockFaults {
  /**
   * How far the median of all clocks, this node's included, is ahead of this node's; undefined with fewer than two
   * peers.
   */
  medianMs?: number;
  /**
   * Whose clock is wrong if most peers differ from this node: its own or, if it did not move and they did, the fleet's.
   */
  whose?: "own" | "fleet";
  /** Peers whose clocks differ from the median, and by how much. */
  peers: ReadonlyMap<string, number>;
}

export class ClockWatch {
  readonly #peers = new Map<string, Peer>();
  /** Wall clock less monotonic clock when most peers agreed with this node. */
  #agreedMs: number | undefined;

  constructor(
    private readonly clock: Pick<Clock, "nowMs" | "monoMs">,
    private readonly self: Pick<Self, "key">,
  ) {}

  /** Takes a well signed record, whatever its time. `isTrusted` says whether its key is the node's. */
  observe({ record, key }: Signed<Beacon>, isTrusted: boolean): void {
    if (!isTrusted || key.hex === this.self.key) return;
    const atMs = this.clock.monoMs();
    const before = this.#peers.get(record.node);
    if (before !== undefined && before.key === key.hex && compareOrder(record, before.last) <= 0) return;
    if (before === undefined && this.#peers.size >= MAX_PEERS) return;
    const isAlone = before !== undefined && atMs - before.atMs >= APART_MS;
    const aheadMs = [...(before?.aheadMs ?? []), ...(isAlone ? [record.issuedAtMs - atMs] : [])].slice(-KEPT);
    this.#peers.set(record.node, { key: key.hex, last: record, atMs, aheadMs });
  }

  faults(): ClockFaults {
    const monoMs = this.clock.monoMs();
    const offsets = new Map<string, number>();
    const wallLessMonoMs = this.clock.nowMs() - monoMs;
    for (const [node, { atMs, aheadMs }] of this.#peers) {
      if (monoMs - atMs > SILENT_MS) this.#peers.delete(node);
      else if (aheadMs.length > 0) offsets.set(node, Math.max(...aheadMs) - wallLessMonoMs);
    }
    const faults = clockFaults(offsets, this.#agreedMs === undefined ? undefined : wallLessMonoMs - this.#agreedMs);
    if (faults.medianMs !== undefined && faults.whose === undefined && faults.peers.size * 2 < offsets.size)
      this.#agreedMs = wallLessMonoMs;
    return faults;
  }
}

/**
 * Nobody knows the true time. These can be told apart: one peer that differs from the others, this node that differs
 * from most of them, and most of them that moved together while this node's clock did not. `movedMs` is how far this
 * node's wall clock has moved against its monotonic one since it last agreed with its peers; undefined if it never did.
 */
export function clockFaults(offsets: ReadonlyMap<string, number>, movedMs: number | undefined): ClockFaults {
  if (offsets.size < MIN_PEERS) return { peers: new Map() };
  const medianMs = median([0, ...offsets.values()]); // 0 is this node's own clock
  const peers = new Map(
    [...offsets]
      .map(([node, offsetMs]): [string, number] => [node, offsetMs - medianMs])
      .filter(([, fromMedianMs]) => isOff(fromMedianMs)),
  );
  if (!isOff(medianMs)) return { medianMs, peers };
  // If most peers do not agree on the median, it says nothing.
  if (peers.size * 2 >= offsets.size) return { medianMs, peers };
  return { medianMs, whose: movedMs === undefined || Math.abs(movedMs) > STEP_MS ? "own" : "fleet", peers };
}

function isOff(offsetMs: number): boolean {
  return offsetMs > AHEAD_MS || offsetMs < -BEHIND_MS;
}

/** With an even number of clocks, the one of the middle two that is nearer to this node's. */
function median(clocks: readonly number[]): number {
  const sorted = [...clocks].sort((a, b) => a - b);
  const [low, high] = [sorted[Math.floor((sorted.length - 1) / 2)] ?? 0, sorted[Math.floor(sorted.length / 2)] ?? 0];
  return Math.abs(low) <= Math.abs(high) ? low : high;
}
