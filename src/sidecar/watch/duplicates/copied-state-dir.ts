/**
 * Detects a state directory that was copied from another running node, such as through a machine image. The copy must
 * publish nothing, because peers drop all links of a key that signs for two nodes, including the original's.
 */
import { type ConsulApi, ConsulError } from "../../../agents/consul/api.js";
import { pinKey, stateKey } from "../../../beacon/records/consul-documents.js";
import type { Verified } from "../../../beacon/records/envelope.js";
import type { NodeState } from "../../../beacon/records/record.js";
import type { Clock } from "../../../runtime/clock.js";
import type { NodeRef, Self } from "../../self/self.js";
import type { PeerRecords } from "../peer-records.js";
import { verifyStoredState } from "../records/verification-cache.js";
import { RotationReader } from "../trust/rotation-reader.js";

export interface CopiedStateDirCheckDeps {
  consul: Pick<ConsulApi, "kvGet" | "kvList" | "kvKeys">;
  clock: Pick<Clock, "nowMs">;
  self: Pick<Self, "identity" | "node" | "nodeRef" | "problems">;
  peerRecords: Pick<PeerRecords, "list" | "nodes" | "isAlive">;
}

export class CopiedStateDirCheck {
  /** The check has passed under this node name, and is repeated only if the name changes. */
  #checkedNodeName: string | undefined;

  constructor(private readonly deps: CopiedStateDirCheckDeps) {}

  /**
   * Looks for another live node that has or had this sidecar's key. If there is one, it returns that node's state and
   * stops this process from publishing. Otherwise it returns undefined. Never rejects.
   */
  async findOriginal(signal: AbortSignal): Promise<Verified<NodeState> | undefined> {
    const { self, peerRecords } = this.deps;
    const { nodeRef, identity, node: own } = self;
    if (nodeRef === undefined || identity.created || this.#checkedNodeName === nodeRef.node) return undefined;
    try {
      await peerRecords.list(signal);
      const rotated = await this.#formerOwnersOfKey(nodeRef, signal);
      for (const [node, { keyId }] of peerRecords.nodes ?? []) {
        const hadKey = rotated.includes(node);
        if (node === nodeRef.node || !(hadKey || keyId === identity.beaconId) || !peerRecords.isAlive(node)) continue;
        const state = await this.#unexpiredState({ node, datacenter: nodeRef.datacenter }, hadKey, signal);
        // A state with this host's node ID comes from this same host under an earlier name, so it is no copy.
        if (state === undefined || state.record.nodeId === own?.nodeId) continue;
        self.problems.set("copied", node);
        return state;
      }
      this.#checkedNodeName = nodeRef.node;
    } catch (error) {
      // If the token may not read KV, the check is given up. DuplicateKeyGuard still detects the copy once both nodes
      // publish.
      if (error instanceof ConsulError && !error.transient) this.#checkedNodeName = nodeRef.node;
    }
    return undefined;
  }

  /**
   * Returns the nodes that have rotated away from this key, which peers still attribute to them. Returns none if this
   * node has a pin.
   */
  async #formerOwnersOfKey({ node, datacenter }: NodeRef, signal: AbortSignal): Promise<string[]> {
    const { consul, self } = this.deps;
    if ((await consul.kvGet(pinKey(datacenter, node), { signal })).value !== null) return [];
    const key = self.identity.publicKey.toHex();
    const rotations = await new RotationReader().read(consul, datacenter, { signal });
    return rotations.flatMap((rotation) => (rotation.oldKey === key ? rotation.node : []));
  }

  /**
   * Returns the node's state if it has not expired and is signed with this sidecar's key, or with any if `anyKey` is
   * set.
   */
  async #unexpiredState(
    nodeRef: NodeRef,
    anyKey: boolean,
    signal: AbortSignal,
  ): Promise<Verified<NodeState> | undefined> {
    const { consul, clock, self } = this.deps;
    const { value } = await consul.kvGet(stateKey(nodeRef.node), { signal });
    const opened = verifyStoredState(value, nodeRef, clock.nowMs());
    return opened.ok && (anyKey || Buffer.compare(opened.verified.key.bytes, self.identity.publicKey) === 0)
      ? opened.verified
      : undefined;
  }
}
