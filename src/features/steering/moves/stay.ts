/** Declares an allocation's stay on its node. It does no I/O. */
import { missingCapability, NomadError } from "../../../agents/nomad/api.js";
import type { JobName } from "../../../agents/nomad/job-name.js";
import { groupByKey } from "../../../base/group-by.js";
import { errorMessage } from "../../../runtime/error-message.js";
import type { StayReason } from "./stay-reason.js";

export interface Stay extends JobName {
  allocationId: string;
  /** The name of the goal (planner/goals.ts). */
  goal: string;
  group: string;
  policy?: string | undefined;
  isOnFaultyNode?: boolean;
  reason: StayReason;
}

export function failedCall({ namespace }: JobName, error: unknown): StayReason {
  return { code: "call-failed", namespace, error: errorMessage(error), permission: missingCapability(error) };
}

export function isTimeout(error: unknown): error is NomadError {
  return error instanceof NomadError && error.code === "timeout";
}

export function countByReason(stays: readonly Stay[]): { reason: string; count: number }[] {
  return [...groupByKey(stays, ({ reason }) => reason.code)].map(([reason, { length }]) => ({ reason, count: length }));
}
