/** Declares the metrics of the incidents. They exist even while the feature is off. */
import type { Registry } from "prom-client";
import { metricFactories } from "../../runtime/telemetry/metric-factories.js";

export function createIncidentMetrics(registry: Registry) {
  const { gauge } = metricFactories(registry);
  return {
    isIncidentWriter: gauge(
      "hypercore_ibrl_incident_writer",
      "1 while this sidecar records the cluster's incidents, and otherwise 0. Absent with --no-incidents.",
    ),
    unsentAge: gauge(
      "hypercore_ibrl_notification_unsent_age_seconds",
      "Age of the oldest notification that this sidecar has yet to send, or 0 if there is none. Absent if no webhook is configured.",
    ),
  };
}
