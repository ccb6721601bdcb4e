/**
 * Places the faults of links: it finds the few parts of the network that explain them. Pure.
 *
 * The outages within a group whose nodes do not reach each other are one fault of the cluster (causes/closed-group.ts).
 * Of the rest, the worst are placed first: bad before degraded, and the largest of a kind before the others. What a place
 * explains is no evidence for the next one. Each level tries the scopes in this order:
 *
 *   boundary   Most links between two groups of nodes are faulty, and those within each group are good (boundaries.ts).
 *   host       Most links of a node are faulty, say peers whose other links are good (faulty-nodes.ts).
 *   cluster    More than two thirds of all links are faulty.
 *   link       Each fault that remains is its link's own.
 *
 * Some faults of a node stay those of its links: flapping while the other links lose more than 5 %, a past bad path of
 * less than two minutes, and a delay in the 20 s after all sidecars have restarted.
 */
import { groupBy } from "../../base/group-by.js";
import { type BoundarySide, findBoundary } from "./boundaries.js";
import type { Evidence, ReportedLink } from "./evidence/network.js";
import { type Round, roundOf } from "./evidence/round.js";
import { FAR_WORSE_FACTOR, sizeOf, sizeQuantile } from "./evidence/link-state.js";
import { findFaultyNodes } from "./faulty-nodes.js";
import { compareKinds, FAULT_LEVELS, type FaultLevel, FINDING_KINDS, type FindingKind } from "./kinds.js";
import { endsOf, isOutage, type LinkIssue } from "./link-issue.js";

export const FAULT_SCOPES = ["link", "host", "boundary", "cluster"] as const;
export type Scope = (typeof FAULT_SCOPES)[number];

export interface Place {
  scope: Scope;
  /** The faulty node, the link's two ends, or all ends of a boundary's faulty links. It is empty for the cluster. */
  nodes: readonly string[];
  /** A boundary fault lies between two groups of nodes. The smaller group comes first. */
  sides?: readonly [BoundarySide, BoundarySide];
}

/** Returns true for a node or a link, and false for a boundary or the cluster. */
export function isLocal({ scope }: Pick<Place, "scope">): boolean {
  return scope === "host" || scope === "link";
}

export interface PlacedFault {
  place: Place;
  level: FaultLevel;
  /** The faults that show the place, one for each link. */
  issues: readonly LinkIssue[];
  /** The links whose faults the place explains. For a node, these can be faults of other kinds too. */
  explained: ReadonlyMap<ReportedLink, readonly LinkIssue[]>;
  /** The faults lie between these nodes, and the rest of the cluster does not have them. */
  group?: ReadonlySet<string>;
}

type FaultyLinks = ReadonlyMap<ReportedLink, LinkIssue>;

/** One lie and one faulty link make two faulty links. */
const MIN_LINKS_FOR_CLUSTER_FAULT = 3;
/** The quartiles stand for the mild and the severe faults of a set, because a single outlier cannot move them. */
const [LOWER_QUARTILE, UPPER_QUARTILE] = [1 / 4, 3 / 4];

/** Returns the places, worst faults first. The links of the nodes in `alreadyBlamed` are left out. */
export function placeFaults(evidence: Evidence, alreadyBlamed: Iterable<string> = []): PlacedFault[] {
  const placing = new Placing(evidence, new Set(alreadyBlamed));
  const byKind = new Map<FindingKind, Map<ReportedLink, LinkIssue>>();
  for (const [link, faults] of evidence.faults)
    for (const fault of faults) byKind.set(fault.kind, (byKind.get(fault.kind) ?? new Map()).set(link, fault));
  const kinds = [...byKind].sort(([a], [b]) => FINDING_KINDS.indexOf(a) - FINDING_KINDS.indexOf(b));
  placing.placeClosedGroup();
  for (const level of FAULT_LEVELS) {
    for (const [kind, faults] of kinds) placing.placeKind(kind, level, faults);
    // The links of a node that has another fault must not count against the cluster.
    for (const [kind, faults] of kinds) placing.placeCluster(kind, level, faults);
    // One node's links can also be bad in different ways, such as some dead and some lossy.
    if (level === "bad" && byKind.size > 1) placing.placeMixedKinds();
  }
  return [...placing.placed, ...placing.remainingLinks()];
}

