/** Sums this month's traffic by job for the web UI. It holds the records of only one node at a time. */
import { groupBy } from "../../../base/group-by.js";
import { pricedAmountOf, sumCharges, unpricedBytesOf } from "../../../beacon/proofs/charges.js";
import { formatMonth, type MonthlyRow } from "../../../beacon/proofs/monthly-total.js";
import { startOfMonth } from "../../../base/text/time-text.js";
import { findIncomplete, findMissing, type Missing } from "./coverage.js";
import { billRows, dearestFirst, isIncomplete, jobId, sumByJob } from "./rows.js";
import { readStoredUsage, type UsageStore } from "./stored-usage.js";
import { VerifiedUsage } from "./verify.js";

const MAX_JOBS = 10;

export type MonthSummary = Awaited<ReturnType<typeof summarizeMonth>>;

/** Rejects with ConsulError. */
export async function summarizeMonth(store: UsageStore) {
  const { nowMs } = store;
  const range = { fromMs: startOfMonth(nowMs), toMs: 0 };
  const rowsOfNodes: MonthlyRow[] = [];
  const missing: Missing[] = [];
  const rejected: VerifiedUsage["rejected"] = [];
  const incompleteJobs = new Set<string>();
  const assumedJobless: string[] = [];
  for await (const node of readStoredUsage(store, { monthlyTotals: "always", ...range })) {
    if (node.isAssumedJobless) {
      assumedJobless.push(node.node);
      continue;
    }
    const records = new VerifiedUsage().addNode(node);
    const ownRows = sumByJob(billRows(records, nowMs));
    const ownMissing = findMissing(records, { readAtMs: nowMs, nodes: [node], ...range });
    if (findIncomplete(ownMissing, records.rejected).hasNode(node))
      for (const row of ownRows) incompleteJobs.add(jobId(row));
    rowsOfNodes.push(...ownRows);
    missing.push(...ownMissing);
    rejected.push(...records.rejected);
  }
  const lacksRecords = (row: MonthlyRow) => incompleteJobs.has(jobId(row));
  const rows = dearestFirst(sumByJob(rowsOfNodes));
  const named = rows.filter(({ kind }) => kind === "job").slice(0, MAX_JOBS);
  const others = groupBy(
    rows.filter((row) => !named.includes(row)),
    ({ kind }) => kind === "remainder",
  );
  return {
    month: formatMonth(nowMs),
    jobs: named.map((row) => ({
      job: row.name ?? row.job,
      namespace: row.namespace,
      ...costOf([row], lacksRecords(row)),
    })),
    others: others.map((group) => ({
      isRemainder: group[0].kind === "remainder",
      ...costOf(group, group.some(lacksRecords)),
    })),
    total: costOf(rows, findIncomplete(missing, rejected).total),
    missing,
    assumedJobless,
    rejected: rejected.length,
  };
}

function costOf(rows: readonly MonthlyRow[], lacksRecords: boolean) {
  const charges = rows.flatMap((row) => row.charges).filter(({ destination }) => destination !== "same-node");
  const sum = sumCharges(charges);
  const bytes = sum.bytesIn + sum.bytesOut;
  const isUnpriced = bytes > 0 && sum.unsetPriceBytes + unpricedBytesOf(sum) === bytes;
  return {
    bytes,
    usd: isUnpriced ? null : Number(pricedAmountOf(sum)) / 1e15,
    hasUnsetPrice: sum.unsetPriceBytes > 0,
    incomplete: lacksRecords || isIncomplete(rows, sum),
  };
}
