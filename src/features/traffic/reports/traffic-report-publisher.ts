/**
 * Writes this node's newest traffic reports and its monthly totals to KV, and deletes old ones. The report of the
 * current period is written at most once per publish interval, and a finished one as soon as the rate limit allows.
 */
import { usagePrefix } from "../../../beacon/records/consul-documents.js";
import { groupByKey } from "../../../base/group-by.js";
import { parseMonthStart } from "../../../beacon/proofs/monthly-total.js";
import {
  type ByteCounts,
  coversWholePeriod,
  parseUsageKey,
  statementName,
  usageDocument,
  type UsageStatement,
} from "../../../beacon/proofs/usage-record.js";
import type { Signed } from "../../../beacon/records/envelope.js";
import type { Clock } from "../../../runtime/clock.js";
import type { ConsulApi } from "../../../agents/consul/api.js";
import type { HealthLog } from "../../../runtime/telemetry/health-log.js";
import type { NodeRef } from "../../../sidecar/self/self.js";
import type { MonthlyTotals } from "../bill/monthly-totals.js";
import type { InheritedReports } from "./inherited-reports.js";

/** This many periods stay whatever their size, because moves and the peers' cross-checks need a finished one. */
const MIN_PERIODS = 2;
/** A remainder that has grown by less is not worth a write, because gossip and probes always make one. */
const MIN_REMAINDER_GROWTH_BYTES = 10_000_000;
const FLUSH_TIMEOUT_MS = 2_000;
/** KV is listed again at this interval, because a Consul that was restored from a snapshot has lost later writes. */
const RECONCILE_INTERVAL_MS = 3_600_000;

export interface TrafficReportPublisherDeps {
  consul: Pick<ConsulApi, "kvList" | "kvPut" | "kvDelete">;
  clock: Pick<Clock, "monoMs">;
  publishIntervalMs: () => number;
  /** Takes a token from the node's budget of Raft writes. Returns false if none is left. */
  mayWrite: () => boolean;
  health: Pick<HealthLog, "up" | "down">;
  /** Returns for how many reporting periods the traffic reports stay in KV at most. */
  periodsInKv: () => number;
  /** Returns how many bytes the reports and the monthly totals may take in KV. */
  bytesInKv?: () => number;
  months?: Pick<MonthlyTotals, "restore" | "update" | "isExpired">;
  inherited?: Pick<InheritedReports, "setAside">;
}

type Node = Pick<NodeRef, "node" | "datacenter">;

export class TrafficReportPublisher {
  readonly #reports = new Map<string, { record: UsageStatement; document: string }>();
  /** The map mirrors the node's documents in KV, by their keys. It is undefined until KV has been listed. */
  #documentsInKv: Map<string, string> | undefined;
  #listedAtMs = 0;
  #openReportWrittenAtMs = Number.NEGATIVE_INFINITY;
  #writtenRemainderBytes = 0;

  constructor(private readonly deps: TrafficReportPublisherDeps) {}

