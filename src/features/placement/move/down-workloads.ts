/**
 * Tracks the workloads that should run and do not. The sidecar signs them into its node record, so that every reader's
 * status line has them without a call to Nomad.
 */
import { sanitizeText } from "../../../beacon/records/fields.js";
import { type DownWorkload, MAX_DOWN_WORKLOADS, type NodeState } from "../../../beacon/records/state-codec.js";
import type { Clock } from "../../../runtime/clock.js";
import type { PlacementMetrics } from "../metrics.js";
import type { WorkloadStatus } from "../workload-status.js";

export const DOWN_CHECK_INTERVAL_MS = 5_000;
/** A restart, or a move after a drain, takes less than this and is not reported. */
const GRACE_MS = 15_000;
const MAX_REASON_LENGTH = 300;

export interface DownWorkloadsDeps {
  clock: Pick<Clock, "nowMs">;
  metrics: Pick<PlacementMetrics, "setDown">;
}

export class DownWorkloads {
  /** The map holds, by job ID, since when a workload has not run. */
  #sinceMs = new Map<string, number>();
  #report: NodeState["downWorkloads"];

  constructor(private readonly deps: DownWorkloadsDeps) {}

  /** Returns the number of workloads that are down, and those that have been down longest. */
  get report(): NodeState["downWorkloads"] {
    return this.#report;
  }

  /** `statuses` has all workloads that do not run now. */
  update(statuses: readonly WorkloadStatus[]): void {
    const { clock, metrics } = this.deps;
    const nowMs = clock.nowMs();
    const all = statuses
      .filter(({ isFinishedBatch }) => !isFinishedBatch)
      .map(({ id, name = id, node, status, reason, sinceMs, decisionId }): DownWorkload => ({
        id: sanitizeText(id),
        name: sanitizeText(name),
        node: sanitizeText(node),
        status,
        decisionId,
        reason: sanitizeText(reason.replaceAll(/\s+/g, " "), MAX_REASON_LENGTH),
        sinceMs: this.#sinceMs.get(id) ?? Math.min(sinceMs || nowMs, nowMs),
      }));
    // A workload must be seen twice, because one that was just scaled up still has the time of its last allocation.
    const down = all.filter(({ id, sinceMs }) => this.#sinceMs.has(id) && nowMs - sinceMs >= GRACE_MS);
    const oldest = down.toSorted((a, b) => a.sinceMs - b.sinceMs).slice(0, MAX_DOWN_WORKLOADS);
    this.#sinceMs = new Map(all.map(({ id, sinceMs }) => [id, sinceMs]));
    this.#report = down.length === 0 ? undefined : { count: down.length, oldest };
    metrics.setDown(oldest, nowMs);
  }
}
