/** Recognizes a service job whose update will not end until a person acts. It does no I/O. */
import type { GroupAllocation } from "../../../agents/nomad/steering/allocations.js";
import type { DeployingGroups } from "../../../agents/nomad/steering/health.js";
import type { MovableJob } from "../../../agents/nomad/steering/jobs.js";
import {
  canaryGroupsOf,
  lacksCanary,
  olderVersionRunning,
  revertCommand,
} from "../../../agents/nomad/steering/stuck-job.js";
import type { GroupObstacle } from "./stay-reason.js";

export interface JobState {
  job: MovableJob;
  /** The allocations of all groups. */
  allocations: readonly GroupAllocation[];
  deploying: DeployingGroups;
}

/** Returns why the group stays until its job is repaired. */
export function stalledUpdate(state: JobState, group: string): GroupObstacle | undefined {
  const { all, unplaced } = state.deploying;
  if (all.length === 0) return failedUpdate(state, group);
  return all.includes(group) && unplaced.length > 0 ? { code: "deployment-blocked", groups: unplaced } : undefined;
}

/**
 * Returns why the group stays until the job is reverted. A stop in any group would wake a stuck job. While Nomad
 * has the failed deployment of a rolling update, only the groups stay that it has left half done, because their
 * replacements would run the failed version.
 */
function failedUpdate({ job, allocations, deploying }: JobState, group: string): GroupObstacle | undefined {
  const { namespace, jobId, version, document } = job;
  const isStuck = !deploying.hasFailed || lacksCanary(canaryGroupsOf(document), allocations, version);
  const revertTo = olderVersionRunning(
    allocations.filter((one) => isStuck || one.group === group),
    version,
  );
  return revertTo === undefined
    ? undefined
    : { code: "update-failed", revert: revertCommand({ namespace, jobId, revertTo }) };
}
