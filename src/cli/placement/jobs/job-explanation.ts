/** Formats what `cluster explain` says about one job. */
import { DRY_RUN } from "../../../agents/nomad/steering/move-keys.js";
import { groupByKey } from "../../../base/group-by.js";
import { listText } from "../../../base/text/figure-text.js";
import { jobArguments } from "../../../features/steering/explain/group-notes.js";
import { adviceLines, outdatedBlocksAdvice, repeatsPause } from "../../../features/steering/explain/group-summary.js";
import type {
  AllocationExplanation,
  GroupExplanation,
  JobExplanation,
} from "../../../features/steering/explain/job-explanation.js";
import { moveStateText } from "../../../features/steering/explain/row/reasons.js";
import type { GroupRow } from "../../../features/steering/explain/row/row.js";
import { BALANCE_WORDS, nearnessText, placesText } from "../../../features/steering/explain/row/words.js";
import { placeTexts } from "../../../features/placement/targets/place-text.js";
import { type Columns, layOutTable, type TableOptions } from "../../terminal/columns.js";
import { printable } from "../../terminal/printable.js";
import { rankText } from "./rank-text.js";

const shortId = (id: string) => id.slice(0, 8);
const nodeOf = ({ node, clientName }: AllocationExplanation) => node ?? clientName;

const COLUMNS: Columns<AllocationExplanation> = {
  allocation: {
    isLeftAligned: true,
    cell: ({ allocationId, isCanary }) => shortId(allocationId) + (isCanary ? " (canary)" : ""),
  },
  node: { isLeftAligned: true, cell: nodeOf },
  rank: { isLeftAligned: true, cell: ({ rank, isBorrowed }) => rankText(rank, isBorrowed) },
  zone: { isLeftAligned: true, cell: ({ zone }) => zone },
};

export function jobExplanationText(job: JobExplanation, options: TableOptions): string {
  const paragraphs = job.groups.flatMap((group) => groupParagraphs(job, group, options));
  // A cure replaces the blocks too, with those of another policy.
  const labelled = job.groups.filter(({ cure }) => cure.length === 0).map((group) => ({ label: group.group, group }));
  for (const { labels, reason } of outdatedBlocksAdvice(labelled))
    paragraphs.push([job.groups.length > 1 ? `${labels.join(", ")}: ${reason}` : reason]);
  const status = `nomad job status ${jobArguments({ ...job, jobId: job.job })}`;
  if (job.launchesJobs)
    paragraphs.push([
      `This job launches child jobs. Run this command for one of the child jobs that \`${status}\` lists.`,
    ]);
  return paragraphsText(paragraphs);
}

export function jobDocument(job: JobExplanation) {
  return { ...job, groups: job.groups.map((group) => ({ ...group, movingFrom: undefined })) };
}

/** Lines of prose, or a table, whose cells are escaped already and whose headings can have colour codes. */
type Paragraph = readonly string[] | { lines: readonly string[] };

export function paragraphsText(paragraphs: readonly Paragraph[]): string {
  return paragraphs
    .map((paragraph) => ("lines" in paragraph ? paragraph.lines : paragraph.map(printable)))
    .filter((lines) => lines.length > 0)
    .map((lines) => lines.join("\n"))
    .join("\n\n");
}

function groupParagraphs(
  { job, launchesJobs }: JobExplanation,
  group: GroupExplanation,
  options: TableOptions,
): Paragraph[] {
  const { policy } = group;
  const title = `Job ${job}, group ${group.group}`;
  if (policy === null) {
    const advice = [...adviceLines(group, []), ...detailedNotes(group)];
    const faults = new Set(group.copies.flatMap(comparisonLines));
    const state = [...faults, ...group.problems, ...rebalancingLines(group), ...group.pauses];
    return [[`${title}:`, ...rowLines(group), "Policy    none"], state, allocationTable(group, options), advice];
  }
  const notes = [group.problems, group.reasonNotSteered ?? [], group.deploymentWait ?? [], group.notes].flat();
  const advice = [...adviceLines(group, notes), ...detailedNotes(group)];
  if (group.copies.length === 0)
    return [
      [
        `${title}: it uses the policy ${policy}${launchesJobs ? "" : ", and has no running allocations"}.`,
        ...notes,
        ...(group.hasOptedIn ? [followingText(group)] : []),
      ],
      advice,
      group.cure,
    ];
  const allocations = sortedAllocations(group);
  const movable = allocations.filter(({ isFarByDesign }) => !isFarByDesign);
  return [
    [`${title}: ${summaryText(group)}.`, ...placeTexts(group.targets), ...notes, followingText(group), ...group.pauses],
    rowLines(group),
    allocationTable(group, options),
    [
      ...(allocations.some(showsLoan)
        ? ["A new client has a provisional rank until its sidecar has measured the network."]
        : []),
      ...new Set(movable.flatMap(comparisonLines)),
      ...(group.reasonNotToFollow === null ? stayLines(movable, group.pauses) : []),
    ],
    advice,
    group.cure,
  ];
}

function sortedAllocations({ copies }: GroupExplanation): AllocationExplanation[] {
  return copies.toSorted((a, b) => (a.rank ?? 0) - (b.rank ?? 0) || nodeOf(a).localeCompare(nodeOf(b)));
}

function allocationTable(group: GroupExplanation, options: TableOptions): Paragraph {
  const hidden = [group.policy === null ? "rank" : [], group.copies.some(({ zone }) => zone) ? [] : "zone"].flat();
  return group.copies.length === 0 ? [] : layOutTable(COLUMNS, sortedAllocations(group), options, hidden);
}

