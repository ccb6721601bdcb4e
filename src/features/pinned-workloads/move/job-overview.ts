/**
 * Keeps the placement leader's view of every job that IBRL has placed, its allocations, and its node's health in
 * Consul. Nomad's job list has no meta, so each changed job is read separately. If such a read fails, only that job is
 * affected.
 */
import type { ConsulApi } from "../../../agents/consul/api.js";
import { JOB_PREFIX } from "../../../agents/nomad/job-meta.js";
import type { JobAllocation, ListedJob, NomadJob, NomadJobs } from "../../../agents/nomad/api.js";
import { rejectIfFilteredByAcl } from "../../../agents/consul/complete-read.js";
import { forEachConcurrently } from "../../../base/for-each-concurrently.js";
import type { Clock } from "../../../runtime/clock.js";
import { type BlockingQuery, BlockingQueryCache, nodeListPauseMs } from "../../../runtime/blocking-query-cache.js";
import type { PlacementSettings } from "../../placement/settings.js";
import { type PlacedJob, toPlacedJob } from "./job-check.js";
import type { NodeLiveness } from "./move-rules.js";

const MAX_CONCURRENT_READS = 8;

export interface JobOverviewDeps {
  nomad: Pick<NomadJobs, "jobs" | "allocationsOf" | "job">;
  consul: Pick<ConsulApi, "nodes" | "failedNodes">;
  clock: Pick<Clock, "monoMs" | "sleep">;
  settings: Pick<PlacementSettings, "nomadDownAfterMs">;
  /** The overview calls this as soon as a job, an allocation or a node changes. */
  onChange: () => void;
  /** The overview calls this for each job that it cannot read. */
  onFailure: (jobId: string, error: unknown) => void;
}

export class JobOverview {
  readonly #jobList: BlockingQueryCache<ListedJob[]>;
  readonly #allocations: BlockingQueryCache<JobAllocation[]>;
  readonly #catalogNodes: BlockingQueryCache<readonly string[]>;
  readonly #failedNodes: BlockingQueryCache<readonly string[]>;
  readonly #jobs = new Map<string, NomadJob>();
  /** For each node that is missing from Consul's catalog, the monotonic time when that was first seen. */
  readonly #missingSinceMs = new Map<string, number>();
  #reportedLiveness: (node: string) => NodeLiveness = () => "alive";

  constructor(private readonly deps: JobOverviewDeps) {
    const { nomad, consul, clock, onChange } = deps;
    const watch = <T>(query: BlockingQuery<T>) => new BlockingQueryCache(query, clock, onChange);
    this.#jobList = watch((options) => nomad.jobs(JOB_PREFIX, options));
    this.#allocations = watch((options) => nomad.allocationsOf(JOB_PREFIX, options));
    const queryNodes: BlockingQuery<readonly string[]> = async (options) => {
      const { value, index } = await rejectIfFilteredByAcl(consul.nodes(options), "catalog.nodes", "node:read");
      return { value: value.map(({ node }) => node), index };
    };
    this.#catalogNodes = new BlockingQueryCache(queryNodes, clock, onChange, { pauseMs: nodeListPauseMs });
    // An ACL-filtered response is accepted here, because Consul from 1.20 on also flags it as filtered if it withheld
    // other services' checks. Reading the catalog's nodes already proves that the token has node:read.
    this.#failedNodes = watch<readonly string[]>((options) => consul.failedNodes(options));
  }

  /**
   * Returns the IDs of all jobs that are not stopped, and in `placed` those that could be read. Rejects with NomadError
   * or ConsulError if a list cannot be read.
   */
  async read(signal: AbortSignal): Promise<{ ids: ReadonlySet<string>; placed: PlacedJob[] }> {
    const active = (await this.#jobList.read(signal)).filter(({ stopped }) => !stopped);
    if (active.length === 0) {
      // The watch of the allocations makes Nomad scan all of them whenever any one changes.
      this.#forgetWorkloads();
      return { ids: new Set(), placed: [] };
    }
    const all = await this.#allocations.read(signal);
    const ids = new Set(active.map(({ id }) => id));
    for (const id of this.#jobs.keys()) if (!ids.has(id)) this.#jobs.delete(id);
    await this.#readChangedJobs(active, signal);
    const allocations = new Map(active.map(({ id }): [string, JobAllocation[]] => [id, []]));
    for (const allocation of all) allocations.get(allocation.jobId)?.push(allocation);
    const placed = [...this.#jobs.values()].flatMap((job) => toPlacedJob(job, allocations.get(job.id) ?? []) ?? []);
    await this.#readLiveness(placed, signal);
    return { ids, placed };
  }

  /** The cached catalog can lag by many seconds, so it is read afresh whenever a failover depends on it. */
  async #readLiveness(placed: readonly PlacedJob[], signal: AbortSignal): Promise<void> {
    const [cached, failed] = await Promise.all([this.#catalogNodes.read(signal), this.#failedNodes.read(signal)]);
    const isInDoubt = ({ meta, allocations, count }: PlacedJob) => {
      const { node } = meta.placed;
      if (count === 0 || (meta.batch && hasExited(allocations[0]))) return false;
      // A node that is no longer listed as failed has either recovered or been removed.
      return !cached.includes(node) || (this.#reportedLiveness(node) === "failed" && !failed.includes(node));
    };
    if (placed.some(isInDoubt)) this.#catalogNodes.forget();
    const nodes = new Set(await this.#catalogNodes.read(signal));
    this.#reportedLiveness = (node) => (!nodes.has(node) ? "left" : failed.includes(node) ? "failed" : "alive");
  }

  /**
   * Returns the node's status by Consul's last health report for the node itself, not for its sidecar. Consul also
   * removes a failed server from its catalog after a few seconds. So a missing node counts as failed until Nomad must
   * have noticed a failure, which takes at most twice --nomad-down-after.
   */
  livenessOf(node: string): NodeLiveness {
    const life = this.#reportedLiveness(node);
    if (life !== "left") this.#missingSinceMs.delete(node);
    if (life !== "left") return life;
    const { clock, settings } = this.deps;
    const missingSinceMs = this.#missingSinceMs.getOrInsert(node, clock.monoMs());
    return clock.monoMs() - missingSinceMs > 2 * settings.nomadDownAfterMs ? "left" : "failed";
  }

  forget(): void {
    this.#jobList.forget();
    this.#forgetWorkloads();
  }

  #forgetWorkloads(): void {
    for (const list of [this.#allocations, this.#catalogNodes, this.#failedNodes]) list.forget();
    this.#jobs.clear();
    this.#missingSinceMs.clear();
  }

  async #readChangedJobs(active: readonly ListedJob[], signal: AbortSignal): Promise<void> {
    const changed = active.filter(({ id, modifyIndex }) => (this.#jobs.get(id)?.modifyIndex ?? -1) < modifyIndex);
    await forEachConcurrently(changed, MAX_CONCURRENT_READS, async ({ id }) => {
      try {
        const job = await this.deps.nomad.job(id, { signal });
        if (job !== null) this.#jobs.set(id, job);
      } catch (error) {
        this.deps.onFailure(id, error); // The version of the job that was read before stays in use.
      }
    });
  }
}

function hasExited(allocation: JobAllocation | undefined): boolean {
  return allocation?.clientStatus === "complete" || allocation?.clientStatus === "failed";
}
