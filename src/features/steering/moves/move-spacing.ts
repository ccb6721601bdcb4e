/**
 * Keeps optional moves apart while a job has a template over all services. Nomad renders a template only after five seconds
 * in which none of its data has changed, and a move changes a service several times.
 */
import type { Clock } from "../../../runtime/clock.js";
import type { ProposedStop } from "./allocation-rules.js";
import type { DependentJobs } from "./dependent-jobs.js";
import type { StayReason } from "./stay-reason.js";

export interface MoveSpacingDeps {
  dependents: Pick<DependentJobs, "jobListingAllServices">;
  /** The moves whose allocations are out of rotation. */
  marker: { readonly moves: readonly { allocationId: string }[] };
  clock: Pick<Clock, "monoMs">;
}

const SPACING_S = 30;

/** A new leader needs no record of the last move, because its own waits begin afresh. */
export class MoveSpacing {
  #begunAtMs = -Infinity;

  constructor(private readonly deps: MoveSpacingDeps) {}

  /** Takes note of a move that the planner has chosen. */
  note(allocationId: string): void {
    if (!this.hasBegun(allocationId)) this.#begunAtMs = this.deps.clock.monoMs();
  }

  /** Rejects with NomadError. */
  async reasonToWait({ allocation, isOptional }: ProposedStop, signal: AbortSignal): Promise<StayReason | undefined> {
    const isTooSoon = this.deps.clock.monoMs() - this.#begunAtMs < SPACING_S * 1_000;
    if (!isOptional || !isTooSoon || this.hasBegun(allocation.id)) return undefined;
    const job = await this.deps.dependents.jobListingAllServices(signal);
    return job === undefined ? undefined : { code: "template-settling", job, spacingS: SPACING_S };
  }

  /** A move begins with its mark, and the planner chooses it a second time for its stop. */
  hasBegun(allocationId: string): boolean {
    return this.deps.marker.moves.some((move) => move.allocationId === allocationId);
  }
}
