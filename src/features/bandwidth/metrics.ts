/** Declares the metrics of bandwidth. They exist even while the feature is off. */
import type { Registry } from "prom-client";
import { metricFactories } from "../../runtime/telemetry/metric-factories.js";

export type BandwidthMetrics = ReturnType<typeof createBandwidthMetrics>;

export function createBandwidthMetrics(registry: Registry) {
  const { countBy, gauge } = metricFactories(registry);
  return {
    bandwidthLimit: gauge(
      "hypercore_ibrl_bandwidth_limit_bits_per_second",
      "This node's capacity for outgoing traffic, as declared with --bandwidth-limit.",
    ),
    bandwidthMeasured: gauge(
      "hypercore_ibrl_bandwidth_measured_bits_per_second",
      "This node's capacity for outgoing traffic, as measured by other nodes in bandwidth tests.",
    ),
    bandwidthTest: countBy(
      "hypercore_ibrl_bandwidth_test_bytes_total",
      "Bytes that this node transferred in bandwidth tests, by direction (sent or received).",
      "direction",
      ["sent", "received"],
    ),
    bandwidthUsed: gauge(
      "hypercore_ibrl_bandwidth_used_bits_per_second",
      "This node's sending rate, excluding traffic that is covered by workloads' reservations. The value is the " +
        "95th percentile of the last hour.",
    ),
    bandwidthPromised: gauge(
      "hypercore_ibrl_bandwidth_promised_bits_per_second",
      "Total bandwidth that is reserved for workloads on this node.",
    ),
  };
}
