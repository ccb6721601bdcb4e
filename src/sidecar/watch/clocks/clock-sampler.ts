/**
 * Samples the clocks of nodes that send no user events. A record shows its signer's clock only if it is read as soon as
 * it is written, so the sampler keeps a blocking query on the states of the next few nodes in the order of their names.
 * Every node thus compares its clock with a few others, and no key has more than a few watchers.
 */
import type { ConsulApi } from "../../../agents/consul/api.js";
import { parseSignedDocument, stateKey } from "../../../beacon/records/consul-documents.js";
import { type Signed, STATE, verifyStatement } from "../../../beacon/records/envelope.js";
import type { RecordHeader } from "../../../beacon/records/record.js";
import type { Backoff } from "../../../runtime/limits/backoff.js";
import type { Clock } from "../../../runtime/clock.js";
import { every } from "../../../runtime/loops.js";
import { computeCadence, TYPICAL_BEACON_BYTES } from "../../self/cadence.js";
import type { NodeRef, Self } from "../../self/self.js";
import type { PeerRecords } from "../peer-records.js";

/** Two other clocks are enough for a majority. The third lets this node be judged while one of them is wrong too. */
const SAMPLED_NODES = 3;
const PAUSE_MS = 5_000;
const BLOCKING_QUERY_WAIT_MS = 300_000;

export interface ClockSamplerDeps {
  consul: Pick<ConsulApi, "kvGet">;
  clock: Pick<Clock, "monoMs" | "sleep">;
  backoff: () => Backoff;
  self: Pick<Self, "nodeRef" | "cadence">;
  peerRecords: Pick<PeerRecords, "nodes" | "isAlive">;
  /** Updates the node's local pin from KV. Rejects with ConsulError. */
  syncPin: (node: NodeRef, signal: AbortSignal) => Promise<void>;
  /** `isBacklog` is true if the state was already in KV when the sampler began to read the node. */
  onState: (state: Signed<RecordHeader>, isBacklog: boolean) => void;
}

export class ClockSampler {
  #sampledNodes: readonly string[] = [];
  /** The monotonic time of the last user event of each sampled node. */
  readonly #lastEventMs = new Map<string, number>();

  constructor(private readonly deps: ClockSamplerDeps) {}

  /** Notes a user event of this node. The node's state is not watched while its events arrive. */
  noteEvent(node: string): void {
    if (this.#sampledNodes.includes(node)) this.#lastEventMs.set(node, this.deps.clock.monoMs());
  }

  /** Samples until the signal aborts. Never rejects. */
  async run(signal: AbortSignal): Promise<void> {
    await Promise.all([
      every(this.deps.clock, PAUSE_MS, () => this.#chooseNodes())(signal),
      ...Array.from({ length: SAMPLED_NODES }, (_, position) => this.#watch(position, signal)),
    ]);
  }

  #chooseNodes(): void {
    const { self, peerRecords, clock } = this.deps;
    const [own = "", nodes = new Map<string, unknown>()] = [self.nodeRef?.node, peerRecords.nodes];
    // A cluster that is too large for user events gets no extra reads in their place.
    const isTooLarge = computeCadence(nodes.size, TYPICAL_BEACON_BYTES).eventMs === null;
    const names = isTooLarge ? [] : [...nodes.keys()].filter((node) => peerRecords.isAlive(node)).sort();
    const ring = [...names.filter((node) => node > own), ...names.filter((node) => node < own)];
    this.#sampledNodes = ring.slice(0, SAMPLED_NODES);
    for (const node of this.#lastEventMs.keys()) if (!this.#sampledNodes.includes(node)) this.#lastEventMs.delete(node);
    // If this sidecar sends events, the others probably do too, so it waits for theirs before it reads anything.
    if (self.cadence.eventMs === null) return;
    for (const node of this.#sampledNodes)
      if (!this.#lastEventMs.has(node)) this.#lastEventMs.set(node, clock.monoMs());
  }

  #watch(position: number, signal: AbortSignal): Promise<void> {
    const { consul, clock, backoff, self, syncPin, onState } = this.deps;
    let last: { node: string; index: string } | undefined;
    const readOnce = async (): Promise<void> => {
      const [node, datacenter] = [this.#sampledNodes[position], self.nodeRef?.datacenter];
      const index = last?.node === node ? last?.index : undefined;
      last = undefined;
      if (node === undefined || datacenter === undefined || this.#sendsEvents(node)) return;
      if (index === undefined) await syncPin({ node, datacenter }, signal);
      const blocking = index === undefined ? {} : { index, waitMs: BLOCKING_QUERY_WAIT_MS };
      const response = await consul.kvGet(stateKey(node), { consistency: "stale", signal, ...blocking });
      last = { node, index: response.index };
      const document = response.value && parseSignedDocument(response.value.value);
      const state = document && verifyStatement(STATE, document.sealed);
      if (state?.ok === true && state.signed.record.node === node) onState(state.signed, index === undefined);
    };
    // A failed read is only retried, because the reads of the peers' records already report failures of KV.
    return every(clock, PAUSE_MS, readOnce, { backoff: backoff(), onResult: () => {} })(signal);
  }

  /** A node that sends events at all sends at least one in each publish interval. */
  #sendsEvents(node: string): boolean {
    const { clock, self } = this.deps;
    return clock.monoMs() - (this.#lastEventMs.get(node) ?? -Infinity) < 1.5 * self.cadence.publishIntervalMs;
  }
}
