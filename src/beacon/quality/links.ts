/**
 * Builds the links of a cluster by joining the two signed link reports of each pair of trusted nodes. registry.ts
 * decides who is trusted, and join.ts compares the reports. Pure.
 *
 *   valid reports?  nobody probes ──▶ both coordinates? ──▶ estimated │ unknown
 *                   one report    ──▶ unconfirmed
 *                   two reports   ──▶ joinReports: agreed │ disputed (reason) │ unconfirmed
 *
 * A report is valid if its state is trusted and not expired, and if it names the peer's whole key. Its window must also
 * have ended within the state's validity, so that an end cannot keep publishing good values from long ago. A link has
 * the worse of its two ends' values, so that no end can make it look better than the other end reports.
 * docs/explain/measurements.md says what this cannot detect.
 */
import { type LinkBandwidthResult, lastTestOf } from "./capacity.js";
import { coordinateDistanceUs } from "./coordinate.js";
import type { LossFromBothEnds } from "./exchange.js";
import { type DisputeReason, provesFalseReport, type JoinedLink, joinReports } from "./join.js";
import { isCurrent, isTrusted, type NodeView } from "../trust/node-view.js";
import { omitUndefined } from "../../base/omit-undefined.js";
import { type Coordinate, DEFAULT_SKEW_MS, type CurrentLinkValues, type SignedLinkReport } from "../records/record.js";

export const LINK_STATES = ["agreed", "disputed", "unconfirmed", "estimated", "unknown"] as const;
export type LinkState = (typeof LINK_STATES)[number];

export interface LinkNode {
  name: string;
  /** The whole public key in lower-case hex. */
  publicKey: string;
}

/**
 * The report that one of a link's two nodes signed. A node that only replies to probes has `sent` 0 and no `loss`, but
 * still records which probes it saw.
 */
export interface LinkEnd {
  report: SignedLinkReport;
  /** The time since the report's window ended. It is negative if the signer's clock is ahead of the reader's. */
  ageMs: number;
  loss?: ProbeLoss;
  /** The loss of this node's probes, found by comparing which probes the sender and the reflector recorded. */
  joined?: LossFromBothEnds;
}

/** Each value is the worse of those that the link's two nodes report. */
export interface LinkValues {
  /** The round-trip time is absent if neither end probes, or if no reply could be timed. */
  rtt?: { p50Us: number; p95Us: number };
  jitterUs?: number;
  /** True if the times of both ends are exact. Otherwise they can include the hosts' wait for a CPU. */
  isExact?: true;
  /** The round-trip loss ratio is 1 if no probe got a reply. */
  lossRatio?: number;
  /** The one-way loss ratios. They are absent if the direction of the loss is unknown. */
  aToBLossRatio?: number;
  bToALossRatio?: number;
}

/**
 * The fields from LinkValues describe the link's current condition (present.ts). `fiveMinutes` has the longer window.
 */
export interface LinkView extends LinkValues {
  a: LinkNode;
  b: LinkNode;
  state: LinkState;
  /** Present only if the link is disputed. */
  reason?: DisputeReason;
  /** Which ends send probes. It is absent if neither does. */
  probedBy?: "both" | "a" | "b";
  fromA?: LinkEnd;
  fromB?: LinkEnd;
  /** The values over the whole windows of the two reports. Absent if neither end probes. */
  fiveMinutes?: LinkValues;
  /** The usual median round-trip time. It is present only if both it and the current times are exact. */
  usualUs?: number;
  /** True if one of the link's nodes is unresponsive (diagnosis/summary/unanswered.ts). */
  isUnanswered?: true;
  /**
   * The round-trip time that is estimated from the two signed coordinates. It never replaces a measurement that got no
   * reply.
   */
  estimateUs?: number;
  /** The last bandwidth tests from a to b and from b to a. */
  aToBTest?: LinkBandwidthResult;
  bToATest?: LinkBandwidthResult;
  /** The age of the older report, or of the older state if the link is only estimated. */
  ageMs?: number;
}

/** Returns a link for each pair of trusted nodes, with `a` the earlier one in `views`. `nowMs` is Unix time. */
export function linksOf(views: readonly NodeView[], nowMs: number): LinkView[] {
  const reporters = collectReportingNodes(views, nowMs);
  return reporters.flatMap((a, i) => reporters.slice(i + 1).map((b) => buildLinkView(a, b)));
}

