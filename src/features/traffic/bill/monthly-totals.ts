/**
 * Keeps this node's totals of this month and the last. A total is continued from its copy in KV with the reports on
 * disk that it lacks, so one step serves the first start, a restart and the end of each period.
 */
import { setImmediate } from "node:timers/promises";
import { groupBy, groupByKey } from "../../../base/group-by.js";
import {
  formatMonth,
  MONTHLY_TOTAL,
  type MonthlyRow,
  type MonthlyTotal,
  monthlyTotalKey,
} from "../../../beacon/proofs/monthly-total.js";
import { startOfMonth } from "../../../base/text/time-text.js";
import { extractSignedUsageBytes, parsePeriodStart, type UsageStatement } from "../../../beacon/proofs/usage-record.js";
import { signedDocument } from "../../../beacon/records/consul-documents.js";
import { type Signed, verifyStatement } from "../../../beacon/records/envelope.js";
import { toHex } from "../../../base/fields.js";
import type { Clock } from "../../../runtime/clock.js";
import {
  type SeriesDirectory,
  signAndVerify,
  type Signer,
  TRAFFIC_REPORTS,
  verifyOwnRecord,
} from "../../signed-series.js";
import { coverageOfPeriod, joinCoverage, type ReportParts } from "./coverage.js";
import { billRows, dearestFirst, sumByJob } from "./rows.js";

/** Rows beyond this estimated size are summed by namespace. It holds about 150 jobs with four destinations each. */
const MAX_ROWS_BYTES = 36_000;
const ROW_BYTES = 30;
const CHARGE_BYTES = 45;
/** Very short periods share a write. The interval is below 24 periods of a second, so none expires before it. */
const MIN_UPDATE_INTERVAL_MS = 15_000;

export interface MonthlyTotalsDeps {
  directory: Pick<SeriesDirectory<Uint8Array>, "list" | "read">;
  self: { readonly signing: Signer | undefined; isOwnKey(hex: string): boolean };
  clock: Pick<Clock, "nowMs" | "monoMs">;
  /** A wrong clock must neither expire a month nor close a period. */
  isClockWrong: () => boolean;
  onLeftOut: (item: string, error: unknown) => void;
}

export class MonthlyTotals {
  /** Keyed by the start of the month. `key` is the total's KV key. */
  readonly #totals = new Map<number, { key: string; record: MonthlyTotal; document: string }>();
  #updatedAtMs = Number.NEGATIVE_INFINITY;

  constructor(private readonly deps: MonthlyTotalsDeps) {}

