/**
 * Reads back what Consul holds about this node. That reveals another process that has registered a beacon with this
 * node's key, under any node name, and a pin that an operator has deleted.
 */
import { SIGNED_BEACON_META_KEY, SERVICE_NAME } from "../../../beacon/records/consul-documents.js";
import type { ConsulApi } from "../../../agents/consul/api.js";
import type { Clock } from "../../../runtime/clock.js";
import type { NodeRef, Self } from "../../self/self.js";
import { readInstances } from "../catalog.js";
import type { PeerRecords } from "../peer-records.js";
import type { RecordIntake } from "../records/record-intake.js";

export interface SelfCheckDeps {
  consul: Pick<ConsulApi, "localService" | "serviceInstances" | "nodes">;
  clock: Pick<Clock, "monoMs">;
  self: Pick<Self, "nodeRef" | "identity" | "cadence">;
  peerRecords: Pick<PeerRecords, "nodes">;
  intake: RecordIntake;
  syncPin: (node: NodeRef, signal: AbortSignal) => Promise<void>;
}

export class SelfCheck {
  #serversReadAtMs = Number.NEGATIVE_INFINITY;

  constructor(private readonly deps: SelfCheckDeps) {}

  /** Reads the local agent at each call, and the servers once per publish interval. Rejects with ConsulError. */
  async check(signal: AbortSignal): Promise<void> {
    const {
      consul,
      clock,
      self: { nodeRef, identity, cadence },
      peerRecords,
      intake,
      syncPin,
    } = this.deps;
    if (nodeRef === undefined) return;
    const { node, datacenter } = nodeRef;
    const accept = (at: string, meta: Readonly<Record<string, string>>) =>
      intake.accept(Buffer.from(meta[SIGNED_BEACON_META_KEY] ?? "", "base64"), {
        carrier: "meta",
        datacenter,
        node: at,
        meta,
      });
    const own = await consul.localService(SERVICE_NAME, { signal });
    if (own !== null) accept(node, own);
    if (clock.monoMs() - this.#serversReadAtMs < cadence.publishIntervalMs) return;
    this.#serversReadAtMs = clock.monoMs();
    await syncPin(nodeRef, signal);
    for (const [other, { keyId }] of peerRecords.nodes ?? []) {
      if (other === node || keyId !== identity.beaconId) continue;
      const { value } = await readInstances(consul, { node: other, consistency: "stale", signal });
      for (const { meta } of value) accept(other, meta);
    }
  }
}
