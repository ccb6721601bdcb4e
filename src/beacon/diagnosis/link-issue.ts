/**
 * Determines the worst fault of one link from what its two ends signed. The web page, the commands and the alerts all
 * use this result. Pure.
 */
import { provesFalseReport } from "../quality/join.js";
import type { LinkEnd, LinkNode, LinkView } from "../quality/links.js";
import type { LinkFault } from "../records/record.js";
import {
  compareKinds,
  type FindingKind,
  type FaultLevel,
  FAULT_CLASSIFICATION,
  type Release02FindingKind,
  toRelease02FindingKind,
} from "./kinds.js";

export interface LinkIssue extends Omit<LinkFault, "what" | "sinceMs"> {
  kind: FindingKind;
  level: FaultLevel;
  what: Release02FindingKind;
  /** `from` and `to` give the direction with more loss. If that is unknown, `from` is a node that probes the link. */
  from: LinkNode;
  to: LinkNode;
  /** The ratio is between 0 and 1. */
  lossRatio: number;
  /** The fault began at this time, in Unix milliseconds. The field is absent if neither end signed a start. */
  sinceMs?: number;
  /** The list names the ends that signed a fault of the link, each with the level of its worst fault. */
  signers: readonly { node: string; level: FaultLevel }[];
}

/** This is a link's fault as one of its two nodes reports it. */
type ReportedFault = Partial<Omit<LinkFault, "what">> & Pick<LinkIssue, "kind" | "level">;

export interface LinkIssueOptions {
  /** This usual round-trip time is needed only if both ends run release 0.1, which signs no faults. */
  usualUs?: number | undefined;
  /**
   * A fault that ended after this time still counts as active, because it might be intermittent. An outage that has
   * ended never counts.
   */
  badAfterMs?: number | undefined;
  /**
   * Returns whether the node's sidecar has been running since `sinceMs`. If a running sidecar accepts TCP but replies
   * to no probe, its probe port is blocked.
   */
  hasRunSince?: (node: string, sinceMs: number) => boolean;
}

/** At this loss, a TCP transfer takes about twice as long. */
const BAD_LOSS_RATIO = 0.02;
/**
 * A round trip is slow if it takes this many times as long as usual, and also MIN_SLOW_EXTRA_US longer, so that users
 * notice it.
 */
const SLOW_RTT_FACTOR = 2;
const MIN_SLOW_EXTRA_US = 10_000;

export function isLossy(lossRatio: number): boolean {
  return lossRatio >= BAD_LOSS_RATIO;
}

export function isSlow(rttUs: number, usualUs: number): boolean {
  return rttUs >= SLOW_RTT_FACTOR * usualUs && rttUs - usualUs >= MIN_SLOW_EXTRA_US;
}

/**
 * Returns the link's worst fault, or undefined if it has none. If both nodes run release 0.1, which signs no faults,
 * the link's loss and round-trip time decide.
 */
export function linkIssueOf(link: LinkView, options: LinkIssueOptions): LinkIssue | undefined {
  const { a, b, fromA, fromB, rtt, lossRatio = 0, aToBLossRatio = 0, bToALossRatio = 0, probedBy } = link;
  if (probedBy === undefined) return undefined;
  const isJudged = fromA?.half.faults !== undefined || fromB?.half.faults !== undefined;
  const claims = [
    ...[worstReportedFault(fromA, b, options), worstReportedFault(fromB, a, options)].flatMap((claim, i) =>
      claim === undefined ? [] : [{ node: (i === 0 ? a : b).name, claim }],
    ),
    // A fault that is computed from both reports counts as signed by both ends.
    ...[isJudged ? undefined : inferFaultFromValues(link, options.usualUs), faultFromDispute(link)].flatMap((claim) =>
      claim === undefined ? [] : [a, b].map(({ name }) => ({ node: name, claim })),
    ),
  ].sort((x, y) => compareKinds(x.claim, y.claim) || (x.claim.sinceMs ?? 0) - (y.claim.sinceMs ?? 0));
  const [worst] = claims;
  if (worst === undefined) return undefined;
  const isBack =
    worst.claim.kind === "host-stalled"
      ? worst.node === b.name
      : aToBLossRatio === bToALossRatio
        ? probedBy === "b"
        : bToALossRatio > aToBLossRatio;
  return {
    what: toRelease02FindingKind(worst.claim.kind),
    ...(isBack ? { from: b, to: a } : { from: a, to: b }),
    lossRatio,
    ...(rtt && { rttUs: rtt.p50Us }),
    ...worst.claim,
    signers: claims.map(({ node, claim }) => ({ node, level: claim.level })),
  };
}

