/** Builds the feature with which plain sidecars report that no controller or install looks after the cluster. */
import { undefinedOnError } from "../../agents/agent-error.js";
import type { Core, Feature } from "../../feature.js";
import { onTick } from "../../runtime/loops.js";
import { createWatchdogMetrics } from "./metrics.js";
import { Watchdog } from "./watchdog.js";

export function createWatchdog({ agents, runtime, self, watch }: Core): Feature {
  const { consul, consulHealth } = agents;
  const { clock } = runtime;
  const metrics = createWatchdogMetrics(runtime.metrics.registry);
  const watchdog = new Watchdog({ consul, self, peerRecords: watch.peerRecords, clock, metrics });
  // The core reports a token that may not read KV.
  const check = (signal: AbortSignal) => undefinedOnError("permission", watchdog.check(signal));
  return {
    loops: { watchdog: onTick(clock, () => watchdog.intervalMs, check, consulHealth.health("consul watchdog")) },
    publishes: { stateFields: () => watchdog.stateFields() },
  };
}
