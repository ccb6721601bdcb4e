/** Declares the metrics of ranks and moves. They exist even while the feature is off. */
import type { Registry } from "prom-client";
import { metricFactories } from "../../runtime/telemetry/metric-factories.js";
import type { StayReason } from "./moves/stay-reason.js";
import { leaderGauges } from "../placement/leader/leader-gauges.js";

export type SteeringMetrics = ReturnType<typeof createSteeringMetrics>;

export function createSteeringMetrics(registry: Registry) {
  const { counter, gaugeBy } = metricFactories(registry);
  const staying = gaugeBy(
    "hypercore_ibrl_allocations_staying",
    "Allocations that should leave a bad or a worse node, by the reason why they stay. Only the placement leader " +
      "exports this metric.",
    "reason",
  );
  return {
    setStays: (reasons: readonly StayReason[]) => {
      staying.reset();
      for (const { code } of reasons) staying.inc({ reason: code });
    },
    rankWrites: counter("hypercore_ibrl_rank_writes_total", "Changes of a Nomad client's ranks by this sidecar."),
    setRanksCurrent: leaderGauges(registry).setRanksCurrent,
  };
}
