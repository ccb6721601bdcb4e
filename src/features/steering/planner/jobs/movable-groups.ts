/** Decides which groups of a user's job may move. It does no I/O. */
import type { GroupAllocation } from "../../../../agents/nomad/steering/allocations.js";
import type { MovableGroup, MovableJob } from "../../../../agents/nomad/steering/jobs.js";
import { DRY_RUN, FOLLOW_META_KEY, type MoveMode } from "../../../../agents/nomad/steering/move-keys.js";
import { reasonTooSmall, riskOfMoving, tieToNode } from "../../moves/allocation-rules.js";
import type { GroupObstacle } from "../../moves/stay-reason.js";
import { policyOfAttribute, RANK, type Rank, type RankedClient } from "../../ranks/rank.js";

/** Stands for the policy of a group whose affinities name none. It gives every client the rank for no data. */
export const NO_POLICY = "";

/** Describes a live allocation that IBRL may move, with the rank of its client by the policy of its group. */
export interface MovableAllocation {
  allocation: GroupAllocation;
  group: MovableGroup;
  client: RankedClient;
  policy: string;
  rank: Rank;
  /** The node's network is bad. A node that only breaks a rule, such as a price limit, is not faulty. */
  isOnFaultyNode: boolean;
}

export interface Cluster {
  clients: readonly RankedClient[];
  /** The IDs of the bad and the unresponsive clients. */
  avoided: ReadonlySet<string>;
  /** The bad clients that IBRL has made ineligible, if only in a dry run, by ID. */
  ineligible: ReadonlyMap<string, { isDryRun: boolean }>;
}

/** Returns the policies whose ranks the group's affinities name. */
export function policiesOf({ affinities }: MovableGroup): string[] {
  return [...new Set(affinities.flatMap(({ attribute }) => policyOfAttribute(attribute) ?? []))];
}

/** Returns undefined while the client's rank is not confirmed. */
export function rankOf({ ranks }: RankedClient, policy: string): Rank | undefined {
  return policy === NO_POLICY ? RANK.noData : ranks.get(policy);
}

export function nameOf({ node, name, id }: RankedClient): string {
  return node ?? name ?? id.slice(0, 8);
}

export function followModeOf(group: MovableGroup): MoveMode | undefined {
  if (policiesOf(group).length !== 1) return undefined;
  if (group.isDryRun) return DRY_RUN;
  return group.followsRanks ? "true" : undefined;
}

/** A group without a policy does not follow, and so needs the key or the selection. A group of one has nothing to even out. */
export function rebalanceModeOf(group: MovableGroup): MoveMode | undefined {
  const { length } = policiesOf(group);
  return group.count > 1 && (length === 1 || (length === 0 && isAsked(group))) ? group.rebalanceMode : undefined;
}

export function isAsked({ hasRebalanceKey, selection }: MovableGroup): boolean {
  return hasRebalanceKey || selection === "selected";
}

/** Returns what keeps the group from being rebalanced, whether or not it has opted in. */
export function reasonNotToRebalance(job: MovableJob, group: MovableGroup, mayMark = false): GroupObstacle | undefined {
  if (!job.isService) return { code: "not-a-service" };
  return tieToNode(group) ?? reasonTooSmall(group) ?? riskOfMoving(group, mayMark);
}

/** Returns why no allocation of the group follows the ranks, or undefined if they do, if only in a dry run. */
export function reasonNotToFollow(job: MovableJob, group: MovableGroup, mayMark = false): GroupObstacle | undefined {
  if (!job.isService) return { code: "not-a-service" };
  const hasOptedIn = job.followsRanks || job.isDryRun;
  if (hasOptedIn && !group.followsRanks && !group.isDryRun) return { code: "opted-out", key: FOLLOW_META_KEY };
  if (policiesOf(group).length !== 1) return { code: "not-one-policy" };
  const obstacle = tieToNode(group) ?? reasonTooSmall(group);
  return obstacle ?? (hasOptedIn ? riskOfMoving(group, mayMark) : { code: "not-opted-in" });
}

/** Returns true if the group's allocations move, or get a reason to stay that a notice can report. */
export function isConsidered(job: MovableJob, group: MovableGroup): boolean {
  const obstacle = reasonTooSmall(group) ?? tieToNode(group);
  const hasOptedIn = (followModeOf(group) ?? rebalanceModeOf(group)) !== undefined;
  return job.isService && hasOptedIn && (obstacle === undefined || obstacle.code === "must-not-overlap");
}

/** Such a group never moves, but its owner learns why it stays uneven. */
export function isTiedButRebalanced(job: MovableJob, group: MovableGroup): boolean {
  return job.isService && rebalanceModeOf(group) !== undefined && tieToNode(group) !== undefined;
}

export function isSingle({ group }: MovableAllocation): boolean {
  return group.count === 1;
}
