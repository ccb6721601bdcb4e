/**
 * Deletes what departed nodes have left in Consul KV. The sidecar that records incidents does it, because there is only
 * one, and because the sidecars' shared token may write those keys. A controller's token may not.
 */
import type { Logger } from "pino";
import type { ConsulApi } from "../agents/consul/api.js";
import { HOUR_MS } from "../base/text/time-text.js";
import type { TrustPolicy } from "../beacon/trust/trust-policy.js";
import type { Core, Feature } from "../feature.js";
import type { Clock } from "../runtime/clock.js";
import { every } from "../runtime/loops.js";
import type { Self } from "../sidecar/self/self.js";
import { removeDeadRecords } from "../sidecar/watch/records/dead-records.js";
import { removeDepartedPins } from "../sidecar/watch/trust/departed-pins.js";

/** A new writer prunes this soon, because under an autoscaler it may not live for an hour. */
const CHECK_INTERVAL_MS = 60_000;

export interface PrunerDeps {
  consul: Pick<ConsulApi, "nodes" | "kvGet" | "kvList" | "kvKeys" | "kvPut" | "kvDelete" | "kvTxn">;
  clock: Pick<Clock, "nowMs" | "monoMs">;
  logger: Pick<Logger, "info" | "debug">;
  self: Pick<Self, "nodeRef" | "problems">;
  trust: Pick<TrustPolicy, "isListed">;
  isWriter: () => boolean;
  /** False if the traffic data of departed nodes stays until an operator deletes it. */
  prunesUsage: boolean;
}

export function createPruning({ agents, runtime, self, watch, settings }: Core, isWriter: () => boolean): Feature {
  const { clock, logger } = runtime;
  const prunesUsage = settings.allowNameReuse;
  const pruner = new Pruner({ consul: agents.consul, clock, logger, self, trust: watch.trust, isWriter, prunesUsage });
  return { loops: { pruning: every(clock, CHECK_INTERVAL_MS, (signal) => pruner.pruneIfDue(signal)) } };
}

export class Pruner {
  #triedAtMs = Number.NEGATIVE_INFINITY;

  constructor(private readonly deps: PrunerDeps) {}

  /** Prunes once an hour, but not with a wrong clock, to which all data could seem old. Never rejects. */
  async pruneIfDue(signal: AbortSignal): Promise<void> {
    const { clock, logger, self, isWriter } = this.deps;
    if (self.nodeRef === undefined || !isWriter() || self.problems.has("clock")) return;
    if (clock.monoMs() - this.#triedAtMs < HOUR_MS) return;
    this.#triedAtMs = clock.monoMs();
    try {
      await this.#prune(self.nodeRef.datacenter, signal);
    } catch (error) {
      // A token for one node is always refused here, which is as intended.
      logger.debug({ err: error }, "could not delete the data of departed nodes: trying again in an hour");
    }
  }

  async #prune(datacenter: string, signal: AbortSignal): Promise<void> {
    const { consul, clock, logger, trust, prunesUsage } = this.deps;
    const options = { datacenter, nowMs: clock.nowMs(), signal };
    const report = (data: string, nodes: readonly string[]): void => {
      if (nodes.length > 0) logger.info({ data, nodes }, "deleted expired data of departed nodes");
    };
    report("records", await removeDeadRecords(consul, options));
    if (prunesUsage) {
      const { removeExpiredUsage } = await import("./traffic/bill/prune.js");
      report("traffic", await removeExpiredUsage(consul, options));
    }
    const isListed = (node: string) => trust.isListed(node, datacenter);
    report("pins", await removeDepartedPins(consul, { ...options, isListed }));
  }
}
