/** Declares the metric that every daemon exports, so that Prometheus can show how far an update has got. */
import type { Registry } from "prom-client";
import { metricFactories } from "../metric-factories.js";

export function addBuildInfo(registry: Registry, version: string | undefined): void {
  const help = "Always 1. The label version is the release of IBRL that this process runs.";
  const gauge = metricFactories(registry).gaugeBy("hypercore_ibrl_build_info", help, "version");
  if (version !== undefined) gauge.set({ version }, 1);
}
