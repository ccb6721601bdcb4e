/** Formats the table of all jobs that `cluster explain` prints, and the remedies below it. */
import { launcherOf } from "../../../agents/nomad/job-name.js";
import { groupBy } from "../../../base/group-by.js";
import { someNames } from "../../../base/text/figure-text.js";
import { selectionAdvice } from "../../../features/steering/explain/gathering.js";
import { groupLabel, outdatedBlocksAdvice } from "../../../features/steering/explain/group-summary.js";
import type { GroupExplanation, JobExplanation } from "../../../features/steering/explain/job-explanation.js";
import { moveStateText, reasonLabel } from "../../../features/steering/explain/row/reasons.js";
import { placesOf, urgencyOf, wouldGainFromMove } from "../../../features/steering/explain/row/row.js";
import {
  BALANCE_WORDS,
  isBlocked,
  isRemarkable,
  nearnessText,
  placesText,
} from "../../../features/steering/explain/row/words.js";
import { type Columns, layOutTable, type TableOptions } from "../../terminal/columns.js";
import { printable } from "../../terminal/printable.js";
import { paragraphsText } from "./job-explanation.js";

interface Row {
  /** The runs of a periodic or parameterized job share the row of that job. */
  job: JobExplanation;
  group: GroupExplanation;
  /** The job's name, with its namespace and its group where those are needed. */
  label: string;
}

/** Remedies with the same heading are printed once. */
interface Remedy {
  heading: string;
  text: string;
}

const [RED, GREEN, YELLOW] = [31, 32, 33];

/** Names are never cut, because those of related jobs often differ only in their ends. */
const COLUMNS: Columns<Row> = {
  job: { isLeftAligned: true, cell: ({ job, group }) => groupLabel({ ...job, groups: [] }, group) },
  label: { heading: "JOB", isLeftAligned: true },
  group: { isLeftAligned: true, dropOrder: 2, cell: ({ group }) => group.group },
  places: {
    heading: "RUNS IN",
    isLeftAligned: true,
    shrinkOrder: 1,
    wraps: true,
    cell: (row) => placesCell(row),
  },
  balance: {
    isLeftAligned: true,
    shrinkOrder: 3,
    wraps: true,
    cell: ({ group: { balance } }) => (balance ? BALANCE_WORDS[balance] : undefined),
    color: (_, { group: { balance } }) => (balance === "even" ? GREEN : isRemarkable(balance) ? YELLOW : undefined),
  },
  policy: { isLeftAligned: true, dropOrder: 1, cell: ({ group }) => group.policy ?? undefined },
  nearness: {
    isLeftAligned: true,
    cell: ({ group: { nearness } }) => (nearness?.total ? nearnessText(nearness) : undefined),
  },
  ibrl: {
    isLeftAligned: true,
    shrinkOrder: 2,
    wraps: true,
    cell: ({ group }) => stateCell(group),
    color: (_, { group }) => (isBlocked(group.state) || group.keyWarnings.length > 0 ? RED : undefined),
  },
};

/** These waits can last until a person acts. */
const LASTING_WAITS = ["unhealthy", "no-near-client", "failed-starts", "unranked-node"];

const NO_JOBS = "Nomad has no service job. With ACLs, it shows only the jobs that NOMAD_TOKEN may read.";
/** Matches a name such as eu-west-1a or zone-b, without its last letter. */
const ZONE_STEM = /^.*[\d-](?=[a-z]$)/;

export function jobOverviewText(jobs: readonly JobExplanation[], options: TableOptions, loadNote?: string): string {
  const all = rowsOf(jobs);
  if (all.length === 0) return NO_JOBS;
  const rows = all.filter(isListed).sort((a, b) => urgencyOfRow(a) - urgencyOfRow(b));
  const singles = all.filter((row) => !isListed(row) && row.group.count !== null).length;
  const warned = rows.filter(({ group }) => group.warnings.length > group.keyWarnings.length);
  return paragraphsText([
    rows.length === 0 ? [] : tableOf(rows, options),
    [...new Set(rows.flatMap(({ group }) => group.pauses))],
    ...remedyParagraphs(rows),
    outdatedBlocksAdvice(rows).map(({ labels, reason }) => `${someNames(labels)}: ${reason}`),
    loadNote === undefined ? [] : [loadNote],
    [
      singles === 0 ? [] : `Not listed: ${singles} ${singles === 1 ? "group" : "groups"} with a count of 1 or 0.`,
      `\`hypercore cluster explain JOB\` has the details${warned.length === 0 ? "" : `, and warnings for ${labelsText(warned)}`}.`,
    ].flat(),
  ]);
}

function rowsOf(jobs: readonly JobExplanation[]): Row[] {
  const all = jobs.flatMap((own) => {
    const job = { ...own, job: launcherOf(own.job) };
    return job.groups.map((group) => ({ job, group, label: groupLabel(job, group) }));
  });
  const keyOf = ({ job, group }: Row) => JSON.stringify([job.namespace, job.job, group.group, group.policy]);
  return groupBy(all, keyOf).map(([first, ...runs]) => ({
    ...first,
    group: runs.reduce((sum, { group }) => withRun(sum, group), first.group),
  }));
}

function withRun(sum: GroupExplanation, run: GroupExplanation): GroupExplanation {
  const [a, b] = [sum.nearness, run.nearness];
  const count = a?.count === null || b?.count === null ? null : (a?.count ?? 0) + (b?.count ?? 0);
  const copies = [...sum.copies, ...run.copies];
  const places = [...sum.places, ...run.places];
  return {
    ...sum,
    copies,
    places: placesOf(places.flatMap((place) => Array<string>(place.count).fill(place.name))),
    nearness: a && b && { to: b.to, count, total: a.total + b.total },
  };
}

