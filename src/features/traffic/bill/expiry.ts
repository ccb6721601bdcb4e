/** Decides which traffic data of departed machines no bill needs any more. Pure. */
import type { KvEntry } from "../../../agents/consul/api.js";
import { groupByKey } from "../../../base/group-by.js";
import { containsPeriod, MONTHLY_TOTAL, parseMonthStart } from "../../../beacon/proofs/monthly-total.js";
import { extractSignedUsageBytes, parseUsageKey, USAGE } from "../../../beacon/proofs/usage-record.js";
import { type Purpose, verifyStatement } from "../../../beacon/records/envelope.js";
import { DAY_MS, startOfMonth } from "../../../base/text/time-text.js";
import { DEAD_AFTER_DAYS } from "../../../sidecar/watch/records/dead-records.js";

/** `key` is the KV key of a traffic report or a monthly total. */
export function isBeforeLastMonth(key: string, nowMs: number): boolean {
  return (parseUsageKey(key)?.periodStartMs ?? parseMonthStart(key) ?? nowMs) < startOfMonth(nowMs, -1);
}

/** Returns true if the reports of these periods are old enough for findSpareReports() to find any. */
export function mayHaveSpareReports(periodStartsMs: readonly number[], nowMs: number): boolean {
  return periodStartsMs.length > 1 && nowMs - Math.max(...periodStartsMs) > DEAD_AFTER_DAYS * DAY_MS;
}

/**
 * Returns the keys of the reports that a total of the same signer contains, a week after that signer's last report. The
 * total of another machine with the same name can span their periods without containing their traffic.
 */
export function findSpareReports(documents: readonly KvEntry[], nowMs: number): ReadonlySet<string> {
  const totals = openAll(MONTHLY_TOTAL, documents);
  const spare = new Set<string>();
  for (const [signer, reports] of groupByKey(openAll(USAGE, documents), (report) => report.signer)) {
    const starts = reports.map(({ record }) => record.periodStartMs);
    if (!mayHaveSpareReports(starts, nowMs)) continue;
    const isInTotal = (startMs: number) =>
      totals.some((total) => total.signer === signer && containsPeriod(total.record, startMs));
    // The newest report stays, because it tells readers when the machine left.
    const newestMs = Math.max(...starts);
    for (const { key, record } of reports)
      if (record.periodStartMs < newestMs && isInTotal(record.periodStartMs)) spare.add(key);
  }
  return spare;
}

function openAll<R>(purpose: Purpose<R>, documents: readonly KvEntry[]) {
  return documents.flatMap(({ key, value }) => {
    const opened = verifyStatement(purpose, extractSignedUsageBytes(value) ?? new Uint8Array());
    return opened.ok ? [{ key, signer: opened.signed.key.hex, record: opened.signed.record }] : [];
  });
}
