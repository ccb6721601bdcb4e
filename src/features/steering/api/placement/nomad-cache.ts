/**
 * Caches what the tab "Placement" needs from Nomad, for all visitors together. It reads only on request. Each job, client,
 * constraint and policy is read when it first appears. Beyond that, each interval makes at most 15 requests: three lists,
 * nine for one policy's ranks, one for a constraint, and two for changed jobs or else for clients. That is 60 a minute.
 */
import { undefinedOnError } from "../../../../agents/agent-error.js";
import { isRefusal, NomadError } from "../../../../agents/nomad/api.js";
import { jobKey, type JobName, toJobName } from "../../../../agents/nomad/job-name.js";
import type { JobRevision, MovableJob } from "../../../../agents/nomad/steering/jobs.js";
import { hasMoveMode } from "../../../../agents/nomad/steering/move-keys.js";
import { type Selection, selectJob, withSelection } from "../../../../agents/nomad/steering/selection.js";
import type { NomadUserJobs } from "../../../../agents/nomad/user-jobs.js";
import { forEachConcurrently } from "../../../../base/for-each-concurrently.js";
import type { Clock } from "../../../../runtime/clock.js";
import { type RankedJobReaderDeps, readClientRanks } from "../../explain/job-reader.js";
import { DependentJobs } from "../../moves/dependent-jobs.js";
import { policiesOf } from "../../planner/jobs/movable-groups.js";

const READ_INTERVAL_MS = 15_000;
const JOBS_PER_INTERVAL = 2;
const MAX_CONCURRENT_READS = 4;
/** The time without a request after which the next visitor loads afresh, instead of seeing old data. */
const IDLE_AFTER_MS = 60_000;

export interface NomadCacheDeps {
  nomad: RankedJobReaderDeps["steering"] & Pick<NomadUserJobs, "revisions" | "activeDeployments" | "clientsOutside">;
  /** `following` covers the jobs that IBRL may move, and `all` adds those that only name a policy. */
  scope: "all" | "following";
  clock: Pick<Clock, "monoMs" | "nowMs">;
}

export interface KnownJobs {
  /** The jobs of the scope. Undefined if Nomad did not list the jobs. */
  jobs: MovableJob[] | undefined;
  /** The number of jobs whose present version has not been read. */
  unread: number;
  error: NomadError | undefined;
}

interface CachedJob {
  name: JobName;
  /** The index in Nomad's list, and the one at the last successful read. */
  index: number;
  readIndex?: number;
  triedAtMs?: number;
  revision?: JobRevision | undefined;
  /** Absent for a job that is read only for its templates, which can block the moves of other jobs. */
  job?: MovableJob | undefined;
  error?: NomadError | undefined;
}

/** Holds the results of reads, the oldest first. */
class Reads {
  readonly #results = new Map<string, Promise<unknown>>();
  readonly #failedKeys = new Set<string>();

