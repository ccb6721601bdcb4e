/** Declares the watchdog's metrics. */
import type { Registry } from "prom-client";
import { metricFactories } from "../../runtime/telemetry/metric-factories.js";
import { leaderGauges } from "../placement/leader/leader-gauges.js";

export type WatchdogMetrics = ReturnType<typeof createWatchdogMetrics>;

export function createWatchdogMetrics(registry: Registry, settings?: { hasPrivateReads: boolean }) {
  return {
    ...leaderGauges(registry, settings),
    placementLockHeld: metricFactories(registry).gauge(
      "hypercore_ibrl_placement_lock_held",
      "1 while a placer or a controller is the placement leader, and 0 if there are ranks but no leader. Up to five " +
        "sidecars of a cluster export this metric.",
    ),
  };
}
