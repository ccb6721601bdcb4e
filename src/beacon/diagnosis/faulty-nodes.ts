/**
 * Finds the nodes that are to blame for their faulty links. Pure. A suspect is blamed if two conditions hold.
 *
 * It has witnesses. Any one node can lie, and any one link can be faulty by itself, so it takes more evidence than those
 * two together can make.
 *
 * The fault is its own. The links of a shared fault notice its start, its changes and its end one by one, and the node
 * whose links happen to be first or last must not be blamed.
 */
import { groupBy } from "../../base/group-by.js";
import type { SignedLinkReport } from "../records/record.js";
import { type LinkState, reportedSizeOf } from "./evidence/link-state.js";
import type { ReportedLink } from "./evidence/network.js";
import { oncePerNode, type Round, type WeighedLink } from "./evidence/round.js";
import type { FaultLevel } from "./kinds.js";
import { isOutage } from "./link-issue.js";

interface Suspect {
  node: string;
  links: readonly WeighedLink[];
  /** The faulty links to sound nodes, which are no suspects and have mostly good links. */
  shown: readonly WeighedLink[];
  /** All of them have got the fault so recently that other links may be about to sign it. */
  isEarly: boolean;
}

/** A round with its suspects. */
interface Inquiry extends Round {
  /** True if so many nodes look faulty that a shared fault is likelier. */
  isCrowded: boolean;
  /** Leaves out the links to suspects, which say nothing about the node at their other end. */
  otherLinksOf(node: string): WeighedLink[];
  rackByNode: ReadonlyMap<string, readonly string[]>;
}

/** One witness could be lying, or be the faulty end itself. */
export const MIN_WITNESSES = 2;
/** One lie and one faulty link give a healthy node two faulty links. */
const MIN_FAULTY_LINKS = 3;
/** Up to this size of the cluster, a node has no third link that could show its fault. */
const MAX_NODES_WITH_TWO_LINKS = 3;
/** Fewer peers have only one link among them, which can be faulty by itself. */
const MIN_PEERS_TO_COMPARE = 3;
/**
 * Among a node's peers, this many links must be good for each one that is affected too. A settled fault may have a third
 * of them, like one faulty link among three peers. A recent one can be the first of many that have not noticed yet.
 */
const GOOD_LINKS_PER_AFFECTED = { doubtful: 8, settled: 2 };
/** Nodes fail independently, so a larger share of them at once points to a common cause. */
const PLAUSIBLE_SHARE_OF_FAULTY_NODES = 1 / 4;

export function findFaultyNodes(round: Round, level: FaultLevel): string[] {
  const { linksByNode, blamedNodes, linksOf } = round;
  const suspects = findSuspects(round);
  // If half of the remaining nodes look faulty, they share the fault.
  if (suspects.size === 0 || suspects.size * 2 >= linksByNode.size - blamedNodes) return [];
  const racks = groupBy([...linksByNode.keys()], (node) => groupOf(node, round));
  const inquiry: Inquiry = {
    ...round,
    isCrowded: blamedNodes + suspects.size > Math.max(1, linksByNode.size * PLAUSIBLE_SHARE_OF_FAULTY_NODES),
    otherLinksOf: oncePerNode((node) => linksOf(node).filter(({ peer }) => !suspects.has(peer))),
    rackByNode: new Map(racks.flatMap((rack) => rack.map((node) => [node, rack]))),
  };
  // The nodes of a closed group miss nearly everybody, also the first of them whose firewall has been opened.
  const missesMany = (node: string): boolean => isOutage(round) && round.closedGroup?.has(node) === true;
  const isSound = oncePerNode((node) => {
    const links = suspects.has(node) || missesMany(node) ? [] : inquiry.otherLinksOf(node);
    return count(links, "good", "later") >= Math.max(1, count(links, "faulty", "unclear"));
  });
  return [...suspects].filter((node) => {
    const links = linksOf(node);
    if (reachesOtherSuspects(links, suspects)) return false;
    const shown = links.filter(({ peer, state }) => state === "faulty" && isSound(peer));
    const suspect = { node, links, shown, isEarly: shown.every(({ isRecent }) => isRecent) };
    return (
      hasWitnesses(suspect, inquiry, level) &&
      isFaultOfMostLinks(suspect, inquiry) &&
      !isFaultOfSide(suspect, inquiry) &&
      !isFaultAmongPeers(suspect, inquiry)
    );
  });
}

