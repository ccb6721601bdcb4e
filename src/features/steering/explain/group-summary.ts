/** Names a task group, and words the advice that several views of it share. */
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

/** Returns true if the stay only repeats one of the `pauses`, which have lines of their own. */
export function repeatsPause(code: string | null | undefined, pauses: readonly string[]): boolean {
  return code === "replacement-failed" && pauses.length > 0;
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
