/** Declares the metrics of api/server/. */
import type { Registry } from "prom-client";
import { metricFactories } from "../metric-factories.js";

export function createApiMetrics(registry: Registry) {
  const { counter } = metricFactories(registry);
  const apiRequests = counter(
    "hypercore_ibrl_api_requests_total",
    "Requests that this sidecar responded to, by API (http or grpc), by path, and by HTTP or gRPC status code.",
    "api",
    "call",
    "code",
  );

  return {
    apiRequest: (api: "http" | "grpc", call: string, code: number) =>
      apiRequests.inc({ api, call, code: String(code) }),
  };
}
