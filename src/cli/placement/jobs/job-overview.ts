/** Formats what `cluster explain` says about all jobs that have the blocks of `policy render`, or are rebalanced. */
import { launcherOf } from "../../../agents/nomad/job-name.js";
import { DRY_RUN } from "../../../agents/nomad/steering/move-keys.js";
import { groupBy } from "../../../base/group-by.js";
import {
  adviceLines,
  groupLabel,
  obstacleLines,
  outdatedBlocksAdvice,
  shareReasons,
} from "../../../features/steering/explain/group-summary.js";
import type { GroupExplanation, JobExplanation } from "../../../features/steering/explain/job-explanation.js";
import { type Columns, layOutTable, type TableOptions } from "../../terminal/columns.js";
import { countAllocations, followingText, paragraphsText } from "./job-explanation.js";

interface ListedGroup {
  /** A run has the name of the periodic or parameterized job that launched it. */
  job: JobExplanation;
  group: GroupExplanation;
  isRun: boolean;
}

interface Row extends ListedGroup {
  /** The same group in each of the job's runs. */
  runs: GroupExplanation[];
}

const COLUMNS: Columns<Row> = {
  job: { isLeftAligned: true, shrinkOrder: 1, cell: ({ job }) => job.job },
  namespace: { isLeftAligned: true, shrinkOrder: 3, cell: ({ job }) => job.namespace },
  group: { isLeftAligned: true, shrinkOrder: 2, cell: ({ group }) => group.group },
  policy: { isLeftAligned: true, shrinkOrder: 4, cell: ({ group }) => group.policy ?? undefined },
  copies: { heading: "ON BEST NODES", isLeftAligned: true, cell: countText },
  follows: { isLeftAligned: true, cell: followsText },
  balance: { isLeftAligned: true, cell: balanceText },
};

const NO_JOBS =
  "No job contains the affinity or spread blocks from `hypercore policy render`, or sets ibrl_rebalance. " +
  "With ACLs, Nomad shows only the jobs that NOMAD_TOKEN may read.";

/** Gathering can be a choice, so all such groups share this line. */
const GATHERED =
  "Note: All allocations run in one zone or on one client, which is a single point of failure. " +
  "If that is not intended, run `hypercore cluster explain JOB` for a fix.";

export function jobOverviewText(jobs: readonly JobExplanation[], options: TableOptions): string {
  const listed = jobs.flatMap(listedGroups);
  const rows = rowsOf(listed);
  if (rows.length === 0) return NO_JOBS;
  const hidden = rows.every(({ job }) => job.namespace === "default") ? ["namespace"] : [];
  if (!rows.some(({ group }) => group.asksToRebalance)) hidden.push("balance");
  if (rows.every(({ group }) => group.policy === null && !group.hasOptedIn)) hidden.push("policy", "copies", "follows");
  const labelled = listed.map(({ job, group }) => ({ label: groupLabel(job, group), group }));
  const remarks = labelled.flatMap(({ label, group }) => remarksOn(group).map((reason) => ({ reason, label })));
  for (const { label, group } of labelled) if (group.gatheringNote !== null) remarks.push({ reason: GATHERED, label });
  const lines = [...shareReasons(remarks), ...outdatedBlocksAdvice(labelled)];
  const isFixable = rows.some(({ group }) => group.cure.length > 0);
  return paragraphsText([
    layOutTable(COLUMNS, rows, options, hidden),
    lines.map(({ labels, reason }) => `${labels.join(", ")}: ${reason}`),
    isFixable
      ? [
          "If the ranks do not match the nodes that a job may use, `hypercore cluster explain JOB` prints the commands to fix that.",
        ]
      : [],
  ]);
}

function listedGroups(own: JobExplanation): ListedGroup[] {
  const job = { ...own, job: launcherOf(own.job) };
  return job.groups
    .filter(({ policy, hasOptedIn, asksToRebalance }) => policy !== null || hasOptedIn || asksToRebalance)
    .map((group) => ({ job, group, isRun: job.job !== own.job }));
}

function rowsOf(listed: readonly ListedGroup[]): Row[] {
  const keyOf = ({ job, group }: ListedGroup) => JSON.stringify([job.namespace, job.job, group.group, group.policy]);
  return groupBy(listed, keyOf).map((same) => ({
    ...same[0],
    runs: same.filter(({ isRun }) => isRun).map(({ group }) => group),
  }));
}

function remarksOn(group: GroupExplanation): string[] {
  const lines = [...group.pauses, ...obstacleLines(group)];
  if (group.movingFrom !== undefined || (lines.length === 0 && group.reasonToWait !== null))
    lines.unshift(followingText(group));
  return [...lines, ...adviceLines(group, lines)];
}

function followsText({ group }: Row): string {
  if (group.movingFrom !== undefined) return "moving";
  if (group.isDryRun) return "dry run";
  if (!group.follows || group.reasonNotSteered !== null) return "no";
  if (!group.areRanksCurrent || group.reasonToWait !== null) return "not now";
  return group.staysInDatacenter ? "in its datacenter" : "yes";
}

function balanceText({ group }: Row): string | undefined {
  if (group.rebalances === null) return undefined;
  if (group.movingFrom !== undefined) return "moving";
  if (group.copies.length !== group.count) return "incomplete";
  return `${group.isUneven ? "uneven" : "even"}${group.rebalances === DRY_RUN ? " (dry run)" : ""}`;
}

function countText({ job, group, runs }: Row): string | undefined {
  if (group.policy === null) return undefined;
  if (runs.length === 0) return job.launchesJobs ? "launches jobs" : shareText(group);
  const share = shareText({ copies: runs.flatMap(({ copies }) => copies), count: null });
  return `${share} (${runs.length} ${runs.length === 1 ? "run" : "runs"})`;
}

function shareText(group: Pick<GroupExplanation, "copies" | "count">): string {
  const { best, far, total } = countAllocations(group);
  if (total === 0) return "none running";
  return `${best ?? "?"} of ${total}${far > 0 ? `, ${far} spread out` : ""}`;
}
