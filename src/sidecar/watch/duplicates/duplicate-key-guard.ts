/**
 * Detects a second process with this node's key, such as a sidecar that was started twice. This process knows each
 * beacon that it has signed, so any other new beacon with its key comes from another process. One of them steps down:
 *
 *   on the same node    the one with the lower epoch (the earlier start); a random step breaks a tie
 *   on two nodes        the one whose node pinned the key later
 *
 * That process publishes one last record, so that the other notices it too, and then nothing until it is restarted. It
 * does not deregister, because the service may be the other's. A copied state directory (copied-state-dir.ts) does not
 * even publish the last record.
 */
import { compareRecordOrder, type Beacon, type RecordHeader } from "../../../beacon/records/record.js";
import { type Contradiction, duplicateProcessEvidence, isOutOfOrder } from "../../../beacon/trust/evidence.js";
import { pinKey, SERVICE_NAME } from "../../../beacon/records/consul-documents.js";
import type { Verified } from "../../../beacon/records/envelope.js";
import type { ConsulApi } from "../../../agents/consul/api.js";
import type { Clock } from "../../../runtime/clock.js";
import type { EpochCounter } from "../../disk/epoch.js";
import type { OwnProblems } from "../../self/own-problems.js";
import type { CopiedStateDirCheck } from "./copied-state-dir.js";
import type { NodeRef, Self } from "../../self/self.js";
import { readInstances, acceptServiceBeacon } from "../catalog.js";
import type { PeerRecords } from "../peer-records.js";
import type { RecordIntake } from "../records/record-intake.js";

/** The listener learns whether this process keeps publishing, and gets a record of the other process with its key. */
export type DuplicateKeyListener = (outcome: "stays" | "steps-down", other: { record: RecordHeader }) => void;

/**
 * If two processes have the same epoch, each raises its own by a random step below this bound, so they almost always
 * differ after one or two beacons.
 */
const MAX_EPOCH_STEP = 16;
/** This many beacons cover over an hour at 5 s each. The limit is a count and not an age, because clocks can step. */
const MAX_REMEMBERED_BEACONS = 1_000;

export interface DuplicateKeyGuardDeps {
  consul: Pick<ConsulApi, "kvGet">;
  random: () => number;
  clock: Pick<Clock, "nowMs" | "monoMs">;
  self: {
    key: string;
    epoch: Pick<EpochCounter, "epoch" | "raiseAbove">;
    problems: Pick<OwnProblems, "set">;
  };
  copied: Pick<CopiedStateDirCheck, "findOriginal">;
  keepEvidence: (found: Contradiction) => void;
  onDuplicateKey: DuplicateKeyListener;
}

export class DuplicateKeyGuard {
  /** The beacons that this process signed last, by hash, oldest first. */
  readonly #ownBeacons = new Map<string, Verified<Beacon>>();
  /** The start time is monotonic, because the wall clock can be wrong at startup. */
  readonly #startedMs: number;
  #otherProcessBeacon: Verified<Beacon> | undefined;
  #reportedOutcome: "stays" | "steps-down" | undefined;

  constructor(private readonly deps: DuplicateKeyGuardDeps) {
    this.#startedMs = deps.clock.monoMs();
  }

