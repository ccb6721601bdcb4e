/** Groups traffic and its cost into the JSON of `cluster usage`, from which its table and CSV are made. Unknown is null. */
import {
  NO_DESTINATION,
  pricedAmountOf,
  sumCharges,
  sumChargesByDestination,
  unpricedBytesOf,
} from "../../beacon/proofs/charges.js";
import { type Charge, formatMonth, type Mark } from "../../beacon/proofs/monthly-total.js";
import type { PeerCrossCheckResult } from "../../beacon/proofs/usage.js";
import { coversWholePeriod } from "../../beacon/proofs/usage-record.js";
import { TRAFFIC_ENDS } from "../../beacon/records/prices.js";
import { type BillScope, findIncomplete, findMissing, type Missing } from "../../features/traffic/bill/coverage.js";
import { type BillRow, billRows, isIncomplete } from "../../features/traffic/bill/rows.js";
import { hashChainBreaks, type CheckedStatements } from "./usage-statements.js";
import { pick } from "../terminal/printable.js";
import { formatIsoTime } from "../terminal/format-values.js";
import { compareStrings, toBase64 } from "../../base/fields.js";
import { groupBy } from "../../base/group-by.js";
import { missingEntries } from "./usage-notes.js";

/** The --by flag can group the rows by these columns. */
export const DIMENSIONS = ["period", "node", "namespace", "job", "workload", "allocation", "destination"] as const;
export type Dimension = (typeof DIMENSIONS)[number];

export type UsageDocument = ReturnType<typeof usageDocument>;
/** A row or the total, which lacks the grouping columns. */
export type UsageLine = UsageDocument["total"] & Partial<UsageDocument["rows"][number]>;

const NO_SCOPE: BillScope = { fromMs: 0, toMs: 0, readAtMs: 0, nodes: [] };

/** A summary answers what cost the most, so its rows are sorted by their amounts. */
export function isSummary(by: readonly Dimension[]): boolean {
  return by.some((dimension) => dimension === "namespace" || dimension === "job" || dimension === "destination");
}

export function isOfWorkload({ kind, job, usage }: BillRow, id: string): boolean {
  return (
    kind === "job" && (id === job || id === usage?.job || (id.length >= 8 && usage?.allocation.startsWith(id) === true))
  );
}

