/**
 * Combines verified traffic reports. For each period, node and allocation it gives the node's own byte counts, their
 * cost at the node's price, and what the peers counted at their end. Pure.
 */
import { groupBy, groupByKey } from "../../base/group-by.js";
import type { Signed } from "../records/envelope.js";
import { chargesOfRow, sumChargesByDestination } from "./charges.js";
import {
  type ByteCounts,
  compareStatements,
  coversWholePeriod,
  type PeerWorkloadTraffic,
  type UsagePeer,
  type UsageRow,
  type UsageStatement,
} from "./usage-record.js";
import { compareStrings } from "../../base/fields.js";
import type { PinTerms, Predecessor } from "../trust/pin-terms.js";

/**
 * The byte counts of two nodes for the same traffic may differ by this much. One node might count packets on the wire
 * and the other before segmentation offload, which omits a 52-byte header per 1,448 bytes (3.6 %). Packets in flight at
 * the end of a period also fall into different periods.
 */
const TOLERANCE_RATIO = 0.05;
const TOLERANCE_BYTES = 64 * 1024;
/** A node that is counting has published its report this long after the period's end. */
export const REPORT_DUE_MS = 60_000;

/**
 * The result of comparing a node's byte counts with its peer's. `agreed` means that both counted the same. `differs`
 * means that packets were lost or one of them reports false counts. `unconfirmed` means that one of them counted for a
 * shorter time or not at all. `open` means that one of them has not finished the period yet.
 */
export type PeerCrossCheckResult = "agreed" | "differs" | "unconfirmed" | "open";

interface MeteredByteCounts extends ByteCounts {
  meteredMs: number;
}

/** A verified traffic report or monthly total. */
export interface Billed<R> extends Signed<R> {
  /** The earlier machine that signed the record, and the terms that name it. Absent for the name's present owner. */
  readonly predecessor?: Predecessor & { terms: Signed<PinTerms> };
}

/** Tells apart the machines that have had one name. A machine keeps its ID when it rotates its key. */
export function machineId({ record, predecessor }: Billed<{ node: string; datacenter: string }>): string {
  return `${record.datacenter}/${record.node}/${predecessor?.publicKey ?? ""}`;
}

export type AllocationUsage = ReturnType<typeof summarizeUsage>[number];

/**
 * Sums signed traffic reports into each allocation's usage, sorted by period, node and allocation. A report that the
 * node later replaced with a more complete one is ignored. With `nowMs`, the missing end of an overdue report is a gap.
 */
