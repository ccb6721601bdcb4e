/** Holds what is needed only to work with sidecars, files and programs of releases 0.1 and 0.2. Pure. */
import { omitUndefined } from "../base/omit-undefined.js";
import type { CurrentLinkValues, SignedLinkReport } from "./records/record.js";

/**
 * Release 0.1 scored a link as 0 if the round-trip times that its two nodes measured differed by more than 1 ms and 20
 * %. Scores in files that release 0.1 exported are recomputed with these options.
 */
export const RELEASE_0_1_RTT_COMPARISON = { toleranceUs: 1_000, minReplies: 0 };

/** Release 0.2 knows only these faults, and treats a link with any of them as bad. The worst is first. */
export const RELEASE_0_2_LINK_FAULTS = ["no-answer", "loss", "slow"] as const;

/**
 * Derives a link's current loss, round-trip time and jitter for a report of release 0.1 or 0.2, which lacks them. They
 * come from the report's active faults, or else from its five-minute averages, whose loss is `windowLossRatio`. Returns
 * undefined if an ended fault still distorts those averages and the link's other node reports current values.
 */
export function deriveCurrentLinkValues(
  { faults = [], startMs, rtt, jitterUs }: SignedLinkReport,
  windowLossRatio: number,
  otherEnd: SignedLinkReport | undefined,
): CurrentLinkValues | undefined {
  const active = faults.filter(({ untilMs }) => untilMs === undefined);
  const isOutdated = active.length === 0 && faults.some(({ untilMs = 0 }) => untilMs > startMs);
  if (isOutdated && otherEnd?.present !== undefined) return undefined;
  if (active.some(({ what }) => what === "no-answer")) return { lossRatio: 1 };
  const slowUs = active.find(({ what }) => what === "slow")?.rttUs;
  return omitUndefined({
    lossRatio: active.find(({ what }) => what === "loss")?.lossRatio ?? windowLossRatio,
    rtt: slowUs === undefined ? rtt : { p50Us: slowUs, p95Us: Math.max(slowUs, rtt?.p95Us ?? 0) },
    jitterUs,
  });
}
