/**
 * A node's headline numbers from its links. Pure. They are of the node's own network, so a peer that is dead, or that
 * was away for a while, must not change them. What tells the two apart is the other peers:
 *
 *   no peer answers              this node is cut off: all that it sent is lost. A single silent peer says nothing.
 *   fewer than half answer       nobody knows: unmeasured, so that a node never looks good by the one peer it still reaches
 *   half or more answer          the silent ones are left out, and so are those that were silent meanwhile, unless most were
 *
 * Latency and jitter are the median of the peers' values. Loss is what several peers agree on. If one path is bad, that
 * is the link's loss and neither node's. A probe that got lost towards one peer only says nothing about the node.
 */
import { binomialTail } from "../diagnosis/binomial.js";
import { omitUndefined } from "../omit-undefined.js";
import { median, type LinkSummary } from "./statistics.js";

export interface NodeSummary {
  peersProbed: number;
  peersAnswering: number;
  /** Median of the peers' p50. */
  latencyUs?: number;
  /** Median of the peers' RFC 3550 jitter. */
  jitterUs?: number;
  /** Lost over sent, over the peers that agree. */
  lossRatio?: number;
}

/** So many probes lost in a row are a peer's silence. At 10 % loss that happens once in 1,000 probes. */
export const SILENT_PROBES = 3;

/** A link whose loss is less likely than this by chance is another matter than the node's. */
const BY_CHANCE = 0.001;

export function isSilent({ bursts }: Pick<LinkSummary, "bursts">): boolean {
  return bursts.open >= SILENT_PROBES;
}

/** `links`: one summary for each peer to whom probes were due and that is not known to be dead. */
export function headlineOf(links: readonly LinkSummary[]): NodeSummary {
  const probed = links.filter((link) => link.sent > 0);
  const silent = probed.filter(isSilent);
  const answering = probed.filter((link) => link.received > 0 && !isSilent(link));
  const headline: NodeSummary = { peersProbed: probed.length, peersAnswering: answering.length };
  if (answering.length === 0) return silent.length < 2 ? headline : { ...headline, lossRatio: 1 };
  if (answering.length < silent.length) return headline;
  const steady = answering.filter(({ bursts }) => bursts.longest < SILENT_PROBES);
  return omitUndefined({
    ...headline,
    latencyUs: median(answering.map((link) => link.rtt?.p50Us)),
    jitterUs: median(answering.map((link) => link.jitterUs)),
    // The last probes of a peer that died just now are lost too.
    lossRatio: agreedLoss(
      (steady.length * 2 >= answering.length ? steady : answering).map(({ sent, lost, bursts }) => ({
        sent: sent - bursts.open,
        lost: lost - bursts.open,
      })),
    ),
  });
}

/**
 * Without links that lose clearly more than the better half does. With two peers or more, at least two must have seen
 * loss.
 */
function agreedLoss(links: readonly Pick<LinkSummary, "sent" | "lost">[]): number {
  const byLoss = [...links].sort((a, b) => a.lost / a.sent - b.lost / b.sent);
  const better = byLoss.slice(0, Math.ceil(links.length / 2));
  const sum = (key: "sent" | "lost"): number => better.reduce((total, link) => total + link[key], 0);
  const expected = (sum("lost") + 0.5) / (sum("sent") + 1);
  const agreeing = byLoss.filter(
    (link, at) => at < better.length || binomialTail(link.lost, link.sent, expected) >= BY_CHANCE,
  );
  return links.length > 1 && agreeing.filter(({ lost }) => lost > 0).length < 2 ? 0 : lossOf(agreeing);
}

function lossOf(links: readonly Pick<LinkSummary, "sent" | "lost">[]): number {
  return links.reduce((sum, { lost }) => sum + lost, 0) / links.reduce((sum, { sent }) => sum + sent, 0);
}