export function summarizeUsage(statements: readonly Billed<UsageStatement>[], nowMs = 0) {
  const newest = dropSupersededReports(statements);
  const latest = new Map<string, number>();
  for (const { record, key } of newest) latest.set(key.hex, Math.max(latest.get(key.hex) ?? 0, record.periodStartMs));
  // A report that a restart left incomplete is final once the node has signed a later period.
  const isFinal = (key: string, { periodStartMs, periodMs }: Period, untilMs: number): boolean =>
    coversWholePeriod({ untilMs, periodStartMs, periodMs }) || (latest.get(key) ?? 0) > periodStartMs;
  const reports = groupByKey(newest, ({ key, record }) => reportId(key.hex, record));
  const rowsByAllocation = groupBy(
    newest.flatMap(({ record, key, hash }) => record.rows.map((row) => ({ record, key: key.hex, hash, row }))),
    ({ record: { periodStartMs, periodMs, datacenter, node }, key, row }) =>
      JSON.stringify([periodStartMs, periodMs, datacenter, node, key, row.allocation]),
  );
  const reportedUntilMs = new Map<string, number>();
  const usages = rowsByAllocation.map((parts) => {
    const usage = sumAllocationRows(parts);
    const { allocation, periodStartMs, periodMs } = usage;
    // A later part of the report may cover more of the period than the parts that have this allocation.
    const untilMs = endOf(reports.get(reportId(usage.key, usage)));
    const endMs = periodStartMs + periodMs;
    // A node signs only the part of a gap that is in the period in which it resumes counting.
    const skippedMs = Math.max(0, periodStartMs - (reportedUntilMs.get(allocation) ?? periodStartMs));
    if (usage.unmeteredMs > 0) usage.unmeteredMs += skippedMs;
    if (isFinal(usage.key, usage, untilMs) || nowMs > endMs + REPORT_DUE_MS) usage.unmeteredMs += endMs - untilMs;
    reportedUntilMs.set(allocation, endMs);
    const sums = new Map<string, ByteCounts & Pick<UsagePeer, "key" | "node">>();
    for (const { key, node, ...more } of parts.flatMap(({ row }) => row.peers))
      sums.set(key, { key, node, ...addBytes(sums.get(key), more) });
    const peers = [...sums.values()].map((peer) => {
      const witness = reports.get(reportId(peer.key, usage));
      const seen = witness && countedBy(witness, usage);
      const areFinal =
        isFinal(usage.key, usage, usage.untilMs) && (seen === undefined || isFinal(peer.key, usage, endOf(witness)));
      const verdict = areFinal ? compareCounts(peer, seen, usage) : "open";
      /**
       * `seen` has the peer's own counts and metering time. It is absent if the peer reports nothing about the
       * workload.
       */
      return { ...peer, ...(seen && { seen }), verdict };
    });
    /** The confirmed bytes are those that a peer counted too: the lower of the node's count and the peer's. */
    const confirmed = peers.reduce(
      (sum, { bytesIn, bytesOut, seen }) =>
        addBytes(sum, {
          bytesIn: Math.min(bytesIn, seen?.bytesIn ?? 0),
          bytesOut: Math.min(bytesOut, seen?.bytesOut ?? 0),
        }),
      NO_BYTES,
    );
    // A copy of each usage would take much of the time and memory of a large bill.
    return Object.assign(usage, { peers: peers.sort((a, b) => compareStrings(a.key, b.key)), confirmed });
  });
  return usages.sort(
    (a, b) =>
      a.periodStartMs - b.periodStartMs ||
      compareStrings(a.datacenter, b.datacenter) ||
      compareStrings(a.node, b.node) ||
      compareStrings(a.allocation, b.allocation) ||
      compareStrings(a.key, b.key),
  );
}

/** One allocation's traffic at one price, together with the signed traffic report that contains it. */
interface ReportRow {
  record: UsageStatement;
  key: string;
  hash: string;
  row: UsageRow;
}

function sumAllocationRows(parts: readonly [ReportRow, ...ReportRow[]]) {
  const [{ record, key, row }] = parts;
  const { periodStartMs, periodMs, node, datacenter } = record;
  const { job, namespace, allocation } = row;
  const rows = parts.map((part) => part.row);
  const charges = parts.flatMap((part) => chargesOfRow(part.row, part.record));
  return {
    periodStartMs,
    periodMs,
    untilMs: Math.max(...parts.map((part) => part.record.untilMs)),
    node,
    datacenter,
    /** The signer's public key in lower-case hex. */
    key,
    job,
    namespace,
    allocation,
    name: rows.find(({ name }) => name !== undefined)?.name,
    portsOnly: rows.some(({ portsOnly }) => portsOnly),
    partial: rows.some(({ partial }) => partial),
    parentJob: rows.find(({ parentJob }) => parentJob !== undefined)?.parentJob,
    /** Releases up to 0.5 report no remainder. */
    isEarlierRelease: record.uplinkMeteredMs === undefined,
    charges: sumChargesByDestination(charges),
    unmeteredMs: rows.reduce((ms, { unmeteredMs = 0 }) => ms + unmeteredMs, 0),
    meteredMs: rows.reduce((ms, { meteredMs }) => ms + meteredMs, 0),
    bytesIn: rows.reduce((bytes, { bytesIn }) => bytes + bytesIn, 0),
    bytesOut: rows.reduce((bytes, { bytesOut }) => bytes + bytesOut, 0),
    /** The hashes of the reports that were summed. */
    statements: [...new Set(parts.map(({ hash }) => hash))],
    /** True if the operator set no price. */
    ...(parts.some((part) => part.record.isDefaultPrice) && { isDefaultPrice: true as const }),
  };
}

