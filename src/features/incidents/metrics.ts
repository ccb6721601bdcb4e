/** Declares the metric of the incidents. It exists even while the feature is off. */
import type { Registry } from "prom-client";
import { metricFactories } from "../../runtime/metric-factories.js";

export function createIncidentMetrics(registry: Registry) {
  return {
    isIncidentWriter: metricFactories(registry).gauge(
      "hypercore_ibrl_incident_writer",
      "1 while this sidecar records the cluster's incidents, and otherwise 0. There is no sample with --no-incidents.",
    ),
  };
}
