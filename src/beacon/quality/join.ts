/**
 * Compares the reports that the two ends of a link signed. The caller has verified the signatures. Pure.
 *
 * A link is `agreed` only if both ends have the same hash for at least one chunk of exchanges. With nothing to compare
 * it is `unconfirmed`, so that an end gains nothing by withholding data. Round-trip times are compared only if both
 * ends measured them and their windows overlap by half of the shorter one. A round trip covers both directions, so
 * honest ends differ only because they measured at different moments.
 */
import type { SignedLinkReport } from "../records/record.js";
import { compareExchanges, type LossFromBothEnds } from "./exchange.js";

/**
 * `outgoing` records the probes that this node sent and got replies to, and `incoming` the peer's probes that it
 * replied to.
 */
export type LinkReport = Pick<SignedLinkReport, "startMs" | "endMs" | "received" | "rtt" | "outgoing" | "incoming">;

export type DisputeReason =
  /** The ends have different hashes for the same probes, so one of them shifted times or invented exchanges. */
  | "hash-mismatch"
  /** The sender counts a reply that the reflector says it never sent. */
  | "unanswered-claim"
  /**
   * The median round-trip times differ by more than 10 ms and 20 %. This is only a note, because honest ends can
   * differ.
   */
  | "rtt-apart";

/** Returns whether the reason proves that one of the ends reports false data. */
export function provesFalseReport(reason: DisputeReason | undefined): boolean {
  return reason !== undefined && reason !== "rtt-apart";
}

export interface JoinedLink {
  state: "agreed" | "disputed" | "unconfirmed";
  /** Present only if the link is disputed. */
  reason?: DisputeReason;
  /**
   * `fromA` is the loss of the probes that node a sent, and `fromB` of those that node b sent. Each is absent if the
   * two reports cover none of the same probes.
   */
  fromA?: LossFromBothEnds;
  fromB?: LossFromBothEnds;
}

const RTT_TOLERANCE_US = 10_000;
const RTT_TOLERANCE_RATIO = 0.2;
/** The median of fewer replies is too unreliable to compare. */
const MIN_REPLIES_TO_COMPARE_RTT = 20;

/** Compares both ends' reports. `areApart` decides whether their median round-trip times differ too much. */
export function joinReports(a: LinkReport, b: LinkReport, areApart = rttsDisagree): JoinedLink {
  const fromA = compareExchanges(a.outgoing, b.incoming);
  const fromB = compareExchanges(b.outgoing, a.incoming);
  const reason = fromA?.dispute ?? fromB?.dispute ?? (areApart(a, b) ? "rtt-apart" : undefined);
  const compared = (fromA?.loss.compared ?? 0) + (fromB?.loss.compared ?? 0);
  const link: JoinedLink = { state: reason !== undefined ? "disputed" : compared > 0 ? "agreed" : "unconfirmed" };
  if (fromA !== undefined) link.fromA = fromA.loss;
  if (fromB !== undefined) link.fromB = fromB.loss;
  if (reason !== undefined) link.reason = reason;
  return link;
}

export function rttsDisagree(
  a: LinkReport,
  b: LinkReport,
  { toleranceUs = RTT_TOLERANCE_US, minReplies = MIN_REPLIES_TO_COMPARE_RTT } = {},
): boolean {
  if (a.rtt === undefined || b.rtt === undefined || Math.min(a.received, b.received) < minReplies) return false;
  const overlapMs = Math.min(a.endMs, b.endMs) - Math.max(a.startMs, b.startMs);
  const shorterMs = Math.min(a.endMs - a.startMs, b.endMs - b.startMs);
  if (overlapMs <= 0 || overlapMs < shorterMs / 2) return false;
  const larger = Math.max(a.rtt.p50Us, b.rtt.p50Us);
  return Math.abs(a.rtt.p50Us - b.rtt.p50Us) > Math.max(toleranceUs, larger * RTT_TOLERANCE_RATIO);
}
