/**
 * Turns the faults that the ends of all links signed into findings, each with a kind, a location and a level. Every
 * output gets its findings from here, through verdict.ts. Pure.
 */
import { hasEnoughProbesToJudge } from "../quality/peer-measurements.js";
import type { LinkView } from "../quality/links.js";
import { median } from "../quality/statistics.js";
import type { NodeView } from "../trust/node-view.js";
import { omitUndefined } from "../omit-undefined.js";
import { compareKinds, type FindingKind, type FaultLevel, FAULT_CLASSIFICATION } from "./kinds.js";
import { commonStartMs } from "./history/episodes.js";
import {
  type LinkEndNames,
  endsOf,
  isBlamedByEnoughPeers,
  type LinkEvidence,
  type FaultLocation,
  locateFaults,
  FAULT_SCOPES,
} from "./places.js";
import { compareIssues, linkKeyOf, type LinkIssue } from "./link-issue.js";

export interface Finding extends Omit<FaultLocation, "issues"> {
  kind: FindingKind;
  level: FaultLevel;
  /** The fault began at this time, in Unix milliseconds. */
  sinceMs?: number;
  /**
   * `links` counts the faulty links that the finding explains, and `worst` is one of them. A node that is down can have
   * none.
   */
  links: number;
  worst?: LinkIssue;
  /** This is the median, over the finding's links, of the share of flows that fail or of replies that are late. */
  shareRatio?: number;
  /** The hint comes from what the nodes report about themselves. It refines the advice, but never the level. */
  hint?: CauseHint;
}

export type CauseHint =
  /** The node's sidecar stalled or gets too little CPU time. */
  | { type: "stalled"; node: string }
  /** The probes arrive, but their replies do not. */
  | { type: "replies-blocked" }
  /** The node receives probes from an address that belongs to no node. */
  | { type: "unknown-sender"; node: string; address: string };

export interface LinksToDiagnose {
  /** These are the links between the nodes that are being diagnosed. */
  links: readonly LinkView[];
  /** The list has the worst fault of each faulty link. */
  issues: readonly LinkIssue[];
  nodes: ReadonlyMap<string, NodeView>;
}

/**
 * A peer's link report shows whether probes still reach it only if the report's window ends this long after the outage
 * began.
 */
const MIN_REPORT_AFTER_OUTAGE_MS = 10_000;
/** All links that share a fault recover within this time of each other. */
const RECOVERY_SPREAD_MS = 90_000;
/** A sidecar that keeps stalling signs a new stall time at least this often. */
const STALL_REPORT_INTERVAL_MS = 120_000;

/** Returns whether the link has enough probes and neither end is still confirming a suspected fault. */
export function isDecided(link: LinkView): boolean {
  return hasEnoughProbesToJudge(link) && link.fromA?.half.isUndecided !== true && link.fromB?.half.isUndecided !== true;
}

/** Returns the findings, worst first. */
export function findingsOf(inputs: LinksToDiagnose): Finding[] {
  const { links, issues, nodes } = inputs;
  if (issues.length === 0) return [];
  const byPair = new Map(issues.map((issue) => [linkKeyOf(issue), issue]));
  const placesFor = (faulty: readonly LinkIssue[]): FaultLocation[] => {
    const [mildest] = faulty.toSorted(compareKinds).slice(-1);
    if (mildest === undefined) return [];
    // A link reports only its worst fault, so a link with a worse fault might also have this kind. Only good links and
    // links with a milder fault are evidence against it. A link without replies shows nothing.
    const others = links.filter(({ a, b }) => {
      const issue = byPair.get(linkKeyOf({ from: a, to: b }));
      if (issue === undefined) return true;
      return issue.kind !== mildest.kind && issue.kind !== "no-answer" && compareKinds(issue, mildest) > 0;
    });
    return locateFaults(collectLinkEvidence(faulty, others, nodes));
  };
  // Each kind is located separately first, so that a cluster-wide fault does not hide a node's fault of another kind.
  const byKind = [...new Set(issues.map(({ kind }) => kind))].flatMap((kind) =>
    placesFor(issues.filter((issue) => issue.kind === kind)),
  );
  // One node's links can also be bad in different ways, such as some dead and some lossy.
  const isSingle = ({ scope }: FaultLocation): boolean => scope === "link";
  const single = byKind.filter(isSingle).flatMap((place) => place.issues);
  const mixed = placesFor(single.filter(isBad)).filter(({ scope }) => scope === "host");
  const wide = [...byKind.filter((place) => !isSingle(place)), ...mixed];
  const findings = worstLocationPerNode(wide, issues).map((place) => ({ place, finding: buildFinding(place, inputs) }));
  // A finding explains a link's fault only if the finding's level is at least as bad as the link's.
  const explained = new Set(
    findings.flatMap(({ place, finding }) => place.issues.filter((one) => finding.level === "bad" || !isBad(one))),
  );
  const ofLinks = issues
    .filter((issue) => !explained.has(issue))
    .map((issue) => buildFinding({ scope: "link", nodes: endsOf(issue), issues: [issue] }, inputs));
  return [...findings.map(({ finding }) => finding), ...ofLinks].sort(compareFindings);
}

