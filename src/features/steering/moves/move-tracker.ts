/** Reads how the moves in the ledger progress, and reports the outcome of each. */
import { AgentError, undefinedOnError } from "../../../agents/agent-error.js";
import { isRefusal } from "../../../agents/nomad/api.js";
import type { NomadSteering } from "../../../agents/nomad/steering/calls.js";
import type { GroupAllocation } from "../../../agents/nomad/steering/allocations.js";
import type { MovableGroup, MovableJob } from "../../../agents/nomad/steering/jobs.js";
import { omitUndefined } from "../../../base/omit-undefined.js";
import type { Clock } from "../../../runtime/clock.js";
import type { HealthReader } from "../health/health-reader.js";
import { lingeringText } from "../health/health-text.js";
import { type AllocationMove, inPhase, type Ledger, type Repair, type StoredMove } from "../ledger.js";
import type { Round } from "../round/round.js";
import type { MoveLimit } from "./move-limit.js";
import {
  awaitedAllocation,
  isAbandoned,
  holdsUpOthers,
  isOverdue,
  type MoveProgress,
  moveProgress,
  replacementsOf,
  withShutdown,
} from "./move-progress.js";
import { actionOf, type ClientStanding, type MoveReport, type MoveStep, type NamedAllocation } from "./move-step.js";

/** A move's replacement, with its job and all of that job's allocations. */
export interface Placed {
  job: MovableJob;
  group: MovableGroup;
  all: readonly GroupAllocation[];
  replacement: GroupAllocation;
}

/** Knows the goals of moves. */
export interface MoveJudge {
  limit: Pick<MoveLimit, "noteServed">;
  /** Returns what is known of the replacement's client: its Consul node, and its rank by the group's policy. */
  standingOf(placed: Placed): ClientStanding;
  isOptional(move: StoredMove): boolean;
  /** Returns true if the cluster's owner has excepted the job, or if nothing in the `job` or the selection asks to move the group. */
  isLeftAlone(repair: Repair, job?: MovableJob): boolean;
  hasMissed(move: StoredMove, placed: Placed, ledger: Ledger): boolean;
}

export interface MoveTrackerDeps {
  nomad: Pick<NomadSteering, "job" | "allocations" | "client">;
  health: HealthReader;
  clock: Pick<Clock, "nowMs">;
  planner?: MoveJudge | undefined;
}

interface Checked {
  move: AllocationMove;
  progress?: MoveProgress;
  report?: MoveReport;
  failure?: Pick<Ledger, "lastFailure" | "lastOptionalFailure"> | false;
}

export class MoveTracker {
  constructor(private readonly deps: MoveTrackerDeps) {}

  /** Checks the moves in one phase, and returns all that have not ended. A move that cannot be read stays as it is. */
  async check(phase: AllocationMove["phase"], round: Round): Promise<MoveStep & Pick<Ledger, "moves">> {
    const { ledger, signal } = round;
    const check = (move: AllocationMove) =>
      this.#check(move, ledger, signal).catch((error: unknown): Checked => {
        if (!(error instanceof AgentError) || signal.aborted) throw error;
        round.failLater(error);
        return { move };
      });
    const checked = await Promise.all(inPhase(ledger, phase).map(check));
    const open = checked
      .filter(({ progress }) => progress !== "over")
      .map(({ move, progress }): AllocationMove =>
        holdsUpOthers(move, progress, this.deps.clock.nowMs()) ? move : { ...move, phase: "replacing" },
      );
    const step = {
      moves: [...ledger.moves.filter((move) => move.phase !== phase), ...open],
      actions: checked.filter(({ progress }) => progress === "stopped").map(({ move }) => actionOf(move, false)),
      reports: checked.flatMap(({ report }) => report ?? []),
    };
    return checked.reduce((all, { failure }) => ({ ...all, ...failure }), step);
  }

  /** Returns true if a replacement serves or none is needed, however long ago the stop was. Rejects with NomadError. */
  async isReplaced(stopped: Omit<StoredMove, "atMs" | "isStopped">, signal: AbortSignal): Promise<boolean> {
    // The move is dated now, so that it cannot count as over merely because its deadline has passed.
    const { progress } = await this.#read({ ...stopped, isStopped: true, atMs: this.deps.clock.nowMs() }, signal);
    return progress === "over";
  }

  /** Says what a replacement waits for, and what to do. Undefined if the stopped allocation has ended. Rejects with NomadError. */
  async lingeringText(stopped: NamedAllocation, signal: AbortSignal): Promise<string | undefined> {
    const { nomad } = this.deps;
    const awaited = awaitedAllocation(stopped, await nomad.allocations(stopped, { signal }));
    if (awaited === undefined) return undefined;
    const client = await nomad.client(awaited.clientId, { signal });
    return lingeringText(awaited, client.isReady);
  }

  async #check(before: AllocationMove, ledger: Ledger, signal: AbortSignal): Promise<Checked> {
    const { planner, clock } = this.deps;
    const { progress, move: read, placed } = await this.#read(before, signal);
    const hasFailed = progress === "failed" && read.hasFailed !== true;
    const move = { ...read, ...(progress === "stopped" && { isStopped: true }), ...(hasFailed && { hasFailed }) };
    const standing = placed && planner?.standingOf(placed);
    const destination = standing?.node ?? placed?.replacement.clientName;
    const report: MoveReport = { move, rank: standing?.rank, ...omitUndefined({ destination }) };
    if (progress === "failed" || (progress === "over" && isAbandoned(move, clock.nowMs()))) report.outcome = "failed";
    else if (progress !== "over") report.outcome = "moving";
    else if (placed?.replacement.isLive === true) {
      report.outcome = planner?.hasMissed(move, placed, ledger) === true ? "missed" : "done";
      if (!isOverdue(move, clock.nowMs())) planner?.limit.noteServed(move);
    }
    const failure = { atMs: clock.nowMs(), jobId: move.jobId };
    return {
      progress,
      move,
      report,
      failure: hasFailed && (planner?.isOptional(move) ? { lastOptionalFailure: failure } : { lastFailure: failure }),
    };
  }

  /** Rejects only until the move's deadline. After that, an unreadable job is treated like an unhealthy one. */
  async #read<Move extends StoredMove>(
    before: Move,
    signal: AbortSignal,
  ): Promise<{ progress: MoveProgress; move: Move; placed?: Placed | undefined }> {
    const { nomad, health, clock } = this.deps;
    try {
      const job = await undefinedOnError("not-found", nomad.job(before, { signal }));
      const group = job?.groups.get(before.group);
      if (job === undefined || job.isStopped || group === undefined) return { progress: "over", move: before };
      const all = await nomad.allocations(before, { signal });
      const move = withShutdown(before, group, all, clock.nowMs());
      const replacements = replacementsOf(move, all);
      const live = replacements.filter(({ isLive }) => isLive);
      const progress = moveProgress(move, group, all, await health.read(job, live, signal), clock.nowMs());
      const replacement = move.isStopped ? (live[0] ?? replacements[0]) : undefined;
      return { progress, move, placed: replacement && { job, group, all, replacement } };
    } catch (error) {
      if (!isOverdue(before, clock.nowMs())) throw error;
      return { progress: isRefusal(error) || isAbandoned(before, clock.nowMs()) ? "over" : "starting", move: before };
    }
  }
}
