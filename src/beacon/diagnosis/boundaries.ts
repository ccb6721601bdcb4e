/**
 * Finds a fault between two groups of nodes, such as a rack's uplink. It tries each zone and rack against all other
 * nodes, and the two groups into which the faulty links themselves split the nodes. Pure.
 */
import { groupByKey } from "../../base/group-by.js";
import type { LinkState } from "./evidence/link-state.js";
import type { HostLabels, ReportedLink } from "./evidence/network.js";
import type { Round } from "./evidence/round.js";
import type { LinkIssue } from "./link-issue.js";

export interface BoundarySide {
  /** All nodes of this side are in this zone or rack, and no node of the other side is. */
  label?: { type: keyof HostLabels; name: string };
  nodes: readonly string[];
}

export interface Boundary {
  /** The smaller group comes first. */
  sides: readonly [BoundarySide, BoundarySide];
  /** The faulty links between the groups. */
  links: ReadonlyMap<ReportedLink, LinkIssue>;
}

/** A cut separates `group` from `others`, or else from all other nodes. */
interface Cut {
  group: ReadonlySet<string>;
  others?: ReadonlySet<string>;
}

const LABEL_TYPES = ["zone", "rack"] as const;
/** A side with one node is a faulty node, which faulty-nodes.ts finds. */
const MIN_NODES_PER_SIDE = 2;
/** Fewer links cannot connect the nodes of two such sides, and are separate faults. */
const MIN_FAULTY_LINKS = 2 * MIN_NODES_PER_SIDE - 1;
/** If one node has a larger share of the faulty links, it is faulty or lying, and there is no boundary. */
const MAX_SHARE_OF_ONE_NODE = 3 / 4;
/** The first nodes vote before most of their peers have a side. Later sweeps correct them, and the limit ends a cycle. */
const VOTING_SWEEPS = 3;
/** This weight only breaks ties, being far below that of a good link. As a power of two, it adds up alike in any order. */
const TIE_BREAKER = 1 / 128;
/** A link votes for its ends being on the same side, or with a negative weight for different sides. */
const VOTE_BY_STATE: Record<LinkState, number> = {
  good: 1,
  // A faulty link wins against a good one, which may not have noticed the fault yet.
  faulty: -(1 + TIE_BREAKER),
  later: TIE_BREAKER,
  unclear: TIE_BREAKER,
  untested: 0,
  masked: 0,
};
/** A side is healthy in itself if the weights of its inner links add up to more than 0. */
const HEALTH_BY_STATE: Record<LinkState, number> = {
  good: 1,
  later: 1,
  faulty: -1,
  // A few unclear links must not hide a boundary. Four for each good one suggest that the fault is inside the side too.
  unclear: -1 / 4,
  untested: 0,
  masked: 0,
};

/** Returns the boundary that best explains the faulty links. On a tie, a zone or rack wins over an unnamed group. */
export function findBoundary(round: Round): Boundary | undefined {
  if (round.faultyLinksByNode.size < 2 * MIN_NODES_PER_SIDE) return undefined;
  const [best] = [...cutsByLabel(round), cutByVotes(round)]
    .flatMap((cut) => scoreCut(cut, round) ?? [])
    .sort((x, y) => y.score - x.score);
  if (best === undefined) return undefined;
  const { group, others = new Set([...round.linksByNode.keys()].filter((node) => !group.has(node))) } = best.cut;
  const sides = [describeSide(group, others, round), describeSide(others, group, round)] as [
    BoundarySide,
    BoundarySide,
  ];
  sides.sort((x, y) => x.nodes.length - y.nodes.length || ((x.nodes[0] ?? "") < (y.nodes[0] ?? "") ? -1 : 1));
  return { sides, links: best.links };
}

/** Returns whether both ends of a link are on the same side of the boundary, so that the link does not cross it. */
export function isWithinOneSide(ends: readonly string[], sides: readonly BoundarySide[] = []): boolean {
  return sides.some(({ nodes }) => ends.every((node) => nodes.includes(node)));
}

/** Returns a cut around each zone and rack that has faults at several of its nodes. */
function cutsByLabel({ faultyLinksByNode, linksByNode, labelsOf }: Round): Cut[] {
  return LABEL_TYPES.flatMap((type) => {
    const labelOf = (node: string) => labelsOf(node)[type];
    const affected = [...groupByKey([...faultyLinksByNode.keys()], labelOf)].filter(
      ([label, nodes]) => label !== undefined && nodes.length >= MIN_NODES_PER_SIDE,
    );
    const whole = groupByKey(affected.length === 0 ? [] : [...linksByNode.keys()], labelOf);
    return affected.map(([label, nodes]) => ({ group: new Set(whole.get(label) ?? nodes) }));
  });
}

