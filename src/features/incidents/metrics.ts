/** Declares the metrics of the incidents. They exist even while the feature is off. */
import type { Registry } from "prom-client";
import { metricFactories } from "../../runtime/telemetry/metric-factories.js";

export function createIncidentMetrics(registry: Registry) {
  const { gauge } = metricFactories(registry);
  return {
    isIncidentWriter: gauge(
      "hypercore_ibrl_incident_writer",
      "1 while this sidecar records the cluster's incidents, and otherwise 0. There is no sample with --no-incidents.",
    ),
    unsentAge: gauge(
      "hypercore_ibrl_notification_unsent_age_seconds",
      "Age of the oldest message that this sidecar has to send, or 0 if there is none. There is no sample without a webhook.",
    ),
  };
}
