/** Keeps the jobs that IBRL may move, and reads one again only after it has changed. Calls reject with NomadError. */
import { isDeepStrictEqual } from "node:util";
import type { NomadSteering } from "../../../../agents/nomad/steering/calls.js";
import { jobKey, type JobName, toJobName } from "../../../../agents/nomad/job-name.js";
import type { GroupAllocation } from "../../../../agents/nomad/steering/allocations.js";
import type { MovableJob } from "../../../../agents/nomad/steering/jobs.js";
import { NO_SELECTION, type Selection, withSelection } from "../../../../agents/nomad/steering/selection.js";
import type { Clock } from "../../../../runtime/clock.js";
import { JOB_RECHECK_INTERVAL_MS, retainJobs } from "../../moves/job-turns.js";
import { hasAnyMode } from "../goals.js";

export interface MovableJobsDeps {
  nomad: Pick<NomadSteering, "movableJobs" | "job">;
  clock: Pick<Clock, "monoMs">;
  /** Without it, only a job's own keys count. */
  selection?: () => Selection;
}

export class MovableJobs {
  /** The jobs of the last list. */
  names: readonly JobName[] = [];
  /** The number of those that are not in a dry run. */
  movingCount = 0;
  /** The keys of those that are rebalanced or leave ineligible nodes, for which they need no ranks. */
  withoutRanks: ReadonlySet<string> = new Set();
  #listedAtMs = -Infinity;
  #selection = NO_SELECTION;
  #hasIneligibleNodes = false;
  readonly #jobs = new Map<string, MovableJob>();

  constructor(private readonly deps: MovableJobsDeps) {}

  /** A job that only leaves ineligible nodes is listed only while there is one, so that it costs nothing otherwise. */
  async list(hasIneligibleNodes: boolean, signal: AbortSignal): Promise<readonly JobName[]> {
    const { nomad, clock } = this.deps;
    const selection = this.deps.selection?.() ?? NO_SELECTION;
    if (!isDeepStrictEqual(selection, this.#selection)) {
      this.#selection = selection;
      this.#listedAtMs = -Infinity;
      this.#jobs.clear();
    }
    const isFresh = clock.monoMs() - this.#listedAtMs < JOB_RECHECK_INTERVAL_MS;
    if (isFresh && hasIneligibleNodes === this.#hasIneligibleNodes) return this.names;
    const all = await nomad.movableJobs({ selection, withLeaving: hasIneligibleNodes, signal });
    this.#hasIneligibleNodes = hasIneligibleNodes;
    retainJobs(
      this.#jobs,
      all.filter((one) => one.modifyIndex === this.#jobs.get(jobKey(one))?.modifyIndex),
    );
    // A namespace can have many jobs of which no group is selected. They cost no request until they change.
    const listed = all.filter((one) => !one.isSelected || one.isLeaving || this.#mayMove(one));
    this.names = listed.map(toJobName);
    this.movingCount = listed.filter(({ isDryRun }) => !isDryRun).length;
    this.withoutRanks = new Set(
      listed.filter((one) => one.hasRebalanceKey || one.isSelected || one.isLeaving).map(jobKey),
    );
    this.#listedAtMs = clock.monoMs();
    return this.names;
  }

  /** Returns the cached job, or reads it again if one of the live `allocations` has a newer version. */
  async get(name: JobName, allocations: readonly GroupAllocation[], signal: AbortSignal): Promise<MovableJob> {
    const known = this.#jobs.get(jobKey(name));
    const isCurrent = known && allocations.every(({ isLive, jobVersion }) => !isLive || jobVersion <= known.version);
    return isCurrent ? known : this.#read(name, signal);
  }

  /** Returns undefined if the job has not been read since its last change. */
  cached(name: JobName): MovableJob | undefined {
    return this.#jobs.get(jobKey(name));
  }

  /** Reads the job afresh, which must precede a stop. */
  async hasChanged(job: MovableJob, signal: AbortSignal): Promise<boolean> {
    return (await this.#read(job, signal)).modifyIndex !== job.modifyIndex;
  }

  /** Returns true also for a job that has not been read yet. */
  #mayMove(name: JobName): boolean {
    const groups = this.#jobs.get(jobKey(name))?.groups.values();
    return groups === undefined || [...groups].some(hasAnyMode);
  }

  async #read(name: JobName, signal: AbortSignal): Promise<MovableJob> {
    const job = withSelection(await this.deps.nomad.job(name, { signal }), this.#selection);
    if (job.modifyIndex !== undefined) this.#jobs.set(jobKey(name), job);
    return job;
  }
}
