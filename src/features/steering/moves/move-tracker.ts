/** Reads how the moves in the ledger progress, and records the first failure of each. */
import { undefinedOnError } from "../../../agents/agent-error.js";
import { isRefusal } from "../../../agents/nomad/api.js";
import type { NomadSteering } from "../../../agents/nomad/steering/calls.js";
import type { MovableGroup } from "../../../agents/nomad/steering/jobs.js";
import type { Clock } from "../../../runtime/clock.js";
import type { HealthReader } from "../health/health-reader.js";
import { lingeringText } from "../health/health-text.js";
import type { AllocationMove, Ledger, StoredMove } from "../ledger.js";
import {
  awaitedAllocation,
  isAbandoned,
  isOverdue,
  type MovePhase,
  moveProgress,
  replacementsOf,
  withShutdown,
} from "./move-progress.js";
import { actionOf, type ClientStanding, landingText, type MoveStep, type NamedAllocation } from "./move-step.js";

export interface MoveTrackerDeps {
  nomad: Pick<NomadSteering, "job" | "allocations" | "client">;
  health: HealthReader;
  clock: Pick<Clock, "nowMs">;
  /** Gets each move that has ended in time with a replacement that serves. */
  onServed?: (move: StoredMove) => void;
  /** Returns what is known of a client: its Consul node, and its rank by the group's policy. */
  standingOf?: (clientId: string, group: MovableGroup) => ClientStanding;
}

export class MoveTracker {
  constructor(private readonly deps: MoveTrackerDeps) {}

  /**
   * Checks the move in progress, which holds up all others until it joins those that are `replacing`. A move for a rank
   * does so once Nomad has placed a replacement. Rejects with NomadError.
   */
  async checkProgress(before: AllocationMove, { replacing = [] }: Ledger, signal: AbortSignal): Promise<MoveStep> {
    const { phase, move, failure, landing } = await this.#check(before, signal);
    if (phase === "over") return { landing };
    if (phase === "stopped") return { move, actions: [actionOf(move, false)] };
    const makesWay = move.kind === "rank" && (phase === "starting" || phase === "failed");
    return makesWay || isOverdue(move, this.deps.clock.nowMs())
      ? { replacing: [...replacing, move], landing, ...failure }
      : { move, ...failure };
  }

  /** Keeps the moves whose replacements do not serve yet. Rejects with NomadError. */
  async checkReplacing({ replacing = [] }: Ledger, signal: AbortSignal): Promise<MoveStep> {
    const checked = await Promise.all(replacing.map((move) => this.#check(move, signal)));
    const left = checked.filter(({ phase }) => phase !== "over").map(({ move }) => move);
    return { replacing: left.length === 0 ? undefined : left, ...checked.find(({ failure }) => failure)?.failure };
  }

  /** Returns true if a replacement serves or none is needed, however long ago the stop was. Rejects with NomadError. */
  async isReplaced(stopped: Omit<StoredMove, "atMs" | "isStopped">, signal: AbortSignal): Promise<boolean> {
    // The move is dated now, so that it cannot count as over merely because its deadline has passed.
    const { phase } = await this.#read({ ...stopped, isStopped: true, atMs: this.deps.clock.nowMs() }, signal);
    return phase === "over" || phase === "served";
  }

  /** Says what a replacement waits for, and what to do. Undefined if the stopped allocation has ended. Rejects with NomadError. */
  async lingeringText(stopped: NamedAllocation, signal: AbortSignal): Promise<string | undefined> {
    const { nomad } = this.deps;
    const awaited = awaitedAllocation(stopped, await nomad.allocations(stopped, { signal }));
    if (awaited === undefined) return undefined;
    const client = await nomad.client(awaited.clientId, { signal });
    return lingeringText(awaited, client.isReady);
  }

  async #check(before: AllocationMove, signal: AbortSignal) {
    const { phase, move, landing } = await this.#read(before, signal);
    if (phase === "served") {
      this.deps.onServed?.(move);
      return { phase: "over" as const, move, landing };
    }
    if (phase === "stopped") return { phase, move: { ...move, isStopped: true } };
    if (phase !== "failed" || move.hasFailed === true) return { phase, move, landing };
    const lastFailure = { atMs: this.deps.clock.nowMs(), jobId: move.jobId };
    return { phase, move: { ...move, hasFailed: true }, landing, failure: { lastFailure } };
  }

  /** Rejects only until the move's deadline, so that an unreadable job holds up the others no longer than an unhealthy one. */
  async #read<Move extends StoredMove>(
    before: Move,
    signal: AbortSignal,
  ): Promise<{ phase: MovePhase | "served"; move: Move; landing?: string | undefined }> {
    const { nomad, health, standingOf, clock } = this.deps;
    try {
      const job = await undefinedOnError("not-found", nomad.job(before, { signal }));
      const group = job?.groups.get(before.group);
      if (job === undefined || job.isStopped || group === undefined) return { phase: "over", move: before };
      const all = await nomad.allocations(before, { signal });
      const move = withShutdown(before, group, all, clock.nowMs());
      const replacements = replacementsOf(move, all);
      const live = replacements.filter(({ isLive }) => isLive);
      const phase = moveProgress(move, group, all, await health.read(job, live, signal), clock.nowMs());
      // A move is also over if its stop was lost, its group has shrunk, or the leader has given up on it.
      const hasServed = phase === "over" && move.isStopped && live.length > 0 && !isOverdue(move, clock.nowMs());
      const replacement = move.isStopped ? (live[0] ?? replacements[0]) : undefined;
      const landing = replacement && landingText(replacement.clientName, standingOf?.(replacement.clientId, group));
      return { phase: hasServed ? "served" : phase, move, landing };
    } catch (error) {
      if (!isOverdue(before, clock.nowMs())) throw error;
      return { phase: isRefusal(error) || isAbandoned(before, clock.nowMs()) ? "over" : "starting", move: before };
    }
  }
}
