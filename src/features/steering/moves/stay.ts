/** Declares an allocation's stay on its node, and says what its reason tells about the future. It does no I/O. */
import type { JobName } from "../../../agents/nomad/job-name.js";
import { groupByKey } from "../../../beacon/group-by.js";
import { errorMessage } from "../../../runtime/error-message.js";
import type { StayReason } from "./stay-reason.js";

export interface Stay extends JobName {
  allocationId: string;
  reason: StayReason;
}

const TRANSIENT_CODES: ReadonlySet<string> = new Set<StayReason["code"]>([
  "paused",
  "queued",
  "moving",
  "waiting",
  "ranks-unknown",
  "ranks-changing",
  "ranks-not-written",
  "target-flapping",
  "retry-backoff",
  "replacement-failed",
  "too-many-replacements",
  "other-replacement",
  "deploying",
  "old-version",
  "group-incomplete",
  "reading-too-old",
]);

/** Returns true if the reason usually ends by itself. Until then, it hides any other obstacle. */
export function isTransient(code: string): boolean {
  return TRANSIENT_CODES.has(code);
}

export function failedCall({ namespace }: JobName, error: unknown): StayReason {
  return { code: "call-failed", namespace, error: errorMessage(error) };
}

export function countByReason(stays: readonly Stay[]): { reason: string; count: number }[] {
  return [...groupByKey(stays, ({ reason }) => reason.code)].map(([reason, { length }]) => ({ reason, count: length }));
}
