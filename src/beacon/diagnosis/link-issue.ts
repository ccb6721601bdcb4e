/**
 * Determines the faults of one link from what its two ends signed. The web page, the commands and the alerts all
 * use this result. Pure.
 */
import { provesFalseReport } from "../quality/join.js";
import type { LinkEnd, LinkNode, LinkView } from "../quality/links.js";
import type { CurrentLinkValues, LinkFault } from "../records/record.js";
import { MIN_UNSCANNED_LOSS_RATIO } from "./detect/loss.js";
import {
  compareKinds,
  type FindingKind,
  type FaultLevel,
  FAULT_CLASSIFICATION,
  KINDS,
  type BasicKind,
} from "./kinds.js";

export interface LinkIssue extends Omit<LinkFault, "what" | "sinceMs"> {
  kind: FindingKind;
  level: FaultLevel;
  what: BasicKind;
  /** `from` and `to` give the direction with more loss. If that is unknown, `from` is a node that probes the link. */
  from: LinkNode;
  to: LinkNode;
  /** The round-trip loss, between 0 and 1. */
  lossRatio: number;
  /** The loss from `from` to `to`. The field is present only if the way back clearly loses next to nothing. */
  oneWayLossRatio?: number;
  /** A lossy link has these losses from `from` to `to` and back, if they are known. */
  forwardLossRatio?: number;
  backwardLossRatio?: number;
  /** The fault began at this time, in Unix milliseconds. Absent if neither end signed a start. */
  sinceMs?: number;
  /**
   * True while an incident's loss has been watched too briefly, so that its next figure replaces it. It is absent if
   * the figure is the highest single estimate, as in signed faults and in incidents of release 0.4.0.
   */
  isEarly?: boolean;
  /** The list names the ends that signed this fault or one that it explains, each with the level that it signed. */
  signers: readonly { node: string; level: FaultLevel }[];
}

/** A link's fault as one of its two nodes reports it. */
type ReportedFault = Partial<Omit<LinkFault, "what">> & Pick<LinkIssue, "kind" | "level">;

export interface LinkIssueOptions {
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
  /** Returns whether a fault that `signer` signs is only degraded, because an end of the link is busy. */
  isInGracePeriod?: (fault: LinkFault, signer: string, peer: string) => boolean;
}

/**
 * A round trip is slow if it takes this many times as long as usual, and also MIN_SLOW_EXTRA_US longer, so that users
 * notice it.
 */
const SLOW_RTT_FACTOR = 2;
const MIN_SLOW_EXTRA_US = 10_000;

/** Returns whether a loss is bad even if it was measured with few probes, which cannot prove a smaller one. */
export function isLossy(lossRatio: number): boolean {
  return lossRatio >= MIN_UNSCANNED_LOSS_RATIO;
}

export function isSlow(rttUs: number, usualUs: number): boolean {
  return rttUs >= SLOW_RTT_FACTOR * usualUs && rttUs - usualUs >= MIN_SLOW_EXTRA_US;
}

/** Returns the link's faults, one for each kind, worst first. */
export function linkIssuesOf(link: LinkView, options: LinkIssueOptions): LinkIssue[] {
  const { a, b, fromA, fromB, aToBLossRatio = 0, bToALossRatio = 0, probedBy } = link;
  if (probedBy === undefined) return [];
  const isBack = aToBLossRatio === bToALossRatio ? probedBy === "b" : bToALossRatio > aToBLossRatio;
  const claims: LinkIssue[] = [];
  const claim = (fault: ReportedFault, ...signers: LinkNode[]): void => {
    // A stall is signed by the node that waited for the replies.
    const [from, to] = (fault.kind === "host-stalled" ? signers[0] === b : isBack) ? [b, a] : [a, b];
    const isLosing = fault.kind === "loss" && fault.untilMs === undefined && link.lossRatio !== 1;
    const oneWayLossRatio = isLosing ? oneWayLossOf(link) : undefined;
    claims.push({
      what: KINDS[fault.kind].basicKind,
      from,
      to,
      ...withCurrentValues(fault, link),
      ...(oneWayLossRatio !== undefined && { oneWayLossRatio }),
      ...(isLosing &&
        aToBLossRatio + bToALossRatio > 0 && {
          forwardLossRatio: Math.max(aToBLossRatio, bToALossRatio),
          backwardLossRatio: Math.min(aToBLossRatio, bToALossRatio),
        }),
      signers: signers.map(({ name }) => ({ node: name, level: fault.level })),
    });
  };
  for (const fault of activeFaults(fromA, a, b, options)) claim(fault, a);
  for (const fault of activeFaults(fromB, b, a, options)) claim(fault, b);
  // A fault that is computed from both reports counts as signed by both ends.
  if (provesFalseReport(link.reason)) claim({ kind: "disputed", level: "bad" }, a, b);
  return mergeClaims(claims);
}

