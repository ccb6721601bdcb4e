/**
 * Maintains the traffic report of the current period: adds traffic to it, signs it, and starts a new one when the
 * period ends. After a restart within the period, the stored report is continued.
 */
import type { Signed } from "../../../beacon/records/envelope.js";
import { RecordError } from "../../../base/fields.js";
import type { Price } from "../../../beacon/records/prices.js";
import { isNotInFuture } from "../../../beacon/records/record.js";
import {
  type ByteCounts,
  validateUsageEntry,
  comparePeers,
  compareRows,
  comparePeerWorkloadTraffic,
  coversWholePeriod,
  floorToPeriodStart,
  type PricedTraffic,
  statementName,
  type TrafficEnd,
  type UsageDestination,
  type UsagePeer,
  type UsageRow,
  type PeerWorkloadTraffic,
  type UsageStatement,
} from "../../../beacon/proofs/usage-record.js";
import { signAndVerify, type Signer, TRAFFIC_REPORTS } from "../../signed-series.js";
import type { TrafficDelta } from "../meter/accounts.js";
import type { LocalAllocation } from "../meter/counters.js";

export interface LedgerEntry extends TrafficDelta {
  /** With `peer`, the bytes are not additional traffic, but the part that this peer can confirm. */
  of: TrafficDelta["of"] & { peer?: Pick<UsagePeer, "key" | "node"> };
  end?: TrafficEnd;
  /** After a gap in counting, this is the Unix time since which the allocation should have been counted. */
  existsSinceMs?: number;
}

/** The other entries serve only to compare the counts of two nodes. */
export function isBilledToJob(of: LedgerEntry["of"]): of is { allocation: LocalAllocation } {
  return "allocation" in of && of.peer === undefined;
}

export interface UplinkTraffic {
  /** The uplinks have been counted without a gap since this Unix time. */
  sinceMs: number;
  remainder: readonly (ByteCounts & { end: TrafficEnd })[];
}

export interface TrafficLedgerDeps {
  /**
   * Returns the identity that signs the reports, or undefined while this node is in no cluster or another process uses
   * its key.
   */
  signing: () => Signer | undefined;
  price: (end: TrafficEnd, direction: "in" | "out") => Price;
  /** The ledger calls this for all bytes that it bills. The remainder has no allocation. */
  onTraffic?: (allocation: LocalAllocation | undefined, traffic: PricedTraffic) => void;
  /** Returns true if the operator has set no price. */
  isDefaultPrice?: () => boolean;
  periodMs: number;
  /**
   * Returns how many files this period's report has on disk. A large report is split into several files, called parts.
   */
  partsOf?: (periodStartMs: number) => number;
  /** The newest report on disk, or null if there is none. */
  last: Signed<UsageStatement> | null;
  /** Must return only when the report is on disk. If it throws, the next add() writes the report again. */
  write: (report: Signed<UsageStatement>) => void;
  /**
   * The ledger calls this for each traffic count that no valid report can contain. The other counts are still reported.
   */
  onLeftOut: (item: string, error: RecordError) => void;
}

/**
 * A traffic report is continued in a new part once it reaches this estimated size. With its signature envelope and one
 * more entry, a part still fits the size limit of a signed report.
 */
const MAX_REPORT_PART_BYTES = 240 * 1024;
/** An entry of a traffic report takes about this many bytes, including a UUID as its allocation ID but no names. */
const ENTRY_BYTES = 112;
const UUID_BYTES = 36;
const DESTINATION_BYTES = 40;
/** A row names this many nodes and sums the others by zone, so that a report does not grow with the cluster. */
const MAX_NAMED_NODES = 8;

/** An open report is the part of the current period's report that still receives traffic. */
interface OpenReport extends Pick<
  UsageStatement,
  "periodStartMs" | "part" | "untilMs" | "previousHash" | "uplinkMeteredMs" | "uplinkSinceMs"
> {
  remainder: Map<string, PricedTraffic>;
  sizeBytes: number;
  rows: Map<string, UsageRow & { peers: UsagePeer[] }>;
  seen: Map<string, PeerWorkloadTraffic>;
}

export class TrafficLedger {
  #openReport: OpenReport | undefined;
  /** The next traffic report references this most recently signed one by its hash. */
  #lastSigned: Signed<UsageStatement> | null;
  /** The reports that are signed but not on disk yet. The map is keyed by file name. */
  readonly #unwrittenReports = new Map<string, Signed<UsageStatement>>();

  constructor(private readonly deps: TrafficLedgerDeps) {
    const { last, periodMs } = deps;
    this.#lastSigned = last;
    // A report that was made with another --usage-period is not continued.
    if (last !== null && last.record.periodMs === periodMs && !coversWholePeriod(last.record))
      this.#openReport = reopenReport(last.record);
  }

