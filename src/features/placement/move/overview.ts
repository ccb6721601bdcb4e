/**
 * Keeps the placement leader's view of every job that IBRL has placed, its allocations, and its node's health in
 * Consul. Nomad's job list has no meta, so each changed job is read separately. If such a read fails, only that job is
 * affected.
 */
import { JOB_PREFIX } from "../../../agents/nomad/job-meta.js";
import type { JobAllocation, ListedJob, NomadJob } from "../../../agents/nomad/api.js";
import { requireComplete } from "../../../agents/consul/complete-read.js";
import { forEachOf } from "../../../agents/for-each-of.js";
import { type BlockingQuery, WatchedList } from "../../../runtime/watched-list.js";
import { type PlacedJob, placedJob } from "./job-check.js";
import type { NodeLife } from "./move-rules.js";
import type { Parts } from "../parts.js";
import { newestVersion } from "../workload-status.js";

const READS_AT_ONCE = 8;

export class Overview {
  readonly #listed: WatchedList<ListedJob[]>;
  readonly #allocations: WatchedList<JobAllocation[]>;
  readonly #nodes: WatchedList<ReadonlySet<string>>;
  readonly #failed: WatchedList<readonly string[]>;
  readonly #jobs = new Map<string, NomadJob>();
  /**
   * The map holds, for each node that is missing from Consul's catalog, the monotonic time when that was first seen.
   */
  readonly #goneAtMs = new Map<string, number>();
  #life: (node: string) => NodeLife = () => "alive";

  constructor(
    private readonly deps: Pick<Parts, "nomad" | "consul" | "clock" | "settings">,
    onChange: () => void,
    private readonly onFailure: (jobId: string, error: unknown) => void,
  ) {
    const { nomad, consul, clock } = deps;
    const followed = <T>(ask: BlockingQuery<T>) => new WatchedList(ask, clock, onChange);
    this.#listed = followed((options) => nomad.jobs(JOB_PREFIX, options));
    this.#allocations = followed((options) => nomad.allocationsOf(JOB_PREFIX, options));
    this.#nodes = followed(async (options) => {
      const { value, index } = await requireComplete(consul.nodes(options), "catalog.nodes", "node:read");
      return { value: new Set(value.map(({ node }) => node)), index };
    });
    // This read does not use requireComplete(), because Consul from 1.20 on also flags the list as filtered if it
    // withheld other services' checks. The node list above already proves that the token has node:read.
    this.#failed = followed((options) => consul.failedNodes(options));
  }

  /**
   * Returns the IDs of all jobs that are not stopped, and in `placed` those that could be read. Rejects with NomadError
   * or ConsulError if a list cannot be read.
   */
  async read(signal: AbortSignal): Promise<{ ids: ReadonlySet<string>; placed: PlacedJob[] }> {
    const [listed, all, nodes, failed] = await Promise.all([
      this.#listed.read(signal),
      this.#allocations.read(signal),
      this.#nodes.read(signal),
      this.#failed.read(signal),
    ]);
    this.#life = (node) => (!nodes.has(node) ? "left" : failed.includes(node) ? "failed" : "alive");
    const active = listed.filter(({ stopped }) => !stopped);
    const ids = new Set(active.map(({ id }) => id));
    for (const id of this.#jobs.keys()) if (!ids.has(id)) this.#jobs.delete(id);
    await this.#readChanged(active, signal);
    const allocations = new Map(active.map(({ id }): [string, JobAllocation[]] => [id, []]));
    for (const allocation of all) allocations.get(allocation.jobId)?.push(allocation);
    const placed = [...this.#jobs.values()].flatMap(
      (job) => placedJob(job, newestVersion(allocations.get(job.id) ?? [])) ?? [],
    );
    return { ids, placed };
  }

  /**
   * Returns the node's status by Consul's last health report for the node itself, not for its sidecar. Consul also
   * removes a failed server from its catalog after a few seconds. So a missing node counts as failed until Nomad must
   * have noticed a failure, which takes at most twice --nomad-down-after.
   */
  lifeOf(node: string): NodeLife {
    const life = this.#life(node);
    if (life !== "left") this.#goneAtMs.delete(node);
    if (life !== "left") return life;
    const { clock, settings } = this.deps;
    const goneAtMs = this.#goneAtMs.get(node) ?? clock.monoMs();
    this.#goneAtMs.set(node, goneAtMs);
    return clock.monoMs() - goneAtMs > 2 * settings.nomadDownAfterMs ? "left" : "failed";
  }

  forget(): void {
    for (const list of [this.#listed, this.#allocations, this.#nodes, this.#failed]) list.forget();
    this.#jobs.clear();
    this.#goneAtMs.clear();
  }

  async #readChanged(active: readonly ListedJob[], signal: AbortSignal): Promise<void> {
    const changed = active.filter(({ id, modifyIndex }) => (this.#jobs.get(id)?.modifyIndex ?? -1) < modifyIndex);
    await forEachOf(changed, READS_AT_ONCE, async ({ id }) => {
      try {
        const job = await this.deps.nomad.job(id, { signal });
        if (job !== null) this.#jobs.set(id, job);
      } catch (error) {
        this.onFailure(id, error); // The version of the job that was read before stays in use.
      }
    });
  }
}
