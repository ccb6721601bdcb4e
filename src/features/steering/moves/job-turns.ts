/** Lets jobs take turns in the search for an allocation to move, so that no job holds up the others. */
import { isRefusal, type NomadError } from "../../../agents/nomad/api.js";
import { jobKey, type JobName } from "../../../agents/nomad/job-name.js";
import type { Clock } from "../../../runtime/clock.js";

/**
 * If none of a job's allocations could be moved, the job is checked again only after this time, because a check can run
 * a plan on Nomad's leader.
 */
export const JOB_RECHECK_INTERVAL_MS = 30_000;

export interface JobTurnsDeps {
  clock: Pick<Clock, "monoMs">;
  /** Gets each job about which Nomad refuses a call. */
  onRefusal: (name: JobName, error: NomadError) => void;
}

export interface TurnRules {
  /** A job without its turn stays due. */
  hasTurn?: (name: JobName) => boolean;
  goesFirst?: (name: JobName) => boolean;
}

export class JobTurns {
  /** For each job, the monotonic time before which it is not checked again. */
  readonly #nextCheckAtMsByJob = new Map<string, number>();

  constructor(private readonly deps: JobTurnsDeps) {}

  /**
   * Checks the jobs that are due until `check` has a result, and forgets the jobs that are not among `names`. Rejects
   * with NomadError if Nomad does not respond.
   */
  async find<T>(
    names: readonly JobName[],
    check: (name: JobName) => Promise<T | undefined>,
    { hasTurn = () => true, goesFirst = () => false }: TurnRules = {},
  ): Promise<T | undefined> {
    const { clock, onRefusal } = this.deps;
    retainJobs(this.#nextCheckAtMsByJob, names);
    const dueAtMs = (name: JobName) => this.#nextCheckAtMsByJob.get(jobKey(name)) ?? Number.MIN_SAFE_INTEGER;
    const due = names.filter((name) => dueAtMs(name) <= clock.monoMs() && hasTurn(name));
    // The job that has waited longest is next, so that neither a large job nor one whose calls fail takes every turn.
    due.sort((a, b) => Number(goesFirst(b)) - Number(goesFirst(a)) || dueAtMs(a) - dueAtMs(b));
    for (const name of due) {
      try {
        const found = await check(name);
        this.postpone(name, found === undefined ? JOB_RECHECK_INTERVAL_MS : 0);
        if (found !== undefined) return found;
      } catch (error) {
        this.postpone(name, JOB_RECHECK_INTERVAL_MS);
        if (!isRefusal(error)) throw error;
        onRefusal(name, error);
      }
    }
    return undefined;
  }

  /** Gives the job the next turn. */
  makeDue(name: JobName): void {
    this.#nextCheckAtMsByJob.delete(jobKey(name));
  }

  /** Skips the job for `forMs`, so that other jobs go first. */
  postpone(name: JobName, forMs: number): void {
    this.#nextCheckAtMsByJob.set(jobKey(name), this.deps.clock.monoMs() + forMs);
  }
}

/** Deletes the entries of all other jobs from a map that is keyed by jobKey(). */
export function retainJobs(byJob: Map<string, unknown>, names: readonly JobName[]): void {
  const keys = new Set(names.map(jobKey));
  for (const key of byJob.keys()) if (!keys.has(key)) byJob.delete(key);
}
