/** Describes the links and their faults, as the verdict, the check "Network" and the history hand them over. Pure. */
import type { NodeState, SignedLinkReport } from "../../records/record.js";
import { type FindingKind, KINDS } from "../kinds.js";
import type { LinkIssue } from "../link-issue.js";

/** A link has the reports that its ends signed. A LinkView is one. */
export interface ReportedLink {
  a: { name: string };
  b: { name: string };
  fromA?: { report: SignedLinkReport } | undefined;
  fromB?: { report: SignedLinkReport } | undefined;
}

export interface HostLabels {
  zone?: string | undefined;
  rack?: string | undefined;
}

export interface Network {
  linksByNode: ReadonlyMap<string, readonly ReportedLink[]>;
  labelsOf(node: string): HostLabels;
}

export interface Evidence extends Network {
  /** The faults of each faulty link at `atMs`, one for each kind. */
  faults: ReadonlyMap<ReportedLink, readonly LinkIssue[]>;
  atMs: number;
  /** The nodes that do not reach each other (causes/closed-group.ts). */
  closedGroup?: ReadonlySet<string> | undefined;
  /** A node's state also has the faults of links that are out of sight. The history has all links anyway. */
  stateOf?(node: string): NodeState | undefined;
}

/** The links that share a fault notice its beginning, and its end, within this time of each other. */
export const DETECTION_SPREAD_MS = 120_000;
/** A node that fails silences all its links at once, so a link that died this much earlier had a fault of its own. */
export const NODE_OUTAGE_SPREAD_MS = 30_000;
/** A typical link lies in the middle of that spread, so it notices a change this much later than the first one. */
export const DETECTION_LAG_MS = DETECTION_SPREAD_MS / 2;

export function networkOf(links: Iterable<ReportedLink>, labelsOf: Network["labelsOf"]): Network {
  const linksByNode = new Map<string, ReportedLink[]>();
  const add = (node: string, link: ReportedLink): void => {
    if (linksByNode.get(node)?.push(link) === undefined) linksByNode.set(node, [link]);
  };
  for (const link of links) {
    add(link.a.name, link);
    add(link.b.name, link);
  }
  return { linksByNode, labelsOf };
}

/**
 * Returns when a fault of several links began, given each link's start. Starts long before the median are ignored,
 * because such a link had another fault then, for example one of the node at its other end.
 */
export function commonStartMs(timesMs: readonly number[], spreadMs = DETECTION_SPREAD_MS): number {
  const sorted = Float64Array.from(timesMs).sort();
  const medianMs = sorted[Math.floor(sorted.length / 2)] ?? 0;
  return sorted.find((ms) => ms >= medianMs - spreadMs) ?? medianMs;
}

/** Returns when the last of several links recovered. Recoveries long after the median are ignored. */
export function lastRecoveryMs(timesMs: readonly number[]): number {
  // With negated times, the rule for the beginning finds the end.
  return -commonStartMs(timesMs.map((ms) => -ms));
}

/**
 * Returns when a fault of several links ended, given each link's first good probe. A lossy link has good probes before
 * the repair, so the last link shows it best. A link that is tested rarely has its first one after it, so the first does.
 */
export function commonEndMs(timesMs: readonly number[], kind: FindingKind): number {
  return KINDS[kind].isTestedRarely ? commonStartMs(timesMs) : lastRecoveryMs(timesMs);
}