/** Two faulty nodes have a faulty link between them. Suspects with a good one are on one side of a boundary. */
function reachesOtherSuspects(links: readonly WeighedLink[], suspects: ReadonlySet<string>): boolean {
  const toSuspects = links.filter(({ peer }) => suspects.has(peer));
  return count(toSuspects, "faulty") < count(toSuspects, "good", "unclear");
}

function hasWitnesses({ node, shown }: Suspect, inquiry: Inquiry, level: FaultLevel): boolean {
  const { kind, faulty, minSize, linksByNode, isCrowded, otherLinksOf } = inquiry;
  // A witness must sign the fault's level and size itself.
  const hasSigned = (signer: string, link: ReportedLink): boolean => {
    const fault = faulty.get(link);
    if (fault === undefined || reportedSizeOf(fault, reportOf(signer, link)) < minSize) return false;
    return fault.signers.some((one) => one.node === signer && (level !== "bad" || one.level === level));
  };
  if (shown.filter(({ peer, link }) => hasSigned(peer, link)).length < MIN_WITNESSES) return false;
  // Faults that are all of one kind have been weighed in their own round.
  if (kind === undefined && new Set(shown.map(({ link }) => faulty.get(link)?.kind)).size < 2) return false;
  if (shown.length >= MIN_FAULTY_LINKS) return true;
  // In a small cluster, two links must do. The node must have no better one, and among four or more must agree.
  const hasAgreed =
    linksByNode.size <= MAX_NODES_WITH_TWO_LINKS || (!isCrowded && shown.every(({ link }) => hasSigned(node, link)));
  return hasAgreed && count(otherLinksOf(node), "good", "unclear", "untested") === 0;
}

/** A node that is one suspect of many, or is only worse than others, must have the fault on all its links. */
function isFaultOfMostLinks({ links, isEarly }: Suspect, { kind, isCrowded, minSize }: Inquiry): boolean {
  if (isCrowded) return count(links, "good", "unclear") === 0;
  // A liar can hide the fault of a link that only it probes.
  const hasGoodLinks = count(links, "good") > 1;
  if (hasGoodLinks && minSize > -Infinity) return false;
  // A node that still reaches some peers can be the first of a closed group, whose other nodes hold their outages back.
  if (hasGoodLinks && kind === "no-answer" && isEarly) return false;
  return !isEarly || count(links, "faulty") > count(links, "good", "unclear");
}

/**
 * Returns whether the node may be behind a faulty uplink. That shows in the nodes that have no such fault towards it,
 * but towards several others. They are in its rack, among its peers, or have just gone out of sight.
 */
function isFaultOfSide({ node, links, shown, isEarly }: Suspect, inquiry: Inquiry): boolean {
  const { rackByNode, otherLinksOf, hiddenPeersOf } = inquiry;
  const rack = rackByNode.get(node)?.filter((other) => other !== node) ?? [];
  // The rest of the rack may not have noticed yet, so a new fault must show within the rack too.
  const inRack = links.filter(({ peer, state }) => state !== "masked" && rack.includes(peer));
  if (isEarly && inRack.length > 0 && count(inRack, "faulty") === 0) return true;

  const affected = new Set([
    node,
    ...hiddenPeersOf(node),
    ...links.filter(({ isAffected }) => isAffected).map(({ peer }) => peer),
  ]);
  const hidden = shown.flatMap(({ peer }) => hiddenPeersOf(peer)).filter((other) => !affected.has(other));
  const isHiddenFromSeveral = new Set(hidden).size < hidden.length;
  if (isHiddenFromSeveral) return true;

  const spared = links.map(({ peer }) => peer).filter((peer) => !affected.has(peer));
  const isHit = (other: string): boolean =>
    !affected.has(other) && otherLinksOf(other).filter(({ isAffected }) => isAffected).length > 1;
  const isHalfHit = (side: readonly string[]): boolean => side.filter(isHit).length * 2 >= Math.max(1, side.length);
  return isHalfHit(rack) || isHalfHit(spared);
}

