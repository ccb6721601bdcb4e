/**
 * Holds back routine changes of rank during a broken update. A write makes Nomad evaluate the system jobs that can
 * reach the client. After a failed deployment, each evaluation gives the bad version to further nodes.
 */
import { NomadError } from "../../../agents/nomad/api.js";
import { allowsDatacenter } from "../../../agents/nomad/steering/placement-rules.js";
import type { FailedUpdate, NomadUserJobs } from "../../../agents/nomad/user-jobs.js";
import type { Clock } from "../../../runtime/clock.js";
import type { MetadataChange } from "./client-metadata.js";
import { LOAN_KEY } from "./loans/mark.js";
import { RANK, type RankedClient, rankKey, SIDE_KEY_PREFIX } from "./rank.js";

/** A deployment can stay failed for ever. */
const MAX_WAIT_MS = 3_600_000;

export interface UpdateGuardDeps {
  userJobs: Pick<NomadUserJobs, "failedUpdates">;
  clock: Pick<Clock, "monoMs">;
}

export class UpdateGuard {
  #waitingSinceMs: number | undefined;
  #lastRead: FailedUpdate[] = [];

  constructor(private readonly deps: UpdateGuardDeps) {}

  /** Returns the changes to write now, and a warning if others wait. Rejects only if aborted. */
  async admit(
    changes: readonly MetadataChange[],
    signal: AbortSignal,
  ): Promise<{ admitted: readonly MetadataChange[]; warnings: string[] }> {
    const routine = changes.filter(isRoutine);
    const failed = routine.length === 0 ? [] : await this.#failedUpdates(signal);
    const waiting = new Set(routine.filter(({ client }) => failed.some((job) => reaches(job, client))));
    const monoMs = this.deps.clock.monoMs();
    this.#waitingSinceMs = waiting.size === 0 ? undefined : (this.#waitingSinceMs ?? monoMs);
    if (this.#waitingSinceMs === undefined || monoMs - this.#waitingSinceMs >= MAX_WAIT_MS)
      return { admitted: changes, warnings: [] };
    const warnings = failed
      .filter((job) => routine.some(({ client }) => reaches(job, client)))
      .map(
        ({ jobId, namespace }) =>
          "Rank changes are delayed for up to an hour, because writing them would make Nomad roll out the failed " +
          `update of the system job ${jobId} (namespace ${namespace}) to more clients. ` +
          "Correct or revert that job.",
      );
    return { admitted: changes.filter((change) => !waiting.has(change)), warnings: warnings.sort() };
  }

  /** A failed read must not stop the writes of faults, or those of a leader whose token may not read jobs. */
  async #failedUpdates(signal: AbortSignal): Promise<FailedUpdate[]> {
    try {
      this.#lastRead = await this.deps.userJobs.failedUpdates({ signal });
    } catch (error) {
      if (!(error instanceof NomadError) || signal.aborted) throw error;
    }
    return this.#lastRead;
  }
}

/** A first rank, the end of a loan, a fault and a recovery are not routine. The removal of a rank is, and so is any side. */
function isRoutine({ client, meta }: MetadataChange): boolean {
  const healthyKeys = [...client.ranks].filter(([, rank]) => rank <= RANK.rest).map(([policy]) => rankKey(policy));
  const entries = Object.entries(meta).filter(([key]) => !key.startsWith(SIDE_KEY_PREFIX));
  return entries.every(([key, rank]) =>
    key === LOAN_KEY ? rank !== null : rank === null || (Number(rank) <= RANK.rest && healthyKeys.includes(key)),
  );
}

function reaches({ pool, datacenters }: FailedUpdate, client: RankedClient): boolean {
  return (pool === "all" || pool === client.pool) && allowsDatacenter(datacenters, client.datacenter);
}
