/** Declares the metrics of ranks and moves. They exist even while the feature is off. */
import type { Registry } from "prom-client";
import { metricFactories } from "../../runtime/telemetry/metric-factories.js";
import { countByReason, type Stay } from "./moves/stay.js";
import { leaderGauges } from "../placement/leader/leader-gauges.js";

export type SteeringMetrics = ReturnType<typeof createSteeringMetrics>;

export function createSteeringMetrics(registry: Registry) {
  const { counter } = metricFactories(registry);
  const { setStaying, setMoves, setRanksCurrent } = leaderGauges(registry);
  return {
    setStays: (stays: readonly Stay[]) => setStaying(countByReason(stays)),
    setMoves,
    rankWrites: counter(
      "hypercore_ibrl_rank_writes_total",
      "Number of times that this sidecar changed a Nomad client's ranks.",
    ),
    setRanksCurrent,
  };
}
