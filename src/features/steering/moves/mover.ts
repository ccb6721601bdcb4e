/**
 * Moves allocations, one step in each round: it records a move in the ledger, stops the allocation, and waits for Nomad's
 * replacement. All moves pass through here, so that two allocations of a group are never stopped at once. An allocation that
 * needs a mark gets that first, and is stopped only if its search finds the same move again after the wait.
 */
import type { Logger } from "pino";
import { jobKey, type JobName } from "../../../agents/nomad/job-name.js";
import type { PauseReader } from "../../placement/leader/pause.js";
import { type AllocationMove, CALL_LOST_AFTER_MS } from "../ledger.js";
import { avoidedClients } from "../round/node-conditions.js";
import type { Round } from "../round/round.js";
import { Evacuator, type EvacuatorDeps } from "./evacuator.js";
import type { Marker, MarkRequest } from "./marks/marker.js";
import { allocationText, type MoveSearch, type MoveStep, withReports } from "./move-step.js";
import { type MoveJudge, MoveTracker } from "./move-tracker.js";
import { failedCall, type Stay } from "./stay.js";
import { stayText } from "./stay-reason.js";
import { MAX_READING_AGE_MS, type SafeStop } from "./stop-guard.js";

export interface MoverDeps extends EvacuatorDeps {
  planner?: (MoveSearch & MoveJudge) | undefined;
  marker: Marker;
  pause: Pick<PauseReader, "isPaused" | "allowsMoves">;
  logger: Pick<Logger, "warn">;
}

interface MoverStep extends MoveStep {
  toMark?: MarkRequest;
}

/** An evacuation holds up the next one until its replacement is healthy, so further marks would only expire. */
const MAX_MARKED_EVACUATIONS = 3;
const RETRY_REFUSED_STOP_AFTER_MS = 5 * CALL_LOST_AFTER_MS;

export class Mover {
  readonly #evacuator: Evacuator;
  readonly #searches: readonly MoveSearch[];
  readonly #tracker: MoveTracker;

  constructor(private readonly deps: MoverDeps) {
    this.#evacuator = new Evacuator(deps);
    this.#searches = [this.#evacuator, deps.planner ?? []].flat();
    this.#tracker = new MoveTracker(deps);
  }

  /** Returns true if the round's ledger is out of date. Rejects with ConsulError or NomadError. */
  async step(round: Round): Promise<boolean> {
    const { marker } = this.deps;
    const { move, actions, reports = [], stop, toMark, ...parts } = await this.#nextStep(round);
    const marked = marker.moves.concat(toMark?.move ?? []).filter((one) => one.allocationId !== move?.allocationId);
    const changes = { ...parts, move, marked: marked.length === 0 ? undefined : marked };
    const result = await round.write({ ...withReports(round.ledger, reports), ...changes }, actions);
    if (result !== "written") return result === "conflict";
    if (parts.lastFailure !== undefined)
      this.deps.logger.warn(
        { job: parts.lastFailure.jobId },
        "a replacement has failed: pausing moves for a better rank",
      );
    if (parts.lastOptionalFailure !== undefined)
      this.deps.logger.warn(
        { job: parts.lastOptionalFailure.jobId },
        "a replacement has failed: pausing optional moves",
      );
    // The next job's move waits for this one, so the next round starts early.
    if (round.ledger.move?.kind === "rank" || marked.length !== (round.ledger.marked?.length ?? 0)) round.confirmSoon();
    if (toMark !== undefined) await marker.begin(toMark, round);
    if (move !== undefined && stop !== undefined) await this.#stop(move, stop, round);
    return true;
  }

  /** Returns one sentence for each allocation that cannot leave its ineligible node. */
  staysOnBadNodes(): { node: string; reason: string }[] {
    const nowMs = this.deps.clock.nowMs();
    return this.#evacuator
      .stays()
      .map((stay) => ({ node: stay.node, reason: `${allocationText(stay)} ${stayText(stay.reason, nowMs)}` }));
  }

