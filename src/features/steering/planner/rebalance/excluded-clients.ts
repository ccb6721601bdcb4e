/**
 * Asks Nomad which clients a group's constraints rule out. A zone of such clients would otherwise look empty for ever, and
 * their drains and faults would hold the group up.
 */
import { isRefusal } from "../../../../agents/nomad/api.js";
import { requirementsByGroup } from "../../../../agents/nomad/node-filters.js";
import type { MovableJob } from "../../../../agents/nomad/steering/jobs.js";
import type { NomadUserJobs } from "../../../../agents/nomad/user-jobs.js";
import type { Clock } from "../../../../runtime/clock.js";

export interface ExcludedClientsDeps {
  userJobs: Pick<NomadUserJobs, "clientsOutside">;
  clock: Pick<Clock, "monoMs">;
}

/** A client that joins meanwhile counts as allowed. The plan before a stop would correct that. */
const TTL_MS = 300_000;
/** A client that has just started registers before it has detected its drivers, and so looks excluded for a moment. */
const AFTER_NEW_TARGET = { forMs: 60_000, ttlMs: 20_000 };

export class ExcludedClients {
  readonly #byFilter = new Map<string, { ids: readonly string[]; atMonoMs: number }>();
  /** A list from before this monotonic time expires early. */
  #settledAtMs = -Infinity;

  constructor(private readonly deps: ExcludedClientsDeps) {}

  noteNewTarget(): void {
    this.#settledAtMs = this.deps.clock.monoMs() + AFTER_NEW_TARGET.forMs;
  }

  /** Returns the clients' IDs. Rejects with NomadError. */
  async of(job: MovableJob, group: string): Promise<Set<string>> {
    const { clock } = this.deps;
    for (const [key, { atMonoMs }] of this.#byFilter)
      if (clock.monoMs() - atMonoMs >= (atMonoMs < this.#settledAtMs ? AFTER_NEW_TARGET.ttlMs : TTL_MS))
        this.#byFilter.delete(key);
    const excluded: (readonly string[])[] = [];
    for (const { filter } of requirementsByGroup(job.document).get(group) ?? []) {
      if (filter === undefined) continue;
      const known = this.#byFilter.get(filter) ?? { ids: await this.#read(filter), atMonoMs: clock.monoMs() };
      this.#byFilter.set(filter, known);
      excluded.push(known.ids);
    }
    return new Set(excluded.flat());
  }

  /** Nomad refuses a filter with an invalid regular expression. */
  async #read(filter: string): Promise<readonly string[]> {
    try {
      return await this.deps.userJobs.clientsOutside(filter);
    } catch (error) {
      if (isRefusal(error)) return [];
      throw error;
    }
  }
}
