/** Declares the metrics of sidecar/self/: the health of the local Consul agent, and the items that were skipped. */
import type { Registry } from "prom-client";
import { ConsulError, type ConsulErrorCode } from "../../../agents/consul/api.js";
import { keysOf, metricFactories } from "../metric-factories.js";

/**
 * The parts of the sidecar that skip a faulty item, such as an entry in a Consul response, and continue with the
 * others.
 */
const ITEM_SKIPPING_COMPONENTS = ["consul", "nomad", "run-records", "traffic-reports", "placement", "probes"] as const;
export type ItemSkippingComponent = (typeof ITEM_SKIPPING_COMPONENTS)[number];

const CONSUL_ERROR_CODES = keysOf<ConsulErrorCode>({
  unreachable: 0,
  timeout: 0,
  aborted: 0,
  permission: 0,
  "not-found": 0,
  "no-leader": 0,
  "rate-limited": 0,
  server: 0,
  "too-large": 0,
  rejected: 0,
  protocol: 0,
});

export function createSelfMetrics(registry: Registry) {
  const { countBy, gauge } = metricFactories(registry);
  const consulErrors = countBy(
    "hypercore_ibrl_consul_request_errors_total",
    "Failed requests from this sidecar to its Consul agent, by error code.",
    "code",
    CONSUL_ERROR_CODES,
  );

  return {
    consulUp: gauge(
      "hypercore_ibrl_consul_up",
      "1 while the local Consul agent responds and the Consul servers have a leader, and otherwise 0.",
    ),
    /** Counts a ConsulError, unless the request was aborted. Other errors are ignored. */
    consulError: (error: unknown) => {
      if (error instanceof ConsulError && error.code !== "aborted") consulErrors(error.code);
    },
    catalogStaleness: gauge(
      "hypercore_ibrl_catalog_staleness_seconds",
      "Age of the newest data that this sidecar has received from the Consul servers. The age grows while the " +
        "servers do not respond.",
    ),
    leftOut: countBy(
      "hypercore_ibrl_left_out_total",
      "Items that the sidecar skipped because of an error, such as Consul entries, jobs, allocations and peers. " +
        "The label part is the part of the sidecar that skipped the item. /readyz lists the skipped items.",
      "part",
      ITEM_SKIPPING_COMPONENTS,
    ),
  };
}
