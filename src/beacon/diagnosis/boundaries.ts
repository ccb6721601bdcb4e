/**
 * Finds a fault between two groups of nodes, such as a rack's uplink. It tries each zone and rack against all other
 * nodes, and the two groups into which the faulty links themselves split the nodes. Pure.
 */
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
  /** These are the faulty links between the groups. */
  links: ReadonlyMap<ReportedLink, LinkIssue>;
}

/** A cut separates `group` from `others`, or else from all other nodes. */
interface Cut {
  group: ReadonlySet<string>;
  others?: ReadonlySet<string>;
}

const LABEL_TYPES = ["zone", "rack"] as const;
const MIN_NODES_PER_SIDE = 2;
/** If one node has a larger share of the faulty links, it is faulty or lying, and there is no boundary. */
const MAX_SHARE_OF_ONE_NODE = 3 / 4;
const VOTING_SWEEPS = 3;
/**
 * A link votes for or against its ends being on one side. An unclear link decides only if there is no other. A faulty
 * link wins a tie, because a good one may not have noticed the fault yet.
 */
const VOTE_BY_STATE = { good: 1, later: 0.01, unclear: 0.01, untested: 0, excused: 0, faulty: -1.01 };
/** The links within a side must add up to more than 0 by these weights. */
const BALANCE_BY_STATE = { good: 1, later: 1, unclear: -0.25, untested: 0, excused: 0, faulty: -1 };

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

/** Returns a cut around each zone and rack that has faults at several of its nodes. */
function cutsByLabel({ faultyLinksByNode, linksByNode, labelsOf }: Round): Cut[] {
  const groupsOf = (nodes: Iterable<string>, type: keyof HostLabels): Map<string, Set<string>> => {
    const groups = new Map<string, Set<string>>();
    for (const node of nodes) {
      const name = labelsOf(node)[type];
      if (name !== undefined) groups.set(name, (groups.get(name) ?? new Set<string>()).add(node));
    }
    return groups;
  };
  return LABEL_TYPES.flatMap((type) => {
    const hit = [...groupsOf(faultyLinksByNode.keys(), type)].filter(([, nodes]) => nodes.size >= MIN_NODES_PER_SIDE);
    const whole = groupsOf(hit.length === 0 ? [] : linksByNode.keys(), type);
    return hit.map(([name, nodes]) => ({ group: whole.get(name) ?? nodes }));
  });
}

/**
 * Splits the nodes with faulty links by label propagation: a good link votes for its peer's side, and a faulty link for
 * the other side. A node stays only if it has good links within its side and mostly faulty ones to the other.
 */
function cutByVotes({ faultyLinksByNode, linksOf }: Round): Cut {
  // The nodes vote in breadth-first order along faulty links, so that each has a peer that has voted already.
  const [seed] = [...faultyLinksByNode].reduce((most, next) => (next[1] > most[1] ? next : most));
  const order = new Set([seed]);
  for (const node of order) for (const { peer, state } of linksOf(node)) if (state === "faulty") order.add(peer);
  const sides = new Map<string, number>();
  const votesOf = (node: string): [forFirst: number, forSecond: number] => {
    const votes: [number, number] = [0, 0];
    for (const { peer, state } of linksOf(node)) {
      const side = sides.get(peer);
      if (side === 0 || side === 1) votes[side] += VOTE_BY_STATE[state];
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
    if (forFirst * forSecond < 0) (forFirst > 0 ? group : others).add(node);
  }
  return { group, others };
}

/** Returns undefined if the cut is no boundary. The score is its faulty links minus its good ones. */
function scoreCut(
  cut: Cut,
  { faulty, linksOf }: Round,
): (Pick<Boundary, "links"> & { cut: Cut; score: number }) | undefined {
  const { group, others } = cut;
  const isOther = (node: string): boolean => others?.has(node) ?? !group.has(node);
  const balanceWithin = (nodes: Iterable<string>, isSameSide: (node: string) => boolean): number => {
    let balance = 0;
    for (const node of nodes)
      for (const { peer, state } of linksOf(node)) if (isSameSide(peer)) balance += BALANCE_BY_STATE[state];
    return balance;
  };
  // In a large cluster, the few nodes of a rack may have no link with each other.
  if (balanceWithin(group, (node) => group.has(node)) < 0) return undefined;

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
  const isSpread = [...linksByEnd.values()].every((count) => count <= links.size * MAX_SHARE_OF_ONE_NODE);
  if (score <= 0 || !isSpread || links.size < 2 * MIN_NODES_PER_SIDE - 1) return undefined;
  return balanceWithin([...linksByEnd.keys()].filter(isOther), isOther) > 0 ? { cut, links, score } : undefined;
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
