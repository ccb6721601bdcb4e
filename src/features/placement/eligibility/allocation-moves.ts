/**
 * Finds the next allocation to move off an ineligible node, and tracks the move that is in progress. It only reads from
 * Nomad. eligibility-keeper.ts records the move in KV (the ledger) and stops the allocation.
 */
import { undefinedOnError } from "../../../agents/agent-error.js";
import { NomadError } from "../../../agents/nomad/api.js";
import type { JobName, NomadEligibility } from "../../../agents/nomad/eligibility.js";
import type { Clock } from "../../../runtime/clock.js";
import { moveProgress, reasonToStay } from "./allocation-rules.js";
import type { LedgerAction, AllocationMove, LedgerEntry } from "./ledger.js";

export interface MoveStep {
  /** The caller stores this in KV as the move in progress. The field is absent if there is none. */
  move?: AllocationMove;
  actions?: LedgerAction[];
  /** If this is set, the caller stops the allocation of `move` after it has recorded the move in KV. */
  shouldStop?: true;
}

/**
 * If none of a job's allocations could be moved, the job is checked again only after this time, because each check runs
 * a plan on Nomad's leader.
 */
const JOB_RECHECK_INTERVAL_MS = 30_000;

export interface AllocationMovesDeps {
  nomad: NomadEligibility;
  clock: Pick<Clock, "nowMs" | "monoMs">;
  /** This callback gets the log fields for each allocation or job that cannot be moved. */
  onStay: (fields: { node?: string; job: string; allocation?: string; reason: string }) => void;
}

export class AllocationMoves {
  /** The map holds, for each job, the monotonic time before which it is not checked again. */
  readonly #nextCheckAtMsByJob = new Map<string, number>();
  /** A dry run reports each allocation only once, so it keeps their IDs here. */
  readonly #reportedInDryRun = new Set<string>();

  constructor(private readonly deps: AllocationMovesDeps) {}

  /** Checks the progress of an allocation's move, and returns what to record in KV. Rejects with NomadError. */
  async checkProgress(move: AllocationMove, signal: AbortSignal): Promise<MoveStep> {
    const { nomad, clock } = this.deps;
    const job = await undefinedOnError("not-found", nomad.job(move, { signal }));
    if (job === undefined) return {};
    const all = await nomad.allocations(move, { signal });
    const progress = moveProgress(move, all, job.counts.get(move.group) ?? 0, clock.nowMs());
    if (progress === "stopped")
      return { move: { ...move, isStopped: true }, actions: [toMovedLedgerAction(move, false)] };
    return progress === "over" ? {} : { move };
  }

  /**
   * Picks the next allocation to move off the ineligible nodes in `notes`. Allocations on the `avoided` Nomad clients
   * do not count as healthy. Rejects with NomadError.
   */
  async findNextMove(
    notes: readonly LedgerEntry[],
    avoided: ReadonlySet<string>,
    signal: AbortSignal,
  ): Promise<MoveStep> {
    const { nomad, clock, onStay } = this.deps;
    if (notes.length === 0) {
      this.#nextCheckAtMsByJob.clear();
      this.#reportedInDryRun.clear();
      return {};
    }
    for (const name of await nomad.movableJobs({ signal })) {
      const key = JSON.stringify(name);
      if (clock.monoMs() < (this.#nextCheckAtMsByJob.get(key) ?? Number.NEGATIVE_INFINITY)) continue;
      const step = await this.#nextMoveInJob(name, notes, avoided, signal).catch((error: unknown) => {
        // A job that Nomad refuses to show or plan must not hold up the others.
        if (!(error instanceof NomadError) || ["unreachable", "timeout", "aborted"].includes(error.code)) throw error;
        return onStay({ job: name.jobId, reason: error.message });
      });
      if (step !== undefined) return step;
      this.#nextCheckAtMsByJob.set(key, clock.monoMs() + JOB_RECHECK_INTERVAL_MS);
    }
    return {};
  }

  /** Skips the job for `forMs`, so that other jobs go first after Nomad has refused to stop its allocation. */
  postpone({ namespace, jobId }: JobName, forMs: number): void {
    this.#nextCheckAtMsByJob.set(JSON.stringify({ namespace, jobId }), this.deps.clock.monoMs() + forMs);
  }

  async #nextMoveInJob(
    name: JobName,
    notes: readonly LedgerEntry[],
    avoided: ReadonlySet<string>,
    signal: AbortSignal,
  ) {
    const { nomad, clock, onStay } = this.deps;
    const all = await nomad.allocations(name, { signal });
    for (const allocation of all.filter(({ id, isLive }) => isLive && !this.#reportedInDryRun.has(id))) {
      const { id, group } = allocation;
      const note = notes.find(({ clientId }) => clientId === allocation.clientId);
      if (note === undefined) continue;
      const job = await nomad.job(name, { signal });
      const reason =
        reasonToStay(allocation, all, job.counts.get(group) ?? 0, avoided) ??
        noCapacityReason(await nomad.planExtraCopy(job, group, { signal }));
      if (reason !== undefined) {
        onStay({ node: note.node, job: name.jobId, allocation: id, reason });
        continue;
      }
      const move = { node: note.node, ...name, group, allocationId: id, atMs: clock.nowMs(), isStopped: false };
      if (!note.isDryRun) return { move, shouldStop: true } satisfies MoveStep;
      this.#reportedInDryRun.add(id);
      return { actions: [toMovedLedgerAction(move, true)] } satisfies MoveStep;
    }
    return undefined;
  }
}

function noCapacityReason(obstacles: readonly string[]): string | undefined {
  return obstacles.length === 0 ? undefined : `No host has room for another copy: ${obstacles.join(", ")}.`;
}

function toMovedLedgerAction(
  { node, namespace, jobId, group, allocationId, atMs }: AllocationMove,
  isDryRun: boolean,
): LedgerAction {
  const job = namespace === "default" ? jobId : `${namespace}/${jobId}`;
  const reason = `Allocation ${allocationId.slice(0, 8)} of job ${job}, group ${group}.`;
  return { atMs, node, what: "moved", reason, isDryRun };
}
