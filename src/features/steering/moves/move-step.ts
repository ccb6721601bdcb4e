/** Declares the result of a search for the next move, or of a check of the move in progress. */
import type { JobName } from "../../../agents/nomad/job-name.js";
import type { AllocationMove, Ledger, LedgerAction } from "../ledger.js";

/** Each part of the ledger that is present replaces the stored one. Without `move`, no move is in progress. */
export interface MoveStep extends Pick<Ledger, "move" | "replacing" | "lastFailure" | "following"> {
  actions?: LedgerAction[];
  /** The allocation of `move` is to be stopped. That was safe at the monotonic time `readAtMs`. */
  stop?: { readAtMs: number };
}

export function actionOf(move: AllocationMove, isDryRun: boolean): LedgerAction {
  const { atMs, node, allocationId, kind, rankReason } = move;
  return kind === "evacuation"
    ? { atMs, node, what: "moved", reason: allocationText(move), isDryRun, allocationId }
    : { atMs, node, what: "followed", reason: `${allocationText(move)} ${rankReason}`, isDryRun, allocationId };
}

export type NamedAllocation = JobName & { group: string; allocationId: string };

export function allocationText(allocation: NamedAllocation): string {
  return `Allocation ${allocation.allocationId.slice(0, 8)} of job ${jobText(allocation)}, group ${allocation.group}.`;
}

export function jobText({ namespace, jobId }: JobName): string {
  return namespace === "default" ? jobId : `${namespace}/${jobId}`;
}