class Placing {
  readonly placed: PlacedFault[] = [];
  readonly #explained = new Set<LinkIssue>();

  constructor(
    private readonly evidence: Evidence,
    /** The links of these nodes have their cause. */
    private readonly blamed: Set<string>,
  ) {}

  placeClosedGroup(): void {
    const { closedGroup: group } = this.evidence;
    if (group === undefined || group.size === 0) return;
    const isWithin = (fault: LinkIssue): boolean => isOutage(fault) && endsOf(fault).every((node) => group.has(node));
    const outages = [...this.#filterOpen(this.#worstOpenFaults(), isWithin)];
    // The kind decides which ports the advice names, so most links must agree on it.
    const [issues] = groupBy(
      outages.map(([, fault]) => fault),
      ({ kind }) => kind,
    ).sort((a, b) => b.length - a.length || compareKinds(b[0], a[0]));
    if (issues === undefined) return;
    const explained = new Map(outages.map(([link, fault]) => [link, [fault]]));
    this.#add({ place: { scope: "cluster", nodes: [] }, level: "bad", issues, explained, group });
  }

  placeKind(kind: FindingKind, level: FaultLevel, faults: FaultyLinks): void {
    const open = this.#openAt(level, faults);
    if (open.size === 0) return;
    for (const minSize of sizeThresholds(open)) {
      const isLarge = (fault: LinkIssue): boolean => sizeOf(fault) >= minSize;
      const nextRound = (): Round => this.#round(kind, this.#filterOpen(open, isLarge), minSize);
      let round = nextRound();
      for (let found = findBoundary(round); found !== undefined; found = findBoundary(round)) {
        const nodes = [...new Set([...found.links.values()].flatMap(endsOf))].sort();
        if (!this.#addWidePlace({ scope: "boundary", nodes, sides: found.sides }, level, found.links)) break;
        round = nextRound();
      }
      this.#blameNodes(round, level);
    }
  }

  placeCluster(kind: FindingKind, level: FaultLevel, faults: FaultyLinks): void {
    const open = this.#openAt(level, faults);
    if (open.size >= MIN_LINKS_FOR_CLUSTER_FAULT && isClusterWide(this.#round(kind, open)))
      this.#addWidePlace({ scope: "cluster", nodes: [] }, level, open);
  }

  placeMixedKinds(): void {
    const faulty = new Map([...this.#worstOpenFaults()].filter(([, { level }]) => level === "bad"));
    this.#blameNodes(this.#round(undefined, faulty), "bad");
  }

  remainingLinks(): PlacedFault[] {
    return [...this.#worstOpenFaults()].map(([link, worst]) => ({
      place: { scope: "link", nodes: endsOf(worst) },
      level: worst.level,
      issues: [worst],
      explained: new Map([[link, this.#openFaultsOf(link)]]),
    }));
  }

  #round(kind: FindingKind | undefined, faulty: FaultyLinks, minSize = -Infinity): Round {
    const isExplained = (fault: LinkIssue): boolean => fault.kind === kind && this.#explained.has(fault);
    const hasOtherCause = (link: ReportedLink): boolean =>
      this.#touchesBlamed(link) || this.evidence.faults.get(link)?.some(isExplained) === true;
    return roundOf(this.evidence, { kind, faulty, minSize, blamedNodes: this.blamed.size }, hasOtherCause);
  }

  /** A node explains all faults of its links that are not worse than its level. */
  #blameNodes(round: Round, level: FaultLevel): void {
    const nodes = findFaultyNodes(round, level);
    const placed = nodes.map((node): PlacedFault => {
      const links = round.linksByNode.get(node) ?? [];
      const explained = links.flatMap((link) => {
        const faults = this.#openFaultsOf(link).filter((fault) => level === "bad" || fault.level === level);
        return faults.length === 0 ? [] : [[link, faults] as const];
      });
      const issues = links.flatMap((link) => round.faulty.get(link) ?? []);
      return { place: { scope: "host", nodes: [node] }, level, issues, explained: new Map(explained) };
    });
    for (const one of placed) this.#add(one);
    for (const node of nodes) this.blamed.add(node);
  }

  /** Adds a boundary or the cluster, which do not explain a fault that is far worse than most of theirs. */
  #addWidePlace(place: Place, level: FaultLevel, links: FaultyLinks): boolean {
    const maxSize = FAR_WORSE_FACTOR * sizeQuantile(links.values(), UPPER_QUARTILE);
    const own = [...links].filter(([, fault]) => fault.level === level && sizeOf(fault) <= Math.max(0, maxSize));
    const explained = new Map(own.map(([link, fault]) => [link, [fault]]));
    if (own.length > 0) this.#add({ place, level, issues: own.map(([, fault]) => fault), explained });
    return own.length > 0;
  }

  #add(placed: PlacedFault): void {
    this.placed.push(placed);
    for (const faults of placed.explained.values()) for (const fault of faults) this.#explained.add(fault);
  }

  #touchesBlamed({ a, b }: ReportedLink): boolean {
    return this.blamed.has(a.name) || this.blamed.has(b.name);
  }

  /** A bad link also bears witness to a degraded place, but only together with a degraded one. */
  #openAt(level: FaultLevel, faults: FaultyLinks): FaultyLinks {
    const open = this.#filterOpen(faults, (fault) => level === "degraded" || fault.level === "bad");
    return [...open.values()].some((fault) => fault.level === level) ? open : new Map();
  }

  #filterOpen(faults: FaultyLinks, test: (fault: LinkIssue) => boolean): FaultyLinks {
    const open = new Map<ReportedLink, LinkIssue>();
    for (const [link, fault] of faults)
      if (test(fault) && !this.#explained.has(fault) && !this.#touchesBlamed(link)) open.set(link, fault);
    return open;
  }

  #openFaultsOf(link: ReportedLink): LinkIssue[] {
    return (this.evidence.faults.get(link) ?? []).filter((fault) => !this.#explained.has(fault));
  }

  #worstOpenFaults(): FaultyLinks {
    const worst = new Map<ReportedLink, LinkIssue>();
    for (const [link, faults] of this.evidence.faults) {
      const fault = faults.find((one) => !this.#explained.has(one));
      if (fault !== undefined) worst.set(link, fault);
    }
    return worst;
  }
}

/**
 * Returns the smallest size of each round, largest first. A round has the faults that are far worse than the milder
 * ones of the next round, so faults that differ only by chance stay together.
 */
function sizeThresholds(faults: FaultyLinks): number[] {
  const thresholds = [-Infinity];
  let larger = [...faults.values()].filter((fault) => sizeOf(fault) > 0);
  while (larger.length > 1) {
    const threshold = FAR_WORSE_FACTOR * sizeQuantile(larger, LOWER_QUARTILE);
    larger = larger.filter((fault) => sizeOf(fault) >= threshold);
    if (larger.length > 1) thresholds.unshift(threshold);
  }
  return thresholds;
}

/** Links that are not known yet count against the cluster, so that it is blamed only when most links are known. */
function isClusterWide({ faulty, faultyLinksByNode, linksByNode, linksOf }: Round): boolean {
  // If the links that are known so far all have one node in common, they show nothing about the other nodes.
  if ([...faultyLinksByNode.values()].includes(faulty.size)) return false;
  // Each other link is counted at both its ends, so the faulty links must outnumber them two to one.
  let otherEnds = 0;
  for (const node of linksByNode.keys()) {
    otherEnds += linksOf(node).filter(
      ({ state }) => state === "good" || state === "unclear" || state === "untested",
    ).length;
    if (otherEnds >= faulty.size) return false;
  }
  return true;
}
