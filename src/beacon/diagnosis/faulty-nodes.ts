/**
 * Finds the nodes that are to blame for their faulty links. Any one node can lie, and any one link can be faulty by
 * itself, so a node is blamed only on more evidence than those two together can make. Pure.
 */
import { type LinkState, peerOf, type ReportedLink, type Round } from "./evidence.js";
import type { FaultLevel } from "./kinds.js";

const MIN_WITNESSES = 2;
/** One lie and one faulty link give a healthy node two faulty links. */
const MIN_FAULTY_LINKS = 3;

export function findFaultyNodes(round: Round, level: FaultLevel): string[] {
  const linksOf = (node: string) => round.linksByNode.get(node) ?? [];
  const suspects = new Set<string>();
  /** Counts the node's links by state. A link to a suspect says nothing about the node at its other end. */
  const tally = (node: string): Record<LinkState | "cleared", number> => {
    const counts = { faulty: 0, good: 0, unclear: 0, untested: 0, later: 0, excused: 0, cleared: 0 };
    for (const link of linksOf(node)) {
      const peer = peerOf(link, node);
      const state = suspects.has(peer) ? "excused" : round.stateOf(link);
      counts[state] += 1;
      // A good link speaks for a node only if the peer probes it, because the node's own reports could be false.
      if (state === "good" && isProbedBy(link, peer)) counts.cleared += 1;
    }
    return counts;
  };

  const candidates = nodesByFaultyLinks(round);
  for (const node of candidates) {
    const { faulty, cleared } = tally(node);
    if (faulty >= MIN_WITNESSES && faulty > cleared) suspects.add(node);
  }
  // If most nodes look faulty, they share the fault.
  if (suspects.size * 2 > round.linksByNode.size) return [];

  const soundness = new Map<string, boolean>();
  const isSound = (node: string): boolean => {
    if (suspects.has(node)) return false;
    if (!soundness.has(node)) {
      const { good, later, faulty, unclear } = tally(node);
      soundness.set(node, good + later > faulty + unclear);
    }
    return soundness.get(node) === true;
  };
  const hasSigned = (node: string, link: ReportedLink): boolean =>
    round.faulty.get(link)?.signers.some((one) => one.node === node && (level !== "bad" || one.level === level)) ===
    true;

  return [...suspects].filter((node) => {
    const links = linksOf(node);
    // Two faulty nodes have a faulty link between them. Suspects with a good one are on one side of a boundary.
    const toSuspects = links.filter((link) => suspects.has(peerOf(link, node))).map((link) => round.stateOf(link));
    if (count(toSuspects, "faulty") < count(toSuspects, "good") + count(toSuspects, "unclear")) return false;
    const shown = links.filter((link) => round.faulty.has(link) && isSound(peerOf(link, node)));
    if (shown.filter((link) => hasSigned(peerOf(link, node), link)).length < MIN_WITNESSES) return false;
    if (shown.length >= MIN_FAULTY_LINKS) return true;
    // In a small cluster, two links must do. The node must have no better one, and must agree unless it has only two.
    const { good, unclear, untested } = tally(node);
    return (
      good + unclear + untested === 0 && (links.length === shown.length || shown.every((link) => hasSigned(node, link)))
    );
  });
}

/** Returns the nodes with several faulty links, those with the largest share of them first. */
function nodesByFaultyLinks({ faulty, linksByNode }: Round): string[] {
  const counts = new Map<string, number>();
  for (const { a, b } of faulty.keys()) for (const { name } of [a, b]) counts.set(name, (counts.get(name) ?? 0) + 1);
  return [...counts]
    .filter(([, links]) => links >= MIN_WITNESSES)
    .map(([node, links]) => ({ node, links, share: links / (linksByNode.get(node)?.length ?? 1) }))
    .sort((x, y) => y.share - x.share || y.links - x.links || (x.node < y.node ? -1 : 1))
    .map(({ node }) => node);
}

function isProbedBy({ a, fromA, fromB }: ReportedLink, node: string): boolean {
  return ((a.name === node ? fromA : fromB)?.half.sent ?? 0) > 0;
}

function count(states: readonly LinkState[], wanted: LinkState): number {
  return states.filter((state) => state === wanted).length;
}
