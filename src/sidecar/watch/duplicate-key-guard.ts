/**
 * Detects a second process with this node's key: a copied state folder, or a sidecar that was started twice. This
 * process knows each beacon that it signed, so any other new one by its key is from another process. One of the two
 * steps down:
 *
 *   same node        the one with the lower epoch (the earlier start); equal epochs are raised by a random step first
 *   two nodes        the one whose key was pinned later
 *
 * The process that steps down publishes one last record, so that the other notices it too. Then it signs and publishes
 * nothing until it is restarted. It does not deregister, since the service may be the other's.
 * If the state folder is a copy of one that is in use (copied-folder.ts), not even that is published.
 */
import { compareOrder, type Beacon, type RecordHeader } from "../../beacon/records/record.js";
import { type Contradiction, duplicateProcess, isInverted } from "../../beacon/trust/evidence.js";
import { pinKey } from "../../beacon/records/consul-documents.js";
import type { Verified } from "../../beacon/records/envelope.js";
import type { ConsulApi } from "../../agents/consul/api.js";
import type { Clock } from "../../runtime/clock.js";
import type { EpochCounter } from "../disk/epoch.js";
import type { Self } from "../self/self.js";
import type { CopiedFolder } from "./copied-folder.js";

/** Is told whether this process keeps publishing, and gets a record of the other process that uses its key. */
export type DuplicateKeyListener = (outcome: "stays" | "steps-down", other: { record: RecordHeader }) => void;

/** Equal epochs differ after one or two beacons. */
const MAX_STEP = 16;
/** More than an hour at 5 s each. By number and not by age, since clocks step. */
const MAX_SIGNED = 1_000;

export class DuplicateKeyGuard {
  /** What this process signed last, by hash, oldest first. */
  readonly #signed = new Map<string, Verified<Beacon>>();
  /** On the monotonic clock: the wall clock can be wrong at the start. */
  readonly #startedMs: number;
  #other: Verified<Beacon> | undefined;
  #reported: "stays" | "steps-down" | undefined;

  constructor(
    private readonly deps: {
      consul: Pick<ConsulApi, "kvGet">;
      random: () => number;
      self: Pick<Self, "key" | "steppedDown"> & { epoch: Pick<EpochCounter, "epoch" | "raiseAbove"> };
      copied: Pick<CopiedFolder, "original">;
      keep: (found: Contradiction) => void;
      found: DuplicateKeyListener;
    },
    private readonly clock: Pick<Clock, "nowMs" | "monoMs">,
  ) {
    this.#startedMs = clock.monoMs();
  }

  /** Takes each beacon whose signature is valid, wherever it was read. */
  observe(verified: Verified<Beacon>): void {
    const { key, record, hash } = verified;
    const startedAtMs = this.clock.nowMs() - (this.clock.monoMs() - this.#startedMs);
    // What was issued before may be this node's own, from before a restart.
    if (key.hex !== this.deps.self.key || this.#signed.has(hash) || record.issuedAtMs <= startedAtMs) return;
    if (this.#other === undefined || compareOrder(record, this.#other.record) > 0) this.#other = verified;
  }

  /**
   * Call it with each new beacon before it is published. Returns true if another process uses this key: all is to be
   * published again then.
   */
  async signed(beacon: Verified<Beacon>, signal: AbortSignal): Promise<boolean> {
    const original = await this.deps.copied.original(signal);
    if (original !== undefined) {
      this.deps.found("steps-down", original);
      return false;
    }
    this.#signed.set(beacon.hash, beacon);
    for (const hash of this.#signed.keys()) if (this.#signed.size > MAX_SIGNED) this.#signed.delete(hash);
    const other = this.#other;
    if (other === undefined) return false;
    const atOneNode = other.record.node === beacon.record.node;
    let stepsDown: boolean;
    try {
      stepsDown = atOneNode ? this.#isEarlier(other, beacon) : await this.#isPinnedLater(other, beacon, signal);
    } catch {
      return false; // the pins cannot be read now: tried again with the next beacon
    }
    this.#other = undefined;
    const proof = atOneNode
      ? [beacon, ...this.#signed.values()].find(
          (own) => own.record.node === other.record.node && isInverted(own, other),
        )
      : beacon;
    if (proof !== undefined) this.deps.keep(duplicateProcess(proof, other));
    this.deps.self.steppedDown = stepsDown;
    const outcome = stepsDown ? "steps-down" : "stays";
    if (this.#reported !== outcome) this.deps.found(outcome, other);
    this.#reported = outcome;
    return true;
  }

  #isEarlier(other: Verified<Beacon>, own: Verified<Beacon>): boolean {
    const {
      self: { epoch },
      random,
    } = this.deps;
    if (other.record.epoch !== own.record.epoch) return other.record.epoch > own.record.epoch;
    epoch.raiseAbove(epoch.epoch + Math.floor(random() * MAX_STEP));
    return false;
  }

  async #isPinnedLater(other: Verified<Beacon>, own: Verified<Beacon>, signal: AbortSignal): Promise<boolean> {
    const [theirs, ours] = await Promise.all(
      [other, own].map(
        async ({ record: { datacenter, node } }) =>
          (await this.deps.consul.kvGet(pinKey(datacenter, node), { signal })).value,
      ),
    );
    if (theirs == null || !Buffer.from(theirs.value).toString("utf8").includes(other.key.hex)) return false; // this key is not that node's
    return ours == null || BigInt(theirs.modifyIndex) < BigInt(ours.modifyIndex);
  }
}
