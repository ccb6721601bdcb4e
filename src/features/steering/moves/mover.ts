/**
 * Moves allocations, one step in each round: it records a move in the ledger, stops the allocation, and waits for Nomad's
 * replacement. All moves pass through here, so that two allocations of a group are never stopped at once.
 */
import type { Logger } from "pino";
import type { PauseReader } from "../../placement/leader/pause.js";
import { type AllocationMove, CALL_LOST_AFTER_MS } from "../ledger.js";
import type { Round } from "../round/round.js";
import { Evacuator, type EvacuatorDeps } from "./evacuator.js";
import type { MoveLimit } from "./move-limit.js";
import { allocationText, type MoveSearch, type MoveStep, withLanding } from "./move-step.js";
import { MoveTracker, type MoveTrackerDeps } from "./move-tracker.js";
import { failedCall, type Stay } from "./stay.js";
import { stayText } from "./stay-reason.js";

export interface MoverDeps extends EvacuatorDeps, Pick<MoveTrackerDeps, "standingOf"> {
  planner?: (MoveSearch & { limit: Pick<MoveLimit, "noteServed"> }) | undefined;
  pause: Pick<PauseReader, "isPaused" | "allowsMoves">;
  logger: Pick<Logger, "warn">;
}

/** A slow write or a paused process can come between the reading of a group's health and the stop. */
const MAX_READING_AGE_MS = 5_000;
const RETRY_REFUSED_STOP_AFTER_MS = 5 * CALL_LOST_AFTER_MS;

export class Mover {
  readonly #evacuator: Evacuator;
  readonly #searches: readonly MoveSearch[];
  readonly #tracker: MoveTracker;

  constructor(private readonly deps: MoverDeps) {
    this.#evacuator = new Evacuator(deps);
    this.#searches = [this.#evacuator, deps.planner ?? []].flat();
    this.#tracker = new MoveTracker({ ...deps, onServed: (move) => deps.planner?.limit.noteServed(move) });
  }

  /** Returns true if the round's ledger is out of date. Rejects with ConsulError or NomadError. */
  async step(round: Round): Promise<boolean> {
    const { move, actions, landing, stop, ...parts } = await this.#nextStep(round);
    const result = await round.write({ ...withLanding(round.ledger, landing), ...parts, move }, actions);
    if (result !== "written") return result === "conflict";
    if (parts.lastFailure !== undefined)
      this.deps.logger.warn(
        { job: parts.lastFailure.jobId },
        "a replacement has failed: pausing moves for a better rank",
      );
    // The next job's move waits for this one, so the next round starts early.
    if (round.ledger.move?.kind === "rank") round.confirmSoon();
    if (move !== undefined && stop !== undefined) await this.#stop(move, stop.readAtMs, round);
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

  async #nextStep(round: Round): Promise<MoveStep> {
    const { mode, ledger, conditions, signal } = round;
    const { move } = ledger;
    const { planner } = this.deps;
    const isOff = mode === "off" && planner === undefined;
    if (move !== undefined) return isOff && move.isStopped ? {} : this.#tracker.checkProgress(move, ledger, signal);
    const { state, nodes } = conditions;
    if (state !== "fresh") return {};
    const avoided = new Set(
      [...nodes.values()].flatMap(({ condition, clientId }) =>
        condition === "bad" || condition === "unresponsive" ? (clientId ?? []) : [],
      ),
    );
    const evacuation = await this.#evacuator.findNextMove(round, avoided);
    if (evacuation.move !== undefined || evacuation.actions !== undefined) return evacuation;
    // Only moves for a rank wait for earlier replacements, so a failed read of those must not hold up an evacuation.
    const progress = await this.#tracker.checkReplacing(ledger, signal);
    // A lingering allocation says nothing about other replacements, so no other job waits for it.
    const replacing = progress.replacing?.filter(({ isLingering }) => !isLingering);
    return {
      ...progress,
      ...(await planner?.findNextMove({ ...round, ledger: { ...ledger, ...progress, replacing } }, avoided)),
    };
  }

  /** If the stop is skipped or fails, the move stays in the ledger until it times out, as after a lost call to Nomad. */
  async #stop(move: AllocationMove, readAtMs: number, round: Round): Promise<void> {
    const { nomad, planner, pause, clock, logger } = this.deps;
    if (!(await pause.allowsMoves(round.signal))) return;
    const ageMs = clock.monoMs() - readAtMs;
    if (ageMs > MAX_READING_AGE_MS) {
      logger.warn({ job: move.jobId, ageMs }, "did not stop an allocation, because the group's health data is too old");
      planner?.postpone(move, 1.5 * CALL_LOST_AFTER_MS, { code: "reading-too-old" });
      return;
    }
    try {
      await nomad.stopAllocation(move.namespace, move.allocationId, { signal: round.signal });
      round.confirmSoon();
    } catch (error) {
      for (const search of this.#searches) search.postpone(move, RETRY_REFUSED_STOP_AFTER_MS, failedCall(move, error));
      throw error;
    }
  }
}
