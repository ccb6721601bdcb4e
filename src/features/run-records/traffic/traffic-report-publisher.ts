/**
 * Writes this node's newest traffic reports to KV and deletes old ones. The report of the current period is written at
 * most once per publish interval, and a finished one as soon as the rate limit for KV writes allows.
 */
import { usagePrefix } from "../../../beacon/records/consul-documents.js";
import {
  coversWholePeriod,
  parsePeriodStart,
  statementName,
  usageDocument,
  type UsageStatement,
} from "../../../beacon/proofs/usage-record.js";
import type { Signed } from "../../../beacon/records/envelope.js";
import type { Clock } from "../../../runtime/clock.js";
import type { ConsulApi } from "../../../agents/consul/api.js";
import type { HealthLog } from "../../../runtime/health-log.js";

export interface TrafficReportPublisherDeps {
  consul: Pick<ConsulApi, "kvList" | "kvPut" | "kvDelete">;
  clock: Pick<Clock, "monoMs">;
  publishIntervalMs: () => number;
  /** Takes a token from the node's budget of Raft writes. Returns false if none is left. */
  mayWrite: () => boolean;
  health: Pick<HealthLog, "up" | "down">;
  /** Returns for how many reporting periods the traffic reports stay in KV. */
  periodsInKv: () => number;
}

export class TrafficReportPublisher {
  readonly #reports = new Map<string, { record: UsageStatement; document: string }>();
  /** The map mirrors the documents in KV, keyed by report name. It is undefined until KV has been listed. */
  #documentsInKv: Map<string, string> | undefined;
  #openReportWrittenAtMs = Number.NEGATIVE_INFINITY;

  constructor(private readonly deps: TrafficReportPublisherDeps) {}

  enqueue(report: Signed<UsageStatement>): void {
    this.#reports.set(statementName(report.record), {
      record: report.record,
      document: usageDocument(report),
    });
  }

  /** Writes the reports that are due and deletes expired ones. Never rejects: the next call retries what failed. */
  async publishDue({ node, datacenter }: { node: string; datacenter: string }, signal: AbortSignal): Promise<void> {
    const { consul, mayWrite, health, periodsInKv: keep } = this.deps;
    const prefix = usagePrefix(datacenter, node);
    try {
      if (this.#documentsInKv === undefined) {
        const { value } = await consul.kvList(prefix, { signal });
        this.#documentsInKv = new Map(
          value.map((entry) => [entry.key.slice(prefix.length), Buffer.from(entry.value).toString("utf8")]),
        );
      }
      const periods = [...new Set([...this.#reports.values()].map(({ record }) => record.periodStartMs))].sort(
        (a, b) => a - b,
      );
      const oldest = periods.at(-keep()) ?? periods[0] ?? 0;
      // Older reports are written first, because each report contains the hash of its predecessor.
      const newest = [...this.#reports.keys()].at(-1);
      for (const [name, { record, document }] of this.#reports) {
        if (record.periodStartMs < oldest) this.#reports.delete(name);
        else if ((name !== newest || this.#isDue(record)) && this.#documentsInKv.get(name) !== document) {
          if (!mayWrite()) return;
          await consul.kvPut(prefix + name, document, { signal });
          this.#documentsInKv.set(name, document);
          if (!coversWholePeriod(record)) this.#openReportWrittenAtMs = this.deps.clock.monoMs();
        }
      }
      for (const name of this.#documentsInKv.keys()) {
        if (!(parsePeriodStart(name) < oldest)) continue;
        if (!mayWrite()) return;
        await consul.kvDelete(prefix + name, { signal });
        this.#documentsInKv.delete(name);
      }
      health.up();
    } catch (error) {
      health.down(error);
    }
  }

  #isDue(record: UsageStatement): boolean {
    return (
      coversWholePeriod(record) ||
      (hasTraffic(record) && this.deps.clock.monoMs() - this.#openReportWrittenAtMs >= this.deps.publishIntervalMs())
    );
  }
}

function hasTraffic({ rows, seen }: UsageStatement): boolean {
  return [...rows, ...seen].some(({ bytesIn, bytesOut }) => bytesIn + bytesOut > 0);
}
