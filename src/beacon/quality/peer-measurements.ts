/**
 * Computes each node's reputation, capacity and network values from the signed records of all nodes. A node's latency,
 * jitter and loss are the lower median over its links, so that one bad node does not make its peers look bad. The times
 * go by zone (zones/zone-median.ts). Each link has the worse of its two ends' values. In a cluster of two nodes, the one
 * link counts for both. Pure.
 */
import { isCurrent, isTrusted, type NodeView } from "../trust/node-view.js";
import { withCapacities } from "./capacity.js";
import { type LinkEnd, type LinkView, measuredLinks } from "./links.js";
import { reputationsFrom, trustedRecords, withReputations } from "./reputation.js";
import { median } from "./statistics.js";
import { omitUndefined } from "../../base/omit-undefined.js";
import { countZones, majorZoneWeights, nodeTimes } from "./zones/zone-median.js";
import type { ClusterCache } from "./cluster-cache.js";

/** A link needs this many probes in its window before its values count. */
export const MIN_PROBES_TO_JUDGE_LINK = 20;

/**
 * Returns whether either node has sent enough probes to judge the link. That is also so if it has signed an active
 * fault.
 */
export function hasEnoughProbesToJudge({ fromA, fromB }: Pick<LinkView, "fromA" | "fromB">): boolean {
  return hasEnoughProbes(fromA) || hasEnoughProbes(fromB);
}

function hasEnoughProbes(end: LinkEnd | undefined): boolean {
  const { sent = 0, faults } = end?.report ?? {};
  return sent >= MIN_PROBES_TO_JUDGE_LINK || faults?.some(({ untilMs }) => untilMs === undefined) === true;
}

/** Estimates the time until the link has enough probes, from the rate at which they are sent. */
export function msUntilEnoughProbes({ fromA, fromB }: Pick<LinkView, "fromA" | "fromB">): number {
  const left = [fromA, fromB].flatMap((end) => {
    if (end === undefined || end.report.sent === 0) return [];
    const { sent, startMs, endMs } = end.report;
    return [((MIN_PROBES_TO_JUDGE_LINK - sent) * (endMs - startMs)) / sent - end.ageMs];
  });
  return left.length === 0 ? 0 : Math.min(...left);
}

/**
 * Returns copies of the views with each node's reputation, measured capacity and network values. A caller that does
 * this repeatedly passes its cache, which then also has the links of the returned views.
 */
export function withPeerMeasurements(views: readonly NodeView[], nowMs: number, cache?: ClusterCache): NodeView[] {
  const records = trustedRecords(views);
  const reputations = cache?.reputations(records) ?? reputationsFrom(records);
  const links = measuredLinks(views, nowMs);
  const result = withNetworkValues(withCapacities(withReputations(views, reputations)), nowMs, links);
  cache?.storeLinks(result, links);
  return result;
}

/** Returns copies of the views with latency, jitter and loss computed from the links. Earlier values are discarded. */
export function withNetworkValues(
  views: readonly NodeView[],
  nowMs: number,
  links: readonly LinkView[] = measuredLinks(views, nowMs),
): NodeView[] {
  const emptyLists = () => new Map(views.map(({ name }): [string, LinkView[]] => [name, []]));
  const [byNode, newLinks] = [emptyLists(), emptyLists()];
  const gone = new Set(views.filter((view) => !isCurrent(view)).map(({ name }) => name));
  for (const link of links) {
    // A link to a dead node says nothing about the live end, and the dead node keeps its last values.
    if (link.lossRatio === 1 && (gone.has(link.a.name) || gone.has(link.b.name))) continue;
    const lists = hasEnoughProbesToJudge(link) ? byNode : newLinks;
    for (const { name } of [link.a, link.b]) lists.get(name)?.push(link);
  }
  const zones = new Map(views.map(({ name, state }) => [name, state?.record.zone]));
  const live = views.filter((view) => isTrusted(view.trust) && isCurrent(view));
  const weights = majorZoneWeights(countZones(live.map(({ name }) => zones.get(name))));
  const timesOf = (node: string, judged: readonly LinkView[]) => {
    // After a change of peers, all links to a zone can be new, and that zone must not drop out of the median.
    const timed = weights.size > 1 ? [...judged, ...(newLinks.get(node) ?? [])] : judged;
    const peers = timed.map(({ a, b, rtt, jitterUs }) => ({
      zone: zones.get(a.name === node ? b.name : a.name),
      latencyUs: rtt?.p50Us,
      jitterUs,
    }));
    return nodeTimes(peers, zones.get(node), weights);
  };
  // After a restart, a node's first link to count can be the one to a lossy peer, whose fault needs no further probes.
  const mayBePeersLoss = ({ a, b, lossRatio = 0 }: LinkView): boolean =>
    lossRatio > 0 && [a, b].some(({ name }) => (byNode.get(name)?.length ?? 0) > 1);
  return views.map((original): NodeView => {
    const { network: _previous, ...view } = original;
    const own = (isTrusted(view.trust) && byNode.get(view.name)) || [];
    const isUnmeasured = own.length === 0 || (own.length === 1 && own.some(mayBePeersLoss));
    if (isUnmeasured) return view;
    const lossRatio = median(own.map((link) => link.lossRatio));
    return { network: omitUndefined({ ...timesOf(view.name, own), lossRatio }), ...view };
  });
}
