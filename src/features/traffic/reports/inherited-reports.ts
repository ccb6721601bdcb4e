/**
 * Looks after the traffic reports that earlier machines with this node's name have left in KV. A machine's last period
 * is in no monthly total, and this node's report of the same period would overwrite it. The reports therefore move to
 * keys of their own, and expire like those of any departed node.
 */
import type { ConsulApi, KvEntry } from "../../../agents/consul/api.js";
import { applyInOrder, deleteOperations } from "../../../agents/consul/kv-transactions.js";
import {
  extractSignedUsageBytes,
  inheritedUsageKey,
  isInheritedUsageKey,
  USAGE,
} from "../../../beacon/proofs/usage-record.js";
import { pinKey } from "../../../beacon/records/consul-documents.js";
import { readUnverifiedKey } from "../../../beacon/records/envelope.js";
import { toHex } from "../../../base/fields.js";
import { verifyPinTerms } from "../../../beacon/trust/pin-terms.js";
import { parsePin } from "../../../beacon/trust/pins.js";
import type { Clock } from "../../../runtime/clock.js";
import type { NodeRef, Self } from "../../../sidecar/self/self.js";
import { findSpareReports, isBeforeLastMonth } from "../bill/expiry.js";

export interface InheritedReportsDeps {
  consul: Pick<ConsulApi, "kvGet" | "kvPut" | "kvDelete" | "kvTxn">;
  clock: Pick<Clock, "nowMs">;
  self: Pick<Self, "isOwnKey">;
  /** A wrong clock must expire nothing. */
  isClockWrong: () => boolean;
}

export class InheritedReports {
  constructor(private readonly deps: InheritedReportsDeps) {}

  /** Takes all traffic data of the name, and returns it without the inherited reports. Rejects with ConsulError. */
  async setAside(node: NodeRef, stored: readonly KvEntry[], signal: AbortSignal): Promise<KvEntry[]> {
    const current = stored.filter(({ key }) => !isInheritedUsageKey(key));
    const foreign = current.flatMap(({ key, value }) => {
      const signer = readUnverifiedKey(USAGE, extractSignedUsageBytes(value) ?? new Uint8Array());
      if (signer === null || this.deps.self.isOwnKey(toHex(signer))) return [];
      return { from: key, to: inheritedUsageKey(key, toHex(signer)), value };
    });
    const moved = foreign.length > 0 && (await this.#hasPinWithTerms(node, signal)) ? foreign : [];
    const moves = moved.flatMap(({ from, to, value }) => [{ set: to, value }, { delete: from }]);
    await applyInOrder(this.deps.consul, [...moves, ...deleteOperations(this.#expiredKeys(stored))], { signal });
    return current.filter(({ key }) => moved.every(({ from }) => from !== key));
  }

  /** The pin can still be the predecessor's or already this node's. Without terms, no bill counts another key. */
  async #hasPinWithTerms(node: NodeRef, signal: AbortSignal): Promise<boolean> {
    const { value } = await this.deps.consul.kvGet(pinKey(node.datacenter, node.node), { signal });
    return verifyPinTerms(value && parsePin(Buffer.from(value.value).toString("utf8"), node)) !== undefined;
  }

  #expiredKeys(stored: readonly KvEntry[]): string[] {
    const inherited = stored.map(({ key }) => key).filter(isInheritedUsageKey);
    if (inherited.length === 0 || this.deps.isClockWrong()) return [];
    const nowMs = this.deps.clock.nowMs();
    const spare = findSpareReports(stored, nowMs);
    return inherited.filter((key) => spare.has(key) || isBeforeLastMonth(key, nowMs));
  }
}
