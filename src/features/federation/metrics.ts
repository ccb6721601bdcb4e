/** Declares the metrics of a sidecar's membership in a federation. They exist even while the feature is off. */
import type { Registry } from "prom-client";
import { metricFactories } from "../../runtime/telemetry/metric-factories.js";

export type FederationMetrics = ReturnType<typeof createFederationMetrics>;

export function createFederationMetrics(registry: Registry) {
  const { counter, gauge } = metricFactories(registry);
  return {
    beaconConnected: gauge(
      "hypercore_ibrl_beacon_connected",
      "1 while the federation server responds to this sidecar, and otherwise 0.",
    ),
    beaconConfigured: gauge("hypercore_ibrl_beacon_configured", "1 if --beacon-endpoint is set, and otherwise 0."),
    statementsAccepted: counter(
      "hypercore_ibrl_beacon_statements_total",
      "Signed records from this node that the federation server accepted.",
    ),
    listedNodesRefused: counter(
      "hypercore_ibrl_beacon_listed_refused_total",
      "Entries in the federation server's list of nodes that this sidecar rejected because they failed its " +
        "checks.",
    ),
  };
}
