/**
 * Caches what the tab "Placement" needs from Nomad, for all visitors together. It reads only on request. After the
 * first load, each interval makes at most 12 requests: one lists the jobs, two read changed jobs, and nine read one
 * policy's ranks. That is at most 60 requests a minute.
 */
import { undefinedOnError } from "../../../../agents/agent-error.js";
import { forEachConcurrently } from "../../../../base/for-each-concurrently.js";
import { NomadError } from "../../../../agents/nomad/api.js";
import type { NomadSteering } from "../../../../agents/nomad/steering/calls.js";
import { hasMoveMode } from "../../../../agents/nomad/steering/move-keys.js";
import { jobKey, type JobName } from "../../../../agents/nomad/job-name.js";
import type { NomadUserJobs } from "../../../../agents/nomad/user-jobs.js";
import type { Clock } from "../../../../runtime/clock.js";
import { readClientRanks } from "../../explain/job-reader.js";
import type { ClientRank, RankedJob } from "../../explain/ranked-job.js";
import { outlineOf } from "./job-outline.js";

const READ_INTERVAL_MS = 12_000;
const JOBS_PER_INTERVAL = 2;
const MAX_CONCURRENT_READS = 4;
/** The time without a request after which the next visitor loads afresh, instead of seeing old data. */
const IDLE_AFTER_MS = 60_000;

export interface NomadCacheDeps {
  nomad: Pick<NomadSteering, "job" | "clientsWithMeta"> & Pick<NomadUserJobs, "revisions">;
  scope: "all" | "following";
  clock: Pick<Clock, "monoMs" | "nowMs">;
}

export interface KnownJobs {
  /** The jobs that name a policy or are rebalanced. Undefined if Nomad did not list the jobs. */
  jobs: RankedJob[] | undefined;
  /** The number of jobs whose present version has not been read. */
  unread: number;
  error: NomadError | undefined;
}

interface CachedJob {
  name: JobName;
  /** The index in Nomad's list, and the one at the last successful read. */
  index: number;
  readIndex?: number;
  triedAtMs: number;
  outline?: RankedJob | undefined;
  error?: NomadError | undefined;
}

/** Calls must not overlap. */
export class NomadCache {
  #jobs = new Map<string, CachedJob>();
  #listError: NomadError | undefined;
  #listedAtMs = -Infinity;
  readonly #ranks = new Map<string, { clients: ClientRank[] | NomadError; readAtMs: number; askedAtMs: number }>();

  constructor(private readonly deps: NomadCacheDeps) {}

  async jobs(): Promise<KnownJobs> {
    const { clock } = this.deps;
    const ageMs = clock.monoMs() - this.#listedAtMs;
    if (ageMs >= READ_INTERVAL_MS) {
      const hasNeverListed = this.#listError !== undefined && this.#jobs.size === 0;
      await this.#refreshJobs(ageMs >= IDLE_AFTER_MS || hasNeverListed ? Infinity : JOBS_PER_INTERVAL);
      this.#listedAtMs = clock.monoMs();
    }
    if (this.#listError !== undefined) return { jobs: undefined, unread: 0, error: this.#listError };
    const all = [...this.#jobs.values()];
    return {
      jobs: all.flatMap(({ outline }) => outline ?? []),
      unread: all.filter(isOutdated).length,
      error: all.find(({ error }) => error !== undefined)?.error,
    };
  }

  /** Returns the policy's cached ranks. If visitors watch several policies, these are refreshed in rotation. */
  async ranks(policy: string): Promise<ClientRank[] | NomadError> {
    const { nomad, clock } = this.deps;
    const nowMs = clock.monoMs();
    for (const [name, { askedAtMs }] of this.#ranks) if (nowMs - askedAtMs >= IDLE_AFTER_MS) this.#ranks.delete(name);
    const cached = this.#ranks.get(policy);
    if (cached !== undefined) {
      cached.askedAtMs = nowMs;
      const all = [...this.#ranks.values()];
      const isTooSoon = all.some(({ readAtMs }) => nowMs - readAtMs < READ_INTERVAL_MS);
      const watched = all.filter(({ askedAtMs }) => nowMs - askedAtMs < 2 * READ_INTERVAL_MS);
      if (isTooSoon || watched.some(({ readAtMs }) => readAtMs < cached.readAtMs)) return cached.clients;
    }
    const clients = await readClientRanks(nomad, policy).catch(asNomadError);
    this.#ranks.set(policy, { clients, readAtMs: clock.monoMs(), askedAtMs: nowMs });
    return clients;
  }

  async #refreshJobs(maxReads: number): Promise<void> {
    const listed = await this.deps.nomad.revisions(this.deps.scope).catch(asNomadError);
    this.#listError = listed instanceof NomadError ? listed : undefined;
    if (listed instanceof NomadError) return;
    this.#jobs = new Map(
      listed.map(({ index, ...name }) => [
        jobKey(name),
        { triedAtMs: 0, ...this.#jobs.get(jobKey(name)), name, index },
      ]),
    );
    // The job that was tried longest ago is first, so that retries of an unreadable job do not starve the others.
    const due = [...this.#jobs.values()].filter(isOutdated).sort((a, b) => a.triedAtMs - b.triedAtMs);
    await forEachConcurrently(due.slice(0, maxReads), MAX_CONCURRENT_READS, (cached) => this.#readJob(cached));
  }

  async #readJob(cached: CachedJob): Promise<void> {
    const { nomad, scope, clock } = this.deps;
    cached.triedAtMs = clock.monoMs();
    const job = await undefinedOnError("not-found", nomad.job(cached.name)).catch(asNomadError);
    cached.error = job instanceof NomadError ? job : undefined;
    if (job instanceof NomadError) return;
    cached.readIndex = cached.index;
    cached.outline = job && (scope === "all" || hasMoveMode(job)) ? outlineOf(job, clock.nowMs()) : undefined;
  }
}

function isOutdated({ index, readIndex }: CachedJob): boolean {
  return index !== readIndex;
}

function asNomadError(error: unknown): NomadError {
  if (error instanceof NomadError) return error;
  throw error;
}
