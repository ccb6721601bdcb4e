/** Sends one message for each failover and each round of rebalancing that the placement leader has reported in Consul KV. */
import type { ConsulApi } from "../../../agents/consul/api.js";
import { selectorName } from "../../../policy/file/service-selector.js";
import type { Clock } from "../../../runtime/clock.js";
import { failoverLines, readFailovers } from "../../placement/targets/stored-failovers.js";
import { readRebalancing } from "../../steering/notices/stored-rebalancing.js";
import { type Info, infoMessage, type Sender } from "./messages.js";
import type { Notifier } from "./notifier.js";

/** A new sender also sends the reports of this time before it took over, because the last sender may have been dead. */
const HAND_OVER_MS = 60_000;

export interface LeaderMessagesDeps {
  consul: Pick<ConsulApi, "kvGet">;
  notifier: Pick<Notifier, "isSender" | "queue">;
  /** Returns undefined until the sidecar knows its node. */
  sender: () => Sender | undefined;
  clock: Pick<Clock, "nowMs">;
}

/** The leader stored the report at the Unix time `atMs`. */
type Report = Info & { atMs: number };

export class LeaderMessages {
  /** The Unix time since which this sidecar has been the sender. */
  #sinceMs: number | undefined;
  /** The Unix time of the last report of each kind that this process has queued. */
  readonly #lastQueuedMs = { failover: 0, rebalancing: 0 };

  constructor(private readonly deps: LeaderMessagesDeps) {}

  /** Rejects with ConsulError. */
  async round(signal: AbortSignal): Promise<void> {
    const { notifier, sender, clock } = this.deps;
    const from = sender();
    const sinceMs = (this.#sinceMs = notifier.isSender ? (this.#sinceMs ?? clock.nowMs()) : undefined);
    if (from?.datacenter === undefined || sinceMs === undefined) return;
    const reports = [
      ...(await this.#failovers(from.datacenter, signal)),
      ...(await this.#rebalancing(from.datacenter, signal)),
    ];
    const isNew = ({ kind, atMs }: Report) => atMs > Math.max(sinceMs - HAND_OVER_MS, this.#lastQueuedMs[kind]);
    for (const report of reports.filter(isNew)) {
      notifier.queue(infoMessage(report, from, clock.nowMs()));
      this.#lastQueuedMs[report.kind] = Math.max(this.#lastQueuedMs[report.kind], report.atMs);
    }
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
