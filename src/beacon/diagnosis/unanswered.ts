/**
 * The links of hosts that do not answer. Their peers stop signing such links, or have not published again yet, so the
 * verdict says what they are. Pure.
 */
import { joinedLinks } from "../quality/judged.js";
import { linksOfNode, type LinkView } from "../quality/links.js";
import type { NodeView } from "../trust/node-view.js";
import { pairOf } from "./link-issue.js";
import type { Verdict } from "./verdict.js";

type Losses = Pick<Verdict, "missed" | "known">;

/** Each link with such a host at one end loses all its packets, and has no round trip. */
export function withUnanswered(links: readonly LinkView[], nodes: readonly NodeView[], verdict: Losses): LinkView[] {
  const silent = new Set(silentHosts(nodes, verdict).map(({ name }) => name));
  return links.map((link) => {
    if (!silent.has(link.a.name) && !silent.has(link.b.name)) return link;
    const { rtt: _rtt, jitterUs: _jitter, aToBLossRatio: _to, bToALossRatio: _from, ...rest } = link;
    // An estimate never stands in for a link without an answer.
    return { isUnanswered: true, ...rest, state: link.state === "estimated" ? "unknown" : link.state, lossRatio: 1 };
  });
}

/** The links that are probed, and those that a host had before it fell silent. */
export function listedLinks(nodes: readonly NodeView[], verdict: Losses, nowMs: number): LinkView[] {
  const links = joinedLinks(nodes, nowMs);
  const silent = silentHosts(nodes, verdict);
  if (silent.length === 0) return [...links];
  const byPair = new Map(links.map((link) => [pairOf({ from: link.a, to: link.b }), link]));
  for (const host of silent) {
    const peers = new Set(host.state?.record.links?.map(({ peer }) => peer));
    for (const link of linksOfNode(host, nodes, nowMs)) {
      const pair = pairOf({ from: link.a, to: link.b });
      if (peers.has(link.b.name) && !byPair.has(pair)) byPair.set(pair, link);
    }
  }
  return withUnanswered([...byPair.values()], nodes, verdict);
}

/** A host still answers if only its Consul agent is down, or if Consul calls it failed because of its network. */
function silentHosts(nodes: readonly NodeView[], { missed, known }: Losses): NodeView[] {
  const names = new Set([
    ...missed.filter(({ cause }) => cause === undefined).map(({ node }) => node),
    ...known.filter(({ what }) => what === "down").map(({ node }) => node),
  ]);
  return nodes.filter(({ name, fault }) => names.has(name) && fault?.what !== "agent-down");
}