  enqueue(report: Signed<UsageStatement>): void {
    this.#reports.set(statementName(report.record), {
      record: report.record,
      document: usageDocument(report),
    });
  }

  /** Writes the reports that are due and deletes expired ones. Never rejects: the next call retries what failed. */
  publishDue(node: Node, signal: AbortSignal): Promise<void> {
    return this.#publish(node, false, signal);
  }

  /** Writes the last counts at shutdown, whether or not they are due, because the node may never return. */
  flush(node: Node): Promise<void> {
    return this.#publish(node, true, AbortSignal.timeout(FLUSH_TIMEOUT_MS));
  }

  async #publish({ node, datacenter }: Node, isLast: boolean, signal: AbortSignal): Promise<void> {
    const { consul, clock, health, months } = this.deps;
    const mayWrite = () => isLast || this.deps.mayWrite();
    const prefix = usagePrefix(datacenter, node);
    if (!isLast && clock.monoMs() - this.#listedAtMs >= RECONCILE_INTERVAL_MS) this.#documentsInKv = undefined;
    try {
      const inKv = (this.#documentsInKv ??= await this.#listDocuments({ node, datacenter }, signal));
      const totals = (await months?.update(signal)) ?? [];
      const oldestMs = this.#dropOldReports(totals);
      // Older reports are written first, because each report contains the hash of its predecessor.
      const reports = [...this.#reports]
        .filter(([, { record }], i, all) => isLast || i < all.length - 1 || this.#isDue(record))
        .map(([name, report]) => ({ key: prefix + name, ...report }));
      const due: { key: string; document: string; record?: UsageStatement }[] = [...totals, ...reports];
      for (const { key, document, record } of due) {
        if (inKv.get(key) === document) continue;
        if (!mayWrite()) return;
        await consul.kvPut(key, document, { signal });
        inKv.set(key, document);
        if (record !== undefined) this.#noteWritten(record);
      }
      for (const key of inKv.keys()) {
        if (isLast || !this.#isExpired(key, oldestMs)) continue;
        if (!mayWrite()) return;
        await consul.kvDelete(key, { signal });
        inKv.delete(key);
      }
      health.up();
    } catch (error) {
      health.down(error);
    }
  }

  async #listDocuments(node: Node, signal: AbortSignal): Promise<Map<string, string>> {
    const { value: stored } = await this.deps.consul.kvList(usagePrefix(node.datacenter, node.node), { signal });
    const entries = (await this.deps.inherited?.setAside(node, stored, signal)) ?? stored;
    this.#listedAtMs = this.deps.clock.monoMs();
    const documents = new Map(entries.map(({ key, value }) => [key, Buffer.from(value).toString("utf8")]));
    for (const [key, document] of documents)
      if (parseMonthStart(key) !== undefined) this.deps.months?.restore(key, document);
    return documents;
  }

  /** Forgets the periods that do not fit beside the totals, and returns the start of the oldest one that stays. */
  #dropOldReports(totals: readonly { document: string }[]): number {
    const periods = [...groupByKey([...this.#reports.values()], ({ record }) => record.periodStartMs)].sort(
      ([a], [b]) => b - a,
    );
    let freeBytes = (this.deps.bytesInKv?.() ?? Infinity) - sizeOf(totals);
    let oldestMs = 0;
    for (const [i, [startMs, parts]] of periods.slice(0, this.deps.periodsInKv()).entries()) {
      freeBytes -= sizeOf(parts);
      if (freeBytes >= 0 || i < MIN_PERIODS) oldestMs = startMs;
    }
    for (const [name, { record }] of this.#reports) if (record.periodStartMs < oldestMs) this.#reports.delete(name);
    return oldestMs;
  }

  #isExpired(key: string, oldestPeriodMs: number): boolean {
    const monthMs = parseMonthStart(key);
    if (monthMs !== undefined) return this.deps.months?.isExpired(monthMs) === true;
    return (parseUsageKey(key)?.periodStartMs ?? Infinity) < oldestPeriodMs;
  }

  #noteWritten(record: UsageStatement): void {
    const isOpen = !coversWholePeriod(record);
    if (isOpen && this.#hasNews(record)) this.#openReportWrittenAtMs = this.deps.clock.monoMs();
    this.#writtenRemainderBytes = isOpen ? trafficBytes(record.remainder) : 0;
  }

  #isDue(record: UsageStatement): boolean {
    if (coversWholePeriod(record)) return true;
    // A node's first report shows at once that it counts.
    const isFirst = [...(this.#documentsInKv?.keys() ?? [])].every((key) => parseUsageKey(key) === undefined);
    if (isFirst && record.remainder !== undefined) return true;
    return (
      this.#hasNews(record) && this.deps.clock.monoMs() - this.#openReportWrittenAtMs >= this.deps.publishIntervalMs()
    );
  }

  #hasNews({ rows, seen, remainder }: UsageStatement): boolean {
    const growthBytes = trafficBytes(remainder) - this.#writtenRemainderBytes;
    return trafficBytes([...rows, ...seen]) > 0 || growthBytes >= MIN_REMAINDER_GROWTH_BYTES;
  }
}

function sizeOf(stored: readonly { document: string }[]): number {
  return stored.reduce((bytes, { document }) => bytes + document.length, 0);
}

function trafficBytes(counts: readonly ByteCounts[] = []): number {
  return counts.reduce((bytes, { bytesIn, bytesOut }) => bytes + bytesIn + bytesOut, 0);
}
