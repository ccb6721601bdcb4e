/**
 * Joins the Prometheus metrics of the sidecar's core, which metrics/ declares in one file for each part. A gauge whose
 * value is unknown has no sample, rather than 0. Counters start at 0 for every label value, so that a rate exists from
 * the first scrape. scripts/tables.mjs copies the help texts into docs/reference/metrics.md.
 */
import { Registry } from "prom-client";
import { createApiMetrics } from "./metrics/api.js";
import { addBuildInfo } from "./metrics/build-info.js";
import { addInterfaceMetrics, addNodeJsMetrics, type InterfaceReader } from "./metrics/host.js";
import { createProbeMetrics } from "./metrics/probe.js";
import { createPublishMetrics } from "./metrics/publish.js";
import { createSelfMetrics } from "./metrics/self.js";
import { createViewMetrics } from "./metrics/view.js";
import { createWatchMetrics } from "./metrics/watch.js";

export interface MetricsOptions {
  /** Unless this is false, the standard Node.js metrics are added. Their collectors run until the process ends. */
  defaults?: boolean;
  /** Each scrape calls this function. */
  interfaces?: InterfaceReader;
  version?: string | undefined;
}

export type Metrics = ReturnType<typeof createMetrics>;

export function createMetrics({ defaults = true, interfaces, version }: MetricsOptions = {}) {
  const registry = new Registry();
  if (defaults) addNodeJsMetrics(registry);
  addBuildInfo(registry, version);
  addInterfaceMetrics(registry, interfaces);
  return {
    registry,
    ...createPublishMetrics(registry),
    ...createWatchMetrics(registry),
    ...createProbeMetrics(registry),
    ...createViewMetrics(registry),
    ...createSelfMetrics(registry),
    ...createApiMetrics(registry),
  };
}