/** Returns whether too many other links of the node's peers have its fault. */
function isFaultAmongPeers({ node }: Suspect, { kind, isCrowded, otherLinksOf }: Inquiry): boolean {
  const isHit = ({ isAffected, state }: WeighedLink): boolean => isAffected && state !== "masked";
  const peers = otherLinksOf(node)
    .map(({ peer }) => ({ peer, links: otherLinksOf(peer) }))
    .map(({ peer, links }) => ({ peer, links, hits: links.filter(isHit).length }));
  const isDoubtful = isCrowded || kind === undefined;
  const isSharedWithout = (skipped?: string): boolean => {
    const isKept = ({ peer }: { peer: string }): boolean => peer !== skipped;
    const links = peers.filter(isKept).flatMap((one) => one.links.filter(isKept));
    const needed = links
      .filter(isHit)
      .map(({ isRecent }) => GOOD_LINKS_PER_AFFECTED[isRecent || isDoubtful ? "doubtful" : "settled"]);
    return count(links, "good", "later") < needed.reduce((sum, good) => sum + good, 0);
  };
  // One more node may be faulty or lying, so a peer with the most such links is left out, if enough others remain.
  const mostHits = Math.max(...peers.map(({ hits }) => hits));
  if (peers.length <= MIN_PEERS_TO_COMPARE || mostHits < MIN_WITNESSES) return isSharedWithout();
  return peers.some(({ peer, hits }) => hits === mostHits && isSharedWithout(peer));
}

/**
 * Returns the nodes with more faulty links than good ones. Those with the largest share of them are taken first, and
 * equals are taken together, because the first of them would otherwise clear the others.
 */
function findSuspects({ faultyLinksByNode, linksByNode, linksOf }: Round): Set<string> {
  const candidates = [...faultyLinksByNode]
    .filter(([, faulty]) => faulty >= MIN_WITNESSES)
    .map(([node, faulty]) => ({ node, faulty, share: faulty / (linksByNode.get(node)?.length ?? 1) }))
    .sort((x, y) => y.share - x.share || y.faulty - x.faulty);
  const suspects = new Set<string>();
  const isSuspect = (node: string): boolean => {
    const links = linksOf(node).filter(({ peer }) => !suspects.has(peer));
    // A good link speaks for a node only if the peer probes it, because the node's own reports could be false.
    const [faulty, good] = [count(links, "faulty"), count(links.filter(isProbedByPeer), "good")];
    return faulty >= MIN_WITNESSES && faulty > good;
  };
  for (const equals of groupBy(candidates, ({ share, faulty }) => `${share} ${faulty}`))
    for (const node of equals.map((one) => one.node).filter(isSuspect)) suspects.add(node);
  return suspects;
}

/** Returns the node's rack, or else its zone. A node with neither is a group of its own. */
function groupOf(node: string, { labelsOf }: Round): string {
  const { zone, rack } = labelsOf(node);
  return zone === undefined && rack === undefined ? node : JSON.stringify([zone, rack]);
}

function reportOf(node: string, { a, fromA, fromB }: ReportedLink): SignedLinkReport | undefined {
  return (a.name === node ? fromA : fromB)?.report;
}

function isProbedByPeer({ link, peer }: WeighedLink): boolean {
  return (reportOf(peer, link)?.sent ?? 0) > 0;
}

function count(links: readonly WeighedLink[], ...states: LinkState[]): number {
  return links.reduce((sum, { state }) => sum + Number(states.includes(state)), 0);
}
