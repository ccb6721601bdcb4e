/**
 * Marks the links of unresponsive nodes as lost. The signed records do not show this reliably, because peers stop
 * reporting such links or have not published again yet. Pure.
 */
import { linksOfNode, type LinkView, measuredLinks } from "../../quality/links.js";
import type { NodeView } from "../../trust/node-view.js";
import { linkKeyOf } from "../link-issue.js";
import type { ClusterHealth } from "../verdict.js";

type DownNodes = Pick<ClusterHealth, "missed" | "silenced">;

/**
 * Gives each link to an unresponsive node total loss and no round-trip time. A link between two such nodes is unknown,
 * because they may still reach each other.
 */
export function markUnresponsiveNodeLinks(
  links: readonly LinkView[],
  nodes: readonly NodeView[],
  verdict: DownNodes,
): LinkView[] {
  const unresponsive = new Set(unresponsiveNodes(nodes, verdict).map(({ name }) => name));
  return links.map((link) => {
    const lostEnds = [link.a, link.b].filter(({ name }) => unresponsive.has(name)).length;
    if (lostEnds === 0) return link;
    if (lostEnds === 2) return { a: link.a, b: link.b, state: "unknown" };
    const { rtt: _rtt, jitterUs: _jitter, aToBLossRatio: _to, bToALossRatio: _from, ...rest } = link;
    // A link without replies must not be shown with an estimated round-trip time.
    return { isUnanswered: true, ...rest, state: link.state === "estimated" ? "unknown" : link.state, lossRatio: 1 };
  });
}

/** Returns the probed links, and also the links that unresponsive nodes had before they failed. */
export function linksIncludingDownNodes(
  nodes: readonly NodeView[],
  verdict: DownNodes,
  nowMs: number,
  links: readonly LinkView[] = measuredLinks(nodes, nowMs),
): LinkView[] {
  const unresponsive = unresponsiveNodes(nodes, verdict);
  if (unresponsive.length === 0) return [...links];
  const byPair = new Map(links.map((link) => [linkKeyOf({ from: link.a, to: link.b }), link]));
  for (const host of unresponsive) {
    const peers = new Set(host.state?.record.links?.map(({ peer }) => peer));
    for (const link of linksOfNode(host, nodes, nowMs)) {
      const pair = linkKeyOf({ from: link.a, to: link.b });
      if (peers.has(link.b.name) && !byPair.has(pair)) byPair.set(pair, link);
    }
  }
  return markUnresponsiveNodeLinks([...byPair.values()], nodes, verdict);
}

/**
 * Returns the unresponsive nodes. It leaves out nodes whose Consul agent alone is down, or that Consul lost through a
 * network fault.
 */
export function unresponsiveNodes(nodes: readonly NodeView[], { missed, silenced }: DownNodes): NodeView[] {
  const lost = [...missed, ...silenced.flatMap((finding) => finding.lost ?? [])];
  const names = new Set(lost.filter(({ cause }) => cause === undefined).map(({ node }) => node));
  return nodes.filter(({ name, fault }) => names.has(name) && fault?.what !== "agent-down");
}
