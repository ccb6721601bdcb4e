/** Declares the metrics of bandwidth. They exist even while the feature is off. */
import type { Registry } from "prom-client";
import { metricsIn } from "../../runtime/metric-factories.js";

export type BandwidthMetrics = ReturnType<typeof createBandwidthMetrics>;

export function createBandwidthMetrics(registry: Registry) {
  const { countBy, gauge } = metricsIn(registry);
  return {
    bandwidthLimit: gauge(
      "hypercore_ibrl_bandwidth_limit_bits_per_second",
      "What this node can send, as its operator declared it.",
    ),
    bandwidthMeasured: gauge(
      "hypercore_ibrl_bandwidth_measured_bits_per_second",
      "What this node can send, as other nodes measured it.",
    ),
    bandwidthTest: countBy(
      "hypercore_ibrl_bandwidth_test_bytes_total",
      "Bytes of bandwidth tests, sent and received.",
      "direction",
      ["sent", "received"],
    ),
    bandwidthUsed: gauge(
      "hypercore_ibrl_bandwidth_used_bits_per_second",
      "What this node sends beside its promises to workloads: the 95th percentile of an hour.",
    ),
    bandwidthPromised: gauge(
      "hypercore_ibrl_bandwidth_promised_bits_per_second",
      "What is promised to workloads on this node.",
    ),
  };
}
