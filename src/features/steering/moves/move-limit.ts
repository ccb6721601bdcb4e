/**
 * Says how many moves may wait for their replacements at once. Like TCP's slow start, the limit grows with each
 * success. It is kept in memory, so a new leader begins with the minimum. It does no I/O.
 */
import type { StoredMove } from "../ledger.js";
import { isOverdue } from "./move-progress.js";

/** The initial limit. If no replacement becomes healthy, moves cost this many groups an allocation each hour. */
export const MIN_LIMIT = 5;
/** The highest limit, which bounds the harm if starts suddenly hang. The limit also stays within a tenth of the jobs. */
const MAX_LIMIT = 20;
const JOBS_PER_MOVE = 10;

export class MoveLimit {
  /** The stopped allocations whose replacements have served. A round whose write fails sees the same ones again. */
  readonly #served = new Set<string>();
  #movableJobs = 0;

  get value(): number {
    const share = Math.floor(this.#movableJobs / JOBS_PER_MOVE);
    return Math.max(MIN_LIMIT, Math.min(MIN_LIMIT + this.#served.size, share));
  }

  noteServed({ allocationId }: StoredMove): void {
    if (MIN_LIMIT + this.#served.size < MAX_LIMIT) this.#served.add(allocationId);
  }

  /** The limit stays at its minimum while one of the `open` moves has failed or is overdue. */
  update(movableJobs: number, open: readonly StoredMove[], nowMs: number): void {
    this.#movableJobs = movableJobs;
    if (open.some((move) => move.hasFailed === true || isOverdue(move, nowMs))) this.reset();
  }

  reset(): void {
    this.#served.clear();
  }
}
