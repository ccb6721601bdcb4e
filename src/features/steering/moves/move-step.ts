/** Declares a search for the next move, and the step that results from it or from a check of the move in progress. */
import type { JobName } from "../../../agents/nomad/job-name.js";
import { omitUndefined } from "../../../base/omit-undefined.js";
import type { AllocationMove, Ledger, LedgerAction } from "../ledger.js";
import type { Round } from "../round/round.js";
import type { StayReason } from "./stay-reason.js";
import type { SafeStop } from "./stop-guard.js";

/** A search only reads. mover.ts records its move in the ledger, and stops the allocation. */
export interface MoveSearch {
  /**
   * Checks only the jobs that `mayCheck` allows. A move that needs a mark is dropped with its whole step, and
   * must be found again after the wait. Rejects with NomadError.
   */
  findNextMove(round: Round, mayCheck: (job: JobName) => boolean): Promise<MoveStep>;
  /** Skips the move's job for `forMs`, because its allocation could not be stopped. */
  postpone(move: AllocationMove, forMs: number, reason: StayReason): void;
}

/** Each part of the ledger that is present replaces the stored one. */
export interface MoveStep extends Partial<Pick<Ledger, "moves" | "lastFailure" | "lastOptionalFailure" | "following">> {
  /** The move that begins. */
  move?: AllocationMove;
  actions?: LedgerAction[];
  reports?: MoveReport[];
  /** The allocation of `move` is to be stopped. */
  stop?: SafeStop;
}

/** Says where a move's replacement is, and how the move has fared. It has no outcome if it was called off. */
export interface MoveReport extends Pick<LedgerAction, "destination" | "outcome"> {
  move: AllocationMove;
  /** The destination's rank by the group's policy. */
  rank?: number | undefined;
}

export function actionOf(move: AllocationMove, isDryRun: boolean): LedgerAction {
  const { atMs, node, allocationId, wasIneligible, rankReason, namespace, jobId, group, goal } = move;
  const what = wasIneligible ? "moved" : "followed";
  const reason = sentences(allocationText(move), rankReason);
  const fields = {
    namespace,
    jobId,
    group,
    ...omitUndefined({ goal }),
    ...(!isDryRun && { outcome: "moving" as const }),
  };
  return { atMs, node, what, reason, isDryRun, allocationId, ...fields };
}

export type NamedAllocation = JobName & { group: string; allocationId: string };

export interface ClientStanding {
  node?: string | undefined;
  rank?: number | undefined;
}

/** An incident keeps only an action's sentences, and not its outcome. */
const VERDICTS: Partial<Record<NonNullable<LedgerAction["outcome"]>, string>> = {
  missed: "The move did not help.",
  failed: "The replacement has failed.",
};

function landingText({ destination, rank }: MoveReport): string | undefined {
  const itsRank = rank === undefined ? "" : `, which has rank ${rank}`;
  return destination && `The replacement landed on ${destination}${itsRank}.`;
}

function sentences(...all: (string | undefined)[]): string {
  return all.filter(Boolean).join(" ");
}

/**
 * Completes the actions that were recorded at the stops. An outcome is final, even if a failed replacement recovers.
 * Sentences are only appended, because an incidents' writer of release 0.16 finds a move by the words that it has.
 */
export function withReports(ledger: Ledger, reports: readonly MoveReport[]): Ledger {
  const actions = ledger.actions.map((action) => {
    const report = reports.find(({ move }) => !action.isDryRun && move.allocationId === action.allocationId);
    if (report === undefined) return action;
    const { destination, outcome } = (action.outcome ?? "moving") === "moving" ? report : action;
    // An action that release 0.14 stored lacks the fields of a move.
    const { outcome: _, ...fields } = actionOf(report.move, false);
    const verdict = outcome === action.outcome ? undefined : VERDICTS[outcome ?? "moving"];
    const { landedOn = report.destination, cause } = action;
    const reason = sentences(action.reason, action.landedOn === undefined ? landingText(report) : undefined, verdict);
    return { ...fields, reason, ...omitUndefined({ destination, outcome, landedOn, cause }) };
  });
  return { ...ledger, actions };
}

export function allocationText(allocation: NamedAllocation): string {
  return `Allocation ${allocation.allocationId.slice(0, 8)} of job ${jobText(allocation)}, group ${allocation.group}.`;
}

export function jobText({ namespace, jobId }: JobName): string {
  return namespace === "default" ? jobId : `${namespace}/${jobId}`;
}