/**
 * Splits the nodes with faulty links by label propagation: a good link votes for its peer's side, and a faulty link for
 * the other side. A node stays only if it has good links within its side and mostly faulty ones to the other.
 */
function cutByVotes(round: Round): Cut {
  const { faultyLinksByNode, linksOf } = round;
  const compare = votingOrder(round);
  // The nodes vote in breadth-first order along faulty links, so that each has a peer that has voted already.
  const order = new Set([...faultyLinksByNode.keys()].sort(compare).slice(0, 1));
  for (const node of order) {
    const peers = linksOf(node).flatMap(({ peer, state }) => (state === "faulty" && !order.has(peer) ? peer : []));
    for (const peer of peers.sort(compare)) order.add(peer);
  }
  const sides = new Map<string, 0 | 1>();
  const votesOf = (node: string): [forFirst: number, forSecond: number] => {
    const votes: [number, number] = [0, 0];
    for (const { peer, state } of linksOf(node)) {
      const side = sides.get(peer);
      if (side !== undefined) votes[side] += VOTE_BY_STATE[state];
    }
    return votes;
  };
  for (let sweep = 0; sweep < VOTING_SWEEPS; sweep += 1)
    for (const node of order) {
      const [forFirst, forSecond] = votesOf(node);
      sides.set(node, forFirst >= forSecond ? 0 : 1);
    }
  const [group, others] = [new Set<string>(), new Set<string>()];
  for (const node of order) {
    const [forFirst, forSecond] = votesOf(node);
    const fitsOnlyOneSide = Math.min(forFirst, forSecond) < 0 && Math.max(forFirst, forSecond) > 0;
    if (fitsOnlyOneSide) (forFirst > 0 ? group : others).add(node);
  }
  return { group, others };
}

/** The result depends on the order, which must not come from the names. So the most and the oldest faults vote first. */
function votingOrder({ faulty, faultyLinksByNode }: Round): (a: string, b: string) => number {
  const summedStartsMs = new Map<string, number>();
  for (const [{ a, b }, { sinceMs = 0 }] of faulty)
    for (const { name } of [a, b]) summedStartsMs.set(name, (summedStartsMs.get(name) ?? 0) + sinceMs);
  const by = (values: ReadonlyMap<string, number>, a: string, b: string) => (values.get(a) ?? 0) - (values.get(b) ?? 0);
  return (a, b) => by(faultyLinksByNode, b, a) || by(summedStartsMs, a, b);
}

/** Returns undefined if the cut is no boundary. The score is its faulty links minus its good ones. */
function scoreCut(cut: Cut, round: Round): (Pick<Boundary, "links"> & { cut: Cut; score: number }) | undefined {
  const { faulty, linksOf } = round;
  const { group, others } = cut;
  const isOther = (node: string): boolean => others?.has(node) ?? !group.has(node);
  // In a large cluster, the few nodes of a rack may have no link with each other, so a sum of 0 passes here.
  if (innerHealth(group, (node) => group.has(node), round) < 0) return undefined;

  const links = new Map<ReportedLink, LinkIssue>();
  const linksByEnd = new Map<string, number>();
  let score = 0;
  for (const node of group)
    for (const { link, peer, state } of linksOf(node).filter((one) => isOther(one.peer))) {
      score -= VOTE_BY_STATE[state];
      const fault = faulty.get(link);
      if (fault === undefined) continue;
      links.set(link, fault);
      for (const end of [node, peer]) linksByEnd.set(end, (linksByEnd.get(end) ?? 0) + 1);
    }
  const isMostlyFaulty = score > 0;
  const hasDominantNode = [...linksByEnd.values()].some((count) => count > links.size * MAX_SHARE_OF_ONE_NODE);
  if (!isMostlyFaulty || hasDominantNode || links.size < MIN_FAULTY_LINKS) return undefined;
  const isOtherSideHealthy = innerHealth([...linksByEnd.keys()].filter(isOther), isOther, round) > 0;
  return isOtherSideHealthy ? { cut, links, score } : undefined;
}

/** Adds up the weights of the links that these nodes have within their own side. */
function innerHealth(nodes: Iterable<string>, isSameSide: (node: string) => boolean, { linksOf }: Round): number {
  let sum = 0;
  for (const node of nodes)
    for (const { peer, state } of linksOf(node)) if (isSameSide(peer)) sum += HEALTH_BY_STATE[state];
  return sum;
}

function describeSide(group: ReadonlySet<string>, others: ReadonlySet<string>, { labelsOf }: Round): BoundarySide {
  const nodes = [...group].sort();
  for (const type of LABEL_TYPES) {
    const name = labelsOf(nodes[0] ?? "")[type];
    const isIn = (node: string): boolean => labelsOf(node)[type] === name;
    if (name !== undefined && nodes.every(isIn) && ![...others].some(isIn)) return { label: { type, name }, nodes };
  }
  return { nodes };
}