/** Sorts the worst finding first: by level, and then by scope in the order host, cluster, boundary, link. */
export function compareFindings(a: Finding, b: Finding): number {
  const rank = ({ scope }: Finding): number => (scope === "host" ? -FAULT_SCOPES.length : -FAULT_SCOPES.indexOf(scope));
  return (
    Number(a.level !== "bad") - Number(b.level !== "bad") ||
    rank(a) - rank(b) ||
    b.links - a.links ||
    (a.worst && b.worst ? compareIssues(a.worst, b.worst) : compareKinds(a, b))
  );
}

function isBad({ level }: LinkIssue): boolean {
  return level === "bad";
}

/** Collects the evidence for locating the fault of the `faulty` links. `others` are the links without that fault. */
function collectLinkEvidence(
  faulty: readonly LinkIssue[],
  others: readonly LinkView[],
  nodes: LinksToDiagnose["nodes"],
): LinkEvidence {
  const isDelay = faulty.every(({ kind }) => kind === "slow");
  const sinceMs = faulty.reduce((first, issue) => Math.min(first, issue.sinceMs ?? Infinity), Infinity);
  const isScanned = faulty.every(({ kind }) => SCAN_ONLY_KINDS.has(kind));
  // A good link is evidence only if its measurements could have shown the fault.
  const couldShow = ({ fromA, fromB }: LinkView): boolean =>
    [fromA?.half, fromB?.half].some(
      (half) =>
        half !== undefined &&
        half.sent > 0 &&
        (!isDelay || (half.watchedSinceMs ?? 0) < sinceMs) &&
        (!isScanned || half.scanned !== undefined),
    );
  // After a repair, links recover one by one. The first ones must not shift the blame to the nodes of the last ones.
  const kinds = new Set(faulty.map(({ kind }) => kind));
  const hasJustRecovered = ({ fromA, fromB }: LinkView): boolean =>
    [fromA?.half, fromB?.half].some((half) =>
      half?.faults?.some(
        ({ what, untilMs = 0 }) =>
          kinds.has(FAULT_CLASSIFICATION[what].kind) && untilMs > Math.max(sinceMs, half.endMs - RECOVERY_SPREAD_MS),
      ),
    );
  const isGood = (link: LinkView): boolean => isDecided(link) && !hasJustRecovered(link);
  const ends = ({ a, b }: LinkView): LinkEndNames => [a.name, b.name];
  // The set has the directions ("FROM TO") in which no probes are sent.
  const unprobed = new Set(
    others.flatMap(({ a, b, probedBy }) =>
      probedBy === "a" ? [`${b.name} ${a.name}`] : probedBy === "b" ? [`${a.name} ${b.name}`] : [],
    ),
  );
  return {
    faulty,
    probes: (node, peer) => !unprobed.has(`${node} ${peer}`),
    good: others.filter((link) => isGood(link) && couldShow(link)).map(ends),
    undecided: others.filter((link) => hasEnoughProbesToJudge(link) && !isGood(link)).map(ends),
    labelsOf: (node) => nodes.get(node)?.state?.record ?? {},
  };
}

/** The regular probes cannot detect these kinds of faults. Only scans (many flows, large packets, TCP) can. */
const SCAN_ONLY_KINDS: ReadonlySet<FindingKind> = new Set(["large-packets", "some-paths", "new-flows", "tcp"]);

