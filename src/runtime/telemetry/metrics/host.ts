/** Declares the metrics that each scrape reads from the kernel and from Node.js. */
import { collectDefaultMetrics, Counter, type Registry } from "prom-client";

/** The kernel reports these byte counts for one network interface. */
export interface InterfaceCounters {
  name: string;
  receiveBytes: number;
  transmitBytes: number;
}

/** Resolves with undefined if the counters cannot be read. */
export type InterfaceReader = () => Promise<readonly InterfaceCounters[] | undefined>;

export function addInterfaceMetrics(registry: Registry, interfaces: InterfaceReader | undefined): void {
  /** Creates a counter that is replaced by the kernel's current values at each scrape. */
  const interfaceBytes = (name: string, help: string, field: "receiveBytes" | "transmitBytes") =>
    new Counter({
      name,
      help,
      labelNames: ["interface"],
      registers: [registry],
      async collect() {
        const counters = (await interfaces?.()) ?? [];
        this.reset();
        for (const each of counters) this.inc({ interface: each.name }, each[field]);
      },
    });
  interfaceBytes(
    "hypercore_ibrl_interface_receive_bytes_total",
    "Bytes received on each network interface of the host, except loopback.",
    "receiveBytes",
  );
  interfaceBytes(
    "hypercore_ibrl_interface_transmit_bytes_total",
    "Bytes sent on each network interface of the host, except loopback.",
    "transmitBytes",
  );
}

/**
 * Adds the standard Node.js metrics, except the statistics of event loop lag. Node samples that lag 100 times per
 * second, which would cost more CPU than everything else in an idle sidecar. `nodejs_eventloop_lag_seconds` is kept,
 * because it is measured only at a scrape.
 */
export function addNodeJsMetrics(registry: Registry): void {
  const maxTimerMs = 2 ** 31 - 1;
  collectDefaultMetrics({ register: registry, eventLoopMonitoringPrecision: maxTimerMs });
  for (const value of ["min", "max", "mean", "stddev", "p50", "p90", "p99"])
    registry.removeSingleMetric(`nodejs_eventloop_lag_${value}_seconds`);
}
