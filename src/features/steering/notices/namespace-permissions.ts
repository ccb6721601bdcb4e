/**
 * Tests in which namespaces the leader may move jobs, so that `cluster explain` can warn before a failover. It plans one
 * job of each. A plan changes nothing, and needs submit-job, which the shipped policies grant with alloc-lifecycle.
 */
import { isRefusal, missingCapability } from "../../../agents/nomad/api.js";
import type { NomadSteering } from "../../../agents/nomad/steering/calls.js";
import type { JobName } from "../../../agents/nomad/job-name.js";
import { groupByKey } from "../../../base/group-by.js";
import type { Clock } from "../../../runtime/clock.js";
import type { NamespacePermission } from "../../placement/leader/leader-report.js";
import type { MovableJobs } from "../planner/jobs/movable-jobs.js";

/** Nomad logs each refusal, but an operator who has granted the permission wants to see that soon. */
const RETEST_AFTER_MS = { allowed: 300_000, otherwise: 60_000 };
/** Nomad validates a job before it checks the token, so a plan can fail without a result. */
const MAX_TRIED_JOBS = 3;

export interface NamespacePermissionsDeps {
  nomad: Pick<NomadSteering, "planExtraAllocation">;
  jobs: Pick<MovableJobs, "get">;
  /** The namespace that counts as allowed before its first test, because the election has tested it. */
  ownNamespace: string;
  clock: Pick<Clock, "monoMs">;
}

export class NamespacePermissions {
  readonly #tests = new Map<string, { result: NamespacePermission | undefined; dueAtMs: number }>();

  constructor(private readonly deps: NamespacePermissionsDeps) {}

  results(): NamespacePermission[] {
    const { ownNamespace } = this.deps;
    const tested = [...this.#tests.values()].flatMap(({ result }) => result ?? []);
    return tested.some(({ name }) => name === ownNamespace) ? tested : [{ name: ownNamespace }, ...tested];
  }

  /** Takes the jobs that follow their ranks. Rejects with NomadError if Nomad does not respond. */
  async update(jobs: readonly JobName[], signal: AbortSignal): Promise<void> {
    const { clock } = this.deps;
    const byNamespace = groupByKey(jobs, ({ namespace }) => namespace);
    for (const name of this.#tests.keys()) if (!byNamespace.has(name)) this.#tests.delete(name);
    for (const [name, candidates] of byNamespace) {
      const last = this.#tests.get(name);
      if (last !== undefined && clock.monoMs() < last.dueAtMs) continue;
      const result = (await this.#test(candidates, signal)) ?? last?.result;
      const isAllowed = result !== undefined && result.refusal === undefined;
      this.#tests.set(name, { result, dueAtMs: clock.monoMs() + RETEST_AFTER_MS[isAllowed ? "allowed" : "otherwise"] });
    }
  }

  async #test(jobs: readonly JobName[], signal: AbortSignal): Promise<NamespacePermission | undefined> {
    const { nomad } = this.deps;
    for (const name of jobs.slice(0, MAX_TRIED_JOBS)) {
      try {
        const job = await this.deps.jobs.get(name, [], signal);
        const [group = ""] = job.groups.keys();
        await nomad.planExtraAllocation(job, group, { signal });
        return { name: name.namespace };
      } catch (error) {
        if (!isRefusal(error)) throw error;
        if (error.code === "permission")
          return { name: name.namespace, refusal: error.message, permission: missingCapability(error) };
      }
    }
    return undefined;
  }
}