/**
 * Drops the traffic reports that a machine has replaced with a more complete one for the same period and part, even if
 * it signed that one with another key.
 */
export function dropSupersededReports(statements: readonly Billed<UsageStatement>[]): Billed<UsageStatement>[] {
  const newest = new Map<string, Billed<UsageStatement>>();
  for (const one of [...statements].sort((a, b) => compareStatements(a.record, b.record))) {
    const { periodStartMs, periodMs, part } = one.record;
    newest.set(JSON.stringify([machineId(one), periodStartMs, periodMs, part]), one);
  }
  return [...newest.values()];
}

type Period = Pick<UsageStatement, "periodStartMs" | "periodMs">;

/** Returns the time up to which the parts of a report cover their period. */
function endOf(parts: readonly Signed<UsageStatement>[] = []): number {
  return parts.reduce((ms, { record }) => Math.max(ms, record.untilMs), 0);
}

type PeerWorkload = Pick<PeerWorkloadTraffic, "key" | "allocation">;

/** Returns undefined if the peer reports nothing about the workload. */
function countedBy(parts: readonly Signed<UsageStatement>[], workload: PeerWorkload): MeteredByteCounts | undefined {
  const counts = parts.flatMap(({ record }) => binarySearch(record.seen, workload) ?? []);
  if (counts.length === 0) return undefined;
  return {
    meteredMs: counts.reduce((ms, { meteredMs }) => ms + meteredMs, 0),
    ...counts.reduce<ByteCounts>(addBytes, NO_BYTES),
  };
}

/** A verified report's list is sorted, so the most numerous entries of a bill need no index. */
function binarySearch(seen: readonly PeerWorkloadTraffic[], { key, allocation }: PeerWorkload) {
  let low = 0;
  let high = seen.length;
  while (low < high) {
    const middle = Math.floor((low + high) / 2);
    const entry = seen[middle] as PeerWorkloadTraffic;
    const order = compareStrings(entry.key, key) || compareStrings(entry.allocation, allocation);
    if (order === 0) return entry;
    if (order < 0) low = middle + 1;
    else high = middle;
  }
  return undefined;
}

/**
 * Compares the node's count of its traffic with a peer (`peer`) with that peer's own count (`seen`) for a finished
 * period.
 */
function compareCounts(
  peer: ByteCounts,
  seen: MeteredByteCounts | undefined,
  { meteredMs, unmeteredMs }: { meteredMs: number; unmeteredMs: number },
): PeerCrossCheckResult {
  if (seen === undefined) return "unconfirmed";
  if (isWithinTolerance(peer.bytesIn, seen.bytesIn) && isWithinTolerance(peer.bytesOut, seen.bytesOut)) return "agreed";
  // The peer kept counting during the node's gap.
  if (unmeteredMs > 0 && seen.bytesIn >= peer.bytesIn && seen.bytesOut >= peer.bytesOut) return "unconfirmed";
  // The peer misses traffic from before it learned of the workload, but it cannot have counted more than the node did.
  const startedLater =
    seen.meteredMs < (1 - TOLERANCE_RATIO) * meteredMs &&
    seen.bytesIn <= peer.bytesIn &&
    seen.bytesOut <= peer.bytesOut;
  return startedLater ? "unconfirmed" : "differs";
}

/** All parts of the report that a key signed for a period have the same ID. */
function reportId(key: string, { periodStartMs, periodMs }: Period): string {
  return `${key} ${periodStartMs} ${periodMs}`;
}

function isWithinTolerance(a: number, b: number): boolean {
  return Math.abs(a - b) <= Math.max(TOLERANCE_BYTES, TOLERANCE_RATIO * Math.max(a, b));
}

const NO_BYTES: ByteCounts = { bytesIn: 0, bytesOut: 0 };

function addBytes(a: ByteCounts | undefined, b: ByteCounts): ByteCounts {
  return { bytesIn: (a?.bytesIn ?? 0) + b.bytesIn, bytesOut: (a?.bytesOut ?? 0) + b.bytesOut };
}
