/** Formats traffic and its cost as a table, with a line below it for each thing that the amounts leave out. */
import { DAY_MS, HOUR_MS, startOfMonth } from "../../base/text/time-text.js";
import { type Columns, layOutTable, type TableOptions, renderTableWithNotes } from "../terminal/columns.js";
import { formatBytes, formatDuration } from "../terminal/format-values.js";
import { printable } from "../terminal/printable.js";
import { DIMENSIONS, isSummary, type UsageDocument, type UsageLine } from "./usage.js";
import { assumedJoblessText, formatAmount, missingText, ROW_LABELS, shortTime } from "./usage-notes.js";

const MAX_MISSING_LINES = 10;
const MAX_NODES_IN_LINE = 5;

const COLUMNS: Columns<UsageLine> = {
  period: {
    cell: ({ period, monthly }) => shortTime(period ?? "").slice(0, monthly ? 7 : undefined),
    isLeftAligned: true,
  },
  node: { cell: ({ node }) => node ?? "", isLeftAligned: true, shrinkOrder: 3 },
  namespace: { cell: ({ namespace }) => namespace ?? "", isLeftAligned: true, shrinkOrder: 5 },
  job: { cell: ({ job }) => job ?? "", isLeftAligned: true, shrinkOrder: 1 },
  workload: { cell: ({ workload }) => workload ?? "", isLeftAligned: true, shrinkOrder: 1 },
  name: { cell: ({ name }) => name ?? "", isLeftAligned: true, shrinkOrder: 4 },
  allocation: {
    cell: ({ allocation, kind }) => allocation?.slice(0, kind === "job" ? 8 : undefined) ?? "",
    isLeftAligned: true,
    shrinkOrder: 2,
  },
  destination: { cell: ({ destination }) => destination ?? "", isLeftAligned: true },
  in: { cell: ({ bytesIn }) => formatBytes(bytesIn) },
  out: { cell: ({ bytesOut }) => formatBytes(bytesOut) },
  price: {
    heading: "PRICE/GB",
    cell: ({ pricePerGb, unsetPriceBytes }) =>
      pricePerGb === null || unsetPriceBytes > 0 ? undefined : `$${pricePerGb}`,
    dropOrder: 1,
  },
  amount: { cell: (row) => amountText(row, (usd) => `$${usd}`) },
  confirmed: { cell: ({ confirmed }) => formatBytes(confirmed.bytesIn + confirmed.bytesOut), dropOrder: 3 },
  peers: {
    cell: ({ peers }) =>
      Object.entries(peers)
        .flatMap(([verdict, count]) => (count === 0 ? [] : [`${count} ${verdict}`]))
        .join(", ") || undefined,
    isLeftAligned: true,
    dropOrder: 2,
  },
  note: { cell: (row) => Object.keys(notesOf(row)).join(", ") || undefined, isLeftAligned: true, dropOrder: 4 },
};

const SUMMARY_COLUMNS: Columns<UsageLine> = { ...COLUMNS, amount: { cell: (row) => amountText(row) } };

/** Returns undefined if the operator has priced none of the traffic. */
function amountText(row: UsageLine, format = (usd: string) => formatAmount(Number(usd))): string | undefined {
  const { pricedAmountUsd, unpricedBytes, unsetPriceBytes, isDefaultPrice, incomplete } = row;
  const chargeableBytes = row.bytesIn + row.bytesOut - (row.bytesByDestination?.["same-node"] ?? 0);
  const bytesWithoutPrice = unsetPriceBytes + unpricedBytes;
  if (bytesWithoutPrice === chargeableBytes && (isDefaultPrice || bytesWithoutPrice > 0)) return undefined;
  return `${format(pricedAmountUsd)}${unsetPriceBytes > 0 ? "*" : ""}${incomplete ? "+" : ""}`;
}

/** Returns the marks for what was not counted, located or priced, each with its explanation. */
function notesOf(row: UsageLine): Record<string, string> {
  const { unmeteredMs, portsOnly, partial, unpricedBytes, unsetPriceBytes, earlierRelease, bytesByDestination } = row;
  const gap = formatDuration(Math.max(1_000, unmeteredMs));
  const unknown = bytesByDestination?.["unknown"] ?? 0;
  return {
    ...(unmeteredMs > 0 && {
      [`${gap} gap`]: "incomplete (+). The sidecars did not count for at least this long, summed over all allocations.",
    }),
    ...(portsOnly && {
      "ports only":
        "incomplete (+). The job had no known address of its own, so only traffic at its ports is in its row.",
    }),
    ...(partial && {
      partial: "incomplete (+). Some traffic that may be the job's is in the remainder, such as a tunnel's.",
    }),
    ...(unpricedBytes > 0 && {
      [`${formatBytes(unpricedBytes)} unpriced`]:
        "incomplete (+). The node's price was unknown, as while its price script fails.",
    }),
    ...(unknown > 0 && {
      [`${formatBytes(unknown)} unknown`]: "the other end or its zone is unknown, so the base price applies.",
    }),
    ...(unsetPriceBytes > 0 && {
      "price unset":
        "give --beacon-price to `hypercore install`, or to the sidecar. An amount with * includes traffic at the default price.",
    }),
    ...(earlierRelease && { "old sidecar": "release 0.5 or earlier counted this, and reports no remainder." }),
  };
}