/**
 * Merges what the two ends of a link claim into one fault for each kind, worst first. The signer of a fault that
 * another one explains away becomes a witness of that one, so that a node cannot hide behind a false explanation.
 */
export function mergeClaims<Claim extends LinkIssue>(claims: Claim[]): Claim[] {
  if (claims.length < 2) return claims;
  const sorted = claims.toSorted((x, y) => compareKinds(x, y) || (x.sinceMs ?? 0) - (y.sinceMs ?? 0));
  const causeOf = (claim: Claim): Claim => {
    const cause = sorted.find(
      ({ kind, level, signers: [signer] }) =>
        KINDS[claim.kind].explainedBy.includes(kind) && (level === "bad" || signer?.node === claim.signers[0]?.node),
    );
    return cause === undefined ? (sorted.find(({ kind }) => kind === claim.kind) ?? claim) : causeOf(cause);
  };
  const signersByCause = new Map<Claim, LinkIssue["signers"]>();
  for (const claim of sorted) {
    const cause = causeOf(claim);
    signersByCause.set(cause, [...(signersByCause.get(cause) ?? []), ...claim.signers]);
  }
  return [...signersByCause].map(([cause, signers]) => Object.assign({}, cause, { signers })).sort(compareKinds);
}

/** Converts a fault that `from` signed for its link with `to` into a link issue. */
export function issueFromFault(
  { what, ...fault }: LinkFault,
  from: LinkNode,
  to: LinkNode,
  isInGracePeriod = false,
): LinkIssue {
  const { kind } = FAULT_CLASSIFICATION[what];
  const level = isInGracePeriod ? "degraded" : FAULT_CLASSIFICATION[what].level;
  const signers = [{ node: from.name, level }];
  return { kind, level, what: KINDS[kind].basicKind, from, to, lossRatio: 0, ...fault, signers };
}

function activeFaults(
  end: LinkEnd | undefined,
  signer: LinkNode,
  peer: LinkNode,
  { badAfterMs = Infinity, hasRunSince, isInGracePeriod }: LinkIssueOptions,
): ReportedFault[] {
  return (end?.report.faults ?? [])
    .filter(
      ({ what, untilMs, becameUsual }) =>
        untilMs === undefined || (what !== "no-answer" && becameUsual !== true && untilMs > badAfterMs),
    )
    .map((signed): ReportedFault => {
      const { what, ...fault } = signed;
      const { kind } = FAULT_CLASSIFICATION[what];
      const level = isInGracePeriod?.(signed, signer.name, peer.name) ? "degraded" : FAULT_CLASSIFICATION[what].level;
      const isBlocked = fault.tcpPasses === true && hasRunSince?.(peer.name, fault.sinceMs) === true;
      return { kind: isBlocked ? "probe-port" : kind, level, ...fault };
    });
}

/**
 * A signed fault has its worst values. An active one gets the link's current values instead, so that sizes of the same
 * moment are compared, and the status line matches the tables.
 */
export function withCurrentValues(
  fault: ReportedFault,
  { rtt, lossRatio = 0 }: Partial<Pick<CurrentLinkValues, "rtt" | "lossRatio">>,
): ReportedFault & { lossRatio: number } {
  const issue = { lossRatio, ...(rtt && { rttUs: rtt.p50Us }), ...fault };
  if (fault.untilMs !== undefined || lossRatio === 1) return issue;
  if (fault.kind === "slow" && rtt !== undefined && rtt.p50Us > (fault.usualUs ?? 0)) issue.rttUs = rtt.p50Us;
  if (fault.kind === "loss" && lossRatio > 0) issue.lossRatio = lossRatio;
  return issue;
}

/** Even loss takes this many probes in the same direction in fewer than 1 of 100 cases. */
const MIN_LOST_FOR_DIRECTION = 8;
const MAX_RETURN_LOSS_SHARE = 0.1;

function oneWayLossOf({ aToBLossRatio = 0, bToALossRatio = 0, fromA, fromB }: LinkView): number | undefined {
  const [more, less] = [Math.max(aToBLossRatio, bToALossRatio), Math.min(aToBLossRatio, bToALossRatio)];
  const lost = [fromA, fromB].reduce((sum, end) => sum + (end ? end.report.sent - end.report.received : 0), 0);
  return lost >= MIN_LOST_FOR_DIRECTION && less < more * MAX_RETURN_LOSS_SHARE ? more : undefined;
}

/** Returns whether the link gets no reply to its probes. */
export function isOutage({ kind }: { kind: FindingKind | undefined }): boolean {
  return kind === "no-answer" || kind === "probe-port";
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

export function endsOf({ from, to }: Pick<LinkIssue, "from" | "to">): readonly [string, string] {
  return [from.name, to.name];
}
