/** Weighs the links of each node for one group of faults. Pure. */
import type { LinkFault } from "../../records/record.js";
import type { FindingKind } from "../kinds.js";
import type { LinkIssue } from "../link-issue.js";
import { SoughtFault, type Weight } from "./link-state.js";
import type { Evidence, Network, ReportedLink } from "./network.js";

/** One round tries to place faults of about the same kind and size. */
export interface Round extends Network, Pick<Evidence, "closedGroup"> {
  /** The links with such a fault that no place explains yet. */
  faulty: ReadonlyMap<ReportedLink, LinkIssue>;
  /** The faults are at least this large. */
  minSize: number;
  /** The number of these links at each node that has any. */
  faultyLinksByNode: ReadonlyMap<string, number>;
  /** The round looks for faults of this kind, or else for bad faults of any kinds. */
  kind: FindingKind | undefined;
  /** Earlier rounds have blamed this many nodes. */
  blamedNodes: number;
  linksOf(node: string): readonly WeighedLink[];
  /** Returns the peers with which the node had such a fault when their link went out of sight, as in a restart. */
  hiddenPeersOf(node: string): readonly string[];
}

/** A link as seen from one of its nodes. */
export interface WeighedLink extends Weight {
  link: ReportedLink;
  peer: string;
}

/** A node's links are weighed only when they are asked for, so a small fault costs little in a large cluster. */
export function roundOf(
  evidence: Evidence,
  round: Pick<Round, "kind" | "faulty" | "minSize" | "blamedNodes">,
  isExplained: (link: ReportedLink) => boolean,
): Round {
  const sought = new SoughtFault(round.kind, round.faulty, evidence.atMs);
  const faultyLinksByNode = new Map<string, number>();
  for (const { a, b } of round.faulty.keys())
    for (const { name } of [a, b]) faultyLinksByNode.set(name, (faultyLinksByNode.get(name) ?? 0) + 1);
  const linksOf = oncePerNode((node) =>
    (evidence.linksByNode.get(node) ?? []).map((link): WeighedLink => {
      const peer = link.a.name === node ? link.b.name : link.a.name;
      const fault = round.faulty.get(link);
      if (fault !== undefined)
        return { link, peer, state: "faulty", isAffected: true, isRecent: sought.isRecent(fault) };
      const { state, isAffected, isRecent } = sought.weigh(
        link,
        node,
        evidence.faults.get(link) ?? [],
        isExplained(link),
      );
      return { link, peer, state, isAffected, isRecent };
    }),
  );
  const hiddenPeersOf = oncePerNode((node) => {
    const { links = [], otherFaults = [] } = evidence.stateOf?.(node) ?? {};
    const hides = (peer: string, fault: LinkFault): boolean =>
      linksOf(node).every((link) => link.peer !== peer) && sought.isLeftOpenBy(fault);
    const hidden = [
      ...links.filter(({ peer, faults }) => faults?.some((fault) => hides(peer, fault))),
      ...otherFaults.filter(({ peer, fault }) => hides(peer, fault)),
    ];
    return hidden.length === 0 ? [] : [...new Set(hidden.map(({ peer }) => peer))];
  });
  return { ...evidence, ...round, faultyLinksByNode, linksOf, hiddenPeersOf };
}

export function oncePerNode<T>(compute: (node: string) => T): (node: string) => T {
  const known = new Map<string, T>();
  return (node) => known.get(node) ?? (known.set(node, compute(node)).get(node) as T);
}
