/**
 * Says what each link shows about one fault: whether it has the fault, is known not to have it, or cannot tell. The
 * verdict, the check "Network" and the history all weigh their links here. Pure.
 */
import { MIN_PROBES_TO_JUDGE_LINK } from "../quality/peer-measurements.js";
import { percentile } from "../quality/statistics.js";
import type { LinkFault, SignedLinkReport } from "../records/record.js";
import { FAULT_CLASSIFICATION, type FaultFigures, type FindingKind, KINDS } from "./kinds.js";
import { type LinkIssue, withCurrentValues } from "./link-issue.js";

/** A link has the reports that its ends signed. A LinkView is one. */
export interface ReportedLink {
  a: { name: string };
  b: { name: string };
  fromA?: { half: SignedLinkReport } | undefined;
  fromB?: { half: SignedLinkReport } | undefined;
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
  /** The map has the faults of each faulty link at `atMs`, one for each kind. */
  faults: ReadonlyMap<ReportedLink, readonly LinkIssue[]>;
  atMs: number;
}

/**
 *   faulty    The link has the fault.
 *   good      The link was tested for the fault, and does not have it, or has a far smaller one.
 *   unclear   The link may have the fault: it is being examined, has a somewhat smaller one, or has just recovered.
 *   untested  The link is too new to have shown the fault, or has not had the test for it.
 *   later     The link began after the moment in question, which lies in the past.
 *   excused   Another cause explains the link's state, so the link says nothing about this fault.
 */
export type LinkState = "faulty" | "good" | "unclear" | "untested" | "later" | "excused";

/** One round tries to place faults of about the same kind and size. */
export interface Round extends Network {
  /** The map has the links with such a fault that no place explains yet. */
  faulty: ReadonlyMap<ReportedLink, LinkIssue>;
  /** The faults are at least this large. */
  minSize: number;
  /** The map has the number of these links at each node that has any. */
  faultyLinksByNode: ReadonlyMap<string, number>;
  linksOf(node: string): readonly WeighedLink[];
}

/** This is a link as seen from one of its nodes. */
export interface WeighedLink {
  link: ReportedLink;
  peer: string;
  state: LinkState;
  /** The link has a fault of about this kind and size, or has just had one, even if another cause explains it. */
  isAffected: boolean;
  /** That fault is so recent that other links may have it without having noticed. */
  isRecent: boolean;
}

/** The links that share a fault notice its beginning, and its end, within this time of each other. */
export const DETECTION_SPREAD_MS = 120_000;
/** All links with a fault have signed it this long after its start. A scan repeats its tests every two minutes. */
const ONSET_MS = { probes: 90_000, baseline: 90_000, scan: 180_000 };
/** A fault is far worse than another if it is this many times as large. Chance does not separate estimates so far. */
export const FAR_WORSE_FACTOR = 4;

