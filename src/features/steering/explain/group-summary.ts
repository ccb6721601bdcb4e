/** Names a task group, and says briefly what keeps it from its best nodes, for the list of jobs and the web UI. */
import { groupByKey } from "../../../base/group-by.js";
import type { GroupExplanation, JobExplanation } from "./job-explanation.js";

const labelsOf = (groups: readonly { label: string }[]) => [...new Set(groups.map(({ label }) => label))];

export function groupLabel(job: JobExplanation, group: GroupExplanation): string {
  const namespace = job.namespace === "default" ? "" : `${job.namespace}/`;
  return `${namespace}${job.job}${job.groups.length > 1 ? `.${group.group}` : ""}`;
}

/** Returns each reason once, with the groups to which it applies. */
export function shareReasons(remarks: readonly { label: string; reason: string }[]) {
  return [...groupByKey(remarks, ({ reason }) => reason)].map(([reason, same]) => ({ labels: labelsOf(same), reason }));
}

/** Returns what blocks the group's moves. A problem or a pause is left out if a reason to stay already contains it. */
export function obstacleLines(group: GroupExplanation): string[] {
  const reasons = reasonsOf(group);
  const isNew = (line: string) => !reasons.some((reason) => reason.includes(line));
  return [...group.problems.filter(isNew), ...group.pauses.filter(isNew), ...reasons];
}

/** Leaves out the warnings and notes that are part of the `shown` lines. */
export function adviceLines(
  { warnings, moveNotes, crowdingNote }: GroupExplanation,
  shown: readonly string[],
): string[] {
  const isNew = (text: string) => !shown.some((line) => line.includes(text));
  return [
    ...warnings.filter(isNew).map((one) => `Warning: ${one}`),
    ...moveNotes
      .concat(crowdingNote ?? [])
      .filter(isNew)
      .map((one) => `Note: ${one}`),
  ];
}

/** Returns one warning for all groups with outdated or mixed blocks, or nothing if there is no such group. */
export function outdatedBlocksAdvice(groups: readonly { label: string; group: GroupExplanation }[]) {
  const outdated = groups.filter(({ group }) => group.renderCommand !== null);
  const byCommand = groupByKey(outdated, ({ group }) => group.renderCommand);
  const commands = [...byCommand].map(
    ([command, same]) => `\`${command}\`${byCommand.size > 1 ? ` (${labelsOf(same).join(", ")})` : ""}`,
  );
  const reason =
    "Warning: The job's affinity and spread blocks from `policy render` are outdated, " +
    "or mix different outputs of that command. When a zone is full, Nomad can then pile allocations onto one " +
    "client, or use a faulty one. Replace all of these blocks, in the job and in its groups, " +
    `with the output of ${commands.join(" or ")}.`;
  return outdated.length === 0 ? [] : [{ labels: labelsOf(outdated), reason }];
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