  /**
   * Adds the traffic counted from `fromMs` to `toMs` (Unix milliseconds). Throws what `write` throws, but the traffic
   * is added even then.
   */
  add(deltas: readonly LedgerEntry[], fromMs: number, toMs: number, uplink?: UplinkTraffic): void {
    // The counters can be read just after a period's end, so the traffic goes to the period that contains the middle of
    // the counted interval.
    const start = floorToPeriodStart((Math.min(fromMs, toMs) + toMs) / 2, this.deps.periodMs);
    if (this.#openReport !== undefined && start > this.#openReport.periodStartMs) {
      const endMs = this.#openReport.periodStartMs + this.deps.periodMs;
      if (fromMs <= endMs) extendReport(this.#openReport, endMs, uplink); // counting covered the period up to its end
      this.#closeReport();
      // the clock had been ahead
    } else if (this.#openReport !== undefined && !isNotInFuture(this.#openReport.periodStartMs, toMs))
      this.#closeReport();
    if (this.#openReport === undefined && deltas.length === 0 && uplink === undefined)
      return this.#writePendingReports();
    const report = (this.#openReport ??= this.#newReportPart(start, this.deps.partsOf?.(start) ?? 0));
    extendReport(report, Math.min(report.periodStartMs + this.deps.periodMs, Math.max(report.untilMs, toMs)), uplink);
    for (const { end, ...bytes } of uplink?.remainder ?? []) this.#addRemainder(report, end, bytes);
    for (const delta of deltas) {
      try {
        this.#addDelta(delta);
      } catch (error) {
        if (!(error instanceof RecordError)) throw error;
        this.deps.onLeftOut(describeDelta(delta), error);
      }
    }
    if (toMs >= report.periodStartMs + this.deps.periodMs) this.#closeReport();
    else this.#signOpenReport();
    this.#writePendingReports();
  }

  #writePendingReports(): void {
    for (const [id, report] of this.#unwrittenReports) {
      this.deps.write(report);
      this.#unwrittenReports.delete(id);
    }
  }

  /** Splits the bytes by direction, because each can have its own price. */
  #price(end: TrafficEnd, { bytesIn, bytesOut }: ByteCounts): PricedTraffic[] {
    const incoming = { bytesIn, bytesOut: 0, ...end, ...this.deps.price(end, "in") };
    const outgoing = { bytesIn: 0, bytesOut, ...end, ...this.deps.price(end, "out") };
    if (bytesIn === 0 || remainderEntryId(incoming) === remainderEntryId(outgoing)) return [{ ...outgoing, bytesIn }];
    return bytesOut === 0 ? [incoming] : [incoming, outgoing];
  }

  #addRemainder(report: OpenReport, { to, range }: TrafficEnd, bytes: ByteCounts): void {
    for (const traffic of this.#price({ to, ...(range !== undefined && { range }) }, bytes)) {
      this.deps.onTraffic?.(undefined, traffic);
      const known = report.remainder.get(remainderEntryId(traffic));
      if (known === undefined) {
        report.remainder.set(remainderEntryId(traffic), { ...traffic });
        report.sizeBytes += destinationsBytes([traffic]);
      } else addBytes(known, traffic);
    }
  }

  #count(entry: UsageRow | PeerWorkloadTraffic, traffic: ByteCounts & { meteredMs: number }): void {
    entry.meteredMs = Math.min(this.deps.periodMs, entry.meteredMs + traffic.meteredMs);
    addBytes(entry, traffic);
  }

  /** Throws RecordError if a report cannot contain this delta. */
  #addDelta(delta: LedgerEntry): void {
    const { of, end, bytesIn, bytesOut, meteredMs } = delta;
    if ("far" in of) {
      validateUsageEntry("seen", { ...of.far, bytesIn, bytesOut, meteredMs });
      const none = { ...of.far, meteredMs: 0, bytesIn: 0, bytesOut: 0 };
      return this.#count(this.#getOrAddEntry("seen", peerAllocationEntryId(of.far), none), delta);
    }
    for (const [i, priced] of this.#price(end ?? { to: "unknown" }, delta).entries())
      this.#addToRow(of.allocation, { ...delta, meteredMs: i === 0 ? meteredMs : 0 }, priced);
  }

