/** Says when it is an allocation's turn to move. It does no I/O. */
import type { JobName } from "../../../agents/nomad/eligibility.js";
import type { AllocationMove } from "../ledger.js";
import { isOverdue } from "../moves/allocation-rules.js";
import { jobKey } from "../moves/job-turns.js";
import type { StayReason } from "../moves/stay-reason.js";
import type { TargetState } from "../ranks/target-moves.js";
import { isSingle, type RankedAllocation } from "./follow-rules.js";
import type { Wait } from "./waits.js";

/** An allocation moves after a better node has existed for this long. */
export interface FollowDelays {
  usualMs: number;
  afterFailoverMs: number;
}

/** With the minute for which a changed rank is held, a bad node is left about as soon as by --nomad-eligibility. */
const MAX_WAIT_ON_FAULTY_NODE_MS = 60_000;
/** If no replacement gets healthy, this many more groups lose an allocation in each ten minutes. */
const MAX_REPLACING = 5;

export function usualWaitMs({ isOnFaultyNode }: RankedAllocation, { usualMs }: FollowDelays): number {
  return isOnFaultyNode ? Math.min(usualMs, MAX_WAIT_ON_FAULTY_NODE_MS) : usualMs;
}

/** A single allocation is down during its move, so it waits longer for a database that might return. */
export function waitMs(ranked: RankedAllocation, target: TargetState | undefined, delays: FollowDelays): number {
  const isQuick = target?.isFollowedQuickly === true && !isSingle(ranked);
  return Math.min(usualWaitMs(ranked, delays), isQuick ? delays.afterFailoverMs : Infinity);
}

export function reasonToWait(wait: Wait, forMs: number, monoMs: number): StayReason | undefined {
  if (monoMs - wait.sinceMonoMs >= forMs) return undefined;
  return { code: "waiting", untilMs: wait.sinceMs + forMs };
}

/** An outdated best rank would attract the replacement. */
export function reasonToAwaitRanks(
  { isOnFaultyNode }: RankedAllocation,
  areWritesBehind: boolean,
): StayReason | undefined {
  return areWritesBehind && !isOnFaultyNode ? { code: "ranks-not-written" } : undefined;
}

/** What keeps one service down could keep down the next one too. */
export function reasonToAwaitSingle(
  ranked: RankedAllocation,
  replacing: readonly AllocationMove[],
): StayReason | undefined {
  const previous = isSingle(ranked) ? replacing.find((move) => move.isSingle === true) : undefined;
  return previous && { code: "other-replacement", jobId: previous.jobId };
}

/** A job must wait for its own replacement, and for a place among the groups that recover side by side. */
export function hasTurn(name: JobName, replacing: readonly AllocationMove[], nowMs: number): boolean {
  const awaited = replacing.filter((move) => !isOverdue(move, nowMs));
  return awaited.length < MAX_REPLACING && !awaited.some((move) => jobKey(move) === jobKey(name));
}
