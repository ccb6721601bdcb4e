/** Compares the sizes of faults of one kind. Pure. */
import { percentile } from "../../quality/statistics.js";
import type { SignedLinkReport } from "../../records/record.js";
import { FAULT_CLASSIFICATION, type FaultFigures, type FindingKind, KINDS } from "../kinds.js";
import { type LinkIssue, withCurrentValues } from "../link-issue.js";

/** A fault is far worse than another if it is this many times as large. Chance does not separate estimates so far. */
export const FAR_WORSE_FACTOR = 4;

export function sizeOf(fault: FaultFigures & { kind: FindingKind }): number {
  return KINDS[fault.kind].sizeOf?.(fault) ?? 1;
}

/** Returns the fault's size by one end's report alone. The link's own size is that of its worse end. */
export function reportedSizeOf(fault: LinkIssue, report: SignedLinkReport | undefined): number {
  const { kind, level } = fault;
  const own = report?.faults?.find(({ what, untilMs }) => !untilMs && FAULT_CLASSIFICATION[what].kind === kind);
  return sizeOf(own === undefined ? fault : withCurrentValues({ kind, level, ...own }, report?.present ?? {}));
}

/** Returns the value below which this share of the faults' sizes lie, or 0 if there is no fault. */
export function sizeQuantile(faults: Iterable<LinkIssue>, share: number): number {
  const sizes = Float64Array.from(faults, sizeOf).sort();
  return sizes.length === 0 ? 0 : percentile(sizes, share);
}
