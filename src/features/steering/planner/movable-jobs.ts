/** Keeps the jobs that follow the ranks or are rebalanced, and reads one again only after it has changed. Calls reject with NomadError. */
import type { NomadSteering } from "../../../agents/nomad/steering/calls.js";
import { jobKey, type JobName, toJobName } from "../../../agents/nomad/job-name.js";
import type { GroupAllocation } from "../../../agents/nomad/steering/allocations.js";
import type { MovableJob } from "../../../agents/nomad/steering/jobs.js";
import type { Clock } from "../../../runtime/clock.js";
import { JOB_RECHECK_INTERVAL_MS, retainJobs } from "../moves/job-turns.js";

export interface MovableJobsDeps {
  nomad: Pick<NomadSteering, "followingJobs" | "job">;
  clock: Pick<Clock, "monoMs">;
}

export class MovableJobs {
  /** The jobs of the last list. */
  names: readonly JobName[] = [];
  /** The number of those that are not in a dry run. */
  movingCount = 0;
  /** The keys of those that ask to be rebalanced, for which they need no ranks. */
  rebalanced: ReadonlySet<string> = new Set();
  #listedAtMs = -Infinity;
  readonly #jobs = new Map<string, MovableJob>();

  constructor(private readonly deps: MovableJobsDeps) {}

  async list(signal: AbortSignal): Promise<readonly JobName[]> {
    const { nomad, clock } = this.deps;
    if (clock.monoMs() - this.#listedAtMs < JOB_RECHECK_INTERVAL_MS) return this.names;
    const listed = await nomad.followingJobs({ signal });
    this.names = listed.map(toJobName);
    this.movingCount = listed.filter(({ isDryRun }) => !isDryRun).length;
    this.rebalanced = new Set(listed.filter(({ hasRebalanceKey }) => hasRebalanceKey).map(jobKey));
    this.#listedAtMs = clock.monoMs();
    const unchanged = listed.filter((one) => one.modifyIndex === this.#jobs.get(jobKey(one))?.modifyIndex);
    retainJobs(this.#jobs, unchanged);
    return this.names;
  }

  /** Returns the cached job, or reads it again if one of the live `allocations` has a newer version. */
  async get(name: JobName, allocations: readonly GroupAllocation[], signal: AbortSignal): Promise<MovableJob> {
    const known = this.#jobs.get(jobKey(name));
    const isCurrent = known && allocations.every(({ isLive, jobVersion }) => !isLive || jobVersion <= known.version);
    return isCurrent ? known : this.#read(name, signal);
  }

  /** Reads the job afresh, which must precede a stop. */
  async hasChanged(job: MovableJob, signal: AbortSignal): Promise<boolean> {
    return (await this.#read(job, signal)).modifyIndex !== job.modifyIndex;
  }

  async #read(name: JobName, signal: AbortSignal): Promise<MovableJob> {
    const job = await this.deps.nomad.job(name, { signal });
    if (job.modifyIndex !== undefined) this.#jobs.set(jobKey(name), job);
    return job;
  }
}
