/**
 * Moves allocations, one step in each round: it records a move in the ledger, stops the allocation, and waits for Nomad's
 * replacement. All moves pass through here, so that two allocations of a group are never stopped at once.
 */
import type { Logger } from "pino";
import type { PauseReader } from "../../placement/leader/pause.js";
import type { RankFollower } from "../follow/rank-follower.js";
import { type AllocationMove, CALL_LOST_AFTER_MS } from "../ledger.js";
import type { Round } from "../round.js";
import { Evacuator, type EvacuatorDeps } from "./evacuator.js";
import { allocationText, type MoveStep } from "./move-step.js";
import { MoveTracker } from "./move-tracker.js";
import { failedCall, type Stay } from "./stay.js";
import { stayText } from "./stay-reason.js";

export interface MoverDeps extends EvacuatorDeps {
  /** The follower is absent without --nomad-policies. */
  follower?: RankFollower | undefined;
  pause: Pick<PauseReader, "isPaused" | "allowsMoves">;
  logger: Pick<Logger, "warn">;
}

/** A slow write or a paused process can come between the reading of a group's health and the stop. */
const MAX_READING_AGE_MS = 5_000;
const RETRY_REFUSED_STOP_AFTER_MS = 5 * CALL_LOST_AFTER_MS;

export class Mover {
  readonly #evacuator: Evacuator;
  readonly #tracker: MoveTracker;

  constructor(private readonly deps: MoverDeps) {
    this.#evacuator = new Evacuator(deps);
    this.#tracker = new MoveTracker(deps);
  }

  /** Returns true if the round's ledger is out of date. Rejects with ConsulError or NomadError. */
  async step(round: Round): Promise<boolean> {
    const { move, actions, stop, ...parts } = await this.#nextStep(round);
    const result = await round.write({ ...round.ledger, ...parts, move }, actions);
    if (result !== "written") return result === "conflict";
    if (parts.lastFailure !== undefined)
      this.deps.logger.warn(
        { job: parts.lastFailure.jobId },
        "a replacement has failed: pausing moves for a better rank",
      );
    // Each step of a move toward a better rank brings the next job's turn closer.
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

  /** Returns each allocation that stays on a bad or a worse node. */
  stays(): Stay[] {
    const stays = [...(this.deps.follower?.stays() ?? []), ...this.#evacuator.stays()];
    return [...new Map(stays.map((stay) => [stay.allocationId, stay])).values()];
  }

  async #nextStep({ mode, ledger, conditions, signal }: Round): Promise<MoveStep> {
    const { notes, move } = ledger;
    const { follower } = this.deps;
    const isOff = mode === "off" && follower === undefined;
    if (move !== undefined) return isOff && move.isStopped ? {} : this.#tracker.checkProgress(move, ledger, signal);
    const { state, nodes } = conditions;
    if (state !== "fresh") return {};
    // Allocations are not moved off a node whose network has recovered.
    const leaving = notes.filter(
      ({ node, phase }) => mode !== "off" && phase === "ineligible" && nodes.get(node)?.condition === "bad",
    );
    const avoided = new Set(
      [...nodes.values()].flatMap(({ condition, clientId }) =>
        condition === "bad" || condition === "unresponsive" ? (clientId ?? []) : [],
      ),
    );
    const step = await this.#evacuator.findNextMove(leaving, avoided, signal);
    if (step.move !== undefined || step.actions !== undefined) return step;
    const progress = await this.#tracker.checkReplacing(ledger, signal);
    return { ...progress, ...(await follower?.findNextMove({ ...ledger, ...progress }, avoided, signal)) };
  }

  /** If the stop does not happen, the recorded move ends like one whose call was lost. */
  async #stop(move: AllocationMove, readAtMs: number, round: Round): Promise<void> {
    const { nomad, follower, pause, clock, logger } = this.deps;
    if (!(await pause.allowsMoves(round.signal))) return;
    const ageMs = clock.monoMs() - readAtMs;
    if (ageMs > MAX_READING_AGE_MS) {
      logger.warn({ job: move.jobId, ageMs }, "skipped a stop, because the reading of the group's health is too old");
      follower?.postpone(move, 1.5 * CALL_LOST_AFTER_MS, { code: "reading-too-old" });
      return;
    }
    try {
      await nomad.stopAllocation(move.namespace, move.allocationId, { signal: round.signal });
      round.confirmSoon();
    } catch (error) {
      const reason = failedCall(move, error);
      this.#evacuator.postpone(move, RETRY_REFUSED_STOP_AFTER_MS, reason);
      follower?.postpone(move, RETRY_REFUSED_STOP_AFTER_MS, reason);
      throw error;
    }
  }
}
