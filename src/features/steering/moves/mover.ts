/**
 * Moves allocations, one step in each round: it records a move in the ledger, stops the allocation, and waits for Nomad's
 * replacement. All moves pass through here, so that two allocations of a group are never stopped at once. An allocation that
 * needs a mark gets that first, and is stopped only if the search finds the same move again after the wait.
 */
import type { Logger } from "pino";
import { jobKey, type JobName } from "../../../agents/nomad/job-name.js";
import type { NomadSteering } from "../../../agents/nomad/steering/calls.js";
import type { Clock } from "../../../runtime/clock.js";
import type { PauseReader } from "../../placement/leader/pause.js";
import { type AllocationMove, CALL_LOST_AFTER_MS, inPhase, type Ledger } from "../ledger.js";
import type { Round } from "../round/round.js";
import type { Marker, MarkRequest } from "./marks/marker.js";
import { type MoveSearch, type MoveStep, withReports } from "./move-step.js";
import { type MoveJudge, MoveTracker, type MoveTrackerDeps } from "./move-tracker.js";
import { Repairs } from "./repairs.js";
import { failedCall, type Stay } from "./stay.js";
import { MAX_READING_AGE_MS, type SafeStop } from "./stop-guard.js";

export interface MoverDeps extends MoveTrackerDeps {
  nomad: MoveTrackerDeps["nomad"] & Pick<NomadSteering, "stopAllocation">;
  planner: MoveSearch & MoveJudge & { stays(): Stay[] };
  marker: Marker;
  pause: Pick<PauseReader, "allowsMoves">;
  clock: Pick<Clock, "nowMs" | "monoMs">;
  logger: Pick<Logger, "warn">;
}

interface MoverStep extends MoveStep {
  toMark?: MarkRequest;
}

const RETRY_REFUSED_STOP_AFTER_MS = 5 * CALL_LOST_AFTER_MS;

export class Mover {
  readonly #tracker: MoveTracker;
  readonly #repairs: Repairs;

  constructor(private readonly deps: MoverDeps) {
    this.#tracker = new MoveTracker(deps);
    this.#repairs = new Repairs(deps, this.#tracker);
  }

  /** Returns true if the round's ledger is out of date. Rejects with ConsulError or NomadError. */
  async step(round: Round): Promise<boolean> {
    const { marker, logger } = this.deps;
    const ledger = { ...round.ledger, ...(await this.#repairs.review(round)) };
    const { moves, move, actions, reports = [], stop, toMark, ...parts } = await this.#next({ ...round, ledger });
    const marked = marker.moves.concat(toMark?.move ?? []).filter((one) => one.allocationId !== move?.allocationId);
    const repairs = this.#repairs.afterReports(ledger, reports);
    const checked = { ...withReports(ledger, reports), ...parts, ...repairs, ...(moves && { moves }) };
    const result = await round.write(withNewMoves(checked, move ? [move, ...marked] : marked), actions);
    if (result !== "written") return result === "conflict";
    if (parts.lastFailure !== undefined)
      logger.warn({ job: parts.lastFailure.jobId }, "a replacement has failed: pausing moves off healthy nodes");
    if (parts.lastOptionalFailure !== undefined)
      logger.warn({ job: parts.lastOptionalFailure.jobId }, "a replacement has failed: pausing optional moves");
    // The next job's move waits for this one, so the next round starts early.
    if (inPhase(ledger, "stopping").length > 0 || marked.length !== inPhase(ledger, "marked").length)
      round.confirmSoon();
    if (toMark !== undefined) await marker.begin(toMark, round);
    if (move !== undefined && stop !== undefined) await this.#stop(move, stop, round);
    return true;
  }

  async #next(round: Round): Promise<MoverStep> {
    const { ledger, conditions } = round;
    const { planner, marker } = this.deps;
    // Each plan must see the previous placement.
    if (inPhase(ledger, "stopping").length > 0) return this.#tracker.check("stopping", round);
    if (conditions.state !== "fresh") return {};
    const { actions = [], ...progress } = await this.#tracker.check("replacing", round);
    // A lingering allocation says nothing about other replacements, so no other job waits for it.
    const open = progress.moves.filter(({ phase, isLingering }) => phase === "replacing" && !isLingering);
    const due = marker.dueMove();
    // A marked allocation costs its group an instance too, so it counts toward the limit on overlapping moves.
    const moves = due === undefined ? [...open, ...marker.moves] : open;
    const markedJobs = new Set(marker.moves.map(jobKey));
    const mayCheck = (job: JobName) => (due === undefined ? !markedJobs.has(jobKey(job)) : jobKey(job) === jobKey(due));
    const found = await planner.findNextMove({ ...round, ledger: { ...ledger, ...progress, moves } }, mayCheck);
    return { actions, ...progress, ...this.#afterMark(found, due) };
  }

  /** Holds back a move that needs a mark. The `due` move has had its mark, and ends unless the search has found it again. */
  #afterMark(step: MoveStep, due: AllocationMove | undefined): MoverStep {
    const { marker, planner } = this.deps;
    const { move, stop: { mark: plan } = {} } = step;
    if (due === undefined)
      return move && plan ? { toMark: { move: { ...move, phase: "marked" }, plan, search: planner } } : step;
    if (move?.allocationId === due.allocationId) return plan === undefined || marker.hasLasted(due, plan) ? step : {};
    const stay = planner.stays().find(({ allocationId }) => allocationId === due.allocationId);
    marker.drop(due, stay?.reason.code ?? "no-longer-needed");
    return move === undefined ? step : {};
  }

  /** If the stop is skipped or fails, the move stays in the ledger until it times out, as after a lost call to Nomad. Its mark goes at once. */
  async #stop(move: AllocationMove, { readAtMs, mark }: SafeStop, round: Round): Promise<void> {
    const { nomad, planner, marker, pause, clock, logger } = this.deps;
    if (!(await pause.allowsMoves(round.signal))) return;
    const ageMs = clock.monoMs() - readAtMs;
    if (ageMs > MAX_READING_AGE_MS) {
      logger.warn({ job: move.jobId, ageMs }, "did not stop an allocation, because the group's health data is too old");
      planner.postpone(move, 1.5 * CALL_LOST_AFTER_MS, { code: "reading-too-old" });
      return;
    }
    if (mark !== undefined && !marker.beginStop(move)) return;
    try {
      await nomad.stopAllocation(move.namespace, move.allocationId, { signal: round.signal });
      marker.noteStopped(move);
      round.confirmSoon();
    } catch (error) {
      marker.drop(move, "call-failed");
      planner.postpone(move, RETRY_REFUSED_STOP_AFTER_MS, failedCall(move, error));
      throw error;
    }
  }
}

/** `added` has all marked moves too. A replacement that has failed or is overdue can itself be moved, which ends the earlier move. */
function withNewMoves(ledger: Ledger, added: readonly AllocationMove[]): Ledger {
  const begun = ledger.moves.filter(({ phase }) => phase !== "marked");
  const ended = begun.filter((one) => added.some((next) => jobKey(next) === jobKey(one) && next.group === one.group));
  const reports = ended.map((move) => ({ move }));
  return { ...withReports(ledger, reports), moves: [...begun.filter((one) => !ended.includes(one)), ...added] };
}
