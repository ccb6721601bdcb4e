/** Measures for how long each copy has had a better node. Only time with known ranks counts. It does no I/O. */
import type { JobName } from "../../../agents/nomad/eligibility.js";
import type { Clock } from "../../../runtime/clock.js";
import type { Following } from "../ledger.js";
import { jobKey, retainJobs } from "../moves/job-turns.js";
import { RANK } from "../ranks/rank.js";
import type { TargetState } from "../ranks/target-moves.js";
import type { RankedCopy } from "./follow-rules.js";

export interface WaitsDeps {
  /** Returns undefined while the policy or its target cannot be read. */
  targetOf: (policy: string) => TargetState | undefined;
  clock: Pick<Clock, "nowMs" | "monoMs">;
}

export interface Wait {
  readonly copy: RankedCopy;
  readonly targetId: string | undefined;
  /** Each pause shifts this beginning. */
  sinceMonoMs: number;
  /** This is the same moment in Unix time, and is only shown. */
  sinceMs: number;
  pausedAtMonoMs: number | undefined;
  /** Ranks that are changing decide whether the copy still has a better node. */
  isUndecided: boolean;
  /** This sentence says why the copy has not moved. */
  reason: string;
}

const FIRST_REASON = "It waits for its turn, because one allocation of a job moves at a time.";
const PAUSED_REASON = "Its wait is paused, because the leader cannot read the policy or find its service.";
const UNDECIDED_REASON = "Its wait is paused while the ranks change.";
/** After a longer pause, the time before it says nothing about the present ranks. */
const MAX_PAUSE_MS = 900_000;

export class Waits {
  readonly #byJob = new Map<string, Wait[]>();

  constructor(private readonly deps: WaitsDeps) {}

  of(name: JobName): readonly Wait[] {
    return this.#byJob.get(jobKey(name)) ?? [];
  }

  stays(): Following["stays"] {
    return this.#all().map((wait) => ({ allocationId: wait.copy.allocation.id, reason: shownReason(wait) }));
  }

  /** Forgets all other jobs. */
  retain(names: readonly JobName[]): void {
    retainJobs(this.#byJob, names);
  }

  pauseAll(): void {
    for (const wait of this.#all()) this.#pause(wait);
  }

  /** Resumes the waits whose ranks are known, and pauses the others. A poor rank is known without the target. */
  resumeKnown(): void {
    for (const [key, waits] of this.#byJob)
      this.#byJob.set(
        key,
        waits.filter((wait) => this.#pausedMs(wait) <= MAX_PAUSE_MS),
      );
    for (const wait of this.#all()) {
      if (wait.isUndecided || (this.#isUnknown(wait) && wait.copy.rank !== RANK.poor)) this.#pause(wait);
      else this.#resume(wait);
    }
  }

  /**
   * Returns a wait for each of the job's `worse` copies. It begins again if the target has moved. The job's other waits
   * end, unless their ranks are unknown or `isUndecided`.
   */
  update(name: JobName, worse: readonly RankedCopy[], isUndecided: (copy: RankedCopy) => boolean): Wait[] {
    const { targetOf, clock } = this.deps;
    const before = new Map(this.of(name).map((wait) => [wait.copy.allocation.id, wait]));
    const waits = worse.map((copy): Wait => {
      const last = before.get(copy.allocation.id);
      before.delete(copy.allocation.id);
      const targetId = targetOf(copy.policy)?.id ?? last?.targetId;
      if (last?.isUndecided === true) this.#resume(last);
      if (last !== undefined && (last.targetId === targetId || copy.isOnFaultyNode)) return { ...last, copy, targetId };
      const beginning = { sinceMonoMs: clock.monoMs(), sinceMs: clock.nowMs(), pausedAtMonoMs: undefined };
      return { copy, targetId, reason: FIRST_REASON, isUndecided: false, ...beginning };
    });
    for (const wait of before.values()) {
      wait.isUndecided = !this.#isUnknown(wait) && isUndecided(wait.copy);
      if (wait.isUndecided) this.#pause(wait);
    }
    const kept = [...before.values()].filter((wait) => wait.isUndecided || this.#isUnknown(wait));
    this.#byJob.set(jobKey(name), [...waits, ...kept]);
    return waits;
  }

  #pause(wait: Wait): void {
    wait.pausedAtMonoMs ??= this.deps.clock.monoMs();
  }

  #resume(wait: Wait): void {
    const pausedMs = this.#pausedMs(wait);
    wait.sinceMonoMs += pausedMs;
    wait.sinceMs += Math.round(pausedMs);
    wait.pausedAtMonoMs = undefined;
    wait.isUndecided = false;
  }

  #pausedMs({ pausedAtMonoMs }: Wait): number {
    return pausedAtMonoMs === undefined ? 0 : this.deps.clock.monoMs() - pausedAtMonoMs;
  }

  #all(): Wait[] {
    return [...this.#byJob.values()].flat();
  }

  #isUnknown({ copy }: Wait): boolean {
    return this.deps.targetOf(copy.policy) === undefined;
  }
}

function shownReason({ isUndecided, pausedAtMonoMs, reason }: Wait): string {
  if (isUndecided) return UNDECIDED_REASON;
  return pausedAtMonoMs === undefined ? reason : PAUSED_REASON;
}