  /** Continues a total from KV if this node signed it. */
  restore(key: string, document: string): void {
    const opened = verifyStatement(MONTHLY_TOTAL, extractSignedUsageBytes(Buffer.from(document)) ?? new Uint8Array());
    if (!opened.ok || !this.deps.self.isOwnKey(opened.signed.key.hex)) return;
    const { record } = opened.signed;
    if (record.lastPeriodMs > (this.#totals.get(record.monthStartMs)?.record.lastPeriodMs ?? 0))
      this.#totals.set(record.monthStartMs, { key, record, document });
  }

  isExpired(monthStartMs: number): boolean {
    return !this.deps.isClockWrong() && monthStartMs < startOfMonth(this.deps.clock.nowMs(), -1);
  }

  /** Adds the periods that have ended, and returns the documents that belong in KV. Never rejects. */
  async update(signal: AbortSignal): Promise<{ key: string; document: string }[]> {
    const { clock, self, isClockWrong, onLeftOut } = this.deps;
    const isDue = clock.monoMs() - this.#updatedAtMs >= MIN_UPDATE_INTERVAL_MS;
    if (isDue && self.signing !== undefined && !isClockWrong())
      await this.#addEndedPeriods(self.signing, signal).catch((error: unknown) =>
        onLeftOut("the monthly total", error),
      );
    return [...this.#totals.values()].map(({ key, document }) => ({ key, document }));
  }

  async #addEndedPeriods(signer: Signer, signal: AbortSignal): Promise<void> {
    const { clock, directory } = this.deps;
    const nowMs = clock.nowMs();
    // A total that reaches into the future was made while the clock was ahead, and is filled from disk again.
    for (const [monthMs, { record }] of this.#totals)
      if (this.isExpired(monthMs) || record.lastPeriodMs > nowMs) this.#totals.delete(monthMs);
    // The newest period can still grow. Readers take it from its report.
    const ended = [...groupByKey(directory.list(), parsePeriodStart)]
      .filter(([startMs]) => startMs <= nowMs)
      .slice(0, -1);
    for (const [monthMs, periods] of groupByKey(ended, ([startMs]) => startOfMonth(startMs))) {
      if (this.isExpired(monthMs)) continue;
      const stored = this.#totals.get(monthMs);
      let total = stored?.record;
      for (const [startMs, names] of periods) {
        if (startMs <= (total?.lastPeriodMs ?? 0) || signal.aborted) continue;
        const reports = names.flatMap((name) => this.#readReport(name, signer) ?? []);
        for (const parts of groupBy(reports, ({ record }) => record.periodMs)) total = addPeriod(total, parts);
        await setImmediate(); // The first total verifies a month of reports.
      }
      if (total === undefined || total === stored?.record) continue;
      const key = stored?.key ?? monthlyTotalKey(total, toHex(signer.identity.publicKey));
      this.#totals.set(monthMs, { key, record: total, document: monthlyDocument(total, signer) });
      this.#updatedAtMs = clock.monoMs();
    }
  }

  /** A report that cannot be used becomes a gap in the total. */
  #readReport(name: string, { node, datacenter }: Signer): Signed<UsageStatement> | undefined {
    const { directory, self, onLeftOut } = this.deps;
    try {
      const report = verifyOwnRecord(TRAFFIC_REPORTS, directory.read(name) ?? new Uint8Array(), self);
      // The traffic from before a node was renamed is in the total of its former name.
      return report.record.node === node && report.record.datacenter === datacenter ? report : undefined;
    } catch (error) {
      onLeftOut(`report ${name} on disk`, error);
      return undefined;
    }
  }
}

/** Returns the total with the parts of one more period's report, which must be of the same month. */
export function addPeriod(total: MonthlyTotal | undefined, parts: ReportParts): MonthlyTotal {
  const { node, datacenter, epoch, periodStartMs } = parts[0].record;
  const coverage = coverageOfPeriod(parts);
  return {
    node,
    datacenter,
    epoch,
    issuedAtMs: coverage.untilMs,
    monthStartMs: startOfMonth(periodStartMs),
    lastPeriodMs: periodStartMs,
    coverage: total === undefined ? coverage : joinCoverage(total.coverage, coverage),
    rows: limitRows(sumByJob([...(total?.rows ?? []), ...billRows({ statements: parts }, Infinity)])),
  };
}

export function monthlyDocument(total: MonthlyTotal, signer: Signer): string {
  const series = { title: "monthly total", purpose: MONTHLY_TOTAL };
  const { sealed } = signAndVerify(series, { ...total, epoch: signer.epoch }, signer);
  const until = new Date(total.coverage.untilMs).toISOString();
  return signedDocument("total", { node: total.node, month: formatMonth(total.monthStartMs), until }, sealed);
}

function limitRows(rows: readonly MonthlyRow[]): MonthlyRow[] {
  let sizeBytes = 0;
  const limited = dearestFirst(rows).map((row): MonthlyRow => {
    const { name = "", ...unnamed } = row;
    sizeBytes += ROW_BYTES + Buffer.byteLength(row.namespace + row.job + name) + CHARGE_BYTES * row.charges.length;
    return sizeBytes > MAX_ROWS_BYTES && row.kind === "job" ? { ...unnamed, kind: "other-jobs", job: "" } : row;
  });
  return sumByJob(limited);
}
