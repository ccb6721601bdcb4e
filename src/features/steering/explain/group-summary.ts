/** Names a task group, and says briefly what keeps it from its best nodes, for the list of jobs and the web UI. */
import type { GroupExplanation, JobExplanation } from "./job-explanation.js";

export function groupLabel(job: JobExplanation, group: GroupExplanation): string {
  const namespace = job.namespace === "default" ? "" : `${job.namespace}/`;
  return `${namespace}${job.job}${job.groups.length > 1 ? `.${group.group}` : ""}`;
}

/** The leader's reason for a stay often names the problem or the pause already. */
export function obstacleLines(group: GroupExplanation): string[] {
  const reasons = reasonsOf(group);
  const isNew = (line: string) => !reasons.some((reason) => reason.includes(line));
  return [...group.problems.filter(isNew), ...group.pauses.filter(isNew), ...reasons];
}

/** Returns the first obstacle, because the later ones matter only once it is gone. */
function reasonsOf(group: GroupExplanation): string[] {
  if (group.reasonNotSteered !== null) return [group.reasonNotSteered];
  if (group.policy !== null && !group.areRanksCurrent) return [`The ranks of ${group.policy} are frozen.`];
  if (group.deploymentWait !== null) return [group.deploymentWait];
  const movable = group.copies.filter(({ isFarByDesign }) => !isFarByDesign);
  const others = movable.filter(({ isOnBestNode }) => !isOnBestNode);
  // The owner of a group that has opted in must learn of an obstacle before the failover.
  if (group.reasonNotToFollow !== null && (group.hasOptedIn || others.length > 0))
    return [`Running allocations are not moved. ${group.reasonNotToFollow}`];
  // An allocation on a best node has a reason too, if its group should spread out.
  const given = new Set(movable.flatMap(({ reasonToStay }) => reasonToStay ?? []));
  if (given.size > 0 || others.length === 0 || group.movingFrom !== undefined) return [...given];
  return group.notes.length > 0 ? group.notes : ["The placement leader has found no better node so far."];
}
