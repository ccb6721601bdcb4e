/** Sums this month's traffic by job for the web UI. It holds the records of only one node at a time. */
import { groupBy } from "../../../beacon/group-by.js";
import { sumCharges } from "../../../beacon/proofs/charges.js";
import { formatMonth, type MonthlyRow } from "../../../beacon/proofs/monthly-total.js";
import { startOfMonth } from "../../../beacon/text/time-text.js";
import { findMissing, type Missing } from "./coverage.js";
import { billRows, dearestFirst, isIncomplete, sumByJob } from "./rows.js";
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
  let rejected = 0;
  for await (const node of readStoredUsage(store, { monthlyTotals: "always", ...range })) {
    const records = new VerifiedUsage().addNode(node);
    rowsOfNodes.push(...sumByJob(billRows(records, nowMs)));
    missing.push(...findMissing(records, { readAtMs: nowMs, nodes: [node], ...range }));
    rejected += records.rejected.length;
  }
  const rows = dearestFirst(sumByJob(rowsOfNodes));
  const named = rows.filter(({ kind }) => kind === "job").slice(0, MAX_JOBS);
  const others = groupBy(
    rows.filter((row) => !named.includes(row)),
    ({ kind }) => kind === "remainder",
  );
  return {
    month: formatMonth(nowMs),
    jobs: named.map((row) => ({ job: row.name ?? row.job, namespace: row.namespace, ...costOf([row]) })),
    others: others.map((group) => ({ isRemainder: group[0].kind === "remainder", ...costOf(group) })),
    total: costOf(rows),
    missing,
    rejected,
  };
}

function costOf(rows: readonly MonthlyRow[]) {
  const charges = rows.flatMap((row) => row.charges).filter(({ destination }) => destination !== "same-node");
  const { amountFemtoUsd, bytesIn, bytesOut, unsetPriceBytes } = sumCharges(charges);
  const bytes = bytesIn + bytesOut;
  const isUnpriced = amountFemtoUsd === undefined || (bytes > 0 && unsetPriceBytes === bytes);
  return {
    bytes,
    usd: isUnpriced ? null : Number(amountFemtoUsd) / 1e15,
    hasUnsetPrice: unsetPriceBytes > 0,
    incomplete: isIncomplete(rows),
  };
}
