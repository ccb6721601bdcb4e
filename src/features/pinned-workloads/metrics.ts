/** Declares the metrics of pinned workloads. They exist even while the feature is off. */
import type { Registry } from "prom-client";
import type { DownWorkload } from "../../beacon/records/codecs/state-codec.js";
import { metricFactories } from "../../runtime/telemetry/metric-factories.js";

/** A workload moves for one of these causes. */
const MOVE_CAUSES = ["failed", "stopped", "unplaced", "node-left", "node-failed", "policy", "rebalance"] as const;
export type MoveCause = (typeof MOVE_CAUSES)[number];

/**
 * A workload that should move but cannot is in one of these states. In `may-live`, its old allocation might still be
 * running. That state and `moved-too-often` need an operator.
 */
export const STUCK_STATES = ["moved-too-often", "may-live", "no-node"] as const;

export type WorkloadMetrics = ReturnType<typeof createWorkloadMetrics>;

export function createWorkloadMetrics(registry: Registry) {
  const { countBy, gauge, gaugeBy } = metricFactories(registry);
  const stuck = gaugeBy(
    "hypercore_ibrl_workloads_stuck",
    "Number of workloads that need to move but cannot, by state. With moved-too-often, the workload keeps " +
      "failing and needs an operator. With may-live, its old allocation may still be running, which also needs " +
      "an operator. With no-node, no node can run the workload. Only the placement leader exports this metric.",
    "state",
  );
  const down = gaugeBy(
    "hypercore_ibrl_workload_down_seconds",
    "Time for which a placed workload has not run although it should, for the 10 that have been down longest. The " +
      "placement leader exports this metric. Without a leader, every sidecar with --enable-placement does.",
    "id",
    "workload",
    "reason",
  );
  return {
    placementLeader: gauge(
      "hypercore_ibrl_placement_leader",
      "1 while this sidecar is the placement leader, which moves workloads, and otherwise 0. There is no sample " +
        "without --enable-placement.",
    ),
    workloadMoved: countBy(
      "hypercore_ibrl_workload_moves_total",
      "Workloads that this sidecar moved to another node, by cause of the move.",
      "cause",
      MOVE_CAUSES,
    ),
    setDown: (workloads: readonly DownWorkload[], nowMs: number) => {
      down.reset();
      for (const { id, name, reason, sinceMs } of workloads)
        down.set({ id, workload: name, reason }, (nowMs - sinceMs) / 1_000);
    },
    /**
     * Passing undefined removes the gauge's values, because only the placement leader knows how many workloads are
     * stuck.
     */
    setStuck: (counts: Readonly<Record<(typeof STUCK_STATES)[number], number>> | undefined) => {
      stuck.reset();
      if (counts !== undefined) for (const state of STUCK_STATES) stuck.set({ state }, counts[state]);
    },
  };
}
