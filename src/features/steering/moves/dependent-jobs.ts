/** Finds the jobs and groups that a move would restart, because one of their templates lists the moving group's service. */
import { isSingleItemError, NomadError } from "../../../agents/nomad/api.js";
import { canReturn, type GroupService, isUnknown } from "../../../agents/nomad/calls/service-uses.js";
import type { Lookup } from "../../../agents/nomad/calls/template-lookups.js";
import { jobKey, type JobName, toJobName } from "../../../agents/nomad/job-name.js";
import type { NomadSteering } from "../../../agents/nomad/steering/calls.js";
import type { JobRevision, MovableGroup, MovableJob } from "../../../agents/nomad/steering/jobs.js";
import { forEachConcurrently } from "../../../base/for-each-concurrently.js";
import type { Clock } from "../../../runtime/clock.js";
import { retainJobs } from "./job-turns.js";
import { jobText } from "./move-step.js";
import type { GroupObstacle } from "./stay-reason.js";

export interface DependentJobsDeps {
  nomad: Pick<NomadSteering, "runningJobs" | "job">;
  clock: Pick<Clock, "monoMs">;
  /** Is told of a job that Nomad does not return, and whose templates are therefore not respected. */
  onSkipped?: (job: JobName, error: NomadError) => void;
}

interface KnownJob extends JobRevision {
  lookups: readonly Lookup[];
  listsAllServices: boolean;
}

/** The questions within this time share one list of the jobs. */
const LIST_TTL_MS = 10_000;
const MAX_CONCURRENT_READS = 4;

/** Nomad is asked only about a group with services, and a job is read again only after it has changed. */
export class DependentJobs {
  readonly #byKey = new Map<string, KnownJob>();
  readonly #skipped = new Map<string, JobName>();
  #updating: Promise<void> | undefined;
  #updatedAtMs = -Infinity;

  constructor(private readonly deps: DependentJobsDeps) {}

  /** Takes note of a job that the caller has read anyway. */
  remember(revision: JobRevision, job: MovableJob): void {
    const groups = [...job.groups.values()];
    this.#byKey.set(jobKey(revision), {
      modifyIndex: revision.modifyIndex,
      lookups: groups.flatMap(unwantedRestarts),
      listsAllServices: groups.some(({ count, templates }) => count > 0 && templates.listsAllServices),
      ...toJobName(revision),
    });
  }

  /**
   * Returns a reason for each of the group's services that a template looks up, and last one for the lookups whose name is
   * unknown. Rejects with NomadError.
   */
  async obstacles(job: MovableJob, groupName: string, signal?: AbortSignal): Promise<GroupObstacle[]> {
    const moving = job.groups.get(groupName);
    if (moving === undefined || moving.services.length === 0) return [];
    const others = (await this.#knownJobs(signal)).filter(
      (one) => one.lookups.length > 0 && jobKey(one) !== jobKey(job),
    );
    const restartedBy = (services: readonly GroupService[], counts: (lookup: Lookup) => boolean) => {
      // Nomad's registry has separate services in each namespace.
      const isRestarted = ({ namespace }: JobName, lookups: readonly Lookup[]) =>
        lookups.some(
          (lookup) =>
            counts(lookup) &&
            (lookup.provider === "consul" || namespace === job.namespace) &&
            services.some((service) => canReturn(lookup, service)),
        );
      const jobs = others.filter((one) => isRestarted(one, one.lookups)).map(jobText);
      // A known lookup in the group itself is a reason of its own (`restarts-itself`), and a group of one has no siblings.
      const lookupsOf = (group: MovableGroup) =>
        unwantedRestarts(group).filter((lookup) => group !== moving || (isUnknown(lookup) && group.count > 1));
      const groups = [...job.groups].flatMap(([name, group]) => (isRestarted(job, lookupsOf(group)) ? name : []));
      return jobs.length + groups.length === 0 ? [] : [{ jobs: jobs.sort(), groups }];
    };
    return [
      ...moving.services.flatMap((service) =>
        restartedBy([service], (lookup) => !isUnknown(lookup)).map(
          (restarted) => ({ code: "restarts-others", service: service.name, ...restarted }) as const,
        ),
      ),
      ...restartedBy(moving.services, isUnknown).map(
        (restarted) => ({ code: "unknown-lookup", ...restarted }) as const,
      ),
    ];
  }

  /** Returns the first by name of the jobs that have a template over all services. Rejects with NomadError. */
  async jobListingAllServices(signal?: AbortSignal): Promise<string | undefined> {
    const jobs = (await this.#knownJobs(signal)).filter(({ listsAllServices }) => listsAllServices);
    return jobs.map(jobText).sort()[0];
  }

  async #knownJobs(signal: AbortSignal | undefined): Promise<KnownJob[]> {
    if (this.deps.clock.monoMs() - this.#updatedAtMs >= LIST_TTL_MS)
      await (this.#updating ??= this.#update(signal).finally(() => (this.#updating = undefined)));
    return [...this.#byKey.values()];
  }

  async #update(signal: AbortSignal | undefined): Promise<void> {
    const { nomad, clock, onSkipped } = this.deps;
    const listed = await nomad.runningJobs({ signal });
    const isKnown = (one: JobRevision) =>
      one.modifyIndex !== undefined && one.modifyIndex === this.#byKey.get(jobKey(one))?.modifyIndex;
    retainJobs(this.#byKey, listed.filter(isKnown));
    retainJobs(this.#skipped, listed);
    await forEachConcurrently(
      listed.filter((one) => !isKnown(one)),
      MAX_CONCURRENT_READS,
      async (revision) => {
        try {
          this.remember(revision, await nomad.job(revision, { signal }));
        } catch (error) {
          // One job that cannot be read must not stop the moves of all others.
          if (!concernsOneJob(error)) throw error;
          const key = jobKey(revision);
          if (error.code !== "not-found" && !this.#skipped.has(key)) onSkipped?.(toJobName(revision), error);
          this.#skipped.set(key, toJobName(revision));
        }
      },
    );
    this.#updatedAtMs = clock.monoMs();
  }
}

function unwantedRestarts({ count, mayRestart, templates }: MovableGroup): readonly Lookup[] {
  return count === 0 || mayRestart ? [] : templates.restarting;
}

function concernsOneJob(error: unknown): error is NomadError {
  return (error instanceof NomadError && ["permission", "rejected"].includes(error.code)) || isSingleItemError(error);
}
