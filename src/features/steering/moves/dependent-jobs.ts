/** Finds the jobs and groups that a move would restart, because one of their templates lists the moving group's service. */
import { isSingleItemError, NomadError } from "../../../agents/nomad/api.js";
import { canReturn, type RestartingQuery, restartingQueries } from "../../../agents/nomad/calls/service-uses.js";
import { jobKey, type JobName, toJobName } from "../../../agents/nomad/job-name.js";
import type { NomadSteering } from "../../../agents/nomad/steering/calls.js";
import type { JobRevision, MovableJob } from "../../../agents/nomad/steering/jobs.js";
import { forEachConcurrently } from "../../../base/for-each-concurrently.js";
import type { JsonObject } from "../../../base/json/json-fields.js";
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
  queries: readonly RestartingQuery[];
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
  remember(revision: JobRevision, document: JsonObject): void {
    const { modifyIndex } = revision;
    this.#byKey.set(jobKey(revision), { modifyIndex, queries: restartingQueries(document), ...toJobName(revision) });
  }

  /** Returns a reason for each of the group's services that a template lists. Rejects with NomadError. */
  async obstacles(job: MovableJob, groupName: string, signal?: AbortSignal): Promise<GroupObstacle[]> {
    const services = job.groups.get(groupName)?.services ?? [];
    if (services.length === 0) return [];
    if (this.deps.clock.monoMs() - this.#updatedAtMs >= LIST_TTL_MS)
      await (this.#updating ??= this.#update(signal).finally(() => (this.#updating = undefined)));
    // The group's own templates are a reason of their own (`restarts-itself`).
    const inOwnJob = restartingQueries(job.document).filter(({ group }) => group !== groupName);
    const others = [...this.#byKey.values()].filter((one) => jobKey(one) !== jobKey(job));
    return services.flatMap((service) => {
      const lists = (query: RestartingQuery) => canReturn(query, service);
      // Nomad's registry has separate services in each namespace.
      const sees = ({ namespace }: JobName) => service.provider === "consul" || namespace === job.namespace;
      const jobs = others.filter((one) => sees(one) && one.queries.some(lists)).map(jobText);
      const groups = [...new Set(inOwnJob.filter(lists).map(({ group }) => group))];
      if (jobs.length + groups.length === 0) return [];
      return { code: "restarts-others", service: service.name, jobs: jobs.sort(), groups };
    });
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
          this.remember(revision, (await nomad.job(revision, { signal })).document);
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

function concernsOneJob(error: unknown): error is NomadError {
  return (error instanceof NomadError && ["permission", "rejected"].includes(error.code)) || isSingleItemError(error);
}
