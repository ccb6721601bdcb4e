/**
 * Models wrong wall clocks in a simulated network. An offset changes a record's time of issue, and so which records a
 * sidecar accepts. The times of probes and faults stay on the common clock.
 */
import { isNotInFuture, type NodeState, type RecordHeader } from "../../src/beacon/records/record.js";
import type { Clock } from "../../src/runtime/clock.js";

export class SimulatedClocks {
  readonly #offsets = new Map<string, () => number>();

  constructor(private readonly time: Pick<Clock, "nowMs" | "monoMs">) {}

  get areAllRight(): boolean {
    return this.#offsets.size === 0;
  }

  set(node: string, offsetMs: () => number): void {
    this.#offsets.set(node, offsetMs);
  }

  nowMsOf(node: string): number {
    return this.time.nowMs() + (this.#offsets.get(node)?.() ?? 0);
  }

  /** Returns whether a reader on this node accepts the record's time. */
  accepts(node: string, { issuedAtMs, validityMs }: NodeState): boolean {
    const nowMs = this.nowMsOf(node);
    return this.areAllRight || (isNotInFuture(issuedAtMs, nowMs) && nowMs - issuedAtMs <= validityMs);
  }

  /** Returns the header of the beacon that the node has sent as an event two seconds ago. */
  lastEventOf(node: string): RecordHeader {
    const issuedAtMs = this.nowMsOf(node) - 2_000;
    return { node, datacenter: "", epoch: 1, sequence: this.time.monoMs(), issuedAtMs, validityMs: 0 };
  }
}
