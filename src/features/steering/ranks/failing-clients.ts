/**
 * Marks the clients on which allocations fail to start, as with a full disk. A marked client gets rank 5, which neither
 * attracts allocations nor drives healthy ones away. The marks are kept in memory.
 */
import { undefinedOnError } from "../../../agents/agent-error.js";
import { NomadError } from "../../../agents/nomad/api.js";
import type { NomadSteering } from "../../../agents/nomad/steering/calls.js";
import { jobKey, type JobName } from "../../../agents/nomad/job-name.js";
import type { GroupAllocation } from "../../../agents/nomad/steering/allocations.js";
import type { FailedAllocation, NomadUserJobs } from "../../../agents/nomad/user-jobs.js";
import { groupByKey } from "../../../base/group-by.js";
import type { Clock } from "../../../runtime/clock.js";
import { RANK, type RankedClient } from "./rank.js";

export interface FailingClientsDeps {
  nomad: Pick<NomadUserJobs, "failedAllocations"> & Pick<NomadSteering, "allocations">;
  clock: Pick<Clock, "nowMs" | "monoMs">;
}

interface Mark {
  atMonoMs: number;
  /** The job that the leader's status reports for this mark. It is one of those in `evidence`. */
  jobId: string;
  clientName: string;
  evidence: readonly FailedAllocation[];
}

const READ_INTERVAL_MS = 30_000;
const MIN_FAILURES = 2;
const FAILURE_WINDOW_MS = 600_000;
export const MARK_TTL_MS = 3_600_000;
/** IBRL's own job fails on each client that has not received the program yet. */
export const CONTROLLER_JOB = "hypercore-ibrl-controller";

export class FailingClients {
  readonly #marks = new Map<string, Mark>();
  #readAtMonoMs = -Infinity;
  #readError: string | undefined;

  constructor(private readonly deps: FailingClientsDeps) {}

  marked(): { id: string; jobId: string }[] {
    return [...this.#marks].map(([id, { jobId }]) => ({ id, jobId }));
  }

  warnings(): string[] {
    const byJob = groupByKey([...this.#marks.values()], ({ jobId }) => jobId);
    const warnings = [...byJob].map(([jobId, marks]) => {
      const names = marks.map(({ clientName }) => clientName).join(", ");
      return `Allocations of job ${jobId} failed to start on ${names}. A client with failed starts gets rank 5 for an hour.`;
    });
    if (this.#readError !== undefined) warnings.push(`The leader cannot see failed allocations: ${this.#readError}`);
    return warnings;
  }

  /** A failed read leaves the marks as they are, and does not hold up the ranks. Rejects only if aborted. */
  async update(clients: readonly RankedClient[], signal: AbortSignal): Promise<void> {
    const monoMs = this.deps.clock.monoMs();
    for (const [id, { atMonoMs }] of this.#marks) if (monoMs - atMonoMs >= MARK_TTL_MS) this.#marks.delete(id);
    if (monoMs - this.#readAtMonoMs < READ_INTERVAL_MS) return;
    this.#readAtMonoMs = monoMs;
    try {
      await this.#reconcile(clients, signal);
      this.#readError = undefined;
    } catch (error) {
      if (!(error instanceof NomadError) || signal.aborted) throw error;
      this.#readError = error.message;
    }
  }

  async #reconcile(clients: readonly RankedClient[], signal: AbortSignal): Promise<void> {
    const { nomad, clock } = this.deps;
    const failures = (await nomad.failedAllocations({ signal })).filter((one) => isFailedStart(one, clock.nowMs()));
    for (const [id, { evidence }] of this.#marks) if (!blamesClient(evidence, failures)) this.#marks.delete(id);

    const byJob = new Map<string, readonly GroupAllocation[] | undefined>();
    const allocationsOf = async (name: JobName) => {
      const key = jobKey(name);
      if (!byJob.has(key)) byJob.set(key, await undefinedOnError("not-found", nomad.allocations(name, { signal })));
      return byJob.get(key) ?? [];
    };
    for (const [id, onClient] of groupByKey(failures, ({ clientId }) => clientId)) {
      if (!blamesClient(onClient, failures) || !this.#mayMark(id, clients)) continue;
      const evidence: FailedAllocation[] = [];
      for (const one of onClient) if (worksElsewhere(one, await allocationsOf(one))) evidence.push(one);
      const [first] = evidence;
      if (first !== undefined && blamesClient(evidence, failures))
        this.#marks.set(id, { atMonoMs: clock.monoMs(), jobId: first.jobId, clientName: first.clientName, evidence });
    }
  }

  /** If allocations fail on more than a third of a pool, the cause is probably not in the clients. */
  #mayMark(id: string, clients: readonly RankedClient[]): boolean {
    const own = clients.find((client) => client.id === id);
    if (own === undefined || this.#marks.has(id)) return false;
    const pool = clients.filter((client) => client.pool === own.pool && client.isSchedulable);
    const unmarked = pool.filter((client) => !this.#marks.has(client.id));
    const isGood = ({ ranks }: RankedClient) => [...ranks.values()].some((rank) => rank <= RANK.rest);
    return (
      pool.length - unmarked.length < Math.ceil(pool.length / 3) && unmarked.some((one) => one !== own && isGood(one))
    );
  }
}

/** An allocation that crashes after a long healthy life says nothing about starts on its client. */
function isFailedStart({ jobId, wasHealthy, createdAtMs, modifiedAtMs }: FailedAllocation, nowMs: number): boolean {
  return jobId !== CONTROLLER_JOB && nowMs - (wasHealthy === true ? createdAtMs : modifiedAtMs) <= FAILURE_WINDOW_MS;
}

function worksElsewhere(failure: FailedAllocation, allocations: readonly GroupAllocation[]): boolean {
  return allocations.some(
    (one) => isTwinElsewhere(one, failure) && one.isLive && one.status === "running" && one.wasHealthy === true,
  );
}

/**
 * Judges the failures on one client against `all` recent ones. Old allocations of a job keep running after its image or
 * artifact has gone. So a job that also fails elsewhere counts only if a second job fails on this client too.
 */
function blamesClient(onClient: readonly FailedAllocation[], all: readonly FailedAllocation[]): boolean {
  const failsOnlyHere = (failure: FailedAllocation) =>
    !all.some(
      (one) => one.jobId === failure.jobId && one.namespace === failure.namespace && isTwinElsewhere(one, failure),
    );
  return new Set(onClient.map(jobKey)).size >= MIN_FAILURES || onClient.filter(failsOnlyHere).length >= MIN_FAILURES;
}

/** Returns true if an allocation of the same job has the failed one's group and version, but another client. */
function isTwinElsewhere(other: GroupAllocation | FailedAllocation, failure: FailedAllocation): boolean {
  return (
    other.group === failure.group && other.jobVersion === failure.jobVersion && other.clientId !== failure.clientId
  );
}