  /** Returns each allocation that stays on a bad or a worse node, with the reason of the first search that has one. */
  stays(): Stay[] {
    const stays = this.#searches.toReversed().flatMap((search) => search.stays());
    return [...new Map(stays.map((stay) => [stay.allocationId, stay])).values()];
  }

  async #nextStep(round: Round): Promise<MoverStep> {
    const { mode, ledger, conditions, signal } = round;
    const { move } = ledger;
    const { planner, marker } = this.deps;
    const isOff = mode === "off" && planner === undefined;
    if (move !== undefined) return isOff && move.isStopped ? {} : this.#tracker.checkProgress(move, ledger, signal);
    const { state, nodes } = conditions;
    if (state !== "fresh") return {};
    const avoided = avoidedClients(nodes.values());
    const due = marker.dueMove();
    const marked = due === undefined ? marker.moves : [];
    if (due?.kind !== "rank") {
      const evacuating = marked.filter(({ kind }) => kind === "evacuation").length;
      const evacuation =
        evacuating < MAX_MARKED_EVACUATIONS ? await this.#search(this.#evacuator, round, avoided, due) : {};
      if (due !== undefined || evacuating > 0 || (evacuation.move ?? evacuation.toMark ?? evacuation.actions))
        return evacuation;
    }
    // Only moves for a rank wait for earlier replacements, so a failed read of those must not hold up an evacuation.
    const progress = await this.#tracker.checkReplacing(ledger, signal);
    // A lingering allocation says nothing about other replacements, so no other job waits for it.
    const open = progress.replacing?.filter(({ isLingering }) => !isLingering) ?? [];
    // A marked allocation costs its group an instance too, so it counts toward the limit on overlapping moves.
    const planned = { ...round, ledger: { ...ledger, ...progress, replacing: [...open, ...marked] } };
    return { ...progress, ...(planner && (await this.#search(planner, planned, avoided, due))) };
  }

  /** Searches the job of the `due` move, or else the jobs without a mark. A move that needs a mark is held back. */
  async #search(
    search: MoveSearch,
    round: Round,
    avoided: ReadonlySet<string>,
    due?: AllocationMove,
  ): Promise<MoverStep> {
    const { marker } = this.deps;
    const markedJobs = new Set(marker.moves.map(jobKey));
    const mayCheck = (job: JobName) => (due === undefined ? !markedJobs.has(jobKey(job)) : jobKey(job) === jobKey(due));
    const step = await search.findNextMove(round, avoided, mayCheck);
    const { move, stop: { mark: plan } = {} } = step;
    if (due === undefined) return move && plan ? { toMark: { move, plan, search } } : step;
    if (move?.allocationId === due.allocationId) return plan === undefined || marker.hasLasted(due, plan) ? step : {};
    marker.drop(due);
    return move === undefined ? step : {};
  }

  /** If the stop is skipped or fails, the move stays in the ledger until it times out, as after a lost call to Nomad. Its mark goes at once. */
  async #stop(move: AllocationMove, { readAtMs, mark }: SafeStop, round: Round): Promise<void> {
    const { nomad, planner, marker, pause, clock, logger } = this.deps;
    if (!(await pause.allowsMoves(round.signal))) return;
    const ageMs = clock.monoMs() - readAtMs;
    if (ageMs > MAX_READING_AGE_MS) {
      logger.warn({ job: move.jobId, ageMs }, "did not stop an allocation, because the group's health data is too old");
      planner?.postpone(move, 1.5 * CALL_LOST_AFTER_MS, { code: "reading-too-old" });
      return;
    }
    if (mark !== undefined && !marker.beginStop(move)) return;
    try {
      await nomad.stopAllocation(move.namespace, move.allocationId, { signal: round.signal });
      marker.noteStopped(move);
      round.confirmSoon();
    } catch (error) {
      for (const search of this.#searches) search.postpone(move, RETRY_REFUSED_STOP_AFTER_MS, failedCall(move, error));
      throw error;
    }
  }
}
