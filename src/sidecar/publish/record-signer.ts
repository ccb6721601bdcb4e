/**
 * Signs this node's readings as one beacon and one state, with the same epoch and sequence number. Each record is
 * verified at once, so that the node never publishes what its peers would reject.
 */
import {
  BEACON,
  RecordSizeError,
  verifyRecord,
  type Purpose,
  signRecord,
  STATE,
  type Verified,
} from "../../beacon/records/envelope.js";
import type { Beacon, NodeState, ProofReference, RecordHeader } from "../../beacon/records/record.js";
import { attachWorkloadBatches } from "../../beacon/records/consul-documents.js";
import { encodeBatches, batchReferences } from "../../beacon/records/codecs/workload-codec.js";
import { omitUndefined } from "../../base/omit-undefined.js";
import type { Clock } from "../../runtime/clock.js";
import type { CatalogNode } from "../../agents/consul/api.js";
import type { Readings } from "../measure/reading.js";
import type { Self, SignedRecords } from "../self/self.js";

/** Probing, features and settings add these fields to the state record, beside the node's readings. */
export type ContributedStateFields = Omit<NodeState, keyof (RecordHeader & CatalogNode & Readings) | "batches">;

export class RecordSigner {
  constructor(
    private readonly self: Pick<Self, "identity" | "epoch">,
    private readonly clock: Clock,
    private readonly declaredReputation: number,
    /** Returns a reference to the newest signed record of a Nomad allocation's run, or undefined if there is none. */
    private readonly proofOf: (allocation: string) => ProofReference | undefined = () => undefined,
  ) {}

  /** Throws RecordSizeError if a record is too large, and RecordError if one of its fields is invalid. */
  sign(
    node: CatalogNode,
    readings: Readings,
    validityMs: number,
    extraFields: ContributedStateFields = {},
  ): SignedRecords {
    const {
      workloads,
      coordinate,
      nomadNodeId,
      nomadDownSinceMs,
      isDrained,
      zone,
      rack,
      serfQueueDepth: _,
      ...summary
    } = readings;
    const header: RecordHeader = {
      node: node.node,
      datacenter: node.datacenter,
      ...this.self.epoch.next(),
      issuedAtMs: this.clock.nowMs(),
      validityMs,
    };
    const { nodeId, address } = node;
    const state: NodeState = omitUndefined({
      nodeId,
      address,
      coordinate,
      zone,
      rack,
      nomadNodeId,
      nomadDownSinceMs,
      isDrained,
      ...header,
      ...extraFields,
    });
    const withRunRecords = workloads?.map((workload) => {
      const proof = this.proofOf(workload.id);
      return proof === undefined ? workload : { ...workload, proof };
    });
    const batches = encodeBatches(withRunRecords ?? []);
    const names = batchReferences(batches, withRunRecords?.length ?? 0);
    if (names !== undefined) state.batches = names;
    else if (withRunRecords !== undefined) state.workloads = withRunRecords;
    return {
      beacon: this.#signBeacon({ declaredReputation: this.declaredReputation, ...header, ...summary }),
      state: this.#withWorkloads(this.#signAndVerify(STATE, state), batches),
    };
  }

  /** A beacon at its size limit goes without the latency within the zone, which readers also get from the links. */
  #signBeacon(beacon: Beacon): Verified<Beacon> {
    try {
      return this.#signAndVerify(BEACON, beacon);
    } catch (error) {
      const { zoneLatencyUs, ...shorter } = beacon;
      if (!(error instanceof RecordSizeError) || zoneLatencyUs === undefined) throw error;
      return this.#signAndVerify(BEACON, shorter);
    }
  }

  #withWorkloads(signed: Verified<NodeState>, batches: readonly Uint8Array[]): Verified<NodeState> {
    const whole = attachWorkloadBatches(signed, batches);
    if (!whole.ok)
      throw new Error(`this node's signed state does not match its workload batches: ${whole.reason}: ${whole.detail}`);
    return whole.verified;
  }

  #signAndVerify<R extends RecordHeader>(purpose: Purpose<R>, record: R): Verified<R> {
    const opened = verifyRecord(purpose, signRecord(purpose, record, this.self.identity), {
      nowMs: record.issuedAtMs,
      datacenter: record.datacenter,
      node: record.node,
    });
    if (!opened.ok) throw new Error(`this node's signed record fails verification: ${opened.reason}: ${opened.detail}`);
    return opened.verified;
  }
}
