/**
 * Locates a fault by finding the fewest parts of the network that explain a set of faulty links. It tries these scopes
 * in order, each on the links that are still unexplained. Pure.
 *
 *   boundary   Most links between two groups of nodes are faulty, and the links within each group are good.
 *   host       Most of a node's links are faulty, and two peers whose other links are mostly good sign that.
 *   cluster    More than two thirds of all links are faulty.
 *   link       Each remaining faulty link is a fault of its own.
 *
 * An undecided link is not evidence: it neither blames nor clears its ends.
 */
import type { FaultLevel } from "./kinds.js";
import type { LinkIssue } from "./link-issue.js";

export const FAULT_SCOPES = ["link", "host", "boundary", "cluster"] as const;
export type Scope = (typeof FAULT_SCOPES)[number];

/** These are the node names of a link's two ends. */
export type LinkEndNames = readonly [string, string];

export interface HostLabels {
  zone?: string | undefined;
  rack?: string | undefined;
}

export interface BoundarySide {
  /** All nodes of this side are in this zone or rack, and no node of the other side is. */
  label?: { type: keyof HostLabels; name: string };
  nodes: readonly string[];
}

export interface FaultLocation {
  scope: Scope;
  /**
   * The list has the faulty node, the link's two ends, or all ends of a boundary's faulty links. It is empty for the
   * cluster.
   */
  nodes: readonly string[];
  /** A boundary fault lies between two groups of nodes. The smaller group comes first. */
  sides?: readonly [BoundarySide, BoundarySide];
  /** This location explains these faulty links. */
  issues: readonly LinkIssue[];
}

export interface LinkEvidence {
  faulty: readonly LinkIssue[];
  good: readonly LinkEndNames[];
  undecided: readonly LinkEndNames[];
  labelsOf(node: string): HostLabels;
  /** Returns whether `node` probes its good link with `peer`. By default both ends probe every link. */
  probes?(node: string, peer: string): boolean;
}

/** Two witnesses are needed because a single node can lie, and a single faulty link can be the fault of either end. */
const MIN_PEERS_TO_BLAME_NODE = 2;
const MIN_NODES_PER_BOUNDARY_SIDE = 2;
const MIN_LINKS_FOR_CLUSTER_FAULT = 3;

export function locateFaults(evidence: LinkEvidence): FaultLocation[] {
  const places: FaultLocation[] = [];
  let left = evidence;
  for (let boundary = findBoundary(left); boundary !== undefined; boundary = findBoundary(left)) {
    places.push(boundary);
    left = withoutExplainedLinks(left, boundary);
  }
  for (const host of findFaultyNodes(left)) {
    places.push(host);
    left = withoutExplainedLinks(left, host);
  }
  const { faulty, good, undecided } = left;
  if (faulty.length >= MIN_LINKS_FOR_CLUSTER_FAULT && faulty.length > 2 * (good.length + undecided.length))
    return [...places, { scope: "cluster", nodes: [], issues: faulty }];
  return [...places, ...faulty.map((link): FaultLocation => ({ scope: "link", nodes: endsOf(link), issues: [link] }))];
}

/**
 * Returns the other nodes that signed a fault of their link with `node`. If `level` is given, only that level counts.
 */
export function peersBlamingNode(node: string, issues: readonly LinkIssue[], level?: FaultLevel): string[] {
  const signers = issues.flatMap((issue) => (endsOf(issue).includes(node) ? issue.signers : []));
  const others = signers.filter((signer) => signer.node !== node && signer.level === (level ?? signer.level));
  return [...new Set(others.map((signer) => signer.node))];
}

export function isBlamedByEnoughPeers(node: string, issues: readonly LinkIssue[], level: FaultLevel): boolean {
  return peersBlamingNode(node, issues, level).length >= MIN_PEERS_TO_BLAME_NODE;
}

export function endsOf({ from, to }: Pick<LinkIssue, "from" | "to">): LinkEndNames {
  return [from.name, to.name];
}

