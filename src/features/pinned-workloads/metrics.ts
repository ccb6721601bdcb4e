/** Declares the metrics of pinned workloads. They exist even while the feature is off. */
import type { Registry } from "prom-client";
import { metricFactories } from "../../runtime/telemetry/metric-factories.js";
import { leaderGauges } from "../placement/leader/leader-gauges.js";

/** A workload moves for one of these causes. */
const MOVE_CAUSES = ["failed", "stopped", "unplaced", "node-left", "node-failed", "policy", "rebalance"] as const;
export type MoveCause = (typeof MOVE_CAUSES)[number];

export type WorkloadMetrics = ReturnType<typeof createWorkloadMetrics>;

export function createWorkloadMetrics(registry: Registry, settings?: { hasPrivateReads: boolean }) {
  const { countBy } = metricFactories(registry);
  const { setDown, setStuck } = leaderGauges(registry, settings);
  return {
    workloadMoved: countBy(
      "hypercore_ibrl_workload_moves_total",
      "Workloads that this sidecar moved to another node, by cause of the move.",
      "cause",
      MOVE_CAUSES,
    ),
    setDown,
    setStuck,
  };
}
