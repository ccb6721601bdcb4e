/** Sends one message for each failover whose outcome the placement leader has stored. */
import type { ConsulApi } from "../../../agents/consul/api.js";
import { selectorName } from "../../../policy/file/service-selector.js";
import type { Clock } from "../../../runtime/clock.js";
import { failoverLines, readFailovers } from "../../placement/targets/stored-failovers.js";
import { failoverMessage, type Sender } from "./messages.js";
import type { Notifier } from "./notifier.js";

/** A new sender also sends the outcomes of this time before it took over, because the last sender may have been dead. */
const HAND_OVER_MS = 60_000;

export interface FailoverMessagesDeps {
  consul: Pick<ConsulApi, "kvGet">;
  notifier: Pick<Notifier, "isSender" | "queue">;
  /** Returns undefined until the sidecar knows its node. */
  sender: () => Sender | undefined;
  clock: Pick<Clock, "nowMs">;
}

export class FailoverMessages {
  /** The Unix time since which this sidecar has been the sender. */
  #sinceMs: number | undefined;
  /** The Unix time of the last outcome that this process has queued. */
  #lastQueuedMs = 0;

  constructor(private readonly deps: FailoverMessagesDeps) {}

  /** Rejects with ConsulError. */
  async round(signal: AbortSignal): Promise<void> {
    const { consul, notifier, sender, clock } = this.deps;
    const from = sender();
    this.#sinceMs = notifier.isSender ? (this.#sinceMs ?? clock.nowMs()) : undefined;
    if (from?.datacenter === undefined || this.#sinceMs === undefined) return;
    const afterMs = Math.max(this.#sinceMs - HAND_OVER_MS, this.#lastQueuedMs);
    for (const failover of (await readFailovers(consul, from.datacenter, { signal })).failovers) {
      const { selector, sinceMs, node, outcome } = failover;
      if (outcome === undefined || outcome.lines.length === 0 || outcome.atMs <= afterMs) continue;
      // A primary can return to an earlier host, so only the time tells its failovers apart.
      const id = `failover-${selectorName(selector)}-${Math.floor(sinceMs / 1_000)}`;
      notifier.queue(failoverMessage({ id, nodes: [node], sinceMs }, failoverLines(failover), from, clock.nowMs()));
      this.#lastQueuedMs = Math.max(this.#lastQueuedMs, outcome.atMs);
    }
  }
}
