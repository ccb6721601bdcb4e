/**
 * Tells a busy node from a broken one. A node signs the jumps in its own traffic, and can lie about them. So a jump
 * excuses only delay, and its limits are counted from the starts that the ends of each link signed. Pure.
 */
import type { BusyPeriod, LinkFault, NodeState } from "../../records/record.js";
import { FAULT_CLASSIFICATION } from "../kinds.js";

/** One end signs a fault, and this is what a reader knows about the link. */
export interface SignedLink {
  signer: NodeState | undefined;
  peer: string;
  peerState: NodeState | undefined;
}

export const MAX_EXCUSE_MS = 600_000;
const EXCUSE_INTERVAL_MS = 3_600_000;
/** A delay begins with a jump if it starts at most this long before it, as clocks differ, or this long after it. */
const CLOCK_TOLERANCE_MS = 15_000;
export const QUEUE_FILL_MS = 60_000;
/** After the traffic has ended, the links need up to this long to end their faults. */
const RECOVERY_MS = 90_000;

/** Returns the node's busy period with which a delay began, unless the delay has outlasted it. */
export function busyPeriodOf(
  state: NodeState | undefined,
  { sinceMs, untilMs }: { sinceMs: number; untilMs: number },
  canBeginLater = false,
): BusyPeriod | undefined {
  return state?.busyPeriods?.findLast(
    (period) =>
      (beganWith(period, sinceMs) || (canBeginLater && sinceMs > period.sinceMs)) &&
      untilMs <= (period.untilMs ?? Infinity) + RECOVERY_MS,
  );
}

/** Returns whether the fault is only degraded, because an end of its link is busy. */
export function isExcused(fault: LinkFault, { signer, peer, peerState }: SignedLink, nowMs: number): boolean {
  if (fault.what !== "slow" || (signer?.busyPeriods ?? peerState?.busyPeriods) === undefined) return false;
  const { untilMs = nowMs } = fault;
  const earlier = [
    ...(signer?.links?.find((report) => report.peer === peer)?.faults ?? []),
    ...(signer?.otherFaults ?? []).flatMap((other) => (other.peer === peer ? other.fault : [])),
  ].filter(({ sinceMs }) => sinceMs <= fault.sinceMs && sinceMs > fault.sinceMs - EXCUSE_INTERVAL_MS);
  // A delay can change its level or pause while the traffic goes on.
  const delays = [
    fault,
    ...earlier.filter(({ what }) => FAULT_CLASSIFICATION[what].kind === "slow" || what === "late-tail"),
  ];
  const claims = (state: NodeState | undefined, { sinceMs }: LinkFault): boolean =>
    state?.busyPeriods?.some((period) => beganWith(period, sinceMs)) === true;
  const excuses = (node: NodeState | undefined, other: NodeState | undefined): boolean =>
    delays.some(({ sinceMs }) => busyPeriodOf(node, { sinceMs, untilMs }) !== undefined) &&
    // Each delay of the last hour has used up the excuse, unless it was the other end's alone.
    delays
      .filter((one) => one.what === "slow" && (claims(node, one) || !claims(other, one)))
      .every(({ sinceMs }) => untilMs - sinceMs <= MAX_EXCUSE_MS) &&
    untilMs - fault.sinceMs <= MAX_EXCUSE_MS;
  return excuses(signer, peerState) || excuses(peerState, signer);
}

function beganWith(period: BusyPeriod, delaySinceMs: number): boolean {
  return delaySinceMs >= period.sinceMs - CLOCK_TOLERANCE_MS && delaySinceMs <= period.sinceMs + QUEUE_FILL_MS;
}