  #addToRow(local: LocalAllocation, { of, end, existsSinceMs, meteredMs }: LedgerEntry, priced: PricedTraffic): void {
    const { id: allocation, job, namespace, name, parentJob, portsOnly, partial } = local;
    const { priceMicroUsdPerGb: price, ...destination } = priced;
    const { bytesIn, bytesOut } = priced;
    const traffic = { bytesIn, bytesOut, meteredMs };
    const empty: UsageRow & { peers: UsagePeer[] } = {
      allocation,
      job,
      namespace,
      ...(name !== undefined && { name }),
      ...(parentJob !== undefined && { parentJob }),
      ...(price === undefined ? {} : { priceMicroUsdPerGb: price }),
      meteredMs: 0,
      bytesIn: 0,
      bytesOut: 0,
      peers: [],
    };
    if (of.peer !== undefined && bytesIn + bytesOut === 0) return;
    validateUsageEntry("rows", {
      ...empty,
      ...traffic,
      peers: of.peer === undefined ? [] : [{ ...of.peer, bytesIn, bytesOut }],
    });
    const row = this.#getOrAddEntry("rows", localAllocationEntryId(empty), empty);
    const report = this.#openReport as OpenReport;
    if (of.peer === undefined) {
      if (portsOnly) row.portsOnly = true;
      if (partial) row.partial = true;
      if (end !== undefined) addDestination(report, row, destination);
      if (bytesIn + bytesOut > 0) this.deps.onTraffic?.(local, priced);
      if (existsSinceMs !== undefined) addGap(report, row, existsSinceMs);
      return this.#count(row, traffic);
    }
    const { key, node } = of.peer;
    const peer = row.peers.find((known) => known.key === key && known.priceMicroUsdPerGb === undefined);
    if (peer === undefined) {
      row.peers.push({ key, node, bytesIn, bytesOut });
      report.sizeBytes += ENTRY_BYTES + node.length;
    } else addBytes(peer, traffic);
  }

  /**
   * Returns the report's entry with this ID, inserting `empty` if there is none. If the report is full, it is signed
   * and continued in a new part.
   */
  #getOrAddEntry<K extends "rows" | "seen">(
    list: K,
    id: string,
    empty: K extends "rows" ? UsageRow & { peers: UsagePeer[] } : PeerWorkloadTraffic,
  ) {
    let report = this.#openReport as OpenReport;
    if (report.sizeBytes >= MAX_REPORT_PART_BYTES) {
      this.#signOpenReport();
      const { periodStartMs, part, untilMs } = report;
      report = {
        ...this.#newReportPart(periodStartMs, part + 1),
        untilMs,
        ...(report.uplinkMeteredMs !== undefined && { uplinkMeteredMs: 0 }),
      };
      this.#openReport = report;
    }
    const map = report[list] as Map<string, typeof empty>;
    const known = map.get(id);
    if (known !== undefined) return known;
    map.set(id, empty);
    report.sizeBytes += estimatedBytes(empty);
    return empty;
  }

  #newReportPart(periodStartMs: number, part: number): OpenReport {
    return {
      sizeBytes: 0,
      periodStartMs,
      part,
      untilMs: periodStartMs,
      rows: new Map(),
      seen: new Map(),
      remainder: new Map(),
      ...(this.#lastSigned === null ? {} : { previousHash: this.#lastSigned.hash }),
    };
  }

  #closeReport(): void {
    this.#signOpenReport();
    this.#openReport = undefined;
  }

  #signOpenReport(): void {
    const open = this.#openReport;
    const signing = this.deps.signing();
    if (open === undefined || signing === undefined) return;
    if (open.rows.size + open.seen.size === 0 && open.uplinkMeteredMs === undefined) return;
    const { node, datacenter, epoch } = signing;
    const { sizeBytes: _, rows, seen, remainder, ...place } = open;
    const report: UsageStatement = {
      node,
      datacenter,
      epoch,
      issuedAtMs: open.untilMs,
      ...place,
      periodMs: this.deps.periodMs,
      rows: [...rows.values()].map((row) => ({ ...row, peers: [...row.peers].sort(comparePeers) })).sort(compareRows),
      seen: [...seen.values()].sort(comparePeerWorkloadTraffic),
      remainder: [...remainder.values()],
      ...(this.deps.isDefaultPrice?.() === true && { isDefaultPrice: true as const }),
    };
    this.#lastSigned = signAndVerify(TRAFFIC_REPORTS, report, signing);
    this.#unwrittenReports.set(statementName(open), this.#lastSigned);
  }
}

function extendReport(report: OpenReport, untilMs: number, uplink: UplinkTraffic | undefined): void {
  if (uplink !== undefined) {
    const addedMs = Math.max(0, Math.round(untilMs - Math.max(report.untilMs, uplink.sinceMs)));
    report.uplinkSinceMs ??= Math.round(untilMs) - addedMs;
    report.uplinkMeteredMs = (report.uplinkMeteredMs ?? 0) + addedMs;
  }
  report.untilMs = untilMs;
}

