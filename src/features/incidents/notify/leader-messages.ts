/** Sends what the placement leader reports in Consul KV: failovers, rounds of rebalancing, and ineligible nodes. */
import type { ConsulApi } from "../../../agents/consul/api.js";
import type { Incident } from "../../../beacon/incidents/incident.js";
import { selectorName } from "../../../policy/file/service-selector.js";
import type { Clock } from "../../../runtime/clock.js";
import { failoverLines, readFailovers } from "../../placement/targets/stored-failovers.js";
import { readNodeReports } from "../../steering/notices/stored-node-reports.js";
import { readLedger } from "../../steering/ledger.js";
import { readRebalancing } from "../../steering/notices/stored-rebalancing.js";
import { type Info, infoMessage, type Sender } from "./messages.js";
import { endInfo, ineligibleInfo, joinedIfMany } from "./node-report-words.js";
import type { Notifier } from "./notifier.js";

/** A new sender also sends the reports of this time before it took over, because the last sender may have been dead. */
const HAND_OVER_MS = 60_000;

export interface LeaderMessagesDeps {
  consul: Pick<ConsulApi, "kvGet">;
  notifier: Pick<Notifier, "isSender" | "queue">;
  /** Returns undefined until the sidecar knows its node. */
  sender: () => Sender | undefined;
  incidents: () => readonly Incident[];
  clock: Pick<Clock, "nowMs">;
}

/** The leader stored the report at the Unix time `atMs`. */
type Report = Info & { atMs: number };
type IsNew = (report: Pick<Report, "kind" | "atMs">) => boolean;

export class LeaderMessages {
  /** The Unix time since which this sidecar has been the sender. */
  #sinceMs: number | undefined;
  /** The Unix time of the last report of each kind that this process has queued. */
  readonly #lastQueuedMs = { failover: 0, rebalancing: 0, "node-ineligible": 0, "node-released": 0 };

  constructor(private readonly deps: LeaderMessagesDeps) {}

  /** Rejects with ConsulError or LedgerError. */
  async round(signal: AbortSignal): Promise<void> {
    const { notifier, sender, clock } = this.deps;
    const from = sender();
    const sinceMs = (this.#sinceMs = notifier.isSender ? (this.#sinceMs ?? clock.nowMs()) : undefined);
    if (from?.datacenter === undefined || sinceMs === undefined) return;
    const reports = [
      ...(await this.#failovers(from.datacenter, signal)),
      ...(await this.#rebalancing(from.datacenter, signal)),
    ];
    const isNew: IsNew = ({ kind, atMs }) => atMs > Math.max(sinceMs - HAND_OVER_MS, this.#lastQueuedMs[kind]);
    const ofJobs = reports.filter(isNew);
    const ofNodes = await this.#nodeReports(from.datacenter, isNew, signal);
    for (const info of [...ofJobs, ...ofNodes.flatMap(joinedIfMany)])
      notifier.queue(infoMessage(info, from, clock.nowMs()));
    for (const { kind, atMs } of [ofJobs, ...ofNodes].flat())
      this.#lastQueuedMs[kind] = Math.max(this.#lastQueuedMs[kind], atMs);
  }

  /** Returns the new reports of each kind. It reads the ledger only if there is one. */
  async #nodeReports(datacenter: string, isNew: IsNew, signal: AbortSignal): Promise<Report[][]> {
    const { consul, incidents, clock } = this.deps;
    const { reports } = await readNodeReports(consul, datacenter, { signal });
    const begun = reports.filter(({ jobs }) => jobs && isNew({ kind: "node-ineligible", atMs: jobs.atMs }));
    const ended = reports.filter(({ end }) => end && isNew({ kind: "node-released", atMs: end.atMs }));
    if (begun.length + ended.length === 0) return [];
    const { actions } = (await readLedger(consul, datacenter, { signal })).ledger;
    const context = { actions, incidents: incidents(), nowMs: clock.nowMs() };
    return [
      begun.flatMap(({ jobs, ...one }) => (jobs ? { ...ineligibleInfo(one, jobs, context), atMs: jobs.atMs } : [])),
      ended.flatMap(({ end, ...one }) => (end ? { ...endInfo(one, end, context), atMs: end.atMs } : [])),
    ];
  }

  async #failovers(datacenter: string, signal: AbortSignal): Promise<Report[]> {
    const { failovers } = await readFailovers(this.deps.consul, datacenter, { signal });
    return failovers.flatMap((failover) => {
      const { selector, sinceMs, node, outcome } = failover;
      if (outcome === undefined || outcome.lines.length === 0) return [];
      // A primary can return to an earlier host, so only the time tells its failovers apart.
      const id = `failover-${selectorName(selector)}-${Math.floor(sinceMs / 1_000)}`;
      return { id, kind: "failover", nodes: [node], sinceMs, atMs: outcome.atMs, lines: failoverLines(failover) };
    });
  }

  async #rebalancing(datacenter: string, signal: AbortSignal): Promise<Report[]> {
    const { report } = (await readRebalancing(this.deps.consul, datacenter, { signal })).rebalancing;
    if (report === undefined) return [];
    return [{ id: `rebalancing-${Math.floor(report.atMs / 1_000)}`, kind: "rebalancing", nodes: [], ...report }];
  }
}
