/** Declares the metrics of traffic and its cost. They exist even while the feature is off. */
import type { Registry } from "prom-client";
import { metricFactories } from "../../runtime/telemetry/metric-factories.js";

const JOB_LABELS = ["namespace", "nomad_job", "destination"];

export type TrafficMetrics = ReturnType<typeof createTrafficMetrics>;

export function createTrafficMetrics(registry: Registry) {
  const { counter, countBy, gauge } = metricFactories(registry);
  return {
    trafficMetered: gauge(
      "hypercore_ibrl_traffic_metered",
      "1 while the sidecar counts the network traffic of Nomad allocations, and 0 if counting is turned on but " +
        "does not work. There is no sample with --traffic-meter off.",
    ),
    trafficBytes: countBy(
      "hypercore_ibrl_carried_bytes_total",
      "Network traffic of this node's Nomad allocations, by direction: received by the allocations (in) or sent " +
        "by them (out).",
      "direction",
      ["in", "out"],
    ),
    jobBytes: counter(
      "hypercore_ibrl_traffic_bytes_total",
      "Network traffic of this node by job and destination. Traffic of no job is under (remainder). Beyond 200 " +
        "pairs of a job and a destination, jobs are summed under (other).",
      ...JOB_LABELS,
      "direction",
      "price_set",
    ),
    jobCost: counter(
      "hypercore_ibrl_traffic_cost_dollars_total",
      "Cost of this node's traffic in US dollars. Traffic without a set price adds nothing.",
      ...JOB_LABELS,
    ),
  };
}