/** A group of one has no balance, so it is listed only if its job file names IBRL. */
function isListed({ group: { balance, policy, state, keyWarnings } }: Row): boolean {
  return balance !== null || policy !== null || state?.code === "blocked" || keyWarnings.length > 0;
}

function urgencyOfRow({ group }: Row): number {
  return group.keyWarnings.length > 0 ? Math.min(urgencyOf(group), 1) : urgencyOf(group);
}

/** Leaves `stem` out of the names that have it. */
function placesCell({ job, group }: Row, stem = ""): string {
  if (job.launchesJobs && group.copies.length === 0) return "no runs";
  const shorten = (name: string) => (stemOf(name) === stem ? name.slice(stem.length) : name);
  return placesText(group.places.map(({ name, count }) => ({ name: shorten(name), count })));
}

function stemOf(name: string): string | undefined {
  return ZONE_STEM.exec(name)?.[0];
}

function stateCell({ state, keyWarnings }: GroupExplanation): string | undefined {
  const parts = [state ? moveStateText(state, Date.now()) : [], keyWarnings.map(({ summary }) => summary)].flat();
  return parts.join("; ") || undefined;
}

/** If the groups do not fit, a job with several groups has the group in its name. */
function tableOf(rows: readonly Row[], options: TableOptions) {
  const hidden = [
    rows.some(({ group }) => group.policy !== null) ? [] : ["policy", "nearness"],
    rows.some(({ group }) => stateCell(group)) ? [] : "ibrl",
  ].flat();
  const table = layOutTable(COLUMNS, rows, options, [...hidden, "label"]);
  if (!table.dropped.includes("group")) return table;
  hidden.push("job", "group");
  const labelled = layOutTable(COLUMNS, rows, options, hidden);
  return labelled.lines.some((line) => line.includes("\n")) ? narrowTableOf(rows, options, hidden) : labelled;
}

/** The heading has the beginning that the zones share, and a long name gets a line of its own. */
function narrowTableOf(rows: readonly Row[], options: TableOptions, hidden: readonly string[]) {
  const stem = rows.flatMap(({ group }) => group.places.flatMap(({ name }) => stemOf(name) ?? []))[0];
  const isLong = ({ label }: Row) => label.length > options.columns / 4;
  const columns: Columns<Row> = {
    ...COLUMNS,
    label: { ...COLUMNS["label"], cell: (row) => (isLong(row) ? "" : row.label) },
    places: {
      ...COLUMNS["places"],
      ...(stem && { heading: `RUNS IN ${printable(stem)}*` }),
      cell: (row) => placesCell(row, stem),
    },
  };
  const [heading = "", ...lines] = layOutTable(columns, rows, options, hidden).lines;
  return { lines: [heading, ...rows.map((row, i) => `${isLong(row) ? `${printable(row.label)}\n` : ""}${lines[i]}`)] };
}

/** The sentences of a remedy can differ in a name or a number, so one group serves as the example. */
function remedyParagraphs(rows: readonly Row[]): string[][] {
  const all = rows.flatMap(({ label, group }) => remediesFor(group).map((remedy) => ({ label, ...remedy })));
  return groupBy(all, ({ heading }) => heading).map((same) => {
    const [{ heading, label, text }] = same;
    const example = same.every((one) => one.text === text) ? "" : `For example, ${label}: `;
    return [`${heading}: ${labelsText(same)}`, `  ${example}${text}`];
  });
}

function remediesFor(group: GroupExplanation): Remedy[] {
  const { state, balance, balanceNote, reasonToStayUneven, reasonNotSteered, deploymentWait } = group;
  const remedies = group.keyWarnings.map(({ summary, text }) => ({ heading: summary, text }));
  const add = (heading: string, text: string | null | undefined) => text && remedies.push({ heading, text });
  const { code = "", text } = state?.reason ?? {};
  if (state?.code === "blocked" ? code !== "ranks-mismatch" : LASTING_WAITS.includes(code))
    add(reasonLabel(code), text);
  const isLeftAlone = state === null || state.code === "not-selected";
  if (isLeftAlone && wouldGainFromMove(balance)) {
    if (reasonToStayUneven) add(`uneven, ${reasonLabel(reasonToStayUneven.code)}`, reasonToStayUneven.text);
    else if (group.rebalances === null) add("uneven", selectionAdvice("NAMESPACE/JOB"));
  }
  if (isLeftAlone && balance === "incomplete")
    add(balance, "The group does not run as many allocations as its count. `nomad job status JOB` says why.");
  const couldBeNearer = group.copies.some(({ betterNodes, isFarByDesign }) => betterNodes.length > 0 && !isFarByDesign);
  if (state?.code === "not-selected" && couldBeNearer) add("does not follow the ranks", group.reasonNotToFollow);
  if (reasonNotSteered !== null)
    add(
      reasonLabel("ranks-mismatch"),
      `${reasonNotSteered} \`hypercore cluster explain JOB\` prints the commands to fix that.`,
    );
  add("deployment", deploymentWait);
  if (balance !== null) add(BALANCE_WORDS[balance], balanceNote);
  return remedies;
}

function labelsText(rows: readonly { label: string }[]): string {
  return someNames([...new Set(rows.map(({ label }) => label))]);
}
