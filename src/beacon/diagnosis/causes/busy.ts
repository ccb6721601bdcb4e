/**
 * Tells a busy node from a broken one. A delay that begins with a jump in a node's own traffic gets a grace period, in
 * which it counts as degraded and not as bad. A node can lie about its traffic, so only delay gets a grace period, and
 * the period is counted from the start that an end of the link signed. Pure.
 */
import type { BusyPeriod, LinkFault, NodeState } from "../../records/record.js";
import { FAULT_CLASSIFICATION } from "../kinds.js";

/** One end signs a fault, and this is what a reader knows about the link. */
export interface SignedLink {
  signer: NodeState | undefined;
  peer: string;
  peerState: NodeState | undefined;
}

/** A download or an image pull is over by then. Longer congestion is a fault for the node's other jobs. */
export const GRACE_PERIOD_MS = 600_000;
/** A node gets one grace period in this time, so that it cannot chain them. */
const GRACE_INTERVAL_MS = 3_600_000;
/** A delay can seem to begin this long before the traffic, because different nodes' clocks date the two. */
const CLOCK_TOLERANCE_MS = 15_000;
/** A delay can begin this long after the traffic, which must first fill a queue. */
export const QUEUE_FILL_MS = 60_000;
/** After the traffic has ended, the links need up to this long to end their faults. */
const RECOVERY_MS = 90_000;

/**
 * Returns the node's busy period with which a delay began, unless the delay has outlasted it. With `canBeginLater`, the
 * delay can also have begun at any later time of the period.
 */
export function busyPeriodOf(
  state: NodeState | undefined,
  { sinceMs, untilMs }: { sinceMs: number; untilMs: number },
  canBeginLater = false,
): BusyPeriod | undefined {
  return state?.busyPeriods?.findLast((period) => {
    const fitsStart = beganWith(period, sinceMs) || (canBeginLater && sinceMs > period.sinceMs);
    const isOutlasted = untilMs > (period.untilMs ?? Infinity) + RECOVERY_MS;
    return fitsStart && !isOutlasted;
  });
}

/** Returns whether the fault is only degraded, because an end of its link is busy. */
export function isInGracePeriod(fault: LinkFault, { signer, peer, peerState }: SignedLink, nowMs: number): boolean {
  const wasAnEndBusy = signer?.busyPeriods !== undefined || peerState?.busyPeriods !== undefined;
  if (fault.what !== "slow" || !wasAnEndBusy) return false;
  const { untilMs = nowMs } = fault;
  const isWithinGrace = ({ sinceMs }: LinkFault): boolean => untilMs - sinceMs <= GRACE_PERIOD_MS;
  if (!isWithinGrace(fault)) return false;
  // A delay can change its level or pause while the traffic goes on.
  const delays = [fault, ...delaysBefore(fault, signer, peer)];
  const hasGrace = (node: NodeState | undefined, otherEnd: NodeState | undefined): boolean => {
    const isStillBusy = delays.some(({ sinceMs }) => busyPeriodOf(node, { sinceMs, untilMs }) !== undefined);
    // A busy node gets one grace period per hour, which starts with the link's first bad delay of that hour. Delays
    // that only the other end's traffic caused do not count.
    const isCausedOnlyByOtherEnd = (delay: LinkFault) =>
      wasBusyAtStart(otherEnd, delay) && !wasBusyAtStart(node, delay);
    const counted = delays.filter((delay) => delay.what === "slow" && !isCausedOnlyByOtherEnd(delay));
    return isStillBusy && counted.every(isWithinGrace);
  };
  return hasGrace(signer, peerState) || hasGrace(peerState, signer);
}

/** Returns the link's delays of any level that began in the hour up to the fault's start. */
function delaysBefore(fault: LinkFault, signer: NodeState | undefined, peer: string): LinkFault[] {
  const ofLink = [
    ...(signer?.links?.find((report) => report.peer === peer)?.faults ?? []),
    ...(signer?.otherFaults ?? []).flatMap((other) => (other.peer === peer ? other.fault : [])),
  ];
  return ofLink
    .filter(({ what }) => FAULT_CLASSIFICATION[what].kind === "slow" || what === "late-tail")
    .filter(({ sinceMs }) => sinceMs <= fault.sinceMs && sinceMs > fault.sinceMs - GRACE_INTERVAL_MS);
}

function wasBusyAtStart(node: NodeState | undefined, delay: LinkFault): boolean {
  return node?.busyPeriods?.some((period) => beganWith(period, delay.sinceMs)) === true;
}

function beganWith(period: BusyPeriod, delaySinceMs: number): boolean {
  return delaySinceMs >= period.sinceMs - CLOCK_TOLERANCE_MS && delaySinceMs <= period.sinceMs + QUEUE_FILL_MS;
}
