/** Declares a search for the next move, and the step that results from it or from a check of the move in progress. */
import type { JobName } from "../../../agents/nomad/job-name.js";
import type { AllocationMove, Ledger, LedgerAction } from "../ledger.js";
import type { Round } from "../round/round.js";
import type { StayReason } from "./stay-reason.js";
import type { Stay } from "./stay.js";
import type { SafeStop } from "./stop-guard.js";

/** A search only reads. mover.ts records its move in the ledger, and stops the allocation. */
export interface MoveSearch {
  /**
   * Checks only the jobs that `mayCheck` allows. The `avoided` clients are bad or unresponsive. A move that needs a mark is
   * dropped with its whole step, and must be found again after the wait. Rejects with NomadError.
   */
  findNextMove(round: Round, avoided: ReadonlySet<string>, mayCheck: (job: JobName) => boolean): Promise<MoveStep>;
  /** Skips the move's job for `forMs`, because its allocation could not be stopped. */
  postpone(move: AllocationMove, forMs: number, reason: StayReason): void;
  /** Returns why each allocation that should move has stayed. */
  stays(): Stay[];
}

/** Each part of the ledger that is present replaces the stored one. Without `move`, no move is in progress. */
export interface MoveStep extends Pick<Ledger, "move" | "replacing" | "lastFailure" | "following"> {
  actions?: LedgerAction[];
  /** A sentence that says where the replacement is, for the move that ends or makes way in this step. */
  landing?: string | undefined;
  /** The allocation of `move` is to be stopped. */
  stop?: SafeStop;
}

export function actionOf(move: AllocationMove, isDryRun: boolean): LedgerAction {
  const { atMs, node, allocationId, kind, rankReason } = move;
  return kind === "evacuation"
    ? { atMs, node, what: "moved", reason: allocationText(move), isDryRun, allocationId }
    : { atMs, node, what: "followed", reason: `${allocationText(move)} ${rankReason}`, isDryRun, allocationId };
}

export type NamedAllocation = JobName & { group: string; allocationId: string };

export interface ClientStanding {
  node?: string | undefined;
  rank?: number | undefined;
}

export function landingText(clientName: string, { node = clientName, rank }: ClientStanding = {}): string {
  return `The replacement landed on ${node}${rank === undefined ? "" : `, which has rank ${rank}`}.`;
}

/** Completes the action of the ledger's move, which was recorded at the stop. */
export function withLanding(ledger: Ledger, landing: string | undefined): Ledger {
  if (landing === undefined) return ledger;
  const isOfMove = ({ allocationId, isDryRun }: LedgerAction) =>
    !isDryRun && allocationId === ledger.move?.allocationId;
  const actions = ledger.actions.map((one) => (isOfMove(one) ? { ...one, reason: `${one.reason} ${landing}` } : one));
  return { ...ledger, actions };
}

export function allocationText(allocation: NamedAllocation): string {
  return `Allocation ${allocation.allocationId.slice(0, 8)} of job ${jobText(allocation)}, group ${allocation.group}.`;
}

export function jobText({ namespace, jobId }: JobName): string {
  return namespace === "default" ? jobId : `${namespace}/${jobId}`;
}
