/** Turns traffic reports and monthly totals into rows of one shape, and adds such rows up. Pure. */
import { groupBy } from "../../../base/group-by.js";
import { omitUndefined } from "../../../base/omit-undefined.js";
import { containsPeriod, type Mark, type MonthlyRow, type MonthlyTotal } from "../../../beacon/proofs/monthly-total.js";
import {
  chargeOf,
  type ChargeSum,
  pricedAmountOf,
  sumCharges,
  sumChargesByDestination,
  unpricedBytesOf,
} from "../../../beacon/proofs/charges.js";
import {
  type AllocationUsage,
  type Billed,
  dropSupersededReports,
  machineId,
  summarizeUsage,
} from "../../../beacon/proofs/usage.js";
import type { UsageStatement } from "../../../beacon/proofs/usage-record.js";
import type { Signed } from "../../../beacon/records/envelope.js";

/** Nomad makes a run's ID from its parent's and this suffix. */
const RUN_SUFFIX = /(\/periodic-\d+|\/dispatch-(?:[^/]+-)?\d+-[0-9a-f]{8})+$/;

export interface UsageRecords {
  statements: readonly Billed<UsageStatement>[];
  months?: readonly Billed<MonthlyTotal>[];
}

export interface BillRow extends MonthlyRow {
  node: string;
  datacenter: string;
  periodStartMs: number;
  isMonthly: boolean;
  /** The hashes of the signed records that were summed. */
  statements: readonly string[];
  /** Only a traffic report knows the allocation, its run's own job ID, and its peers. */
  usage?: AllocationUsage;
}

/** The records of one machine. A name that was reused has several machines. */
export interface MachineRecords {
  node: string;
  datacenter: string;
  /** The time at which the next machine took the name. Undefined for the name's present owner. */
  replacedAtMs: number | undefined;
  statements: Billed<UsageStatement>[];
  months: Billed<MonthlyTotal>[];
}

/** Groups the records by machine, and leaves out each one whose traffic is also in another. */
export function recordsByMachine({ statements, months = [] }: UsageRecords): MachineRecords[] {
  const byMachine = new Map<string, MachineRecords>();
  const recordsOf = (one: Billed<UsageStatement | MonthlyTotal>): MachineRecords => {
    const { node, datacenter } = one.record;
    const replacedAtMs = one.predecessor?.untilMs;
    const own = byMachine.get(machineId(one)) ?? { node, datacenter, replacedAtMs, statements: [], months: [] };
    byMachine.set(machineId(one), own);
    return own;
  };
  const isNew = (one: Billed<UsageStatement | MonthlyTotal>, periodStartMs: number) =>
    !recordsOf(one).months.some(({ record }) => containsPeriod(record, periodStartMs));
  for (const total of months.toSorted((a, b) => b.record.lastPeriodMs - a.record.lastPeriodMs))
    if (isNew(total, total.record.lastPeriodMs)) recordsOf(total).months.push(total);
  for (const report of dropSupersededReports(statements))
    if (isNew(report, report.record.periodStartMs)) recordsOf(report).statements.push(report);
  return [...byMachine.values()];
}

export function nodeId({ datacenter, node }: { datacenter: string; node: string }): string {
  return `${datacenter}/${node}`;
}

/** Returns the rows in the order of their periods. With `nowMs`, the missing end of an overdue report is a gap. */
export function billRows(records: UsageRecords, nowMs: number): BillRow[] {
  const machines = recordsByMachine(records);
  const reports = machines.flatMap(({ statements }) => statements);
  return [
    ...machines.flatMap(({ months }) => months).flatMap(rowsOfTotal),
    ...summarizeUsage(reports, nowMs).map(rowOfAllocation),
    ...reports.flatMap(remainderOf),
  ].sort((a, b) => a.periodStartMs - b.periodStartMs);
}

function rowsOfTotal({ record, hash }: Signed<MonthlyTotal>): BillRow[] {
  const { node, datacenter, monthStartMs: periodStartMs, rows } = record;
  return rows.map((row) => ({ node, datacenter, periodStartMs, isMonthly: true, statements: [hash], ...row }));
}

function rowOfAllocation(usage: AllocationUsage): BillRow {
  const { node, datacenter, periodStartMs, statements, namespace, name, meteredMs, unmeteredMs, charges } = usage;
  const marks: Mark[] = [];
  if (usage.portsOnly) marks.push("ports-only");
  if (usage.partial) marks.push("partial");
  if (usage.isDefaultPrice) marks.push("default-price");
  if (usage.isEarlierRelease) marks.push("earlier-release");
  // Releases up to 0.5 sign no parent.
  const job = usage.parentJob ?? (usage.isEarlierRelease ? parentJobOf(usage.job) : usage.job);
  const row = omitUndefined({ namespace, job, name, meteredMs, unmeteredMs, marks, charges });
  return { kind: "job", node, datacenter, periodStartMs, isMonthly: false, statements, usage, ...row };
}

/** Returns the periodic or parameterized job of which this job is a run, or else the job itself. */
export function parentJobOf(job: string): string {
  return job.replace(RUN_SUFFIX, "");
}

function remainderOf({ record, hash }: Signed<UsageStatement>): BillRow[] {
  const { node, datacenter, periodStartMs, remainder, isDefaultPrice } = record;
  if (remainder === undefined) return [];
  const marks: Mark[] = isDefaultPrice ? ["default-price"] : [];
  const row = {
    namespace: "",
    job: "",
    meteredMs: 0,
    unmeteredMs: 0,
    marks,
    charges: remainder.map((traffic) => chargeOf(traffic)),
  };
  return [{ kind: "remainder", node, datacenter, periodStartMs, isMonthly: false, statements: [hash], ...row }];
}

export function jobId({ kind, namespace, job }: MonthlyRow): string {
  return JSON.stringify([kind, namespace, job]);
}

export function sumByJob(rows: readonly MonthlyRow[]): MonthlyRow[] {
  return groupBy(rows, jobId).map((group) => {
    const [{ kind, namespace, job }] = group;
    return omitUndefined({
      kind,
      namespace,
      job,
      name: group.findLast(({ name }) => name !== undefined)?.name,
      meteredMs: group.reduce((ms, row) => ms + row.meteredMs, 0),
      unmeteredMs: group.reduce((ms, row) => ms + row.unmeteredMs, 0),
      marks: [...new Set(group.flatMap(({ marks }) => marks))],
      charges: sumChargesByDestination(group.flatMap(({ charges }) => charges)),
    });
  });
}

/** Rows that cost the same are ordered by their bytes. */
export function dearestFirst(rows: readonly MonthlyRow[]): MonthlyRow[] {
  const sized = rows.map((row) => {
    const sum = sumCharges(row.charges);
    return { row, amount: Number(pricedAmountOf(sum)), bytes: sum.bytesIn + sum.bytesOut };
  });
  return sized.sort((a, b) => b.amount - a.amount || b.bytes - a.bytes).map(({ row }) => row);
}

/** Returns true if the sum of these rows may lack traffic that was not counted or had no price. */
export function isIncomplete(rows: readonly MonthlyRow[], sum: ChargeSum): boolean {
  // What could not be attributed to a job is in the remainder, if its node reports one.
  const hasRemainder = rows.some(({ kind }) => kind === "remainder");
  const lacking: readonly Mark[] = hasRemainder ? ["earlier-release"] : ["ports-only", "partial"];
  const lacksBytes = rows.some(
    ({ unmeteredMs, marks }) => unmeteredMs > 0 || marks.some((mark) => lacking.includes(mark)),
  );
  return lacksBytes || unpricedBytesOf(sum) > 0;
}
