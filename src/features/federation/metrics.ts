/** Declares the metrics of a sidecar's membership in a federation. They exist even while the feature is off. */
import type { Registry } from "prom-client";
import { metricsIn } from "../../runtime/metric-factories.js";

export type FederationMetrics = ReturnType<typeof createFederationMetrics>;

export function createFederationMetrics(registry: Registry) {
  const { counter, gauge } = metricsIn(registry);
  return {
    beaconConnected: gauge("hypercore_ibrl_beacon_connected", "1 while the federation answers."),
    beaconConfigured: gauge("hypercore_ibrl_beacon_configured", "1 if a federation is configured."),
    statementsAccepted: counter(
      "hypercore_ibrl_beacon_statements_total",
      "Records of this node that the federation accepted.",
    ),
    listedNodesRefused: counter(
      "hypercore_ibrl_beacon_listed_refused_total",
      "Nodes in the federation's list that failed the checks here.",
    ),
  };
}
