/** Names a task group, and says briefly what keeps it from its best nodes, for the list of jobs and the web UI. */
import { groupByKey } from "../../../base/group-by.js";
import type { GroupExplanation, JobExplanation } from "./job-explanation.js";

const labelsOf = (groups: readonly { label: string }[]) => [...new Set(groups.map(({ label }) => label))];

export function groupLabel(
  job: Pick<JobExplanation, "namespace" | "job"> & { groups: readonly unknown[] },
  group: Pick<GroupExplanation, "group">,
): string {
  const namespace = job.namespace === "default" ? "" : `${job.namespace}/`;
  return `${namespace}${job.job}${job.groups.length > 1 ? `.${group.group}` : ""}`;
}

/** Returns each reason once, with the groups to which it applies. */
export function shareReasons(remarks: readonly { label: string; reason: string }[]) {
  return [...groupByKey(remarks, ({ reason }) => reason)].map(([reason, same]) => ({ labels: labelsOf(same), reason }));
}

/** Returns true if the stay only repeats one of the `pauses`, which have lines of their own. */
export function repeatsPause(code: string | null | undefined, pauses: readonly string[]): boolean {
  return code === "replacement-failed" && pauses.length > 0;
}

/** Returns what blocks the group's moves, without the pauses. */
export function obstacleLines(group: GroupExplanation): string[] {
  const reasons = reasonsOf(group);
  // That reason names the unhealthy allocation too.
  const namesOnlyProblem = group.problems.length === 1 && reasons.some(({ code }) => code === "unhealthy");
  const lines = reasons.filter(({ code }) => !repeatsPause(code, group.pauses)).map(({ text }) => text);
  return [...(namesOnlyProblem ? [] : group.problems), ...new Set(lines)];
}

/** Leaves out the notes that are among the `shown` lines. */
export function adviceLines(
  { warnings, moveNotes, rebalancingNote }: GroupExplanation,
  shown: readonly string[],
): string[] {
  const notes = moveNotes.concat(rebalancingNote ?? []).filter((one) => !shown.includes(one));
  return [...warnings.map((one) => `Warning: ${one}`), ...notes.map((one) => `Note: ${one}`)];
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
function reasonsOf(group: GroupExplanation): { text: string; code?: string | null }[] {
  if (group.policy === null && group.asksToRebalance) return [];
  if (group.reasonNotSteered !== null) return [{ text: group.reasonNotSteered }];
  if (group.policy !== null && !group.areRanksCurrent) return [{ text: `The ranks of ${group.policy} are frozen.` }];
  if (group.deploymentWait !== null) return [{ text: group.deploymentWait }];
  const movable = group.copies.filter(({ isFarByDesign }) => !isFarByDesign);
  const others = movable.filter(({ isOnBestNode }) => !isOnBestNode);
  // The owner of a group that has opted in must learn of an obstacle before the failover.
  if (group.reasonNotToFollow !== null && (group.hasOptedIn || others.length > 0))
    return [{ text: `Running allocations are not moved. ${group.reasonNotToFollow}` }];
  // An allocation on a best node has a reason too, if its group should spread out.
  const given = movable.flatMap(({ reasonToStay: text, stayCode: code }) => (text === null ? [] : { text, code }));
  if (given.length > 0 || others.length === 0 || group.movingFrom !== undefined) return given;
  const notes = group.notes.length > 0 ? group.notes : ["The placement leader has found no better node so far."];
  return notes.map((text) => ({ text }));
}
