/** Formats what `cluster explain` says about all jobs that have the blocks of `policy render`. */
import { groupByKey } from "../../../beacon/group-by.js";
import { groupLabel, obstacleLines } from "../../../features/steering/explain/group-summary.js";
import type { GroupExplanation, JobExplanation } from "../../../features/steering/explain/job-explanation.js";
import { type Columns, layOutTable, type TableOptions } from "../../terminal/columns.js";
import { adviceLines, countAllocations, followingText, paragraphsText } from "./job-explanation.js";

interface Row {
  job: JobExplanation;
  group: GroupExplanation;
}

const COLUMNS: Columns<Row> = {
  job: { isLeftAligned: true, shrinkOrder: 1, cell: ({ job }) => job.job },
  namespace: { isLeftAligned: true, shrinkOrder: 3, cell: ({ job }) => job.namespace },
  group: { isLeftAligned: true, shrinkOrder: 2, cell: ({ group }) => group.group },
  policy: { isLeftAligned: true, shrinkOrder: 4, cell: ({ group }) => group.policy ?? undefined },
  copies: { heading: "ON BEST NODES", isLeftAligned: true, cell: countText },
  follows: { isLeftAligned: true, cell: followsText },
};

const NO_JOBS =
  "No job has the affinities of `hypercore policy render`. With ACLs, Nomad shows only the jobs that NOMAD_TOKEN may read.";

export function jobOverviewText(jobs: readonly JobExplanation[], options: TableOptions): string {
  const rows = jobs.flatMap((job) =>
    job.groups.flatMap((group) => (group.policy === null && !group.hasOptedIn ? [] : { job, group })),
  );
  if (rows.length === 0) return NO_JOBS;
  const hidden = rows.every(({ job }) => job.namespace === "default") ? ["namespace"] : [];
  const reasons = rows.flatMap(({ job, group }) => {
    const obstacles = obstacleLines(group);
    if (obstacles.length === 0 && group.reasonToWait !== null) obstacles.push(followingText(group));
    return [...obstacles, ...adviceLines(group, obstacles)].map((reason) => ({
      reason,
      label: groupLabel(job, group),
    }));
  });
  const isFixable = rows.some(({ group }) => group.cure.length > 0);
  return paragraphsText([
    layOutTable(COLUMNS, rows, options, hidden),
    [...groupByKey(reasons, ({ reason }) => reason)].map(
      ([reason, same]) => `${[...new Set(same.map(({ label }) => label))].join(", ")}: ${reason}`,
    ),
    isFixable
      ? ["If the ranks do not fit a job, `hypercore cluster explain JOB` prints the commands that fix it."]
      : [],
  ]);
}

function followsText({ group }: Row): string {
  if (!group.follows || group.reasonNotSteered !== null) return "no";
  if (!group.areRanksCurrent || group.reasonToWait !== null) return "not now";
  return group.staysInDatacenter ? "in its datacenter" : "yes";
}

function countText({ job, group }: Row): string | undefined {
  if (group.policy === null) return undefined;
  if (job.launchesJobs) return "launches jobs";
  const { best, total } = countAllocations(group);
  return total === 0 ? "no allocation runs" : `${best ?? "?"} of ${total}`;
}