function withoutExplainedLinks(evidence: LinkEvidence, { issues }: FaultLocation): LinkEvidence {
  const explained = new Set(issues);
  return { ...evidence, faulty: evidence.faulty.filter((issue) => !explained.has(issue)) };
}

/** Finds the faulty nodes greedily, beginning with the node that has the most faulty links. */
function findFaultyNodes({ faulty, good, undecided, probes = () => true }: LinkEvidence): FaultLocation[] {
  const peers = { faulty: adjacencyOf(faulty.map(endsOf)), good: adjacencyOf(good), undecided: adjacencyOf(undecided) };
  const suspects = new Set<string>();
  // A link to a node that is already suspected says nothing about the node at its other end.
  const count = (kind: keyof typeof peers, node: string): number =>
    peers[kind].get(node)?.filter((peer) => !suspects.has(peer)).length ?? 0;
  // A good link speaks for a node only if the peer probes it, because the node's own reports could be false.
  const clearingLinks = (node: string): number =>
    peers.good.get(node)?.filter((peer) => !suspects.has(peer) && probes(peer, node)).length ?? 0;
  const isSuspect = (node: string): boolean =>
    count("faulty", node) >= MIN_PEERS_TO_BLAME_NODE && count("faulty", node) > clearingLinks(node);
  for (;;) {
    const [next] = [...peers.faulty.keys()]
      .filter((node) => !suspects.has(node) && isSuspect(node))
      .sort((a, b) => count("faulty", b) - count("faulty", a) || (a < b ? -1 : 1));
    if (next === undefined) break;
    suspects.add(next);
  }
  const isSound = (node: string): boolean =>
    !suspects.has(node) && count("good", node) > count("faulty", node) + count("undecided", node);
  const hosts = new Set([...peers.faulty.keys(), ...peers.good.keys(), ...peers.undecided.keys()]);
  if (suspects.size * 2 > hosts.size) return [];
  return [...suspects].flatMap((node): FaultLocation[] => {
    const issues = faulty.filter((issue) => endsOf(issue).includes(node));
    const isProven = peersBlamingNode(node, issues).filter(isSound).length >= MIN_PEERS_TO_BLAME_NODE;
    // The links between two faulty nodes must be faulty too. Otherwise the nodes form one side of a boundary.
    const withSuspects = (kind: keyof typeof peers): number => (peers[kind].get(node)?.length ?? 0) - count(kind, node);
    const isApart = withSuspects("faulty") >= withSuspects("good") + withSuspects("undecided");
    return isProven && isApart ? [{ scope: "host", nodes: [node], issues }] : [];
  });
}

/** Returns the boundary that best explains the faulty links. On a tie, a zone or rack wins over an unnamed group. */
function findBoundary(evidence: LinkEvidence): FaultLocation | undefined {
  if (evidence.faulty.length < 2 * MIN_NODES_PER_BOUNDARY_SIDE - 1) return undefined;
  const hosts = [...adjacencyOf([...evidence.faulty.map(endsOf), ...evidence.good]).keys()];
  const found = [...partitionsByZoneOrRack(hosts, evidence), partitionByFaultyLinks(evidence)].flatMap(
    (cut) => scorePartitionAsBoundary(cut, evidence) ?? [],
  );
  return found.sort((a, b) => b.score - a.score)[0]?.place;
}

type NodePartition = readonly [ReadonlySet<string>, ReadonlySet<string>];

/**
 * Returns the ways to split the nodes by label: each zone or rack against all other nodes, and against each zone or
 * rack to which it has a faulty link.
 */
function partitionsByZoneOrRack(hosts: readonly string[], { faulty, labelsOf }: LinkEvidence): NodePartition[] {
  return (["zone", "rack"] as const).flatMap((type) => {
    const hostsWhere = (test: (label: string | undefined) => boolean): Set<string> =>
      new Set(hosts.filter((host) => test(labelsOf(host)[type])));
    const pairs = new Map<string, [string, string | undefined]>();
    for (const issue of faulty) {
      const [one, other] = endsOf(issue).map((node) => labelsOf(node)[type]);
      for (const pair of [[one], [other], [one, other]] as [string | undefined, string?][])
        if (pair[0] !== undefined && one !== other) pairs.set(JSON.stringify(pair), [pair[0], pair[1]]);
    }
    return [...pairs.values()].map(([one, other]): NodePartition => {
      const isOther = (label: string | undefined): boolean => (other === undefined ? label !== one : label === other);
      return [hostsWhere((label) => label === one), hostsWhere(isOther)];
    });
  });
}