/** Returns the links from `node` (as end `a`) to all other trusted nodes, or none if `node` is not trusted. */
export function linksOfNode(node: NodeView, views: readonly NodeView[], nowMs: number): LinkView[] {
  const reporters = collectReportingNodes(views, nowMs);
  const a = reporters.find((reporter) => reporter.view === node);
  return a === undefined ? [] : reporters.filter((reporter) => reporter !== a).map((b) => buildLinkView(a, b));
}

/** Returns only the links that are probed. Their number grows linearly with the cluster, not quadratically. */
export function measuredLinks(views: readonly NodeView[], nowMs: number): LinkView[] {
  return probedLinksBetween(collectReportingNodes(views, nowMs));
}

/** Returns the node's links to peers whose own records are not available. Each has only this node's report. */
export function oneSidedLinks(
  { name, state, alive }: NodeView,
  isPeer: (node: string) => boolean,
  nowMs: number,
): LinkView[] {
  if (state === undefined || alive === false) return [];
  return (state.record.links ?? []).flatMap((report): LinkView[] => {
    const ageMs = nowMs - report.endMs;
    if (report.sent === 0 || !isPeer(report.peer) || ageMs > state.record.validityMs) return [];
    const fromA = withProbeLoss({ report, ageMs }, undefined);
    const fiveMinutes = worseWindowValues(fromA);
    const ends = { a: { name, publicKey: state.key.hex }, b: { name: report.peer, publicKey: report.peerKey } };
    const values = combineCurrentValues(fromA, undefined, fiveMinutes);
    return [{ state: "unconfirmed", probedBy: "a", fromA, fiveMinutes, ageMs, ...ends, ...values }];
  });
}

/** Counts the pairs of trusted nodes. If `node` is given, it counts only the pairs that include it. */
export function countPairs(views: readonly NodeView[], node?: NodeView): number {
  const trusted = views.filter((view) => trustedKeyOf(view) !== undefined);
  if (node === undefined) return (trusted.length * (trusted.length - 1)) / 2;
  return trusted.includes(node) ? trusted.length - 1 : 0;
}

function probedLinksBetween(reporters: readonly ReportingNode[]): LinkView[] {
  const indexByKey = new Map(
    reporters.flatMap(({ node, isSupersededClone }, peerIndex) =>
      isSupersededClone ? [] : [[node.publicKey, peerIndex]],
    ),
  );
  const links: LinkView[] = [];
  reporters.forEach((reporter, own) => {
    for (const peer of reporter.reports.keys()) {
      const peerIndex = indexByKey.get(peer) ?? -1;
      const other = reporters[peerIndex];
      // If both nodes report the link, it was already added for the node that comes first in `reporters`.
      if (other === undefined || (peerIndex < own && other.reports.has(reporter.node.publicKey))) continue;
      links.push(own < peerIndex ? buildLinkView(reporter, other) : buildLinkView(other, reporter));
    }
  });
  return links.filter(({ probedBy }) => probedBy !== undefined);
}

/** Counts for each trusted node, by name, the links on which the two ends contradict each other. */
export function disputedLinks(views: readonly NodeView[], nowMs: number): Map<string, number> {
  const reporters = collectReportingNodes(views, nowMs);
  const counts = new Map(reporters.map(({ node }) => [node.name, 0]));
  for (const { a, b, reason } of probedLinksBetween(reporters)) {
    if (provesFalseReport(reason)) for (const { name } of [a, b]) counts.set(name, (counts.get(name) ?? 0) + 1);
  }
  return counts;
}

interface ReportingNode {
  view: NodeView;
  node: LinkNode;
  /** Keyed by the peer's public key. */
  reports: ReadonlyMap<string, LinkEnd>;
  coordinate?: Coordinate | undefined;
  /** The age is infinite if the node has no valid state. */
  stateAgeMs: number;
  tests: Parameters<typeof lastTestOf>[0];
  /** True if another node with the same key signed more recently. Reports about the key then belong to that node. */
  isSupersededClone: boolean;
}

/**
 * If two nodes share a key, as after copying a state directory, the links belong to the one that signed last. The other
 * one has stopped publishing (duplicate-key-guard.ts).
 */
