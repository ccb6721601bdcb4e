/** Remembers where each job ran at its last check, to tell without a call to Nomad which jobs need one. */
import { jobKey, type JobName } from "../../../../agents/nomad/job-name.js";
import { retainJobs } from "../../moves/job-turns.js";
import type { RankedClient } from "../../ranks/rank.js";

export class JobClients {
  readonly #idsByJob = new Map<string, readonly string[]>();
  #ranksByClient = new Map<string, RankedClient["ranks"]>();

  record(name: JobName, clientIds: readonly string[]): void {
    this.#idsByJob.set(jobKey(name), clientIds);
  }

  runsOnAny(name: JobName, clientIds: Pick<ReadonlySet<string>, "has">): boolean {
    return this.#idsByJob.get(jobKey(name))?.some((id) => clientIds.has(id)) === true;
  }

  /** Returns the jobs that run on a client with a new rank since the last call, and forgets those not among `names`. */
  withNewRanks(names: readonly JobName[], clients: readonly RankedClient[]): JobName[] {
    retainJobs(this.#idsByJob, names);
    const before = this.#ranksByClient;
    this.#ranksByClient = new Map(clients.map(({ id, ranks }) => [id, ranks]));
    const changed = clients.filter(({ id, ranks }) =>
      [...ranks].some(([policy, rank]) => before.get(id)?.get(policy) !== rank),
    );
    const ids = new Set(changed.map(({ id }) => id));
    return names.filter((name) => this.runsOnAny(name, ids));
  }
}