  /** Callers must use each key for one type. */
  get<T>(key: string, read: () => Promise<T>): Promise<T> {
    const cached = this.#results.get(key) as Promise<T> | undefined;
    if (cached !== undefined) return cached;
    const result = read();
    this.#results.set(key, result);
    result.catch((error: unknown) => isRefusal(error) || this.#failedKeys.add(key));
    return result;
  }

  /** Forgets this many results, and those of the reads that Nomad did not answer. */
  forgetOldest(count: number): void {
    for (const key of [...[...this.#results.keys()].slice(0, count), ...this.#failedKeys]) this.#results.delete(key);
    this.#failedKeys.clear();
  }
}

/** Calls must not overlap. */
export class NomadCache {
  #jobs = new Map<string, CachedJob>();
  #listError: NomadError | undefined;
  #listedAtMs = -Infinity;
  readonly #reads = { lists: new Reads(), ranks: new Reads(), filters: new Reads(), clients: new Reads() };
  readonly #dependents: DependentJobs;

  constructor(private readonly deps: NomadCacheDeps) {
    // It is told of every job that it finds in this list, and so makes no request of its own.
    const runningJobs = async () => [...this.#jobs.values()].flatMap(({ revision }) => revision ?? []);
    this.#dependents = new DependentJobs({ nomad: { job: deps.nomad.job, runningJobs }, clock: deps.clock });
  }

  async jobs(selection: Selection): Promise<KnownJobs> {
    const { clock, scope } = this.deps;
    const ageMs = clock.monoMs() - this.#listedAtMs;
    if (ageMs >= READ_INTERVAL_MS) {
      const changed = await this.#refreshJobs(ageMs >= IDLE_AFTER_MS ? Infinity : JOBS_PER_INTERVAL, selection);
      const { lists, ranks, filters, clients } = this.#reads;
      for (const reads of ageMs >= IDLE_AFTER_MS ? Object.values(this.#reads) : [lists]) reads.forgetOldest(Infinity);
      ranks.forgetOldest(1);
      filters.forgetOldest(1);
      clients.forgetOldest(Math.max(0, JOBS_PER_INTERVAL - changed));
      this.#listedAtMs = clock.monoMs();
    }
    if (this.#listError !== undefined) return { jobs: undefined, unread: 0, error: this.#listError };
    const all = [...this.#jobs.values()];
    return {
      jobs: all.flatMap(({ job }) =>
        job && (isInScope(withSelection(job, selection), scope) || isMatched(job, selection)) ? job : [],
      ),
      unread: all.filter(isOutdated).length,
      error: all.find(({ error }) => error !== undefined)?.error,
    };
  }

  /** Like the following methods, this rejects with NomadError. */
  clients() {
    return this.#reads.lists.get("clients", () => this.deps.nomad.clients());
  }

  client(id: string) {
    return this.#reads.clients.get(id, () => this.deps.nomad.client(id));
  }

  deployments() {
    return this.#reads.lists.get("deployments", () => this.deps.nomad.activeDeployments("*"));
  }

  /** The policies are read again in rotation. */
  ranks(policy: string) {
    return this.#reads.ranks.get(policy, () => readClientRanks(this.deps.nomad, policy));
  }

  /** Keeps a result that was computed from the cached data, until that is read again. */
  derived<T>(key: string, compute: () => Promise<T>): Promise<T> {
    return this.#reads.lists.get(`derived ${key}`, compute);
  }

  /** With these, RankedJobReader.complete() reads only from the cache. */
  readerDeps(): RankedJobReaderDeps {
    const { nomad } = this.deps;
    const { filters } = this.#reads;
    return {
      steering: { ...nomad, clients: () => this.clients(), client: (id) => this.client(id) },
      userJobs: {
        clientsOutside: (filter) => filters.get(filter, () => nomad.clientsOutside(filter)),
        // A row says only that the group is being deployed.
        unpromotedCanaries: async () => new Map(),
      },
      ranks: (policy) => this.ranks(policy),
      dependents: this.#dependents,
    };
  }

  /** Returns how many changed jobs it has read. */
  async #refreshJobs(maxChanged: number, selection: Selection): Promise<number> {
    const listed = await this.deps.nomad.revisions().catch(asNomadError);
    this.#listError = listed instanceof NomadError ? listed : undefined;
    if (listed instanceof NomadError) return 0;
    this.#jobs = new Map(
      listed.map(({ index, ...name }) => [jobKey(name), { ...this.#jobs.get(jobKey(name)), name, index }]),
    );
    const all = [...this.#jobs.values()];
    const isNew = ({ name, triedAtMs, revision, job, error }: CachedJob) =>
      triedAtMs === undefined || (revision && !job && !error && selectJob(selection, name) === "selected");
    // The job that was tried longest ago is first, so that retries of an unreadable job do not starve the others.
    const changed = all
      .filter((one) => !isNew(one) && isOutdated(one))
      .sort((a, b) => (a.triedAtMs ?? 0) - (b.triedAtMs ?? 0))
      .slice(0, maxChanged);
    await forEachConcurrently([...all.filter(isNew), ...changed], MAX_CONCURRENT_READS, (one) =>
      this.#readJob(one, selection),
    );
    return changed.length;
  }

  async #readJob(cached: CachedJob, selection: Selection): Promise<void> {
    const { nomad, scope, clock } = this.deps;
    cached.triedAtMs = clock.monoMs();
    const job = await undefinedOnError("not-found", nomad.job(cached.name)).catch(asNomadError);
    cached.error = job instanceof NomadError ? job : undefined;
    if (job instanceof NomadError) return;
    cached.readIndex = cached.index;
    cached.revision = job && { modifyIndex: cached.index, ...toJobName(job) };
    cached.job = job && (isInScope(job, scope) || selectJob(selection, job) === "selected") ? job : undefined;
    if (job && cached.revision) this.#dependents.remember(cached.revision, job);
  }
}

function isInScope({ groups }: MovableJob, scope: NomadCacheDeps["scope"]): boolean {
  return [...groups.values()].some((group) => hasMoveMode(group) || (scope === "all" && policiesOf(group).length > 0));
}

/** The selection can still skip each of the job's groups. */
function isMatched(job: MovableJob, selection: Selection): boolean {
  return job.isService && selectJob(selection, job) === "selected";
}

function isOutdated({ index, readIndex }: CachedJob): boolean {
  return index !== readIndex;
}

export function asNomadError(error: unknown): NomadError {
  if (error instanceof NomadError) return error;
  throw error;
}