  /** Checks whether another process signed this beacon with this node's key. Call it for each verified beacon. */
  observe(verified: Verified<Beacon>): void {
    const { key, record, hash } = verified;
    const { clock } = this.deps;
    const startedAtMs = clock.nowMs() - (clock.monoMs() - this.#startedMs);
    // A beacon from before the start may come from this sidecar's previous run.
    if (key.hex !== this.deps.self.key || this.#ownBeacons.has(hash) || record.issuedAtMs <= startedAtMs) return;
    if (this.#otherProcessBeacon === undefined || compareRecordOrder(record, this.#otherProcessBeacon.record) > 0)
      this.#otherProcessBeacon = verified;
  }

  /**
   * Records a beacon that this process has signed, and resolves any conflict. Call it before the beacon is published.
   * Returns true if another process uses this key, in which case the caller must republish.
   */
  async checkOwnBeacon(beacon: Verified<Beacon>, signal: AbortSignal): Promise<boolean> {
    const original = await this.deps.copied.findOriginal(signal);
    if (original !== undefined) {
      this.deps.onDuplicateKey("steps-down", original);
      return false;
    }
    this.#ownBeacons.set(beacon.hash, beacon);
    for (const hash of this.#ownBeacons.keys())
      if (this.#ownBeacons.size > MAX_REMEMBERED_BEACONS) this.#ownBeacons.delete(hash);
    const other = this.#otherProcessBeacon;
    if (other === undefined) return false;
    const isSameNode = other.record.node === beacon.record.node;
    let stepsDown: boolean;
    try {
      stepsDown = isSameNode
        ? this.#didThisProcessStartFirst(other, beacon)
        : await this.#wasOwnPinWrittenLater(other, beacon, signal);
    } catch {
      return false; // The pins cannot be read, so the next beacon tries again.
    }
    this.#otherProcessBeacon = undefined;
    const proof = isSameNode
      ? [beacon, ...this.#ownBeacons.values()].find(
          (own) => own.record.node === other.record.node && isOutOfOrder(own, other),
        )
      : beacon;
    if (proof !== undefined) this.deps.keepEvidence(duplicateProcessEvidence(proof, other));
    this.deps.self.problems.set("other-process", stepsDown ? "" : undefined);
    const outcome = stepsDown ? "steps-down" : "stays";
    if (this.#reportedOutcome !== outcome) this.deps.onDuplicateKey(outcome, other);
    this.#reportedOutcome = outcome;
    return true;
  }

  #didThisProcessStartFirst(other: Verified<Beacon>, own: Verified<Beacon>): boolean {
    const { epoch } = this.deps.self;
    if (other.record.epoch !== own.record.epoch) return other.record.epoch > own.record.epoch;
    epoch.raiseAbove(epoch.epoch + Math.floor(this.deps.random() * MAX_EPOCH_STEP));
    return false;
  }

  async #wasOwnPinWrittenLater(other: Verified<Beacon>, own: Verified<Beacon>, signal: AbortSignal): Promise<boolean> {
    const [theirs, ours] = await Promise.all(
      [other, own].map(
        async ({ record: { datacenter, node } }) =>
          (await this.deps.consul.kvGet(pinKey(datacenter, node), { signal })).value,
      ),
    );
    // The key is not pinned for the other node.
    if (theirs == null || !Buffer.from(theirs.value).toString("utf8").includes(other.key.hex)) return false;
    return ours == null || BigInt(theirs.modifyIndex) < BigInt(ours.modifyIndex);
  }
}

export interface SelfCheckDeps {
  consul: Pick<ConsulApi, "localService" | "serviceInstances" | "nodes">;
  clock: Pick<Clock, "monoMs">;
  self: Pick<Self, "nodeRef" | "identity" | "cadence">;
  peerRecords: Pick<PeerRecords, "nodes">;
  intake: RecordIntake;
  syncPin: (node: NodeRef, signal: AbortSignal) => Promise<void>;
}

/**
 * Reads back what Consul holds about this node. That reveals another process that has registered a beacon with this
 * node's key, under any node name, and a pin that an operator has deleted.
 */
export class SelfCheck {
  #serversReadAtMs = Number.NEGATIVE_INFINITY;

  constructor(private readonly deps: SelfCheckDeps) {}

  /** Reads the local agent at each call, and the servers once per publish interval. Rejects with ConsulError. */
  async check(signal: AbortSignal): Promise<void> {
    const { consul, clock, self, peerRecords, intake, syncPin } = this.deps;
    const { nodeRef, identity, cadence } = self;
    if (nodeRef === undefined) return;
    const { node, datacenter } = nodeRef;
    const own = await consul.localService(SERVICE_NAME, { signal });
    if (own !== null) acceptServiceBeacon(intake, { node, datacenter }, own);
    if (clock.monoMs() - this.#serversReadAtMs < cadence.publishIntervalMs) return;
    this.#serversReadAtMs = clock.monoMs();
    await syncPin(nodeRef, signal);
    for (const [other, { keyId }] of peerRecords.nodes ?? []) {
      if (other === node || keyId !== identity.beaconId) continue;
      const { value } = await readInstances(consul, { node: other, consistency: "stale", signal });
      for (const { meta } of value) acceptServiceBeacon(intake, { node: other, datacenter }, meta);
    }
  }
}
