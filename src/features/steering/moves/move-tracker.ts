/** Reads how the moves in the ledger progress, and reports the outcome of each. */
import { undefinedOnError } from "../../../agents/agent-error.js";
import { isRefusal } from "../../../agents/nomad/api.js";
import type { NomadSteering } from "../../../agents/nomad/steering/calls.js";
import type { GroupAllocation } from "../../../agents/nomad/steering/allocations.js";
import type { MovableGroup, MovableJob } from "../../../agents/nomad/steering/jobs.js";
import { omitUndefined } from "../../../base/omit-undefined.js";
import type { Clock } from "../../../runtime/clock.js";
import type { HealthReader } from "../health/health-reader.js";
import { lingeringText } from "../health/health-text.js";
import type { AllocationMove, Ledger, StoredMove } from "../ledger.js";
import type { MoveLimit } from "./move-limit.js";
import {
  awaitedAllocation,
  isAbandoned,
  isOverdue,
  type MovePhase,
  moveProgress,
  replacementsOf,
  withShutdown,
} from "./move-progress.js";
import {
  actionOf,
  type ClientStanding,
  landingText,
  type MoveReport,
  type MoveStep,
  type NamedAllocation,
} from "./move-step.js";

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
  hasMissed(move: StoredMove, placed: Placed, ledger: Ledger): boolean;
}

export interface MoveTrackerDeps {
  nomad: Pick<NomadSteering, "job" | "allocations" | "client">;
  health: HealthReader;
  clock: Pick<Clock, "nowMs">;
  planner?: MoveJudge | undefined;
}

export class MoveTracker {
  constructor(private readonly deps: MoveTrackerDeps) {}

  /**
   * Checks the move in progress, which holds up all others until it joins those that are `replacing`. A move for a rank
   * does so once Nomad has placed a replacement. Rejects with NomadError.
   */
  async checkProgress(before: AllocationMove, ledger: Ledger, signal: AbortSignal): Promise<MoveStep> {
    const { phase, move, failure, report, landing } = await this.#check(before, ledger, signal);
    if (phase === "stopped") return { move, actions: [actionOf(move, false)] };
    if (phase === "over") return { reports: [{ landing, ...report }] };
    const makesWay = move.kind === "rank" && (phase === "starting" || phase === "failed");
    return makesWay || isOverdue(move, this.deps.clock.nowMs())
      ? { replacing: [...(ledger.replacing ?? []), move], reports: [{ landing, ...report }], ...failure }
      : { move, reports: [report], ...failure };
  }

  /** Keeps the moves whose replacements do not serve yet. Rejects with NomadError. */
  async checkReplacing(ledger: Ledger, signal: AbortSignal): Promise<MoveStep> {
    const checked = await Promise.all((ledger.replacing ?? []).map((move) => this.#check(move, ledger, signal)));
    const left = checked.filter(({ phase }) => phase !== "over").map(({ move }) => move);
    const step = { replacing: left.length === 0 ? undefined : left, reports: checked.map(({ report }) => report) };
    return checked.reduce((all, { failure }) => ({ ...all, ...failure }), step);
  }

  /** Returns true if a replacement serves or none is needed, however long ago the stop was. Rejects with NomadError. */
  async isReplaced(stopped: Omit<StoredMove, "atMs" | "isStopped">, signal: AbortSignal): Promise<boolean> {
    // The move is dated now, so that it cannot count as over merely because its deadline has passed.
    const { phase } = await this.#read({ ...stopped, isStopped: true, atMs: this.deps.clock.nowMs() }, signal);
    return phase === "over";
  }

  /** Says what a replacement waits for, and what to do. Undefined if the stopped allocation has ended. Rejects with NomadError. */
  async lingeringText(stopped: NamedAllocation, signal: AbortSignal): Promise<string | undefined> {
    const { nomad } = this.deps;
    const awaited = awaitedAllocation(stopped, await nomad.allocations(stopped, { signal }));
    if (awaited === undefined) return undefined;
    const client = await nomad.client(awaited.clientId, { signal });
    return lingeringText(awaited, client.isReady);
  }

  async #check(before: AllocationMove, ledger: Ledger, signal: AbortSignal) {
    const { planner, clock } = this.deps;
    const { phase, move: read, placed } = await this.#read(before, signal);
    const hasFailed = phase === "failed" && read.hasFailed !== true;
    const move = { ...read, ...(phase === "stopped" && { isStopped: true }), ...(hasFailed && { hasFailed }) };
    const standing = placed && planner?.standingOf(placed);
    const destination = standing?.node ?? placed?.replacement.clientName;
    const report: MoveReport = { move, ...omitUndefined({ destination }) };
    if (phase === "failed" || (phase === "over" && isAbandoned(move, clock.nowMs()))) report.outcome = "failed";
    else if (phase !== "over") report.outcome = "moving";
    else if (placed?.replacement.isLive === true) {
      report.outcome = planner?.hasMissed(move, placed, ledger) === true ? "missed" : "done";
      if (!isOverdue(move, clock.nowMs())) planner?.limit.noteServed(move);
    }
    const failure = { atMs: clock.nowMs(), jobId: move.jobId };
    return {
      phase,
      move,
      report,
      landing: destination && landingText({ ...standing, node: destination }),
      failure: hasFailed && (planner?.isOptional(move) ? { lastOptionalFailure: failure } : { lastFailure: failure }),
    };
  }

  /** Rejects only until the move's deadline, so that an unreadable job holds up the others no longer than an unhealthy one. */
  async #read<Move extends StoredMove>(
    before: Move,
    signal: AbortSignal,
  ): Promise<{ phase: MovePhase; move: Move; placed?: Placed | undefined }> {
    const { nomad, health, clock } = this.deps;
    try {
      const job = await undefinedOnError("not-found", nomad.job(before, { signal }));
      const group = job?.groups.get(before.group);
      if (job === undefined || job.isStopped || group === undefined) return { phase: "over", move: before };
      const all = await nomad.allocations(before, { signal });
      const move = withShutdown(before, group, all, clock.nowMs());
      const replacements = replacementsOf(move, all);
      const live = replacements.filter(({ isLive }) => isLive);
      const phase = moveProgress(move, group, all, await health.read(job, live, signal), clock.nowMs());
      const replacement = move.isStopped ? (live[0] ?? replacements[0]) : undefined;
      return { phase, move, placed: replacement && { job, group, all, replacement } };
    } catch (error) {
      if (!isOverdue(before, clock.nowMs())) throw error;
      return { phase: isRefusal(error) || isAbandoned(before, clock.nowMs()) ? "over" : "starting", move: before };
    }
  }
}
