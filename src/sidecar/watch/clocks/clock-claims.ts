/**
 * Decides what this node signs about clocks, for beacon/diagnosis/causes/clocks.ts. Unlike the estimates of
 * clock-watch.ts, a claim rests only on records from the future, which no delay can cause.
 */
import { median } from "../../../beacon/quality/statistics.js";
import { MAX_CLOCK_CLAIMS } from "../../../beacon/records/codecs/state-codec.js";
import {
  type ClockClaim,
  compareRecordOrder,
  DEFAULT_SKEW_MS,
  type NodeState,
  type RecordHeader,
} from "../../../beacon/records/record.js";
import type { Clock } from "../../../runtime/clock.js";
import type { Self } from "../../self/self.js";
import type { PeerRecords } from "../peer-records.js";

export interface ClockClaimsDeps {
  clock: Pick<Clock, "nowMs" | "monoMs">;
  self: Pick<Self, "nodeRef">;
  peerRecords: Pick<PeerRecords, "nodes" | "isAlive">;
}

interface PeerClock {
  newest: RecordHeader;
  readAtMs: number;
  /** Each sample is a record's time of issue minus its monotonic time of arrival. A delay can only lower it. */
  samplesMs: readonly number[];
  /** A record of this peer has arrived as soon as it was written, so the samples are close to its real offset. */
  isWatched: boolean;
}

const SAMPLES_PER_PEER = 3;
/** A claim begins at this offset and lasts while records are rejected, so that a clock near the limit does not flap. */
const MIN_NEW_OFFSET_MS = 1.5 * DEFAULT_SKEW_MS;
/** An older sample can be from before a correction. */
const MAX_SAMPLE_AGE_MS = 600_000;
/** After a correction, the peers need this long to exchange keys and end their outages, which the claim must explain. */
const RECOVERY_MS = 40_000;
/** A smaller change of an offset is not worth a write to Consul. */
const MIN_CHANGE_RATIO = 0.1;

export class ClockClaims {
  readonly #peers = new Map<string, PeerClock>();
  readonly #claims = new Map<string, { offsetMs: number; shownAtMs: number }>();

  constructor(private readonly deps: ClockClaimsDeps) {}

  /** Takes a record by a trusted key. `isBacklog` is true if it may have waited in Consul. */
  observe(record: RecordHeader, isBacklog: boolean): void {
    const before = this.#peers.get(record.node);
    if (record.node === this.deps.self.nodeRef?.node) return;
    const readAtMs = this.deps.clock.monoMs();
    // A reinstalled node counts its records anew, so their order matters only for a while.
    const isKnown = before !== undefined && readAtMs - before.readAtMs < MAX_SAMPLE_AGE_MS;
    if (isKnown && compareRecordOrder(record, before.newest) <= 0) return;
    const earlier = isKnown && record.issuedAtMs >= before.newest.issuedAtMs ? before.samplesMs : [];
    const samplesMs = [...earlier, record.issuedAtMs - readAtMs].slice(-SAMPLES_PER_PEER);
    const isWatched = !isBacklog || (isKnown && before.isWatched);
    this.#peers.set(record.node, { newest: record, readAtMs, samplesMs, isWatched });
  }

  stateFields(): Pick<NodeState, "clockClaims"> {
    const monoMs = this.deps.clock.monoMs();
    for (const { node, offsetMs } of this.#shownClaims()) {
      // Either this node is behind or its peers are ahead, and a new peer can turn one into the other.
      for (const [other, held] of this.#claims)
        if (Math.sign(held.offsetMs) !== Math.sign(offsetMs)) this.#claims.delete(other);
      const signedMs = this.#claims.get(node)?.offsetMs ?? 0;
      const isSimilar = Math.abs(offsetMs - signedMs) < Math.abs(signedMs) * MIN_CHANGE_RATIO;
      this.#claims.set(node, { offsetMs: isSimilar ? signedMs : Math.round(offsetMs), shownAtMs: monoMs });
    }
    for (const [node, { shownAtMs }] of this.#claims) if (monoMs - shownAtMs > RECOVERY_MS) this.#claims.delete(node);
    const clockClaims = [...this.#claims]
      .slice(0, MAX_CLOCK_CLAIMS)
      .map(([node, { offsetMs }]) => ({ node, offsetMs }));
    return clockClaims.length === 0 ? {} : { clockClaims };
  }

  #shownClaims(): ClockClaim[] {
    const { self, peerRecords } = this.deps;
    const own = self.nodeRef?.node ?? "";
    const isClaimed = (node: string): boolean => this.#claims.has(node) || this.#claims.has(own);
    const peers = this.#offsets();
    const ahead = peers.filter(
      ({ node, offsetMs }) => offsetMs > (isClaimed(node) ? DEFAULT_SKEW_MS : MIN_NEW_OFFSET_MS),
    );
    if (ahead.length === 0) return [];
    const isOutvoted = ahead.length * 2 > peers.length && (ahead.length > 1 || this.#claims.has(own));
    if (isOutvoted) return [{ node: own, offsetMs: -(median(ahead.map(({ offsetMs }) => offsetMs)) ?? 0) }];
    // An old record of a faster clock can look timely, so only watched peers can vouch for this node's clock.
    const agreeing = peers.filter(({ offsetMs, isWatched }) => isWatched && Math.abs(offsetMs) <= MIN_NEW_OFFSET_MS);
    const hasOnePeer = [...(peerRecords.nodes?.keys() ?? [])].filter((node) => peerRecords.isAlive(node)).length === 2;
    return hasOnePeer || agreeing.length >= ahead.length ? ahead : [];
  }

  /** Returns by how much each live peer is ahead at least, and forgets the samples that no longer count. */
  #offsets(): (ClockClaim & Pick<PeerClock, "isWatched">)[] {
    const { clock, peerRecords } = this.deps;
    const [monoMs, nowMs] = [clock.monoMs(), clock.nowMs()];
    const offsets = [];
    for (const [node, { samplesMs, readAtMs, isWatched }] of this.#peers) {
      const offsetMs = Math.max(...samplesMs) + monoMs - nowMs;
      // The record of a peer that is not ahead may never be read again, and must keep its vote.
      const isOutdated = offsetMs > DEFAULT_SKEW_MS && monoMs - readAtMs > MAX_SAMPLE_AGE_MS;
      if (isOutdated || peerRecords.nodes?.has(node) !== true) this.#peers.delete(node);
      else if (peerRecords.isAlive(node)) offsets.push({ node, offsetMs, isWatched });
    }
    return offsets;
  }
}
