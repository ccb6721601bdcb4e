/** Formats traffic and its cost for `cluster usage` as a table, CSV or JSON. Unknown values are null in JSON. */
import { type AllocationUsage, type PeerCrossCheckResult, summarizeUsage } from "../../../beacon/proofs/usage.js";
import { coversWholePeriod } from "../../../beacon/proofs/usage-record.js";
import { TRAFFIC_ENDS } from "../../../beacon/records/prices.js";
import { hashChainBreaks, type CheckedStatements } from "../../local/usage-statements.js";
import { type Columns, layOutTable, type TableOptions, renderTableWithNotes } from "../../terminal/columns.js";
import { pick, printable } from "../../terminal/printable.js";
import { formatBytes, formatDuration, formatIsoTime } from "../../terminal/format-values.js";
import { toBase64 } from "../../../beacon/records/fields.js";
import { groupBy } from "../../../beacon/group-by.js";

/** The --by flag can group the rows by these columns. */
export const DIMENSIONS = ["period", "node", "workload", "allocation"] as const;
export type Dimension = (typeof DIMENSIONS)[number];

export type UsageDocument = ReturnType<typeof usageDocument>;
type Row = UsageDocument["rows"][number];

export function usageDocument(
  read: CheckedStatements,
  by: readonly Dimension[],
  workloads: readonly string[],
  nowMs = 0,
) {
  const used = summarizeUsage(read.statements, nowMs).filter(
    ({ job, allocation }) =>
      workloads.length === 0 || workloads.some((one) => one === job || (one.length >= 8 && allocation.startsWith(one))),
  );
  const groups = groupBy(used, (usage) => JSON.stringify(groupKeyOf(usage, by)));
  const hasWorkload = by.includes("workload") || by.includes("allocation");
  return {
    schemaVersion: 1,
    by,
    rows: groups.map((group) => ({
      ...groupKeyOf(group[0], by),
      name: (hasWorkload && group.findLast(({ name }) => name !== undefined)?.name) || null,
      ...sumUsage(group),
      statements: [...new Set(group.flatMap(({ statements }) => statements))],
    })),
    total: sumUsage(used),
    /** For each workload and peer node, this lists the bytes that each of the two sides counted. */
    pairs: used.flatMap((usage) =>
      usage.peers.map(({ node: peer, key: peerKey, seen, ...counted }) => ({
        period: formatIsoTime(usage.periodStartMs),
        node: usage.node,
        workload: usage.job,
        allocation: usage.allocation,
        peer,
        peerKey,
        ...pick(counted, "bytesIn", "bytesOut"),
        seen: seen === undefined ? null : pick(seen, "bytesIn", "bytesOut"),
        verdict: counted.verdict,
      })),
    ),
    /** The signed reports are included so that `cluster usage --from FILE --trust KEYS` can verify them. */
    statements: read.statements.map(({ record, key, hash, sealed }) => ({
      ...pick(record, "node", "datacenter"),
      period: formatIsoTime(record.periodStartMs),
      periodS: record.periodMs / 1_000,
      part: record.part,
      until: formatIsoTime(record.untilMs),
      ended: coversWholePeriod(record),
      sha256: hash,
      publicKey: key.hex,
      sealed: toBase64(sealed),
    })),
    rotations: read.rotations.map(({ sealed }) => [toBase64(sealed.byOld), toBase64(sealed.byNew)]),
    rejected: read.rejected,
    /** Lists the reports whose hash link to the preceding report is broken. */
    broken: hashChainBreaks(read.statements).map(({ periodStartMs, ...place }) => ({
      ...place,
      period: formatIsoTime(periodStartMs),
    })),
  };
}

/** Returns the values that identify a usage's group. Dimensions that are not grouped by are null. */
function groupKeyOf(usage: AllocationUsage, by: readonly Dimension[]) {
  const [hasNode, hasAllocation] = [by.includes("node"), by.includes("allocation")];
  const hasWorkload = by.includes("workload") || hasAllocation;
  return {
    period: by.includes("period") ? formatIsoTime(usage.periodStartMs) : null,
    node: hasNode ? usage.node : null,
    datacenter: hasNode ? usage.datacenter : null,
    workload: hasWorkload ? usage.job : null,
    namespace: hasWorkload ? usage.namespace : null,
    allocation: hasAllocation ? usage.allocation : null,
  };
}

