/**
 * Decides the role of each known peer, without any effect. probing.ts gathers the inputs, and gives the plan to the
 * prober.
 */
import { choosePeers, type PeerSamplingParams } from "./choose-peers.js";

/** Holds what this node knows about a peer when it makes a plan. */
export interface PeerStatus {
  name: string;
  /** The round-trip time that Consul's coordinates estimate. */
  estimateUs?: number | undefined;
  /** Consul reports the peer as alive, or it replies to probes. */
  isAlive: boolean;
  hasLeft: boolean;
  /** The last plan had the peer as linked or dead, or its link has a fault that was saved before a restart. */
  wasProbed: boolean;
  /** The link has a lasting delay. */
  isDelayed: boolean;
  /** The peer and this node are both Consul servers. */
  isFellowServer: boolean;
  /** True if this node is an observer for the peer's reputation. */
  isObserved: boolean;
}

/** A peer is in at most one of these lists, which keep the order of the input. */
export interface ProbePlan<P> {
  /** The peers that are probed continuously. This node signs reports about their links. */
  linked: P[];
  /** The peers that died while they were probed. They are still probed, because they can reply before Consul knows. */
  dead: P[];
  /** The peers that take turns in being probed, only for their reputation. */
  observed: P[];
}

export function planProbes<P extends PeerStatus>(
  peers: readonly P[],
  sampling: PeerSamplingParams & { count: number },
): ProbePlan<P> {
  const usable = usablePeers(peers);
  const sampled = choosePeers(sampling, new Map(usable.map(({ name, estimateUs }) => [name, estimateUs])));
  // A delayed link is kept, because a new link to a slow node would take the delay as its baseline.
  const delayed = usable.filter(({ isDelayed }) => isDelayed).slice(0, sampling.count);
  const isLinked = (peer: P) => sampled.includes(peer.name) || delayed.includes(peer) || peer.isFellowServer;
  return {
    linked: usable.filter(isLinked),
    // The silence of a peer that has left is not an outage.
    dead: peers.filter((peer) => !usable.includes(peer) && peer.wasProbed && !peer.hasLeft),
    observed: usable.filter((peer) => !isLinked(peer) && peer.isObserved),
  };
}

/** If all peers seem dead, this node might be the one that is cut off, so it uses all that have not left. */
function usablePeers<P extends PeerStatus>(peers: readonly P[]): P[] {
  const alive = peers.filter(({ isAlive }) => isAlive);
  return alive.length > 0 ? alive : peers.filter(({ hasLeft }) => !hasLeft);
}
