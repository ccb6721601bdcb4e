/**
 * Finds the nodes that are to blame for their faulty links. Any one node can lie, and any one link can be faulty by
 * itself, so a node is blamed only on more evidence than those two together can make. Pure.
 */
import { groupBy } from "../group-by.js";
import type { SignedLinkReport } from "../records/record.js";
import { type LinkState, type ReportedLink, reportedSizeOf, type Round, type WeighedLink } from "./evidence.js";
import type { FaultLevel } from "./kinds.js";

const MIN_WITNESSES = 2;
/** One lie and one faulty link give a healthy node two faulty links. */
const MIN_FAULTY_LINKS = 3;
/** Among a node's peers, this many links must be good for each one that is affected too. */
const GOOD_LINKS_PER_AFFECTED = { recent: 8, lasting: 2 };

export function findFaultyNodes(round: Round, level: FaultLevel): string[] {
  const suspects = findSuspects(round);
  // If half of the nodes look faulty, they share the fault.
  if (suspects.size * 2 >= round.linksByNode.size) return [];
  /** A link to a suspect says nothing about the node at its other end. */
  const otherLinksOf = (node: string): WeighedLink[] => round.linksOf(node).filter(({ peer }) => !suspects.has(peer));
  /** A sound node is no suspect, and at least half of its links are good. Only its word counts. */
  const sound = new Set(
    [...round.faultyLinksByNode.keys()].filter((node) => {
      const links = suspects.size === 0 || suspects.has(node) ? [] : otherLinksOf(node);
      return count(links, "good", "later") >= Math.max(1, count(links, "faulty", "unclear"));
    }),
  );
  /**
   * A witness must sign the fault's level and size itself. When a shared fault changes, the nodes publish it one after
   * another, and the first or last one must not stand out.
   */
  const hasSigned = (node: string, link: ReportedLink): boolean => {
    const fault = round.faulty.get(link);
    if (fault === undefined || reportedSizeOf(fault, reportOf(node, link)) < round.minSize) return false;
    return fault.signers.some((one) => one.node === node && (level !== "bad" || one.level === level));
  };

  const racks = groupBy(suspects.size === 0 ? [] : [...round.linksByNode.keys()], (node) => groupOf(node, round));
  const rackByNode = new Map(racks.flatMap((rack) => rack.map((node) => [node, rack])));

  return [...suspects].filter((node) => {
    const links = round.linksOf(node);
    // Two faulty nodes have a faulty link between them. Suspects with a good one are on one side of a boundary.
    const toSuspects = links.filter(({ peer }) => suspects.has(peer));
    if (count(toSuspects, "faulty") < count(toSuspects, "good", "unclear")) return false;
    const shown = links.filter(({ peer, state }) => state === "faulty" && sound.has(peer));
    if (shown.filter(({ peer, link }) => hasSigned(peer, link)).length < MIN_WITNESSES) return false;
    // The links of a shared fault notice its start and its end one by one. The first or last node must not be blamed.
    if (isFaultOfSide(links, rackByNode.get(node)?.filter((other) => other !== node) ?? [], otherLinksOf)) return false;
    if (isFaultAmongPeers(node, otherLinksOf)) return false;
    if (shown.length >= MIN_FAULTY_LINKS) return true;
    // In a small cluster, two links must do. The node must have no better one, and among four or more must agree.
    const hasAgreed = round.linksByNode.size <= 3 || shown.every(({ link }) => hasSigned(node, link));
    return hasAgreed && count(otherLinksOf(node), "good", "unclear", "untested") === 0;
  });
}

/**
 * Returns whether a node with these links may be behind a faulty uplink. That shows in the nodes that have no such
 * fault towards it, but towards several others. They are in its rack, or among its peers.
 */
function isFaultOfSide(links: readonly WeighedLink[], rack: readonly string[], linksOf: Round["linksOf"]): boolean {
  const spared = links.flatMap(({ peer, isAffected }) => (isAffected ? [] : peer));
  const isHit = (node: string): boolean =>
    !links.some(({ peer, isAffected }) => peer === node && isAffected) &&
    linksOf(node).filter(({ isAffected }) => isAffected).length > 1;
  return [rack, spared].some((side) => side.filter(isHit).length * 2 >= Math.max(1, side.length));
}

/** Returns whether too many other links of the node's peers have its fault. */
function isFaultAmongPeers(node: string, linksOf: Round["linksOf"]): boolean {
  const isHit = ({ isAffected, state }: WeighedLink): boolean => isAffected && state !== "excused";
  const peers = linksOf(node)
    .map(({ peer }) => ({ peer, links: linksOf(peer), hits: linksOf(peer).filter(isHit).length }))
    .sort((x, y) => y.hits - x.hits);
  // One more node may be faulty or lying, so the peer with the most such links is left out.
  const skipped = (peers[0]?.hits ?? 0) > 1 ? peers.shift()?.peer : undefined;
  const links = peers.flatMap((one) => one.links).filter(({ peer }) => peer !== skipped);
  const needed = links.filter(isHit).map(({ isRecent }) => GOOD_LINKS_PER_AFFECTED[isRecent ? "recent" : "lasting"]);
  return count(links, "good", "later") < needed.reduce((sum, good) => sum + good, 0);
}

/** Returns the nodes with more faulty links than good ones. Those with the largest share of them are taken first. */
function findSuspects({ faultyLinksByNode, linksByNode, linksOf }: Round): Set<string> {
  const candidates = [...faultyLinksByNode]
    .filter(([, faulty]) => faulty >= MIN_WITNESSES)
    .map(([node, faulty]) => ({ node, faulty, share: faulty / (linksByNode.get(node)?.length ?? 1) }))
    .sort((x, y) => y.share - x.share || y.faulty - x.faulty || (x.node < y.node ? -1 : 1));
  const suspects = new Set<string>();
  for (const { node } of candidates) {
    const links = linksOf(node).filter(({ peer }) => !suspects.has(peer));
    // A good link speaks for a node only if the peer probes it, because the node's own reports could be false.
    const [faulty, good] = [count(links, "faulty"), count(links.filter(isProbedByPeer), "good")];
    if (faulty >= MIN_WITNESSES && faulty > good) suspects.add(node);
  }
  return suspects;
}

/** Returns the node's rack, or else its zone. A node with neither is a group of its own. */
function groupOf(node: string, { labelsOf }: Round): string {
  const { zone, rack } = labelsOf(node);
  return zone === undefined && rack === undefined ? node : JSON.stringify([zone, rack]);
}

function reportOf(node: string, { a, fromA, fromB }: ReportedLink): SignedLinkReport | undefined {
  return (a.name === node ? fromA : fromB)?.half;
}

function isProbedByPeer({ link, peer }: WeighedLink): boolean {
  return (reportOf(peer, link)?.sent ?? 0) > 0;
}

function count(links: readonly WeighedLink[], ...states: LinkState[]): number {
  return links.reduce((sum, { state }) => sum + Number(states.includes(state)), 0);
}
