/** Reads how the moves in the ledger progress. */
import { undefinedOnError } from "../../../agents/agent-error.js";
import { isRefusal } from "../../../agents/nomad/api.js";
import type { NomadEligibility } from "../../../agents/nomad/eligibility.js";
import type { Clock } from "../../../runtime/clock.js";
import type { HealthReader } from "../health/health-reader.js";
import type { AllocationMove } from "../ledger.js";
import { isOverdue, type MovePhase, moveProgress, replacementsOf } from "./allocation-rules.js";
import { actionOf, type MoveStep } from "./move-step.js";

export interface MoveTrackerDeps {
  nomad: Pick<NomadEligibility, "job" | "allocations">;
  health: HealthReader;
  clock: Pick<Clock, "nowMs">;
}

export class MoveTracker {
  constructor(private readonly deps: MoveTrackerDeps) {}

  /**
   * Checks the progress of an allocation's move, and returns what to record in KV. A move toward a better rank joins
   * those that are `replacing` once Nomad has placed the replacement. Rejects with NomadError.
   */
  async checkProgress(
    move: AllocationMove,
    replacing: readonly AllocationMove[],
    signal: AbortSignal,
  ): Promise<MoveStep> {
    const phase = await this.#readPhase(move, signal);
    if (phase === "stopped") return { move: { ...move, isStopped: true }, actions: [actionOf(move, false)] };
    if (phase === "replacing" && move.rankReason !== undefined) return { replacing: [...replacing, move] };
    return phase === "over" ? {} : { move };
  }

  /** Returns the moves whose replacements are not healthy yet. Rejects with NomadError. */
  async stillReplacing(moves: readonly AllocationMove[], signal: AbortSignal): Promise<AllocationMove[]> {
    const phases = await Promise.all(moves.map((move) => this.#readPhase(move, signal)));
    return moves.filter((_, i) => phases[i] !== "over");
  }

  /** Rejects only until the move's deadline, so that an unreadable job holds up the others no longer than an unhealthy one. */
  async #readPhase(move: AllocationMove, signal: AbortSignal): Promise<MovePhase> {
    const { nomad, health, clock } = this.deps;
    try {
      const job = await undefinedOnError("not-found", nomad.job(move, { signal }));
      if (job === undefined || job.isStopped) return "over";
      const all = await nomad.allocations(move, { signal });
      const problemOf = await health.read(
        job,
        replacementsOf(move, all).filter(({ isLive }) => isLive),
        signal,
      );
      return moveProgress(move, all, job.groups.get(move.group)?.count ?? 0, problemOf, clock.nowMs());
    } catch (error) {
      if (!isOverdue(move, clock.nowMs())) throw error;
      return move.isSingle === true && !isRefusal(error) ? "replacing" : "over";
    }
  }
}
