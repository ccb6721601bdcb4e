/** Says when it is a copy's turn to move. It does no I/O. */
import type { JobName } from "../../../agents/nomad/eligibility.js";
import { formatUtcTime } from "../../../beacon/text/time-text.js";
import type { AllocationMove } from "../ledger.js";
import { isOverdue } from "../moves/allocation-rules.js";
import { jobKey } from "../moves/job-turns.js";
import type { TargetState } from "../ranks/target-moves.js";
import { isSingle, type RankedCopy } from "./follow-rules.js";
import type { Wait } from "./waits.js";

/** A copy moves after a better node has existed for this long. */
export interface FollowDelays {
  usualMs: number;
  afterFailoverMs: number;
}

/** With the minute for which a changed rank is held, a bad node is left about as soon as by --nomad-eligibility. */
const MAX_WAIT_ON_FAULTY_NODE_MS = 60_000;
/** If no replacement gets healthy, this many more groups lose a copy in each ten minutes. */
const MAX_REPLACING = 5;

export function usualWaitMs({ isOnFaultyNode }: RankedCopy, { usualMs }: FollowDelays): number {
  return isOnFaultyNode ? Math.min(usualMs, MAX_WAIT_ON_FAULTY_NODE_MS) : usualMs;
}

/** A single copy is down during its move, so it waits longer for a database that might return. */
export function waitMs(copy: RankedCopy, target: TargetState | undefined, delays: FollowDelays): number {
  const isQuick = target?.isFollowedQuickly === true && !isSingle(copy);
  return Math.min(usualWaitMs(copy, delays), isQuick ? delays.afterFailoverMs : Infinity);
}

export function reasonToWait(wait: Wait, forMs: number, monoMs: number, nowMs: number): string | undefined {
  if (monoMs - wait.sinceMonoMs >= forMs) return undefined;
  return `It can move after ${formatUtcTime(wait.sinceMs + forMs, nowMs)} UTC, if its node stays worse.`;
}

/** An outdated best rank would attract the replacement. */
export function reasonToAwaitRanks({ isOnFaultyNode }: RankedCopy, areWritesBehind: boolean): string | undefined {
  return areWritesBehind && !isOnFaultyNode ? "It waits until the leader has written all changed ranks." : undefined;
}

/** What keeps one service down could keep down the next one too. */
export function reasonToAwaitSingle(copy: RankedCopy, replacing: readonly AllocationMove[]): string | undefined {
  const previous = isSingle(copy) ? replacing.find((move) => move.isSingle === true) : undefined;
  return previous && `It waits until job ${previous.jobId} is healthy again, because one single copy moves at a time.`;
}

/** A job must wait for its own replacement, and for a place among the groups that recover side by side. */
export function hasTurn(name: JobName, replacing: readonly AllocationMove[], nowMs: number): boolean {
  const awaited = replacing.filter((move) => !isOverdue(move, nowMs));
  return awaited.length < MAX_REPLACING && !awaited.some((move) => jobKey(move) === jobKey(name));
}
