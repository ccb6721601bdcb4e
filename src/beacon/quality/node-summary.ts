/**
 * Computes a node's self-reported latency, jitter and loss from its links. The values describe the node's own network,
 * so a dead or briefly absent peer must not change them. The other peers show which side is at fault. Pure.
 *
 *   no peer replies          The node is cut off and its loss is 1, unless it has only one peer.
 *   fewer than half reply    The values are unknown, so that the node does not look good through one remaining peer.
 *   half or more reply       Unresponsive peers are left out. So are peers with a past outage, unless most had one.
 *
 * Latency and jitter are medians over the peers (zones/zone-median.ts). Loss counts only if several peers show it,
 * because the loss on a single path belongs to that link and not to either node.
 */
import { binomialTail } from "./binomial.js";
import type { LinkSummary } from "./statistics.js";
import { nodeTimes } from "./zones/zone-median.js";

export interface NodeSummary {
  peersProbed: number;
  peersAnswering: number;
  /** The median of the links' median round-trip times. */
  latencyUs?: number;
  /** The same for the links within the node's own zone. */
  zoneLatencyUs?: number;
  /** The median of the links' RFC 3550 jitter. */
  jitterUs?: number;
  /** The share of lost probes over all links, except those that lose far more than the others. */
  lossRatio?: number;
}

/**
 * A peer is unresponsive after this many lost probes in a row. At 10 % loss, chance causes that once in 1,000 probes.
 */
export const UNRESPONSIVE_AFTER_PROBES = 3;

/** If a link's loss is less likely than this at the node's loss rate, it is blamed on the link rather than the node. */
const OUTLIER_P_VALUE = 0.001;

export function isPeerUnresponsive({ bursts }: Pick<LinkSummary, "bursts">): boolean {
  return bursts.open >= UNRESPONSIVE_AFTER_PROBES;
}

/** Summarizes a node's links. `links` has one entry for each probed peer that is not known to be dead. */
export function summarizeNode(
  links: readonly (LinkSummary & { zone?: string | undefined })[],
  zones: { own?: string | undefined; weights: ReadonlyMap<string, number> } = { weights: new Map() },
): NodeSummary {
  const probed = links.filter((link) => link.sent > 0);
  const unresponsive = probed.filter(isPeerUnresponsive);
  const responsive = probed.filter((link) => link.received > 0 && !isPeerUnresponsive(link));
  const summary: NodeSummary = { peersProbed: probed.length, peersAnswering: responsive.length };
  if (responsive.length === 0) return unresponsive.length < 2 ? summary : { ...summary, lossRatio: 1 };
  if (responsive.length < unresponsive.length) return summary;
  const steady = responsive.filter(({ bursts }) => bursts.longest < UNRESPONSIVE_AFTER_PROBES);
  const times = responsive.map(({ zone, rtt, jitterUs }) => ({ zone, latencyUs: rtt?.p50Us, jitterUs }));
  return {
    ...summary,
    ...nodeTimes(times, zones.own, zones.weights),
    // The probes lost since a peer's last reply are left out, because that peer might have just died.
    lossRatio: lossWithoutOutliers(
      (steady.length * 2 >= responsive.length ? steady : responsive).map(({ sent, lost, bursts }) => ({
        sent: sent - bursts.open,
        lost: lost - bursts.open,
      })),
    ),
  };
}

/**
 * Returns the total loss of the links, without those that lose significantly more than the better half. With two or
 * more links, the result is 0 unless at least two have lost a probe.
 */
function lossWithoutOutliers(links: readonly Pick<LinkSummary, "sent" | "lost">[]): number {
  const byLoss = [...links].sort((a, b) => a.lost / a.sent - b.lost / b.sent);
  const better = byLoss.slice(0, Math.ceil(links.length / 2));
  const sum = (key: "sent" | "lost"): number => better.reduce((total, link) => total + link[key], 0);
  const expected = (sum("lost") + 0.5) / (sum("sent") + 1);
  const agreeing = byLoss.filter(
    (link, at) => at < better.length || binomialTail(link.lost, link.sent, expected) >= OUTLIER_P_VALUE,
  );
  return links.length > 1 && agreeing.filter(({ lost }) => lost > 0).length < 2 ? 0 : totalLossRatio(agreeing);
}

function totalLossRatio(links: readonly Pick<LinkSummary, "sent" | "lost">[]): number {
  return links.reduce((sum, { lost }) => sum + lost, 0) / links.reduce((sum, { sent }) => sum + sent, 0);
}