/**
 * Keeps one location for each faulty node, the one with the most bad links, and adds the node's other faulty links to
 * it.
 */
function worstLocationPerNode(places: readonly FaultLocation[], issues: readonly LinkIssue[]): FaultLocation[] {
  const taken = new Set(places.flatMap(({ scope, issues: own }) => (scope === "host" ? [] : own)));
  const badLinks = ({ issues: own }: FaultLocation): number => own.filter(isBad).length;
  const hosts = new Map<string | undefined, FaultLocation>();
  for (const place of places.filter(({ scope }) => scope === "host").sort((a, b) => badLinks(b) - badLinks(a))) {
    const [node = ""] = place.nodes;
    const more = issues.filter((one) => endsOf(one).includes(node) && !taken.has(one) && !place.issues.includes(one));
    if (!hosts.has(node)) hosts.set(node, { ...place, issues: [...place.issues, ...more] });
  }
  return [...places.filter(({ scope }) => scope !== "host"), ...hosts.values()];
}

/** Builds the finding for a location. Its kind is that of the location's first link issue. */
function buildFinding({ issues, ...place }: FaultLocation, inputs: LinksToDiagnose): Finding {
  const alike = issues.filter(({ kind }) => kind === issues[0]?.kind).sort(compareIssues);
  const worst = alike[0] as LinkIssue;
  const [node = ""] = place.nodes;
  // A single node's report cannot make another node bad.
  const level = place.scope === "host" && !isBlamedByEnoughPeers(node, issues, "bad") ? "degraded" : worst.level;
  const times = alike.flatMap(({ sinceMs }) => sinceMs ?? []);
  const sinceMs = times.length === 0 ? undefined : commonStartMs(times);
  const hint = findCauseHint(place, worst.kind, alike, inputs);
  const isFailed = place.scope === "host" && isFailedInConsul(inputs.nodes.get(node));
  const kind =
    worst.kind === "late-tail" && hint?.type === "stalled"
      ? "host-stalled"
      : worst.kind === "tcp" && isFailed
        ? "consul-port"
        : worst.kind;
  const shareRatio = median(alike.map((issue) => issue.shareRatio));
  return omitUndefined({ kind, level, ...place, sinceMs, links: issues.length, worst, shareRatio, hint });
}

export function isFailedInConsul(view: NodeView | undefined): boolean {
  return view?.fault?.what === "agent-down" || view?.fault?.what === "node-down";
}

function findCauseHint(
  place: Omit<FaultLocation, "issues">,
  kind: FindingKind,
  issues: readonly LinkIssue[],
  { links, nodes }: LinksToDiagnose,
): CauseHint | undefined {
  const sinceMs = issues[0]?.sinceMs ?? 0;
  if (kind === "probe-port") {
    for (const node of new Set(issues.flatMap(endsOf))) {
      const address = nodes.get(node)?.state?.record.unknownSender;
      if (address !== undefined) return { type: "unknown-sender", node, address };
    }
    const signers = new Map(issues.map((issue) => [linkKeyOf(issue), issue.signers.map(({ node }) => node)]));
    const isArriving = links.some(({ a, b, fromA, fromB }) =>
      signers.get(linkKeyOf({ from: a, to: b }))?.some((signer) => {
        const { isReceiving, endMs = 0 } = (signer === a.name ? fromB : fromA)?.half ?? {};
        return isReceiving === true && endMs > sinceMs + MIN_REPORT_AFTER_OUTAGE_MS;
      }),
    );
    return isArriving ? { type: "replies-blocked" } : undefined;
  }
  if (place.scope !== "host" && place.scope !== "link") return undefined;
  const node = place.nodes.find((name) => {
    const { stalledAtMs = -Infinity, issuedAtMs = 0 } = nodes.get(name)?.state?.record ?? {};
    return stalledAtMs >= Math.max(sinceMs, issuedAtMs - STALL_REPORT_INTERVAL_MS) - STALL_REPORT_INTERVAL_MS;
  });
  return node !== undefined && (kind === "late-tail" || kind === "slow") ? { type: "stalled", node } : undefined;
}
