/**
 * Remembers the faults that a node reported, after its state has expired or was deleted. A past fault is diagnosed from
 * the reports of all nodes, so its diagnosis would otherwise change when one of them dies.
 */
import { faultsByPeer } from "../../beacon/diagnosis/history/signed-faults.js";
import type { NodeState, SignedLinkReport } from "../../beacon/records/record.js";
import { DAY_MS } from "../../base/text/time-text.js";
import { isRejected, isTrusted, type NodeView } from "../../beacon/trust/node-view.js";
import { omitUndefined } from "../../base/omit-undefined.js";

/**
 * At most this many states of vanished nodes are kept, the newest ones, because each adds a few kB to the list of
 * nodes.
 */
const MAX_FORMER_STATES = 32;

export class FormerStates {
  /** The nodes that report a fault, by name. */
  readonly #lastStateByNode = new Map<string, NodeState>();

  /** Remembers the current states, and returns the last remembered state of each node that has none any more. */
  update(views: readonly NodeView[], nowMs: number): NodeState[] {
    const current = new Set<string>();
    for (const { name, trust, state } of views) {
      if (isRejected(trust)) this.#lastStateByNode.delete(name);
      if (state === undefined || !isTrusted(trust)) continue;
      current.add(name);
      const { record } = state;
      const last = this.#lastStateByNode.get(name);
      if (last?.epoch === record.epoch && last.sequence === record.sequence) continue;
      if (faultsByPeer(record).size > 0) this.#lastStateByNode.set(name, stripToFaults(record));
      else this.#lastStateByNode.delete(name);
    }
    for (const [name, { issuedAtMs }] of this.#lastStateByNode)
      if (nowMs - issuedAtMs > DAY_MS) this.#lastStateByNode.delete(name);
    const former = [...this.#lastStateByNode.values()].filter(({ node }) => !current.has(node));
    for (const { node } of former.sort((a, b) => b.issuedAtMs - a.issuedAtMs).splice(MAX_FORMER_STATES))
      this.#lastStateByNode.delete(node);
    return former;
  }
}

function stripToFaults(state: NodeState): NodeState {
  const { node, datacenter, epoch, sequence, issuedAtMs, validityMs, nodeId, address, zone, rack } = state;
  const header = { node, datacenter, epoch, sequence, issuedAtMs, validityMs, nodeId, address };
  return omitUndefined({
    zone,
    rack,
    links: state.links?.map(withoutMeasurements),
    otherFaults: state.otherFaults,
    ...header,
  });
}

function withoutMeasurements({ peerKey, peer, sent, faults, watchedSinceMs }: SignedLinkReport): SignedLinkReport {
  const unused = { startMs: 0, endMs: 0, received: 0, duplicates: 0, reordered: 0, longestBurst: 0 };
  return omitUndefined({ peerKey, peer, sent, faults, watchedSinceMs, ...unused });
}