function sumUsage(group: readonly AllocationUsage[]) {
  const prices = new Set(group.flatMap(({ pricesMicroUsdPerGb }) => pricesMicroUsdPerGb));
  const [price] = prices;
  const amounts = group.map(({ amountFemtoUsd }) => amountFemtoUsd);
  const peers: Record<PeerCrossCheckResult, number> = { agreed: 0, differs: 0, unconfirmed: 0, open: 0 };
  for (const { verdict } of group.flatMap((usage) => usage.peers)) peers[verdict] += 1;
  const plus = (of: (usage: AllocationUsage) => number): number => group.reduce((total, usage) => total + of(usage), 0);
  const ends = group.flatMap(({ destinations }) => destinations);
  const bytesTo = (to: string) => ends.reduce((sum, end) => sum + (end.to === to ? end.bytesIn + end.bytesOut : 0), 0);
  return {
    bytesIn: plus(({ bytesIn }) => bytesIn),
    bytesOut: plus(({ bytesOut }) => bytesOut),
    meteredMs: plus(({ meteredMs }) => meteredMs),
    unmeteredMs: plus(({ unmeteredMs }) => unmeteredMs),
    portsOnly: group.some(({ portsOnly }) => portsOnly),
    /** The field is true if there may have been more traffic than was counted. */
    incomplete: group.some(({ unmeteredMs, portsOnly }) => unmeteredMs > 0 || portsOnly),
    /** The field is null if no report says where its traffic went. */
    bytesByDestination: ends.length === 0 ? null : Object.fromEntries(TRAFFIC_ENDS.map((to) => [to, bytesTo(to)])),
    /** The price is null unless there was traffic, and all of it had the same price. */
    pricePerGb: prices.size === 1 && price !== undefined ? price / 1e6 : null,
    /** The amount is an exact decimal string in US dollars. */
    amountUsd: amounts.every((amount) => amount !== undefined)
      ? femtoUsdText(amounts.reduce<bigint>((total, amount) => total + amount, 0n))
      : null,
    /**
     * The field is true if any allocation in the group was charged at the default price. The table then shows neither
     * price nor amount.
     */
    isDefaultPrice: group.some((usage) => usage.isDefaultPrice === true),
    /** Gives the traffic that a peer node also counted, taking the smaller of the two counts. */
    confirmed: {
      bytesIn: plus(({ confirmed }) => confirmed.bytesIn),
      bytesOut: plus(({ confirmed }) => confirmed.bytesOut),
    },
    /** Counts the (workload, peer node) pairs by whether the two sides' byte counts agree. */
    peers,
  };
}

