/** Registers the metrics of the core and of every feature in one registry, as a sidecar does. */
import { createBandwidthMetrics } from "../../src/features/bandwidth/metrics.js";
import { createFederationMetrics } from "../../src/features/federation/metrics.js";
import { createIncidentMetrics } from "../../src/features/incidents/metrics.js";
import { createPlacementMetrics } from "../../src/features/placement/metrics.js";
import { createRunRecordMetrics } from "../../src/features/run-records/metrics.js";
import { createMetrics, type MetricsOptions } from "../../src/runtime/telemetry/metrics.js";
import { createTrafficMetrics } from "../../src/features/traffic/metrics.js";
import { createSteeringMetrics } from "../../src/features/steering/metrics.js";
import { createWatchdogMetrics } from "../../src/features/watchdog/metrics.js";
import { createWorkloadMetrics } from "../../src/features/pinned-workloads/metrics.js";

export function allMetrics(options?: MetricsOptions) {
  const core = createMetrics(options);
  return {
    ...core,
    ...createIncidentMetrics(core.registry),
    ...createPlacementMetrics(core.registry),
    ...createTrafficMetrics(core.registry),
    ...createSteeringMetrics(core.registry),
    ...createWorkloadMetrics(core.registry),
    ...createWatchdogMetrics(core.registry),
    ...createRunRecordMetrics(core.registry),
    ...createBandwidthMetrics(core.registry),
    ...createFederationMetrics(core.registry),
  };
}
