/**
 * Finds out if this state folder is a copy of one that another host uses, as in a machine image. The copy must publish
 * nothing: readers drop the links of a key that signs for two nodes, also those of the host whose key it is.
 */
import { type ConsulApi, ConsulError } from "../../agents/consul/api.js";
import { pinKey, stateKey } from "../../beacon/records/consul-documents.js";
import type { Verified } from "../../beacon/records/envelope.js";
import type { NodeState } from "../../beacon/records/record.js";
import type { Clock } from "../../runtime/clock.js";
import type { NodeRef, Self } from "../self/self.js";
import type { PeerRecords } from "./peer-records.js";
import { readStored } from "./received-records.js";
import { RotationReader } from "./rotation-reader.js";

export class CopiedFolder {
  /** The node as which this host was found to be the only one with its key. */
  #clearedAs: string | undefined;

  constructor(
    private readonly deps: {
      consul: Pick<ConsulApi, "kvGet" | "kvList" | "kvKeys">;
      clock: Pick<Clock, "nowMs">;
      self: Pick<Self, "identity" | "node" | "nodeRef" | "problems">;
      peerRecords: Pick<PeerRecords, "list" | "nodes" | "isAlive">;
    },
  ) {}

  /**
   * The record of another host that is alive and has this key, or had it. Then this process has stepped down. Looks
   * once for each name that this node has. Never rejects.
   */
  async original(signal: AbortSignal): Promise<Verified<NodeState> | undefined> {
    const { self, peerRecords } = this.deps;
    const { nodeRef: place, identity, node: own } = self;
    if (place === undefined || identity.created || this.#clearedAs === place.node) return undefined;
    try {
      await peerRecords.list(signal);
      const rotated = await this.#rotatedBy(place, signal);
      for (const [node, { keyId }] of peerRecords.nodes ?? []) {
        const hadIt = rotated.includes(node);
        if (node === place.node || !(hadIt || keyId === identity.beaconId) || !peerRecords.isAlive(node)) continue;
        const state = await this.#current({ node, datacenter: place.datacenter }, hadIt, signal);
        // A renamed host has the same node ID as before.
        if (state === undefined || state.record.nodeId === own?.nodeId) continue;
        self.problems.set("copied", node);
        return state;
      }
      this.#clearedAs = place.node;
    } catch (error) {
      // With a token that may not read this, the two processes find each other by what they publish.
      if (error instanceof ConsulError && !error.transient) this.#clearedAs = place.node;
    }
    return undefined;
  }

  /**
   * Nodes that rotated this key away, such as after the image was made: readers still take it for theirs. Only a node
   * without a pin asks.
   */
  async #rotatedBy({ node, datacenter }: NodeRef, signal: AbortSignal): Promise<string[]> {
    const { consul, self } = this.deps;
    if ((await consul.kvGet(pinKey(datacenter, node), { signal })).value !== null) return [];
    const key = Buffer.from(self.identity.publicKey).toString("hex");
    const rotations = await new RotationReader().read(consul, datacenter, { signal });
    return rotations.flatMap((rotation) => (rotation.oldKey === key ? rotation.node : []));
  }

  /** The node's record, if it has not expired, and is by this key or may be by any. */
  async #current(place: NodeRef, byAny: boolean, signal: AbortSignal): Promise<Verified<NodeState> | undefined> {
    const { consul, clock, self } = this.deps;
    const { value } = await consul.kvGet(stateKey(place.node), { signal });
    const opened = readStored(value, place, clock.nowMs());
    return opened.ok && (byAny || Buffer.compare(opened.verified.key.bytes, self.identity.publicKey) === 0)
      ? opened.verified
      : undefined;
  }
}