/** The grouping columns are optional because the total row lacks them. */
const COLUMNS: Columns<UsageDocument["total"] & Partial<Row>> = {
  period: { cell: ({ period }) => period?.replace("T", " ").replace(".000Z", "") ?? "", isLeftAligned: true },
  node: { cell: ({ node }) => node ?? "", isLeftAligned: true, shrinkOrder: 3 },
  workload: { cell: ({ workload }) => workload ?? "", isLeftAligned: true, shrinkOrder: 1 },
  name: { cell: ({ name }) => name ?? "", isLeftAligned: true, shrinkOrder: 4 },
  allocation: { cell: ({ allocation }) => allocation?.slice(0, 8) ?? "", isLeftAligned: true, shrinkOrder: 2 },
  in: { cell: ({ bytesIn }) => formatBytes(bytesIn) },
  out: { cell: ({ bytesOut }) => formatBytes(bytesOut) },
  price: {
    heading: "PRICE/GB",
    cell: ({ pricePerGb, isDefaultPrice }) => (pricePerGb === null || isDefaultPrice ? undefined : `$${pricePerGb}`),
    dropOrder: 1,
  },
  amount: {
    cell: ({ amountUsd, isDefaultPrice, incomplete }) =>
      amountUsd === null || isDefaultPrice ? undefined : `$${amountUsd}${incomplete ? "+" : ""}`,
  },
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

/** Returns the marks for what was not counted or not located, each with its explanation. */
function notesOf({ unmeteredMs, portsOnly, bytesByDestination }: UsageDocument["total"]): Record<string, string> {
  const gap = formatDuration(Math.max(1_000, unmeteredMs));
  const unknown = bytesByDestination?.["unknown"] ?? 0;
  return {
    ...(unmeteredMs > 0 && { [`${gap} gap`]: "incomplete (+). The sidecar did not count for this long." }),
    ...(portsOnly && {
      "ports only": "incomplete (+). Connections that a job on the host's network opens are not counted.",
    }),
    ...(unknown > 0 && {
      [`${formatBytes(unknown)} unknown`]: "the other end or its zone is unknown, so the base price applies.",
    }),
  };
}

/** Renders the table without a trailing newline. */
export function usageTable({ rows, total, by, rejected, broken }: UsageDocument, options: TableOptions): string {
  const all = rows.length > 1 ? [...rows, { ...total, [by[0] ?? "node"]: "total" }] : rows;
  const notes = Object.entries(notesOf(total)).map(([mark, meaning]) => `${mark}: ${meaning}`);
  const hidden: string[] = DIMENSIONS.filter((dimension) => !by.includes(dimension));
  if (rows.every(({ name }) => name === null)) hidden.push("name");
  if (notes.length === 0) hidden.push("note");
  return [
    rows.length === 0
      ? "No traffic was reported in this time. docs/how-to/report-traffic.md explains how to count it."
      : renderTableWithNotes(layOutTable(COLUMNS, all, options, hidden)),
    ...notes,
    ...rejected.map(rejectedReportLine),
    ...broken.map(({ node, period }) =>
      printable(`${node}: the report of ${period} does not follow the one before it. A report was replaced.`),
    ),
  ].join("\n");
}

export function rejectedReportLine({ name, reason }: CheckedStatements["rejected"][number]): string {
  return printable(`not used: ${name}: ${reason}`);
}

/** Returns the CSV fields that follow the grouping columns. */
function csvValues({ confirmed, peers, ...row }: UsageDocument["total"] & Partial<Row>) {
  return {
    bytes_in: row.bytesIn,
    bytes_out: row.bytesOut,
    metered_s: row.meteredMs / 1_000,
    price_usd_per_gb: row.pricePerGb,
    amount_usd: row.amountUsd,
    confirmed_bytes_in: confirmed.bytesIn,
    confirmed_bytes_out: confirmed.bytesOut,
    peers_agreed: peers.agreed,
    peers_differ: peers.differs,
    peers_unconfirmed: peers.unconfirmed,
    peers_open: peers.open,
    statement_sha256: row.statements?.join(" "),
    name: row.name,
    incomplete: row.incomplete,
    unmetered_s: row.unmeteredMs / 1_000,
    ports_only: row.portsOnly,
    unknown_destination_bytes: row.bytesByDestination?.["unknown"],
  };
}

/** Renders RFC 4180 CSV with a header line and without the final line break. */
export function usageCsv({ rows, by, total }: UsageDocument): string {
  const headings = by.map((dimension) => (dimension === "period" ? "period_start" : dimension));
  return [
    [...headings, ...Object.keys(csvValues(total))],
    ...rows.map((row) => [...by.map((dimension) => row[dimension]), ...Object.values(csvValues(row))]),
  ]
    .map((line) => line.map((value) => csvField(`${value ?? ""}`)).join(","))
    .join("\r\n");
}

/**
 * Quotes a field and guards against CSV injection: job names come from users, and spreadsheets run `=…` as a formula.
 */
function csvField(value: string): string {
  const plain = /^[=+\-@\t]/.test(value) ? `'${value}` : value;
  return /[",\r\n]/.test(plain) ? `"${plain.replaceAll('"', '""')}"` : plain;
}

/** Formats an amount in units of 1e-15 US dollars as dollars, without trailing zeros. */
export function femtoUsdText(amount: bigint): string {
  const digits = amount.toString().padStart(16, "0");
  return `${digits.slice(0, -15)}.${digits.slice(-15)}`.replace(/\.?0+$/, "");
}