/** Renders the table without a trailing newline. */
export function usageTable(document: UsageDocument, options: TableOptions): string {
  const { rows, total, by, rejected, broken } = document;
  const labelColumn = (["job", "workload", "namespace", "allocation"] as const).find((name) => by.includes(name));
  const labelled = rows.map((row) =>
    row.kind === null || row.kind === "job" ? row : { ...row, [labelColumn ?? "job"]: ROW_LABELS[row.kind] },
  );
  const all = rows.length > 1 ? [...labelled, { ...total, [by[0] ?? "node"]: "total" }] : labelled;
  const columns = isSummary(by) || !by.includes("period") ? SUMMARY_COLUMNS : COLUMNS;
  return [
    rows.length === 0
      ? emptyText(document)
      : renderTableWithNotes(layOutTable(columns, all, options, hiddenColumns(document))),
    ...Object.entries(notesOf(total)).map(([mark, meaning]) => `${mark}: ${meaning}`),
    ...explanations(document),
    ...missingLines(document),
    ...rejected.map(rejectedReportLine),
    ...broken.map(({ node, period }) =>
      printable(`${node}: the report of ${period} does not follow the one before it. A report was replaced.`),
    ),
  ].join("\n");
}

function emptyText(document: UsageDocument): string {
  return wholeMonthsFlags(document) === undefined
    ? "No traffic was reported in this time. To count traffic, give --traffic-meter nft to `hypercore install`, " +
        "or to each sidecar. docs/how-to/report-traffic.md has the steps."
    : "No stored report fits into this range.";
}

/** If a range lacks reports and ends inside a month that has a total, returns the flags that would use the total. */
function wholeMonthsFlags({ missing, scope: { fromMs, toMs, readAtMs } }: UsageDocument): string | undefined {
  const lastMonthMs = startOfMonth(readAtMs, -1);
  const endsInsideTotal = toMs > lastMonthMs && toMs < readAtMs && toMs !== startOfMonth(toMs);
  const lacksReports = missing.some(({ reason }) => reason === "no-reports" || reason === "not-stored");
  // A range of some hours does not mean a month.
  if (!endsInsideTotal || !lacksReports || toMs - fromMs < DAY_MS) return undefined;
  const day = (ms: number) => new Date(ms).toISOString().slice(0, 10);
  return `--since ${day(Math.max(lastMonthMs, startOfMonth(fromMs)))} --until ${day(startOfMonth(toMs, 1))}`;
}

function hiddenColumns({ rows, total, by }: UsageDocument): string[] {
  const hasNamespaces = new Set(rows.flatMap(({ namespace }) => namespace ?? [])).size > 1;
  const hidden: string[] = DIMENSIONS.filter((name) => !by.includes(name) && !(name === "namespace" && hasNamespaces));
  if (rows.every(({ name }) => name === null)) hidden.push("name");
  if (Object.keys(notesOf(total)).length === 0) hidden.push("note");
  // Peers confirm an allocation's traffic in one period, and neither a month nor a destination.
  if (isSummary(by) || total.monthly) hidden.push("confirmed", "peers");
  if (isSummary(by) && !by.includes("destination")) hidden.push("price");
  return hidden;
}

function explanations({ rows, total, remainder, missing, rejected, broken, scope }: UsageDocument): string[] {
  const lines: string[] = [];
  if (remainder?.isInTotal === true) {
    const amount = amountText(remainder);
    const size = formatBytes(remainder.bytesIn + remainder.bytesOut) + (amount === undefined ? "" : ` (${amount})`);
    lines.push(`The total includes a remainder of ${size} that was counted for no job.`);
  }
  if (rows.some(({ kind }) => kind === "other-jobs"))
    lines.push(
      `${ROW_LABELS["other-jobs"]}: the sum of the cheapest jobs on nodes that ran too many jobs to list. ` +
        "It can include traffic of the jobs above.",
    );
  if (total.bytesIn > 0 && amountText(total) !== undefined) {
    const charged = printable(total.downloadsChargedFrom.join(", "));
    lines.push(charged === "" ? "Downloads were not charged." : `Downloads were charged from: ${charged}.`);
  }
  if (missing.length > 0 && amountText(total)?.endsWith("+"))
    lines.push("An amount with + may be too low, because the periods listed below are missing.");
  const hasAllReports = [missing, rejected, broken, scope.assumedJobless ?? []].every(({ length }) => length === 0);
  if (rows.length > 0 && hasAllReports && !total.incomplete && total.unsetPriceBytes === 0)
    lines.push("The total is complete.");
  return lines;
}

export function missingLines(document: UsageDocument): string[] {
  const { missing, scope } = document;
  const lines = missing
    .slice(0, MAX_MISSING_LINES)
    .map((entry) => printable(`missing: ${missingText(entry, MAX_NODES_IN_LINE)}`));
  if (missing.length > lines.length)
    lines.push(`missing: ${missing.length - lines.length} more. --json lists them all.`);
  if (scope.assumedJobless?.length)
    lines.push(printable(`left out: ${assumedJoblessText(scope.assumedJobless, MAX_NODES_IN_LINE)}`));
  const wholeMonths = wholeMonthsFlags(document);
  if (wholeMonths !== undefined)
    lines.push(`--until is exclusive, and a monthly total cannot be split. Try ${wholeMonths}.`);
  else if (missing.some(({ reason }) => reason === "not-stored") && scope.fromMs !== startOfMonth(scope.fromMs))
    lines.push("The cluster has totals of this month and the last: use --since this-month, or --since last-month.");
  if (missing.some(({ reason }) => reason === "no-reports") && scope.readAtMs - scope.fromMs < HOUR_MS)
    lines.push(
      "Only reports that start within the range are included. By default, reports start on the hour. Try --since 1h.",
    );
  return lines;
}

export function rejectedReportLine({ name, reason }: UsageDocument["rejected"][number]): string {
  return printable(`not used: ${name}: ${reason}`);
}
