/** Decides whether this machine may take its name from an earlier one, and signs the terms of its own pin. */
import type { ConsulApi } from "../../../agents/consul/api.js";
import { omitUndefined } from "../../../base/omit-undefined.js";
import { signRecord } from "../../../beacon/records/envelope.js";
import { toBase64 } from "../../../base/fields.js";
import { startOfMonth } from "../../../base/text/time-text.js";
import {
  boundNodeIdOf,
  MAX_PREDECESSORS,
  PIN_TERMS,
  type Predecessor,
  verifyPinTerms,
} from "../../../beacon/trust/pin-terms.js";
import type { KvPin } from "../../../beacon/trust/pins.js";
import type { Clock } from "../../../runtime/clock.js";
import type { NodeRef, Self } from "../../self/self.js";
import { readNodeId } from "../../watch/trust/name-reuse.js";

export interface OwnTermsDeps {
  consul: Pick<ConsulApi, "nodeEntry">;
  clock: Pick<Clock, "nowMs">;
  self: Pick<Self, "node" | "identity" | "isOwnKey">;
  /** Returns true if the operator's allow-list has the name. */
  isListed: (node: NodeRef, signal: AbortSignal) => Promise<boolean>;
  allowNameReuse: boolean;
}

/** `pending` means that the pin allows this machine to take the name, but Consul's catalog lacks its node ID so far. */
type Succession = "confirmed" | "pending" | "refused";

export class OwnTerms {
  constructor(private readonly deps: OwnTermsDeps) {}

  /** Says whether this machine may replace the pin of another key. Rejects with ConsulError. */
  async successionTo(pin: KvPin, signal: AbortSignal, ownId = this.deps.self.node?.nodeId): Promise<Succession> {
    if (!this.#isOfEarlierMachine(pin, ownId) || (await this.deps.isListed(pin, signal))) return "refused";
    return (await readNodeId(this.deps.consul, pin.node, { signal })) === ownId ? "confirmed" : "pending";
  }

  /**
   * Returns the terms in base64 for the pin that replaces `before`, or undefined if it needs none. Ed25519 is
   * deterministic, so unchanged terms give the same text. Rejects with ConsulError.
   */
  async sign({ node, datacenter }: NodeRef, before: KvPin | null, signal: AbortSignal): Promise<string | undefined> {
    const { self, allowNameReuse } = this.deps;
    const nodeId = allowNameReuse ? await this.#nodeIdToSign(node, before, signal) : undefined;
    const predecessors = before === null ? [] : this.#predecessorsAfter(before);
    if (nodeId === undefined && predecessors.length === 0) return undefined;
    return toBase64(signRecord(PIN_TERMS, omitUndefined({ node, datacenter, nodeId, predecessors }), self.identity));
  }

  /** While the catalog has another ID for the name, terms with this agent's ID would give the name away at once. */
  async #nodeIdToSign(node: string, before: KvPin | null, signal: AbortSignal): Promise<string | undefined> {
    const ownId = this.deps.self.node?.nodeId || undefined;
    if (ownId === boundNodeIdOf(before)) return ownId;
    const listedId = await readNodeId(this.deps.consul, node, { signal });
    return listedId === undefined || listedId === ownId ? ownId : undefined;
  }

  #predecessorsAfter(before: KvPin): readonly Predecessor[] {
    const { self, clock } = this.deps;
    const earlier = verifyPinTerms(before)?.record.predecessors ?? [];
    if (self.isOwnKey(before.publicKey)) return earlier;
    if (!this.#isOfEarlierMachine(before, self.node?.nodeId)) return [];
    const nowMs = clock.nowMs();
    // A bill reaches back to the start of last month.
    return [...earlier, { publicKey: before.publicKey, untilMs: nowMs }]
      .filter(({ publicKey, untilMs }) => untilMs >= startOfMonth(nowMs, -1) && !self.isOwnKey(publicKey))
      .slice(-MAX_PREDECESSORS);
  }

  #isOfEarlierMachine(pin: KvPin, ownId: string | undefined): boolean {
    if (!ownId || this.deps.self.isOwnKey(pin.publicKey)) return false;
    const boundId = boundNodeIdOf(pin);
    return boundId !== undefined && boundId !== ownId;
  }
}