export function networkOf(links: Iterable<ReportedLink>, labelsOf: Network["labelsOf"]): Network {
  const linksByNode = new Map<string, ReportedLink[]>();
  const add = (node: string, link: ReportedLink): void =>
    void (linksByNode.get(node)?.push(link) ?? linksByNode.set(node, [link]));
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
export function commonStartMs(timesMs: readonly number[]): number {
  const sorted = Float64Array.from(timesMs).sort();
  const medianMs = sorted[Math.floor(sorted.length / 2)] ?? 0;
  return sorted.find((ms) => ms >= medianMs - DETECTION_SPREAD_MS) ?? medianMs;
}

export function sizeOf(fault: FaultFigures & { kind: FindingKind }): number {
  return KINDS[fault.kind].sizeOf?.(fault) ?? 1;
}

/** Returns the fault's size by one end's report alone. The link's own size is that of its worse end. */
export function reportedSizeOf(fault: LinkIssue, report: SignedLinkReport | undefined): number {
  const { kind, level } = fault;
  const own = report?.faults?.find(({ what, untilMs }) => !untilMs && FAULT_CLASSIFICATION[what].kind === kind);
  return sizeOf(own === undefined ? fault : withCurrentValues({ kind, level, ...own }, report?.present ?? {}));
}

/** Returns the value below which this share of the faults' sizes lie, or 0 if there is no fault. */
export function sizeQuantile(faults: Iterable<LinkIssue>, share: number): number {
  const sizes = Float64Array.from(faults, sizeOf).sort();
  return sizes.length === 0 ? 0 : percentile(sizes, share);
}

/**
 * Returns a round for these faulty links. Without a kind, it looks for any bad fault. A node's links are weighed only
 * when they are asked for, so a small fault costs little in a large cluster.
 */
export function roundOf(
  evidence: Evidence,
  kind: FindingKind | undefined,
  { faulty, minSize }: Pick<Round, "faulty" | "minSize">,
  isExcused: (link: ReportedLink) => boolean,
): Round {
  const faultyLinksByNode = new Map<string, number>();
  for (const { a, b } of faulty.keys())
    for (const { name } of [a, b]) faultyLinksByNode.set(name, (faultyLinksByNode.get(name) ?? 0) + 1);
  const startsMs = Float64Array.from(faulty.values(), ({ sinceMs = Infinity }) => sinceMs).sort();
  const [sinceMs = Infinity, medianSinceMs = Infinity] = [startsMs[0], startsMs[Math.floor(startsMs.length / 2)]];
  const kinds = new Set(Array.from(faulty.values(), (fault) => fault.kind));
  const sought = { kind, kinds, size: sizeQuantile(faulty.values(), 1 / 2), sinceMs, medianSinceMs };
  const explainedBy = kind === undefined ? [] : KINDS[kind].explainedBy;
  const recentMs = evidence.atMs - ONSET_MS[kind === undefined ? "probes" : KINDS[kind].test];
  const weighed = new Map<string, WeighedLink[]>();
  const linksOf = (node: string): WeighedLink[] => {
    let links = weighed.get(node);
    if (links !== undefined) return links;
    links = (evidence.linksByNode.get(node) ?? []).map((link): WeighedLink => {
      const peer = link.a.name === node ? link.b.name : link.a.name;
      const faults = evidence.faults.get(link) ?? [];
      const similar = faulty.get(link) ?? faults.find((fault) => isSimilar(fault, sought));
      const isAffected = similar !== undefined || hasJustHadFault(link, sought, evidence.atMs);
      const isRecent = (similar?.sinceMs ?? -Infinity) > recentMs;
      let state: LinkState;
      if (faulty.has(link)) state = "faulty";
      else if (isExcused(link) || faults.some((one) => explainedBy.includes(one.kind))) state = "excused";
      else state = isAffected ? "unclear" : weighLink(link, node, sought, evidence.atMs);
      return { link, peer, state, isAffected, isRecent };
    });
    weighed.set(node, links);
    return links;
  };
  return { ...evidence, faulty, minSize, faultyLinksByNode, linksOf };
}

interface SoughtFault {
  kind: FindingKind | undefined;
  /** The faulty links have these kinds. */
  kinds: ReadonlySet<FindingKind>;
  size: number;
  /** The first link got the fault at `sinceMs`, and half of the links had it by `medianSinceMs`. */
  sinceMs: number;
  medianSinceMs: number;
}

function isSimilar(fault: LinkIssue, { kind, kinds, size }: SoughtFault): boolean {
  return kinds.has(fault.kind) && (kind === undefined || sizeOf(fault) * FAR_WORSE_FACTOR > size);
}

/**
 * After a repair, links recover one by one. The first ones must not shift the blame to the nodes of the last ones. A
 * slight loss takes many minutes to end, so for a loss the lost probes of the report's whole window decide too.
 */
function hasJustHadFault({ fromA, fromB }: ReportedLink, { kind, size, sinceMs }: SoughtFault, atMs: number): boolean {
  const hasJustEnded = ({ what, untilMs = 0 }: LinkFault): boolean =>
    untilMs > Math.max(sinceMs, atMs - DETECTION_SPREAD_MS) &&
    untilMs <= atMs &&
    (kind === undefined || FAULT_CLASSIFICATION[what].kind === kind);
  return [fromA?.half, fromB?.half].some((report) => {
    if (report?.faults === undefined) return false;
    const isInWindow = ({ what, untilMs = Infinity }: LinkFault): boolean =>
      what === "loss" && untilMs > report.startMs;
    const isLossy = kind === "loss" && atMs >= report.startMs && hasLostAsMuch(report, size);
    return report.faults.some((fault) => hasJustEnded(fault) || (isLossy && isInWindow(fault)));
  });
}

/** Returns what a link of this node shows about the sought fault, if it has no similar one. */
function weighLink(link: ReportedLink, node: string, sought: SoughtFault, atMs: number): LinkState {
  const { kind } = sought;
  const [own, ofPeer] = link.a.name === node ? [link.fromA, link.fromB] : [link.fromB, link.fromA];
  let state: LinkState = "later";
  for (const report of [own?.half, ofPeer?.half]) {
    if (report === undefined || report.sent === 0 || (report.watchedSinceMs ?? 0) > atMs) continue;
    // A peer that scans all its links for a fault of its own casts no doubt on this node's scan.
    const hasPassedScan = state === "good" && kind !== undefined && KINDS[kind].test === "scan";
    if (!hasPassedScan && mayHideFault(report, sought, atMs)) return "unclear";
    if (state !== "good") state = couldShow(report, sought) ? "good" : "untested";
  }
  return state;
}

/** Returns whether an undecided link may have the sought fault. Its doubt can also be about another one. */
function mayHideFault(report: SignedLinkReport, { kind, size, medianSinceMs }: SoughtFault, atMs: number): boolean {
  const { startMs, endMs, present, isUndecided } = report;
  if (isUndecided !== true || atMs < startMs) return isUndecided === true;
  if (kind === "slow") return (present?.rtt?.p50Us ?? Infinity) * FAR_WORSE_FACTOR > size;
  return kind !== "loss" || hasLostAsMuch(report, size) || endMs - medianSinceMs < DETECTION_SPREAD_MS;
}

function hasLostAsMuch({ sent, received }: SignedLinkReport, lossRatio: number): boolean {
  return (sent - received + 1) * FAR_WORSE_FACTOR > lossRatio * sent;
}

function couldShow(report: SignedLinkReport, { kind, size, sinceMs }: SoughtFault): boolean {
  const test = kind && KINDS[kind].test;
  // A round trip cannot hide a delay that is longer, even on a link that has only just begun or restarted.
  if (test === "baseline" && (report.rtt?.p50Us ?? Infinity) * 2 < size) return true;
  if (report.sent < MIN_PROBES_TO_JUDGE_LINK) return false;
  switch (test) {
    case "scan":
      return report.scanned !== undefined;
    case "baseline":
      // A link that began during a delay takes it as usual.
      return (report.watchedSinceMs ?? 0) < sinceMs;
    default:
      return true;
  }
}