function collectReportingNodes(views: readonly NodeView[], nowMs: number): ReportingNode[] {
  const reporters = views.flatMap((view) => toReportingNode(view, nowMs) ?? []);
  const holders = new Map<string, ReportingNode>();
  for (const reporter of reporters) {
    const { publicKey } = reporter.node;
    const holder = holders.get(publicKey);
    if (holder === undefined || reporter.stateAgeMs < holder.stateAgeMs) holders.set(publicKey, reporter);
  }
  for (const reporter of reporters) {
    reporter.isSupersededClone = holders.get(reporter.node.publicKey) !== reporter;
    if (reporter.isSupersededClone) reporter.reports = new Map();
  }
  return reporters;
}

/** Returns the node's public key in hex, or undefined if the node is not trusted. */
function trustedKeyOf({ trust, beacon, state }: NodeView): string | undefined {
  return isTrusted(trust) ? (beacon?.key.hex ?? state?.key.hex) : undefined;
}

function toReportingNode(view: NodeView, nowMs: number): ReportingNode | undefined {
  const publicKey = trustedKeyOf(view);
  if (publicKey === undefined) return undefined;
  const reporter: ReportingNode = {
    view,
    node: { name: view.name, publicKey },
    reports: new Map(),
    stateAgeMs: Number.POSITIVE_INFINITY,
    isSupersededClone: false,
    tests: { node: view.name, issuedAtMs: 0 },
  };
  const state = view.state?.key.hex === publicKey ? view.state.record : undefined;
  // The reports of a node that is down are ignored, because they do not describe its links' current condition.
  const isGone =
    view.alive === false ||
    view.fault?.what === "sidecar-down" ||
    (view.fault?.what === "no-answer" && !isCurrent(view));
  if (state === undefined || isGone || nowMs - state.issuedAtMs > state.validityMs) return reporter;
  const reports = new Map<string, LinkEnd>();
  for (const report of state.links ?? []) {
    const ageMs = nowMs - report.endMs;
    if (ageMs > state.validityMs || ageMs < -DEFAULT_SKEW_MS) continue;
    const other = reports.get(report.peerKey);
    if (other === undefined || report.endMs > other.report.endMs) reports.set(report.peerKey, { report, ageMs });
  }
  reporter.reports = reports;
  reporter.tests = state;
  reporter.stateAgeMs = nowMs - state.issuedAtMs;
  reporter.coordinate = state.coordinate;
  return reporter;
}

function buildLinkView(a: ReportingNode, b: ReportingNode): LinkView {
  const link: LinkView = { a: a.node, b: b.node, state: "unknown" };
  const ofA = reportAbout(b, a);
  const ofB = reportAbout(a, b);
  const joined: JoinedLink =
    ofA === undefined || ofB === undefined ? { state: "unconfirmed" } : joinReports(ofA.report, ofB.report);
  if (ofA !== undefined) link.fromA = withProbeLoss(ofA, joined.fromA);
  if (ofB !== undefined) link.fromB = withProbeLoss(ofB, joined.fromB);
  const estimateUs =
    a.coordinate === undefined || b.coordinate === undefined
      ? undefined
      : coordinateDistanceUs(a.coordinate, b.coordinate);
  if (estimateUs !== undefined) link.estimateUs = estimateUs;

  const aToBTest = lastTestOf(a.tests, b.tests);
  const bToATest = lastTestOf(b.tests, a.tests);
  if (aToBTest !== undefined) link.aToBTest = aToBTest;
  if (bToATest !== undefined) link.bToATest = bToATest;

  const aProbes = link.fromA?.loss !== undefined;
  const bProbes = link.fromB?.loss !== undefined;
  if (!aProbes && !bProbes) {
    if (estimateUs === undefined) return link;
    return Object.assign(link, { state: "estimated", ageMs: Math.max(a.stateAgeMs, b.stateAgeMs) });
  }
  link.probedBy = aProbes && bProbes ? "both" : aProbes ? "a" : "b";
  link.state = joined.state;
  if (joined.reason !== undefined) link.reason = joined.reason;
  link.fiveMinutes = worseWindowValues(link.fromA, link.fromB);
  link.ageMs = Math.max(link.fromA?.ageMs ?? -Infinity, link.fromB?.ageMs ?? -Infinity);
  return Object.assign(link, combineCurrentValues(link.fromA, link.fromB, link.fiveMinutes));
}

