/**
 * Decides whether a node's own stalls explain its late replies, so that the network is not the cause. A node's timers
 * and the probes that it answers wait for the same CPU, so both must be late about as often, and by about as much. Pure.
 */
import type { LinkFault, NodeState } from "../../records/record.js";
import { lateReplyLimitUs } from "./delay.js";

/** A sidecar that keeps stalling signs a new stall time at least this often. */
const STALL_REPORT_INTERVAL_MS = 120_000;
/** Both sides estimate their figures from about ten samples, so the stalls need to reach only this part of them. */
const MIN_EXPLAINED_RATIO = 0.5;

/**
 * Returns whether the node's signed stalls are recent, frequent and long enough to cause the delay. A delay without a
 * `shareRatio` affects most replies. Returns false for a release that signs only the time of its stalls.
 *
 * Exact round trips exclude the host's delay, so only the rest of a stall counts. In that time the kernel stood still
 * too, as in a throttled virtual machine, and stamped the packets late.
 */
export function stallsExplainDelay(
  delay: Partial<Pick<LinkFault, "sinceMs" | "rttUs" | "usualUs" | "shareRatio">>,
  state: Pick<NodeState, "issuedAtMs" | "stalledAtMs" | "stalls" | "hostDelay"> | undefined,
): boolean {
  const { sinceMs = 0, rttUs, usualUs = 0, shareRatio = 1 } = delay;
  if (state?.stalls === undefined || rttUs === undefined) return false;
  const { issuedAtMs, stalledAtMs = 0, stalls, hostDelay } = state;
  // The stalls can have gone on for one interval after the signed time. They must reach the delay's start, and may have
  // ended at most one more interval before the record, because the delay outlasts them in the detector's window.
  const stalledUntilMs = stalledAtMs + STALL_REPORT_INTERVAL_MS;
  const areRecent = stalledUntilMs >= Math.max(sinceMs, issuedAtMs - STALL_REPORT_INTERVAL_MS);
  const areFrequent = stalls.shareRatio >= MIN_EXPLAINED_RATIO * shareRatio;
  const neededUs = Math.max(MIN_EXPLAINED_RATIO * (rttUs - usualUs), lateReplyLimitUs(usualUs) - usualUs);
  return areRecent && areFrequent && stalls.delayUs - (hostDelay?.p95Us ?? 0) >= neededUs;
}