/** Converts a fault that `from` signed for its link with `to` into a link issue. */
export function issueFromFault({ what, ...fault }: LinkFault, from: LinkNode, to: LinkNode): LinkIssue {
  const { kind, level } = FAULT_CLASSIFICATION[what];
  const signers = [{ node: from.name, level }];
  return { kind, level, what: toRelease02FindingKind(kind), from, to, lossRatio: 0, ...fault, signers };
}

/**
 * Drops outages and losses that overlap in time with a fault of some parallel paths (ECMP). They only mean that the
 * regular probes took a faulty path.
 */
export function withoutFaultsCausedByBadPaths(faults: readonly LinkFault[]): LinkFault[] {
  const paths = faults.filter(({ what }) => FAULT_CLASSIFICATION[what].kind === "some-paths");
  const isExplained = ({ what, sinceMs, untilMs = Infinity }: LinkFault): boolean =>
    (what === "no-answer" || what === "loss") &&
    paths.some(({ untilMs: endMs = Infinity, ...path }) => endMs > sinceMs && path.sinceMs < untilMs);
  return faults.filter((fault) => !isExplained(fault));
}

function worstReportedFault(
  end: LinkEnd | undefined,
  peer: LinkNode,
  { badAfterMs = Infinity, hasRunSince }: LinkIssueOptions,
): ReportedFault | undefined {
  const active = (end?.half.faults ?? []).filter(
    ({ what, untilMs, becameUsual }) =>
      untilMs === undefined || (what !== "no-answer" && becameUsual !== true && untilMs > badAfterMs),
  );
  if (active.length === 0) return undefined;
  const claims = withoutFaultsCausedByBadPaths(active).map(({ what, ...fault }): ReportedFault => {
    const isBlocked = fault.tcpPasses === true && hasRunSince?.(peer.name, fault.sinceMs) === true;
    return { ...fault, ...FAULT_CLASSIFICATION[what], ...(isBlocked && { kind: "probe-port" }) };
  });
  return claims.sort(compareKinds)[0];
}

/** Judges a link by its values. This is needed only if both ends run release 0.1, which signs no faults. */
function inferFaultFromValues(
  { rtt, lossRatio = 0 }: LinkView,
  usualUs: number | undefined,
): ReportedFault | undefined {
  if (rtt === undefined && lossRatio === 1) return FAULT_CLASSIFICATION["no-answer"];
  if (isLossy(lossRatio)) return FAULT_CLASSIFICATION.loss;
  return rtt && usualUs !== undefined && isSlow(rtt.p50Us, usualUs)
    ? { ...FAULT_CLASSIFICATION.slow, usualUs }
    : undefined;
}

function faultFromDispute({ reason }: LinkView): ReportedFault | undefined {
  return provesFalseReport(reason) ? { kind: "disputed", level: "bad" } : undefined;
}

/** Sorts the worst issue first. */
export function compareIssues(a: LinkIssue, b: LinkIssue): number {
  return (
    compareKinds(a, b) ||
    (a.packetBytes ?? 0) - (b.packetBytes ?? 0) ||
    b.lossRatio - a.lossRatio ||
    (b.rttUs ?? 0) - (a.rttUs ?? 0) ||
    (a.from.name + a.to.name < b.from.name + b.to.name ? -1 : 1)
  );
}

/** Returns a key that is the same for both directions of a link. */
export function linkKeyOf({ from, to }: Pick<LinkIssue, "from" | "to">): string {
  return from.name < to.name ? `${from.name} ${to.name}` : `${to.name} ${from.name}`;
}
