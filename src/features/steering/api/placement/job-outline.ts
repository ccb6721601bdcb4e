/** Reduces a job to what the web UI may show. Every local user can open that page, and a job file can hold secrets. */
import type { MovableJob } from "../../../../agents/nomad/steering/jobs.js";
import type { RankedJob } from "../../explain/ranked-job.js";
import { policiesOf, reasonNotToFollow } from "../../follow/follow-rules.js";
import { hasSideSpread } from "../../follow/sides.js";
import { type GroupObstacle, stayText } from "../../moves/stay-reason.js";

/** The words of other obstacles can quote the job file, such as the path of a mount. */
const PUBLIC_OBSTACLES: readonly GroupObstacle["code"][] = [
  "not-opted-in",
  "not-a-service",
  "not-one-policy",
  "group-too-small",
];

/** Returns the job without allocations and ranks, or undefined if it names no policy. */
export function outlineOf(job: MovableJob, nowMs: number): RankedJob | undefined {
  const { namespace, jobId, isParent, datacenters, pool, crossesDatacenters } = job;
  const groups = [...job.groups].map(([name, group]) => {
    const obstacle = reasonNotToFollow(job, group);
    return {
      name,
      policies: policiesOf(group),
      ...(obstacle && { reasonNotToFollow: obstacleText(obstacle, nowMs) }),
      ...(job.isService && { count: group.count }),
      crossesDatacenters: group.crossesDatacenters,
      hasSideSpread: hasSideSpread(group),
      copies: [],
      ownRules: [],
      requirements: [],
      problems: [],
      hasUnreadChecks: false,
      canCancelRanks: false,
    };
  });
  if (groups.every(({ policies }) => policies.length === 0)) return undefined;
  return { namespace, jobId, isParent, datacenters, pool: pool || "default", crossesDatacenters, groups, rankings: [] };
}

function obstacleText(obstacle: GroupObstacle, nowMs: number): string {
  return PUBLIC_OBSTACLES.includes(obstacle.code)
    ? stayText(obstacle, nowMs)
    : "The reason is in the job file, and `hypercore cluster explain` names it.";
}