/** Two-colours the graph of faulty links by breadth-first search, beginning at the node with the most faulty links. */
function partitionByFaultyLinks({ faulty }: LinkEvidence): NodePartition {
  const peers = adjacencyOf(faulty.map(endsOf));
  const [[first] = [""]] = [...peers].sort(([, a], [, b]) => b.length - a.length);
  const colours = new Map([[first, 0]]);
  for (const [node, colour] of colours)
    for (const peer of peers.get(node) ?? []) if (!colours.has(peer)) colours.set(peer, 1 - colour);
  const side = (wanted: number) => new Set([...colours].flatMap(([node, colour]) => (colour === wanted ? [node] : [])));
  return [side(0), side(1)];
}

function scorePartitionAsBoundary(
  cut: NodePartition,
  { faulty, good, undecided, labelsOf }: LinkEvidence,
): { place: FaultLocation; score: number } | undefined {
  const [one, other] = cut;
  const crosses = ([a, b]: LinkEndNames): boolean => (one.has(a) && other.has(b)) || (one.has(b) && other.has(a));
  const issues = faulty.filter((issue) => crosses(endsOf(issue)));
  const score = issues.length - good.filter(crosses).length;
  const peers = adjacencyOf(issues.map(endsOf));
  const sides = cut.map((hosts, i) => describeBoundarySide(hosts, cut[1 - i] as Set<string>, labelsOf)) as [
    BoundarySide,
    BoundarySide,
  ];
  const isSound = (hosts: ReadonlySet<string>, i: number): boolean => {
    const within = (links: readonly LinkEndNames[]): number =>
      links.filter(([a, b]) => hosts.has(a) && hosts.has(b)).length;
    const [goodLinks, otherLinks] = [within(good), within(faulty.map(endsOf)) + within(undecided)];
    // In a large cluster, the few nodes of a rack may have no link with each other.
    const isWhole = goodLinks > otherLinks || (goodLinks + otherLinks === 0 && sides[i]?.label !== undefined);
    // If one node has nearly all of the faulty links, it is faulty or lying, and there is no boundary.
    const hit = [...hosts].map((host) => peers.get(host)?.length ?? 0).filter((links) => links > 0);
    return isWhole && hit.length >= MIN_NODES_PER_BOUNDARY_SIDE && Math.max(...hit) * 4 <= issues.length * 3;
  };
  if (score <= 0 || !cut.every(isSound)) return undefined;
  sides.sort((a, b) => a.nodes.length - b.nodes.length || ((a.nodes[0] ?? "") < (b.nodes[0] ?? "") ? -1 : 1));
  return { place: { scope: "boundary", nodes: [...peers.keys()].sort(), sides, issues }, score };
}

function describeBoundarySide(
  hosts: ReadonlySet<string>,
  others: ReadonlySet<string>,
  labelsOf: LinkEvidence["labelsOf"],
): BoundarySide {
  const nodes = [...hosts].sort();
  for (const type of ["zone", "rack"] as const) {
    const name = labelsOf(nodes[0] ?? "")[type];
    const isIn = (node: string): boolean => labelsOf(node)[type] === name;
    if (name !== undefined && nodes.every(isIn) && ![...others].some(isIn)) return { label: { type, name }, nodes };
  }
  return { nodes };
}

function adjacencyOf(links: readonly LinkEndNames[]): Map<string, string[]> {
  const peers = new Map<string, string[]>();
  const add = (node: string, peer: string): void => void (peers.get(node)?.push(peer) ?? peers.set(node, [peer]));
  for (const [a, b] of links) {
    add(a, b);
    add(b, a);
  }
  return peers;
}
