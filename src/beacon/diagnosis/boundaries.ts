/**
 * Finds a fault between two groups of nodes, such as a rack's uplink. It tries each zone and rack against all other
 * nodes, and the two groups into which the faulty links themselves split the nodes. Pure.
 */
import { type HostLabels, type LinkState, peerOf, type ReportedLink, type Round } from "./evidence.js";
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
/** A link votes for or against its ends being on one side. An unclear link decides only if there is no other. */
const VOTE_BY_STATE: Partial<Record<LinkState, number>> = { good: 1, later: 0.01, unclear: 0.01, faulty: -1 };
/** The links within a side must add up to more than 0 by these weights. */
const BALANCE_BY_STATE: Partial<Record<LinkState, number>> = { good: 1, later: 1, unclear: -1, faulty: -1 };

/** Returns the boundary that best explains the faulty links. On a tie, a zone or rack wins over an unnamed group. */
export function findBoundary(round: Round): Boundary | undefined {
  if (round.faulty.size < 2 * MIN_NODES_PER_SIDE - 1) return undefined;
  const touched = new Set<string>();
  for (const { a, b } of round.faulty.keys()) touched.add(a.name).add(b.name);
  if (touched.size < 2 * MIN_NODES_PER_SIDE) return undefined;
  const [best] = [...cutsByLabel(touched, round), cutByVotes(touched, round)]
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
function cutsByLabel(touched: ReadonlySet<string>, { linksByNode, labelsOf }: Round): Cut[] {
  const groupsOf = (nodes: Iterable<string>, type: keyof HostLabels): Map<string, Set<string>> => {
    const groups = new Map<string, Set<string>>();
    for (const node of nodes) {
      const name = labelsOf(node)[type];
      if (name !== undefined) groups.set(name, (groups.get(name) ?? new Set<string>()).add(node));
    }
    return groups;
  };
  return LABEL_TYPES.flatMap((type) => {
    const hit = [...groupsOf(touched, type)].filter(([, nodes]) => nodes.size >= MIN_NODES_PER_SIDE);
    const whole = groupsOf(hit.length === 0 ? [] : linksByNode.keys(), type);
    return hit.map(([name, nodes]) => ({ group: whole.get(name) ?? nodes }));
  });
}

/**
 * Splits the nodes with faulty links by label propagation: a good link votes for its peer's side, and a faulty link for
 * the other side. A node stays only if it has good links within its side and mostly faulty ones to the other.
 */
function cutByVotes(touched: ReadonlySet<string>, { linksByNode, stateOf }: Round): Cut {
  const sides = new Map<string, 1 | -1>();
  /** Returns the node's good links minus its faulty links to the nodes of this side. */
  const affinity = (node: string, side: number): number => {
    let sum = 0;
    for (const link of linksByNode.get(node) ?? [])
      if (sides.get(peerOf(link, node)) === side) sum += VOTE_BY_STATE[stateOf(link)] ?? 0;
    return sum;
  };
  // The nodes are visited in breadth-first order along faulty links, so that each has a peer that has already voted.
  const degreeOf = (node: string): number =>
    linksByNode.get(node)?.filter((link) => stateOf(link) === "faulty").length ?? 0;
  const [seed] = [...touched].reduce<[string, number]>(
    (best, node) => (degreeOf(node) > best[1] ? [node, degreeOf(node)] : best),
    ["", 0],
  );
  const order = new Set([seed]);
  for (const node of order)
    for (const link of linksByNode.get(node) ?? []) if (stateOf(link) === "faulty") order.add(peerOf(link, node));
  for (let sweep = 0; sweep < VOTING_SWEEPS; sweep += 1)
    for (const node of order) sides.set(node, affinity(node, 1) >= affinity(node, -1) ? 1 : -1);
  const membersOf = (side: number): Set<string> =>
    new Set(
      [...order].filter((node) => sides.get(node) === side && affinity(node, side) > 0 && affinity(node, -side) < 0),
    );
  return { group: membersOf(1), others: membersOf(-1) };
}

/** Returns undefined if the cut is no boundary. The score is its faulty links minus its good ones. */
function scoreCut(cut: Cut, round: Round): (Pick<Boundary, "links"> & { cut: Cut; score: number }) | undefined {
  const { group, others } = cut;
  const isOther = (node: string): boolean => others?.has(node) ?? !group.has(node);
  /** Returns the good links minus the doubtful ones between `nodes` and their own side. */
  const innerBalance = (nodes: Iterable<string>, isSameSide: (node: string) => boolean): number => {
    let balance = 0;
    for (const node of nodes)
      for (const link of round.linksByNode.get(node) ?? [])
        if (isSameSide(peerOf(link, node))) balance += BALANCE_BY_STATE[round.stateOf(link)] ?? 0;
    return balance;
  };
  // In a large cluster, the few nodes of a rack may have no link with each other.
  if (innerBalance(group, (node) => group.has(node)) < 0) return undefined;

  const links = new Map<ReportedLink, LinkIssue>();
  const linksByEnd = new Map<string, number>();
  let score = 0;
  for (const node of group)
    for (const link of round.linksByNode.get(node) ?? []) {
      const [peer, fault] = [peerOf(link, node), round.faulty.get(link)];
      if (!isOther(peer)) continue;
      score -= VOTE_BY_STATE[round.stateOf(link)] ?? 0;
      if (fault === undefined) continue;
      links.set(link, fault);
      for (const end of [node, peer]) linksByEnd.set(end, (linksByEnd.get(end) ?? 0) + 1);
    }
  const isSpread = [...linksByEnd.values()].every((count) => count <= links.size * MAX_SHARE_OF_ONE_NODE);
  if (score <= 0 || !isSpread || links.size < 2 * MIN_NODES_PER_SIDE - 1) return undefined;
  return innerBalance([...linksByEnd.keys()].filter(isOther), isOther) > 0 ? { cut, links, score } : undefined;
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
