/** Detects packet loss in the newest regular probes of one link, and when it ended. Pure. */
import type { LinkFault, ScanCoverage } from "../../records/record.js";
import { type CountedProbe, findChangePoint, isLost, recentProbeCount } from "./probes.js";

/**
 * A scan tests a link with extra probes: from many source ports, with large packets and with TCP. This is what a link's
 * scans have found so far.
 */
export interface ScanResult {
  faults: readonly LinkFault[];
  /** The field is absent until a scan has succeeded. */
  coverage?: ScanCoverage;
  /**
   * `sent` counts the probes since the link's last loss fault began or ended. `events` counts the lost ones, but at
   * most two per scan round (link-loss.ts).
   */
  counts?: { sent: number; events: number };
  /** The field is true if a TCP handshake succeeded although no probe got a reply. */
  tcpPasses: boolean;
  /** The field is true while a burst of probes measures how much the link loses, and on which paths. */
  isBursting?: boolean;
  /**
   * The field is true while this link is being scanned to see whether it shares a fault of another link of this node.
   */
  isUndecided?: true;
}

/** In the CUSUM for loss, each lost probe adds 1 and each reply subtracts this drift. */
const LOSS_CUSUM_DRIFT = 0.01;
/** The CUSUM reaches this threshold if 3 of 30 probes are lost, or 6 of 300. */
const LOSS_CUSUM_THRESHOLD = 2.7;
/**
 * A link that also gets scans (bursts of extra probes) has twice the CUSUM threshold, because the scans detect smaller
 * losses. A background loss of 0.3 % never reaches this threshold.
 */
const SCANNED_LOSS_CUSUM_THRESHOLD = 5.5;
/**
 * A packet-loss fault has ended if, at the fault's loss rate, the current run of replies would be less likely than
 * this.
 */
const LOSS_END_P_VALUE = 0.05;

/**
 * Detects packet loss with a CUSUM. A long run of lost probes is an interruption rather than loss, so only its first
 * two probes count. On a link that is also scanned, none of the run counts, because repeated interruptions are reported
 * as flapping.
 */
export function detectLoss(probes: readonly CountedProbe[], isScanned: boolean): LinkFault | undefined {
  const isThird = (i: number): boolean => i >= 2 && probes.slice(i - 2, i + 1).filter(isLost).length === 3;
  const isLeftOut = (i: number): boolean => isThird(i) || (isScanned && (isThird(i + 1) || isThird(i + 2)));
  const { since, sum } = findChangePoint(probes, (probe, i) =>
    !isLost(probe) ? -LOSS_CUSUM_DRIFT : isLeftOut(i) ? 0 : 1,
  );
  const [first] = since;
  if (first === undefined || sum < (isScanned ? SCANNED_LOSS_CUSUM_THRESHOLD : LOSS_CUSUM_THRESHOLD)) return undefined;
  if (firstProbeAfterLoss(since) !== undefined) return undefined;
  const lossRatio = since.filter(isLost).length / Math.max(since.length, recentProbeCount(probes));
  return { what: "loss", sinceMs: first.sentAtMs, lossRatio };
}

export function firstProbeAfterLoss(probes: readonly CountedProbe[]): CountedProbe | undefined {
  const good = probes.slice(1 + probes.findLastIndex(isLost));
  const lossRatio = (probes.filter(isLost).length + 1) / (probes.length - good.length + 1);
  return good.length >= recentProbeCount(probes) && (1 - lossRatio) ** good.length < LOSS_END_P_VALUE
    ? good[0]
    : undefined;
}