/** Repeats the group's row of the table of all jobs. */
function rowLines({ places, balance, nearness, state }: GroupRow): string[] {
  return [
    places.length > 0 ? `Runs in   ${placesText(places)}` : [],
    balance ? `Balance   ${BALANCE_WORDS[balance]}` : [],
    nearness ? `Nearness  ${nearnessText(nearness)}` : [],
    state ? `IBRL      ${moveStateText(state, Date.now())}` : [],
  ].flat();
}

/** Explains the state of a group without a policy, unless its notes do. */
function rebalancingLines(group: GroupExplanation): string[] {
  const { movingFrom, rebalances, rebalancingNote, problems, warnings, state } = group;
  if (movingFrom !== undefined) return [`An allocation is moving off ${movingFrom}.`];
  const reason = state?.reason?.text ?? "";
  const isShown = [problems.join(" "), rebalancingNote, ...warnings].some((text) => text?.includes(reason));
  const dryRun =
    "Dry run: `hypercore cluster faults --since 7d` lists the moves with which IBRL would have rebalanced the group.";
  return [isShown ? [] : reason, rebalances === DRY_RUN ? dryRun : []].flat();
}

/** Allocations that stay for the same reason share a line. */
function stayLines(allocations: readonly AllocationExplanation[], pauses: readonly string[]): string[] {
  const shown = allocations.filter(({ stayCode }) => !repeatsPause(stayCode, pauses));
  return [...groupByKey(shown, ({ reasonToStay }) => reasonToStay)].flatMap(([reason, same]) =>
    reason === null ? [] : `${same.map(({ allocationId }) => shortId(allocationId)).join(", ")}: ${reason}`,
  );
}

function detailedNotes(group: GroupExplanation): string[] {
  const { gatheringNote, balanceNote, uncheckedServices } = group;
  // With ranks, `gatheringNote` knows better whether the other zones are fit for work.
  const isJudgedByRanks = group.policy !== null && group.balance === "one-zone";
  const notes = [gatheringNote ?? (isJudgedByRanks ? null : balanceNote) ?? []].flat();
  if (uncheckedServices.length > 0)
    notes.push(
      `These services have a port but no health check, so a move does not wait for them to become healthy: ${listText(uncheckedServices)}.`,
    );
  return notes.map((note) => `Note: ${note}`);
}

/** Counts missing allocations too, but no canaries. `best` is undefined if the group's nodes cannot be compared. */
function countAllocations({ copies, count }: GroupExplanation) {
  const counted = copies.filter(({ isCanary }) => !isCanary);
  const isKnown = counted.every(({ isOnBestNode }) => isOnBestNode !== null);
  return {
    best: isKnown ? counted.filter(({ isOnBestNode }) => isOnBestNode).length : undefined,
    far: counted.filter(({ isFarByDesign }) => isFarByDesign).length,
    total: Math.max(counted.length, count ?? 0),
  };
}

function summaryText(group: GroupExplanation): string {
  const { best, far, total } = countAllocations(group);
  const allocations = `${total} ${total === 1 ? "allocation" : "allocations"}`;
  const policy = `policy ${group.policy}${group.areRanksCurrent ? "" : ", whose ranks are frozen"}`;
  if (best === undefined) return `${allocations}, with the ${policy}`;
  return group.reasonNotSteered === null
    ? `${best} of ${allocations} on the best nodes by ${policy}${far > 0 ? `, and ${far} spread out to other zones as intended` : ""}`
    : `not steered by ${policy}, with ${best} of ${allocations} on the best nodes that it may use`;
}

function followingText(group: GroupExplanation): string {
  if (group.movingFrom !== undefined) return `An allocation is moving off ${group.movingFrom}.`;
  const obstacle = followingObstacleText(group);
  if (group.isDryRun)
    return (
      "Dry run: no allocation is moved to a better node. " +
      `${obstacle ?? "`hypercore cluster faults --since 7d` lists the moves that IBRL would have started."}`
    );
  return (
    obstacle ??
    "Running allocations are moved to better-ranked " +
      `nodes${group.staysInDatacenter ? " within their datacenter" : ""}.`
  );
}

function followingObstacleText(group: GroupExplanation): string | undefined {
  if (group.reasonNotToFollow !== null)
    return `${group.isDryRun ? "The dry run does not record any moves for this group." : "Running allocations are not moved."} ${group.reasonNotToFollow}`;
  if (group.reasonNotSteered !== null)
    return "The job has opted in to automatic moves, but the ranks do not match the nodes that the job may use.";
  if (!group.areRanksCurrent)
    return "The job has opted in to automatic moves, but the nodes' ranks are not being updated.";
  return group.reasonToWait === null
    ? undefined
    : `The job has opted in to automatic moves, but ${group.reasonToWait}.`;
}

function showsLoan(allocation: AllocationExplanation): boolean {
  return [allocation, ...allocation.betterNodes].some(({ isBorrowed }) => isBorrowed);
}

/** Nodes that are better for the same reasons share a line. */
function comparisonLines(allocation: AllocationExplanation): string[] {
  if (allocation.fault !== null && allocation.betterNodes.length === 0)
    return [`${nodeOf(allocation)} has a fault: ${allocation.fault}`];
  const nodesByReason = new Map<string, string[]>();
  for (const { node, rank, isBorrowed, why } of allocation.betterNodes) {
    const reason = `(rank ${rank}${isBorrowed ? ", provisional" : ""})${why.length === 0 ? "" : `: ${why.join("; ")}`}`;
    nodesByReason.getOrInsert(reason, []).push(node);
  }
  return [...nodesByReason].map(
    ([reason, nodes]) => `${nodeOf(allocation)} is worse than ${nodes.sort().join(", ")} ${reason}`,
  );
}
