/** Declares the watchdog's metric. */
import type { Registry } from "prom-client";
import { metricFactories } from "../../runtime/telemetry/metric-factories.js";

export type WatchdogMetrics = ReturnType<typeof createWatchdogMetrics>;

export function createWatchdogMetrics(registry: Registry) {
  return {
    placementLockHeld: metricFactories(registry).gauge(
      "hypercore_ibrl_placement_lock_held",
      "1 while a placer or a controller is the placement leader, and 0 if there are ranks but no leader. Up to five " +
        "sidecars of a cluster export this metric.",
    ),
  };
}
