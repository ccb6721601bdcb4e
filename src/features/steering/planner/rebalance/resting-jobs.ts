/**
 * Lets the leader check a job less often while it is even, or its job file keeps it in place, because each check lists its
 * allocations. A rest ends early if the job changes, or if a client becomes a possible target, as after a drain. It does no I/O.
 */
import type { MovableJob } from "../../../../agents/nomad/steering/jobs.js";
import type { Clock } from "../../../../runtime/clock.js";

/** Up to 200 jobs then cost 40 lists a minute. With 20 jobs or fewer, a rest is over before the next check is due. */
const REST_PER_JOB_MS = 1_500;
const MAX_REST_MS = 300_000;

export class RestingJobs {
  /** The monotonic time at which each rest ends. A job that has changed is another object. */
  #endsAtMs = new WeakMap<MovableJob, number>();
  #targets: ReadonlySet<string> = new Set();

  constructor(private readonly clock: Pick<Clock, "monoMs">) {}

  /** Takes the IDs of the clients to which a group could move now. Returns true if one is new. */
  observe(targets: readonly string[]): boolean {
    const hasNewTarget = targets.some((id) => !this.#targets.has(id));
    if (hasNewTarget) this.#endsAtMs = new WeakMap();
    this.#targets = new Set(targets);
    return hasNewTarget;
  }

  begin(job: MovableJob, allJobs: number): void {
    this.#endsAtMs.set(job, this.clock.monoMs() + Math.min(allJobs * REST_PER_JOB_MS, MAX_REST_MS));
  }

  has(job: MovableJob): boolean {
    return this.clock.monoMs() < (this.#endsAtMs.get(job) ?? -Infinity);
  }
}
