/**
 * Joins what the two ends of a link say about it. Pure; signatures were checked before.
 *
 * `agreed` needs something that was really compared: at least one chunk of exchanges that both ends
 * hash to the same value. Halves with nothing to compare are `unconfirmed`, never agreed, so that
 * an end gains nothing by withholding. Round trips are compared only where both ends measured and
 * their windows overlap by half of the shorter one; both ways of a link are in either, so honest
 * ends differ only by the moment at which they looked.
 */
import type { SignedLinkHalf } from "../records/record.js";
import { compareExchanges, type JoinedLoss } from "./exchange.js";

export type { JoinedLoss };

/** `outgoing`: exchanges in which this end was the sender. `incoming`: those in which it reflected. */
export type LinkHalf = Pick<SignedLinkHalf, "startMs" | "endMs" | "received" | "rtt" | "outgoing" | "incoming">;

export type DisputeReason =
  /** The same packets, another hash: times were shifted or exchanges made up. */
  | "hash-mismatch"
  /** The sender counts an answer that the reflector says it never gave. */
  | "unanswered-claim"
  /** Further apart than max(10 ms, 20 % of the larger one). A note: the two ends looked at other moments. */
  | "rtt-apart";

/** Whether one end does not tell the truth. */
export function isAccusation(reason: DisputeReason | undefined): boolean {
  return reason !== undefined && reason !== "rtt-apart";
}

export interface JoinedLink {
  state: "agreed" | "disputed" | "unconfirmed";
  /** Only of a disputed link. */
  reason?: DisputeReason;
  /** From a's probes and from b's; absent where the two records share no chunk. */
  fromA?: JoinedLoss;
  fromB?: JoinedLoss;
}

const RTT_TOLERANCE_US = 10_000;
const RTT_TOLERANCE_RATIO = 0.2;
/** The median of fewer says little. */
const LEAST_ANSWERS = 20;

/** `areApart`: whether two medians differ by too much. */
export function joinHalves(a: LinkHalf, b: LinkHalf, areApart = rttsApart): JoinedLink {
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

export function rttsApart(
  a: LinkHalf,
  b: LinkHalf,
  { toleranceUs = RTT_TOLERANCE_US, leastAnswers = LEAST_ANSWERS } = {},
): boolean {
  if (a.rtt === undefined || b.rtt === undefined || Math.min(a.received, b.received) < leastAnswers) return false;
  const overlapMs = Math.min(a.endMs, b.endMs) - Math.max(a.startMs, b.startMs);
  const shorterMs = Math.min(a.endMs - a.startMs, b.endMs - b.startMs);
  if (overlapMs <= 0 || overlapMs < shorterMs / 2) return false;
  const larger = Math.max(a.rtt.p50Us, b.rtt.p50Us);
  return Math.abs(a.rtt.p50Us - b.rtt.p50Us) > Math.max(toleranceUs, larger * RTT_TOLERANCE_RATIO);
}
