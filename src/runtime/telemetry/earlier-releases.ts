/** This file has the metrics that remain only because dashboards written for release 0.1 query them. */
import type { Registry } from "prom-client";
import type { Carrier } from "../../beacon/trust/registry.js";
import { metricFactories } from "./metric-factories.js";

const ALWAYS_ZERO_HELP_TEXT = "Always 0. Exported only so that dashboards and alerts that query it keep working.";

/**
 * Registers the metrics of the queue of key checks that release 0.1 had. Like any gauge, `keysWaiting` has
 * no sample until the caller sets it to 0.
 */
export function createAlwaysZeroMetrics(registry: Registry, carriers: readonly Carrier[]) {
  const { countBy, gauge } = metricFactories(registry);
  countBy("hypercore_ibrl_records_waiting_total", ALWAYS_ZERO_HELP_TEXT, "carrier", carriers);
  countBy("hypercore_ibrl_keys_judged_total", ALWAYS_ZERO_HELP_TEXT, "verdict", ["sound", "torsion"]);
  return { keysWaiting: gauge("hypercore_ibrl_keys_waiting", ALWAYS_ZERO_HELP_TEXT) };
}