/** Returns the link's state for tables and policies. Differing round-trip times do not count as a dispute there. */
export function linkStateIgnoringRttDispute({
  state,
  reason,
  fromA,
  fromB,
}: LinkView): Pick<LinkView, "state" | "reason"> {
  if (reason === undefined) return { state };
  if (provesFalseReport(reason)) return { state, reason };
  return { state: (fromA?.joined?.compared ?? 0) + (fromB?.joined?.compared ?? 0) > 0 ? "agreed" : "unconfirmed" };
}

function combineCurrentValues(
  fromA: LinkEnd | undefined,
  fromB: LinkEnd | undefined,
  fiveMinutes: LinkValues,
): LinkValues & Pick<LinkView, "usualUs"> {
  const [a, b] = [currentValuesOfEnd(fromA), currentValuesOfEnd(fromB)];
  const lossRatio = maxDefined(a?.lossRatio, b?.lossRatio) ?? 0;
  const p50Us = maxDefined(a?.rtt?.p50Us, b?.rtt?.p50Us);
  const p95Us = maxDefined(a?.rtt?.p95Us, b?.rtt?.p95Us);
  // At total loss no round-trip time is shown, because the other end's value can be from before the outage.
  const isTimed = lossRatio < 1 && p50Us !== undefined && p95Us !== undefined;
  const ways = oneWayLoss(lossRatio, a, b, fiveMinutes);
  const isExact = isTimed ? areBothExact(a, b) : undefined;
  return omitUndefined({
    rtt: isTimed ? { p50Us, p95Us } : undefined,
    isExact,
    usualUs: isExact && maxDefined(a?.usualUs, b?.usualUs),
    jitterUs: lossRatio < 1 ? maxDefined(a?.jitterUs, b?.jitterUs) : undefined,
    lossRatio,
    aToBLossRatio: ways.aToBLossRatio,
    bToALossRatio: ways.bToALossRatio,
  });
}

/** An end without a round-trip time does not count. */
function areBothExact(...ends: (Pick<CurrentLinkValues, "rtt" | "isExact"> | undefined)[]): true | undefined {
  const timed = ends.filter((end) => end?.rtt !== undefined);
  return (timed.length > 0 && timed.every((end) => end?.isExact)) || undefined;
}

/** Takes the direction of the loss from the ends' current counts, or from the five minutes if those have none. */
function oneWayLoss(
  lossRatio: number,
  a: CurrentLinkValues | undefined,
  b: CurrentLinkValues | undefined,
  fiveMinutes: LinkValues,
): LinkValues {
  const aToB = (a?.direction?.forwardLost ?? 0) + (b?.direction?.backwardLost ?? 0);
  const bToA = (a?.direction?.backwardLost ?? 0) + (b?.direction?.forwardLost ?? 0);
  if (aToB + bToA > 0) return splitLoss(lossRatio, aToB, bToA);
  if (lossRatio === fiveMinutes.lossRatio) return fiveMinutes;
  return splitLoss(lossRatio, fiveMinutes.aToBLossRatio ?? 0, fiveMinutes.bToALossRatio ?? 0);
}

/** Splits the round-trip loss between the two directions in the proportion of `aToB` to `bToA`. */
function splitLoss(lossRatio: number, aToB: number, bToA: number): LinkValues {
  if (lossRatio === 0) return { aToBLossRatio: 0, bToALossRatio: 0 };
  if (lossRatio === 1 || aToB + bToA === 0) return {};
  const way = (part: number): number => 1 - (1 - lossRatio) ** (part / (aToB + bToA));
  return { aToBLossRatio: way(aToB), bToALossRatio: way(bToA) };
}

/** Returns an end's current values, or undefined if it sends no probes. Without a recent probe, its window counts. */
function currentValuesOfEnd(end: LinkEnd | undefined): CurrentLinkValues | undefined {
  if (end?.loss === undefined) return undefined;
  const { present, rtt, jitterUs, isExact } = end.report;
  return present ?? omitUndefined({ lossRatio: end.loss.ratio, rtt, jitterUs, isExact });
}

/**
 * Returns the link report that `from` signed about the first argument's node. A report with that node's key but another
 * name is about a clone, and is ignored.
 */
function reportAbout({ isSupersededClone, node }: ReportingNode, from: ReportingNode): LinkEnd | undefined {
  const end = from.reports.get(node.publicKey);
  return !isSupersededClone && end?.report.peer === node.name ? end : undefined;
}

function withProbeLoss({ report, ageMs }: LinkEnd, joined: LossFromBothEnds | undefined): LinkEnd {
  return omitUndefined({ report, ageMs, loss: probeLoss(report, joined), joined });
}

