/** Formats what `cluster explain` says about a job that has the blocks of `policy render`. */
import type {
  CopyExplanation,
  GroupExplanation,
  JobExplanation,
} from "../../../features/steering/explain/job-explanation.js";
import { type Columns, layOutTable, type TableOptions } from "../../terminal/columns.js";
import { printable } from "../../terminal/printable.js";
import { rankText } from "./rank-text.js";

const shortId = (id: string) => id.slice(0, 8);
const nodeOf = ({ node, clientName, clientId }: CopyExplanation) => node ?? clientName ?? `client ${shortId(clientId)}`;

const COLUMNS: Columns<CopyExplanation> = {
  allocation: {
    isLeftAligned: true,
    cell: ({ allocationId, isCanary }) => shortId(allocationId) + (isCanary ? " (canary)" : ""),
  },
  node: { isLeftAligned: true, cell: nodeOf },
  rank: { isLeftAligned: true, cell: ({ rank }) => rankText(rank) },
};

export function jobExplanationText(job: JobExplanation, options: TableOptions): string {
  const paragraphs = job.groups.flatMap((group) => groupParagraphs(job, group, options));
  if (job.launchesJobs)
    paragraphs.push([`This job launches others. Explain one of those that \`nomad job status ${job.job}\` lists.`]);
  return paragraphsText(paragraphs);
}

export function paragraphsText(paragraphs: readonly (readonly string[])[]): string {
  return paragraphs
    .filter((lines) => lines.length > 0)
    .map((lines) => lines.map(printable).join("\n"))
    .join("\n\n");
}

function groupParagraphs({ job }: JobExplanation, group: GroupExplanation, options: TableOptions): string[][] {
  const { policy } = group;
  const title = `Job ${job}, group ${group.group}`;
  if (policy === null) return [[`${title}: it names no policy.`]];
  const notes = [group.reasonNotSteered ?? [], group.deploymentWait ?? [], group.notes].flat();
  if (group.copies.length === 0)
    return [[`${title}: it names the policy ${policy}, and no copy runs.`, ...notes], group.cure];
  const copies = group.copies.toSorted((a, b) => (a.rank ?? 0) - (b.rank ?? 0) || nodeOf(a).localeCompare(nodeOf(b)));
  return [
    [`${title}: ${summaryText(group)}.`, ...notes, followingText(group)],
    layOutTable(COLUMNS, copies, options).lines,
    [
      ...new Set(copies.flatMap(comparisonLines)),
      ...copies.flatMap(({ allocationId, reasonToStay }) =>
        reasonToStay === null || !group.follows ? [] : `${shortId(allocationId)}: ${reasonToStay}`,
      ),
    ],
    group.cure,
  ];
}

/** A canary is no copy yet. `best` is undefined if the group's nodes cannot be compared. */
export function countCopies({ copies }: GroupExplanation): { best: number | undefined; total: number } {
  const counted = copies.filter(({ isCanary }) => !isCanary);
  const isKnown = counted.every(({ isOnBestNode }) => isOnBestNode !== null);
  return {
    best: isKnown ? counted.filter(({ isOnBestNode }) => isOnBestNode).length : undefined,
    total: counted.length,
  };
}

function summaryText(group: GroupExplanation): string {
  const { best, total } = countCopies(group);
  const copies = `${total} ${total === 1 ? "copy" : "copies"}`;
  const policy = `policy ${group.policy}${group.areRanksCurrent ? "" : ", whose ranks are frozen"}`;
  if (best === undefined) return `${copies}, with the ${policy}`;
  return group.reasonNotSteered === null
    ? `${best} of ${copies} on the best nodes by ${policy}`
    : `not steered by ${policy}, with ${best} of ${copies} on the best nodes that it may use`;
}

function followingText({ reasonNotToFollow, areRanksCurrent, reasonNotSteered, deploymentWait }: GroupExplanation) {
  if (reasonNotToFollow !== null) return `Running copies are not moved. ${reasonNotToFollow}`;
  if (deploymentWait !== null) return "Running copies follow the ranks after the deployment.";
  if (reasonNotSteered !== null) return "The job asks to follow the ranks, but those do not fit it.";
  return areRanksCurrent
    ? "Running copies follow the ranks."
    : "The job asks to follow the ranks, but those are frozen.";
}

/** Nodes that are better for the same reasons share a line. */
function comparisonLines(copy: CopyExplanation): string[] {
  if (copy.fault !== null && copy.betterNodes.length === 0) return [`${nodeOf(copy)} has a fault: ${copy.fault}`];
  const nodesByReason = new Map<string, string[]>();
  for (const { node, rank, why } of copy.betterNodes) {
    const reason = `(rank ${rank})${why.length === 0 ? "" : `: ${why.join("; ")}`}`;
    nodesByReason.set(reason, [...(nodesByReason.get(reason) ?? []), node]);
  }
  return [...nodesByReason].map(
    ([reason, nodes]) => `${nodeOf(copy)} is worse than ${nodes.sort().join(", ")} ${reason}`,
  );
}
