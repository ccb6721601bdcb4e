/**
 * Keeps the faults that a host signed after its state has expired or was deleted. Past faults get their place, times and
 * figures from all witnesses, so without these a fault that was shown would change when one of them dies.
 */
import { faultsByPeer } from "../../beacon/diagnosis/signed-faults.js";
import type { NodeState, SignedLinkHalf } from "../../beacon/records/record.js";
import { isRejected, isTrusted, type NodeView } from "../../beacon/trust/node-view.js";
import { omitUndefined } from "../../beacon/omit-undefined.js";

const DAY_MS = 86_400_000;
/** The states of at most so many hosts are passed on, the newest ones. Each has a few kB. */
const MAX_FORMER_STATES = 32;

export class FormerStates {
  /** By node name. Only hosts that sign a fault are here. */
  readonly #last = new Map<string, NodeState>();

  /** Notes the states of these views. Returns the last ones of the hosts that have none now. */
  update(views: readonly NodeView[], nowMs: number): NodeState[] {
    const current = new Set<string>();
    for (const { name, trust, state } of views) {
      if (isRejected(trust)) this.#last.delete(name);
      if (state === undefined || !isTrusted(trust)) continue;
      current.add(name);
      const { record } = state;
      const last = this.#last.get(name);
      if (last?.epoch === record.epoch && last.sequence === record.sequence) continue;
      if (faultsByPeer(record).size > 0) this.#last.set(name, faultsOnly(record));
      else this.#last.delete(name);
    }
    for (const [name, { issuedAtMs }] of this.#last) if (nowMs - issuedAtMs > DAY_MS) this.#last.delete(name);
    const former = [...this.#last.values()].filter(({ node }) => !current.has(node));
    for (const { node } of former.sort((a, b) => b.issuedAtMs - a.issuedAtMs).splice(MAX_FORMER_STATES))
      this.#last.delete(node);
    return former;
  }
}

function faultsOnly(state: NodeState): NodeState {
  const { node, datacenter, epoch, sequence, issuedAtMs, validityMs, nodeId, address, zone, rack } = state;
  const header = { node, datacenter, epoch, sequence, issuedAtMs, validityMs, nodeId, address };
  return omitUndefined({ zone, rack, links: state.links?.map(linkOf), otherFaults: state.otherFaults, ...header });
}

function linkOf({ peerKey, peer, sent, faults, watchedSinceMs }: SignedLinkHalf): SignedLinkHalf {
  const unused = { startMs: 0, endMs: 0, received: 0, duplicates: 0, reordered: 0, longestBurst: 0 };
  return omitUndefined({ peerKey, peer, sent, faults, watchedSinceMs, ...unused });
}