function worseWindowValues(fromA?: LinkEnd, fromB?: LinkEnd): LinkValues {
  const a = fromA?.report;
  const b = fromB?.report;
  const p50Us = maxDefined(a?.rtt?.p50Us, b?.rtt?.p50Us);
  const p95Us = maxDefined(a?.rtt?.p95Us, b?.rtt?.p95Us);
  const lossRatio = maxDefined(fromA?.loss?.ratio, fromB?.loss?.ratio);
  const aToB = maxDefined(fromA?.loss?.out, fromB?.loss?.back);
  const bToA = maxDefined(fromA?.loss?.back, fromB?.loss?.out);
  // The one-way losses can add up to far less than the total, if one node lost many probes in an unknown direction
  // while the other sent few and lost none.
  const isExplained = explainsLoss(1 - (1 - (aToB ?? 0)) * (1 - (bToA ?? 0)), lossRatio ?? 0);
  return omitUndefined({
    rtt: p50Us === undefined || p95Us === undefined ? undefined : { p50Us, p95Us },
    jitterUs: maxDefined(a?.jitterUs, b?.jitterUs),
    isExact: areBothExact(a, b),
    lossRatio,
    aToBLossRatio: isExplained ? aToB : undefined,
    bToALossRatio: isExplained ? bToA : undefined,
  });
}

function maxDefined(x: number | undefined, y: number | undefined): number | undefined {
  return x === undefined || y === undefined ? (x ?? y) : Math.max(x, y);
}

/**
 * The loss of one end's probes, split by direction if possible. All ratios are between 0 and 1.
 *
 * The split has two sources: the sender's own counts from the reflector's sequence numbers, and a comparison of the
 * probes that both ends recorded. The source that explains more loss is used, so that an end cannot hide loss that its
 * own record shows. If that source explains at least half of the total loss, the total is split in the same proportion.
 * Otherwise the source covers another period, and no direction is given.
 */
export interface ProbeLoss {
  /** The share of probes that got no reply in time. */
  ratio: number;
  /**
   * `out` is the loss of probes towards the reflector, and `back` the loss of its replies. Both are absent if unknown.
   */
  out?: number;
  back?: number;
}

const MAX_TOTAL_TO_EXPLAINED_LOSS_RATIO = 2;

/**
 * Returns whether one-way losses that add up to `explained` account for enough of the total loss `ratio`. They can fall
 * short if they were counted over fewer or other probes.
 */
export function explainsLoss(explained: number, ratio: number): boolean {
  return ratio <= explained * MAX_TOTAL_TO_EXPLAINED_LOSS_RATIO;
}

/** Returns undefined for an end that sends no probes. */
export function probeLoss(report: SignedLinkReport, joined?: LossFromBothEnds): ProbeLoss | undefined {
  if (report.sent === 0) return undefined;
  const claimed = (report.sent - report.received) / report.sent;
  const own = selfReportedLossSplit(report);
  const shown = joined === undefined ? NO_LOSS : lossSplitFromCounts(joined, joined.sent);
  const split = own.out + own.back > shown.out + shown.back ? own : shown;
  const explained = split.out + split.back;
  const ratio = Math.max(claimed, explained);
  if (ratio === 0) return { ratio, out: 0, back: 0 };
  if (!explainsLoss(explained, ratio)) return { ratio };
  const scale = ratio / explained;
  const out = Math.min(1, split.out * scale);
  // The return loss is relative to the probes that arrived, because only those got a reply.
  return out < 1 ? { ratio, out, back: Math.min(1, (split.back * scale) / (1 - out)) } : { ratio, out };
}

interface LossSplit {
  /** Both values are shares of the probes that were sent. */
  out: number;
  back: number;
}
const NO_LOSS: LossSplit = { out: 0, back: 0 };

/** Returns the loss by direction as the sender reports it. It is ignored if it adds up to more than the total loss. */
function selfReportedLossSplit({ sent, received, direction }: SignedLinkReport): LossSplit {
  if (direction === undefined || direction.forwardLost + direction.backwardLost > sent - received) return NO_LOSS;
  return lossSplitFromCounts(direction, sent);
}

function lossSplitFromCounts(lost: { forwardLost: number; backwardLost: number }, sent: number): LossSplit {
  return sent === 0 ? NO_LOSS : { out: lost.forwardLost / sent, back: lost.backwardLost / sent };
}