/** The remainder is in `rows` and `total` only with `withRemainder`, and nowhere if workloads are selected. */
export function usageDocument(
  read: CheckedStatements,
  by: readonly Dimension[],
  workloads: readonly string[],
  nowMs = 0,
  { withRemainder = false } = {},
) {
  const { scope = NO_SCOPE, months = [] } = read;
  const selected = billRows(read, nowMs).filter(
    (row) => workloads.length === 0 || workloads.some((id) => isOfWorkload(row, id)),
  );
  const remainder = selected.filter(({ kind }) => kind === "remainder");
  const used = selected.filter(({ kind }) => withRemainder || kind !== "remainder");
  const missing = [...findMissing(read, scope), ...(workloads.length > 0 ? totalsWithUnnamedJobs(months) : [])];
  const incomplete = findIncomplete(missing, read.rejected);
  const terms = new Set([...read.statements, ...months].flatMap(({ predecessor }) => predecessor?.terms ?? []));
  return {
    schemaVersion: 1,
    by,
    rows: groupRows(used, by, incomplete.hasNode),
    total: sumUsage(used, incomplete.total),
    /** The traffic of the nodes' uplinks that was counted for no job. */
    remainder: remainder.length === 0 ? null : { isInTotal: withRemainder, ...sumUsage(remainder, incomplete.total) },
    missing: missingEntries(missing),
    /** With the scope, `cluster usage --from FILE` finds the same missing times. */
    scope,
    /** For each workload and peer node, this lists the bytes that each of the two sides counted. */
    pairs: used
      .flatMap(({ usage }) => usage ?? [])
      .flatMap((usage) =>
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
    months: months.map(({ record, key, hash, sealed }) => ({
      ...pick(record, "node", "datacenter"),
      month: formatMonth(record.monthStartMs),
      until: formatIsoTime(record.coverage.untilMs),
      sha256: hash,
      publicKey: key.hex,
      sealed: toBase64(sealed),
    })),
    rotations: read.rotations.map(({ sealed }) => [toBase64(sealed.byOld), toBase64(sealed.byNew)]),
    /** With these, the key of a name's present owner also verifies the reports of earlier machines. */
    ...(terms.size > 0 && { pinTerms: [...terms].map(({ sealed }) => toBase64(sealed)) }),
    rejected: read.rejected,
    /** Lists the reports whose hash link to the preceding report is broken. */
    broken: hashChainBreaks(read.statements).map(({ periodStartMs, ...place }) => ({
      ...place,
      period: formatIsoTime(periodStartMs),
    })),
  };
}

/** A selected workload can be among a total's other jobs. */
function totalsWithUnnamedJobs(months: NonNullable<CheckedStatements["months"]>): Missing[] {
  return months
    .filter(({ record }) => record.rows.some(({ kind }) => kind === "other-jobs"))
    .map(({ record: { node, datacenter, coverage } }) => {
      const { fromMs, untilMs } = coverage;
      return { node, datacenter, reason: "other-jobs", fromMs, untilMs, missingMs: untilMs - fromMs };
    });
}

function groupRows(all: readonly BillRow[], by: readonly Dimension[], nodeHasHole: (row: BillRow) => boolean) {
  const parts = by.includes("destination") ? all.flatMap(splitByDestination) : all;
  const spansHole = (row: BillRow) => nodeHasHole(row) && (row.isMonthly || !by.includes("period"));
  const rows = groupBy(parts, (row) =>
    JSON.stringify([groupKeyOf(row, by), by.includes("period") && row.isMonthly]),
  ).map((group) => ({
    ...groupKeyOf(group[0], by),
    name: (namesJobs(by) && group.findLast(({ name }) => name !== undefined)?.name) || null,
    ...sumUsage(group, group.some(spansHole)),
    statements: [...new Set(group.flatMap(({ statements }) => statements))],
  }));
  if (!isSummary(by)) return rows;
  return rows.sort(
    (a, b) =>
      compareStrings(a.period ?? "", b.period ?? "") ||
      compareStrings(a.node ?? "", b.node ?? "") ||
      Number(b.pricedAmountUsd) - Number(a.pricedAmountUsd),
  );
}

/** The peers' counts have no destination, so no part is confirmed. */
function splitByDestination({ usage, ...row }: BillRow): BillRow[] {
  const unconfirmed = usage && { usage: { ...usage, peers: [], confirmed: { bytesIn: 0, bytesOut: 0 } } };
  return row.charges.map((charge) => ({ ...row, ...unconfirmed, charges: [charge] }));
}

function namesJobs(by: readonly Dimension[]): boolean {
  return by.includes("job") || by.includes("workload") || by.includes("allocation");
}

/** Returns the values that identify a row's group. Dimensions that are not grouped by are null. */
function groupKeyOf(row: BillRow, by: readonly Dimension[]) {
  const { kind, usage } = row;
  const hasNode = by.includes("node");
  const hasNamespace = namesJobs(by) || by.includes("namespace");
  const hasWorkload = by.includes("workload") || by.includes("allocation");
  return {
    period: by.includes("period") ? formatIsoTime(row.periodStartMs) : null,
    node: hasNode ? row.node : null,
    datacenter: hasNode ? row.datacenter : null,
    kind: namesJobs(by) || (hasNamespace && kind === "remainder") ? kind : null,
    job: namesJobs(by) && kind === "job" ? row.job : null,
    workload: hasWorkload && kind === "job" ? (usage?.job ?? row.job) : null,
    namespace: hasNamespace && kind !== "remainder" ? row.namespace : null,
    allocation: by.includes("allocation") ? (usage?.allocation ?? null) : null,
    destination: by.includes("destination") ? row.charges[0]?.destination || "unknown" : null,
  };
}

function sumUsage(group: readonly BillRow[], hasHole: boolean) {
  const charges = sumChargesByDestination(group.flatMap((row) => row.charges));
  const sum = sumCharges(charges);
  const { bytesIn, bytesOut, priceMicroUsdPerGb, amountFemtoUsd, unsetPriceBytes } = sum;
  const peers: Record<PeerCrossCheckResult, number> = { agreed: 0, differs: 0, unconfirmed: 0, open: 0 };
  for (const { verdict } of group.flatMap(({ usage }) => usage?.peers ?? [])) peers[verdict] += 1;
  const plus = (of: (row: BillRow) => number): number => group.reduce((total, row) => total + of(row), 0);
  const hasMark = (mark: Mark): boolean => group.some(({ marks }) => marks.includes(mark));
  const downloads = charges
    .filter((charge) => charge.isIncomingCharged)
    .map(({ destination }) => destination || "unknown");
  return {
    bytesIn,
    bytesOut,
    meteredMs: plus(({ meteredMs }) => meteredMs),
    unmeteredMs: plus(({ unmeteredMs }) => unmeteredMs),
    portsOnly: hasMark("ports-only"),
    partial: hasMark("partial"),
    /** True if there may have been more traffic than was counted and priced. */
    incomplete: hasHole || isIncomplete(group, sum),
    earlierRelease: hasMark("earlier-release"),
    monthly: group.some(({ isMonthly }) => isMonthly),
    bytesByDestination: bytesByDestination(charges),
    /** The price is null unless there was traffic, and all of it had the same price. */
    pricePerGb: priceMicroUsdPerGb === undefined ? null : priceMicroUsdPerGb / 1e6,
    /** The amount is an exact decimal string in US dollars. */
    amountUsd: amountFemtoUsd === undefined ? null : femtoUsdText(amountFemtoUsd),
    /** Unlike `amountUsd`, this is also known if some bytes had no price. */
    pricedAmountUsd: femtoUsdText(pricedAmountOf(sum)),
    unpricedBytes: unpricedBytesOf(sum),
    /** True if a node of the group had no price set at all. */
    isDefaultPrice: hasMark("default-price"),
    unsetPriceBytes,
    downloadsChargedFrom: [...new Set(downloads)].sort(compareStrings),
    /** Gives the traffic that a peer node also counted, taking the smaller of the two counts. */
    confirmed: {
      bytesIn: plus(({ usage }) => usage?.confirmed.bytesIn ?? 0),
      bytesOut: plus(({ usage }) => usage?.confirmed.bytesOut ?? 0),
    },
    /** Counts the (workload, peer node) pairs by whether the two sides' byte counts agree. */
    peers,
  };
}

/** An address range is listed under its name. Returns null if no report says where its traffic went. */
function bytesByDestination(charges: readonly Charge[]): Record<string, number> | null {
  const located = charges.filter(({ destination }) => destination !== NO_DESTINATION);
  if (located.length === 0) return null;
  return Object.fromEntries([
    ...TRAFFIC_ENDS.filter((to) => to !== "range").map((to) => [to, 0] as const),
    ...located.map(({ destination, bytesIn, bytesOut }) => [destination, bytesIn + bytesOut] as const),
  ]);
}

/** Formats an amount in units of 1e-15 US dollars as dollars, without trailing zeros. */
export function femtoUsdText(amount: bigint): string {
  const digits = amount.toString().padStart(16, "0");
  return `${digits.slice(0, -15)}.${digits.slice(-15)}`.replace(/\.?0+$/, "");
}
