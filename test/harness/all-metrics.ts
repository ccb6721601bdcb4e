/** Registers the metrics of the core and of every feature in one registry, as a sidecar does. */
import { createBandwidthMetrics } from "../../src/features/bandwidth/metrics.js";
import { createFederationMetrics } from "../../src/features/federation/metrics.js";
import { createIncidentMetrics } from "../../src/features/incidents/metrics.js";
import { createPlacementMetrics } from "../../src/features/placement/metrics.js";
import { createRunRecordMetrics } from "../../src/features/run-records/metrics.js";
import { createMetrics, type MetricsOptions } from "../../src/runtime/telemetry/metrics.js";

export function allMetrics(options?: MetricsOptions) {
  const core = createMetrics(options);
  return {
    ...core,
    ...createIncidentMetrics(core.registry),
    ...createPlacementMetrics(core.registry),
    ...createRunRecordMetrics(core.registry),
    ...createBandwidthMetrics(core.registry),
    ...createFederationMetrics(core.registry),
  };
}