/** Marks the part of the allocation's time in the period for which none of its rows accounts. */
function addGap({ rows, periodStartMs, untilMs }: OpenReport, row: UsageRow, existsSinceMs: number): void {
  let gapMs = Math.round(untilMs - Math.max(periodStartMs, existsSinceMs));
  for (const { allocation, meteredMs, unmeteredMs = 0 } of rows.values())
    if (allocation === row.allocation) gapMs -= meteredMs + unmeteredMs;
  if (gapMs > 0) row.unmeteredMs = (row.unmeteredMs ?? 0) + gapMs;
}

function addDestination(report: OpenReport, row: UsageRow, added: UsageDestination): void {
  const { destinations = [] } = row;
  const fields = ["to", "range", "node", "zone", "isDefaultPrice"] as const;
  const same = destinations.find((known) => fields.every((field) => known[field] === added[field]));
  if (same !== undefined) addBytes(added, same);
  const all = [...destinations.filter((known) => known !== same), added].sort(
    (a, b) => b.bytesIn + b.bytesOut - (a.bytesIn + a.bytesOut),
  );
  const surplus = all.filter(({ node }) => node !== undefined)[MAX_NAMED_NODES];
  row.destinations = all.filter((known) => known !== surplus);
  report.sizeBytes += destinationsBytes(row.destinations) - destinationsBytes(destinations);
  if (surplus === undefined) return;
  const { node: _, ...unnamed } = surplus;
  addDestination(report, row, unnamed);
}

function destinationsBytes(all: readonly UsageDestination[] = []): number {
  return all.reduce(
    (sum, { node = "", zone = "", range = "" }) => sum + DESTINATION_BYTES + Buffer.byteLength(node + zone + range),
    0,
  );
}

/** Estimates the entry's encoded size in bytes. One character of a name can take three bytes. */
function estimatedBytes(entry: UsageRow | PeerWorkloadTraffic): number {
  const base = ENTRY_BYTES + Math.max(0, Buffer.byteLength(entry.allocation) - UUID_BYTES);
  if ("key" in entry) return base + entry.node.length;
  const peers = entry.peers.reduce((sum, { node }) => sum + ENTRY_BYTES + node.length, 0);
  const { job, namespace, name = "", parentJob = "", destinations } = entry;
  return base + Buffer.byteLength(job + namespace + name + parentJob) + peers + destinationsBytes(destinations);
}

function describeDelta({ of }: LedgerEntry): string {
  if ("far" in of) return `allocation ${of.far.allocation} on ${of.far.node}`;
  const peer = of.peer === undefined ? "" : `, traffic with ${of.peer.node}`;
  return `allocation ${of.allocation.id} of job ${of.allocation.job}${peer}`;
}

function addBytes(to: ByteCounts, { bytesIn, bytesOut }: ByteCounts): void {
  [to.bytesIn, to.bytesOut] = [to.bytesIn + bytesIn, to.bytesOut + bytesOut];
}

function localAllocationEntryId({ allocation, priceMicroUsdPerGb }: UsageRow): string {
  return `${allocation} ${priceMicroUsdPerGb}`;
}

function peerAllocationEntryId({ key, allocation }: Pick<PeerWorkloadTraffic, "key" | "allocation">): string {
  return `${key} ${allocation}`;
}

function remainderEntryId({ to, range, priceMicroUsdPerGb, isDefaultPrice }: PricedTraffic): string {
  return `${to} ${range} ${priceMicroUsdPerGb} ${isDefaultPrice}`;
}

function reopenReport(report: UsageStatement): OpenReport {
  const {
    periodStartMs,
    part,
    untilMs,
    previousHash,
    rows,
    seen,
    remainder = [],
    uplinkMeteredMs,
    uplinkSinceMs,
  } = report;
  return {
    sizeBytes: [...rows, ...seen].reduce((sum, entry) => sum + estimatedBytes(entry), destinationsBytes(remainder)),
    remainder: new Map(remainder.map((entry) => [remainderEntryId(entry), { ...entry }])),
    ...(uplinkMeteredMs !== undefined && { uplinkMeteredMs }),
    ...(uplinkSinceMs !== undefined && { uplinkSinceMs }),
    periodStartMs,
    part,
    untilMs,
    ...(previousHash === undefined ? {} : { previousHash }),
    rows: new Map(
      rows.map((row) => [localAllocationEntryId(row), { ...row, peers: row.peers.map((peer) => ({ ...peer })) }]),
    ),
    seen: new Map(seen.map((entry) => [peerAllocationEntryId(entry), { ...entry }])),
  };
}
