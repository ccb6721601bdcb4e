/** Tracks the jobs whose moves are blocked for one kind of reason. README.md says what ends an entry. */
import { NomadError } from "../../../agents/nomad/api.js";
import type { NomadSteering } from "../../../agents/nomad/steering/calls.js";
import { groupByKey } from "../../../base/group-by.js";
import { shortenOutsideCommands } from "../../../base/text/shell-word.js";
import type { Clock } from "../../../runtime/clock.js";
import { policiesOf } from "../planner/jobs/movable-groups.js";
import { isOptional } from "../planner/goals.js";
import { hasTurn } from "../planner/stay-rules.js";
import type { Ledger } from "../ledger.js";
import { jobKey } from "../../../agents/nomad/job-name.js";
import { classOf, stayText } from "../moves/stay-reason.js";
import type { Stay } from "../moves/stay.js";
import { type BlockedMove, MAX_ENTRIES, MAX_REASON_LENGTH, seenNow } from "./stored-notices.js";

const WAIT_MS = 1_800_000;
/** The time within which even a new leader has confirmed the ranks and the bad nodes, and has checked each job. */
const SETTLED_AFTER_MS = 300_000;

export interface BlockedMovesDeps {
  nomad: Pick<NomadSteering, "job" | "allocations">;
  isFrozen: (policy: string) => boolean;
  /** Returns how many moves may wait for their replacements at once. */
  moveLimit: () => number;
  clock: Pick<Clock, "nowMs" | "monoMs">;
}

/** An instance lasts for one term as the leader. */
export class BlockedMoves {
  /** The monotonic time since which the leader has found a job unblocked, by jobKey(). */
  #unblockedSinceMs = new Map<string, number>();

  constructor(
    private readonly deps: BlockedMovesDeps,
    private readonly isBlocked: (stay: Stay) => boolean,
  ) {}

  async review(before: readonly BlockedMove[], stays: readonly Stay[], ledger: Ledger, signal: AbortSignal) {
    const { clock } = this.deps;
    const entries = new Map(before.map((entry) => [jobKey(entry), entry]));
    const staysByJob = groupByKey(stays, jobKey);
    for (const [key, ofJob] of staysByJob) {
      const known = entries.get(key);
      const same = ofJob.find(({ allocationId }) => allocationId === known?.allocationId);
      // The wait begins again after a pause, or if the allocation has moved. An optional move is no progress.
      const hasMoved = same === undefined && !wasMovedOptionally(known, ledger);
      if (known?.isDue === false && (hasMoved || same?.reason.code === "paused")) entries.delete(key);
      const blocked = [same ?? [], ofJob].flat().find(this.isBlocked);
      if (blocked !== undefined) entries.set(key, entryFor(blocked, entries.get(key), clock.nowMs()));
    }

    const unblockedSinceMs = new Map<string, number>();
    for (const [key, entry] of entries) {
      if (staysByJob.get(key)?.some((stay) => this.isBlocked(stay) || hidesOtherReasons(stay))) continue;
      const state = await this.#stateOf(entry, ledger, signal);
      if (state === "unknown") continue;
      const sinceMs = this.#unblockedSinceMs.get(key) ?? clock.monoMs();
      if (state === "gone" || clock.monoMs() - sinceMs >= SETTLED_AFTER_MS) entries.delete(key);
      else unblockedSinceMs.set(key, sinceMs);
    }
    this.#unblockedSinceMs = unblockedSinceMs;
    return [...entries.values()].slice(0, MAX_ENTRIES);
  }

  /** A job also seems unblocked if the leader has not been able to compare its nodes, or has not come to check it. */
  async #stateOf(entry: BlockedMove, ledger: Ledger, signal: AbortSignal) {
    const { nomad, isFrozen, moveLimit, clock } = this.deps;
    try {
      const allocations = await nomad.allocations(entry, { signal });
      const isLive = allocations.some((one) => one.id === entry.allocationId && one.isLive);
      if (!isLive && !wasMovedOptionally(entry, ledger)) return "gone";
      if (!hasTurn(entry, ledger, moveLimit(), clock.nowMs())) return "unknown";
      const { groups } = await nomad.job(entry, { signal });
      return [...groups.values()].flatMap(policiesOf).some(isFrozen) ? "unknown" : "unblocked";
    } catch (error) {
      if (!(error instanceof NomadError)) throw error;
      return error.code === "not-found" ? "gone" : "unknown";
    }
  }
}

/** The leader cannot read the group's health, or Nomad refuses a call. */
export function isRefused({ reason }: Stay): boolean {
  return classOf(reason.code) === "blocked";
}

/** The leader can work, but the allocation stays until a person makes room, or changes or repairs its job. */
export function isStranded({ reason: { code } }: Stay): boolean {
  return classOf(code) === "obstacle" || classOf(code) === "jobFile";
}

function wasMovedOptionally(entry: BlockedMove | undefined, { actions, moves: open }: Ledger): boolean {
  const moves = [...actions.filter(({ isDryRun }) => !isDryRun), ...open.filter(({ phase }) => phase !== "marked")];
  return moves.some(({ allocationId, goal }) => allocationId === entry?.allocationId && isOptional(goal));
}

function hidesOtherReasons(stay: Stay): boolean {
  return isRefused(stay) || classOf(stay.reason.code) === "transient";
}

function entryFor({ namespace, jobId, allocationId, reason }: Stay, known: BlockedMove | undefined, nowMs: number) {
  const text = shortenOutsideCommands(stayText(reason, nowMs), MAX_REASON_LENGTH);
  return { namespace, jobId, allocationId, reason: text, ...seenNow(known, WAIT_MS, nowMs) };
}
