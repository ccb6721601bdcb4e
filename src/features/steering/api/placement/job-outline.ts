/** Reduces a job to what the web UI may show. Every local user can open that page, and a job file can hold secrets. */
import { type NodeRequirement, requirementsByGroup } from "../../../../agents/nomad/node-filters.js";
import type { MovableJob } from "../../../../agents/nomad/steering/jobs.js";
import { omitUndefined } from "../../../../base/omit-undefined.js";
import type { RankedJob } from "../../explain/ranked-job.js";
import {
  policiesOf,
  reasonNotToFollow,
  reasonNotToRebalance,
  rebalanceModeOf,
} from "../../planner/jobs/movable-groups.js";
import { ownRulesOf } from "../../planner/jobs/own-blocks.js";
import { hasSideSpread, renderedBlocksOf } from "../../planner/jobs/rendered-blocks.js";
import { type GroupObstacle, stayText } from "../../moves/stay-reason.js";
import { policyOfAttribute, SIDE_KEY_PREFIX } from "../../ranks/rank.js";

/** The words of other obstacles can quote the job file, such as the path of a mount. */
const PUBLIC_OBSTACLES: readonly GroupObstacle["code"][] = [
  "not-opted-in",
  "not-a-service",
  "not-one-policy",
  "group-too-small",
];

/** Returns the job without allocations and ranks, or undefined if it names no policy and is not rebalanced. */
export function outlineOf(job: MovableJob, nowMs: number): RankedJob | undefined {
  const { namespace, jobId, isParent, datacenters, pool, crossesDatacenters } = job;
  const requirements = requirementsByGroup(job.document);
  const groups = [...job.groups].map(([name, group]) => {
    const obstacle = reasonNotToFollow(job, group);
    const againstRebalancing = reasonNotToRebalance(job, group);
    const required = requirements.get(name) ?? [];
    return {
      name,
      policies: policiesOf(group),
      ...(obstacle && { reasonNotToFollow: obstacleText(obstacle, nowMs) }),
      ...(job.isService && { count: group.count }),
      crossesDatacenters: group.crossesDatacenters,
      keepsDatacenter: group.keepsDatacenter,
      rebalancing: {
        hasKey: group.hasRebalanceKey,
        ...omitUndefined({
          mode: rebalanceModeOf(group),
          obstacle: againstRebalancing && obstacleText(againstRebalancing, nowMs),
        }),
      },
      hasSideSpread: hasSideSpread(group),
      ...omitUndefined({ blocks: renderedBlocksOf(group) }),
      hasUnreadConstraints: required.some((one) => !isOnRank(one) && !one.isImplicit),
      copies: [],
      ownRules: ownRulesOf(group).filter((rule) => rule.includes(SIDE_KEY_PREFIX)),
      // The constraint of `policy render --hard` holds no secret, and rules out only refused nodes.
      requirements: required
        .filter(isOnRank)
        .map(({ name: text, constraint }) => ({ name: text, ...omitUndefined({ constraint }), excludedIds: [] })),
      problems: [],
      hasUnreadChecks: false,
      canCancelRanks: false,
    };
  });
  if (groups.every(({ policies, rebalancing }) => policies.length === 0 && !rebalancing.mode)) return undefined;
  return { namespace, jobId, isParent, datacenters, pool: pool || "default", crossesDatacenters, groups, rankings: [] };
}

function isOnRank({ constraint }: NodeRequirement): boolean {
  return policyOfAttribute(constraint?.attribute ?? "") !== undefined;
}

function obstacleText(obstacle: GroupObstacle, nowMs: number): string {
  return PUBLIC_OBSTACLES.includes(obstacle.code)
    ? stayText(obstacle, nowMs)
    : "The cause is in the job file. Run `hypercore cluster explain` for details.";
}
