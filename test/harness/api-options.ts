/** Builds the options of a sidecar's gRPC and HTTP servers, which listen on an unused loopback port. */
import { Registry } from "prom-client";
import type { GrpcApiOptions } from "../../src/api/server/grpc-server.js";
import type { HttpApiOptions } from "../../src/api/server/http-server.js";
import type { NodeView } from "../../src/beacon/trust/node-view.js";
import { workloadApi } from "../../src/features/pinned-workloads/api/calls.js";
import { silentLogger } from "./loggers.js";
import { someGuard } from "./some-guard.js";
import { someWorkloads } from "./some-workloads.js";

const sharedOptions = () => ({
  bind: { host: "127.0.0.1", port: 0 },
  insecureBind: false,
  guard: someGuard(),
  calls: [workloadApi(someWorkloads())],
  logger: silentLogger,
  reader: { list: async () => [] },
});

/** By default, the server lists no nodes and refuses to place workloads. */
export function grpcOptions(more: Partial<GrpcApiOptions> = {}): GrpcApiOptions {
  return { ...sharedOptions(), ...more };
}

/** By default, the server also has no metrics, and reports that it is ready. */
export function httpOptions(more: Partial<HttpApiOptions> = {}): HttpApiOptions {
  return {
    ...sharedOptions(),
    registry: new Registry(),
    readiness: { status: () => ({ ready: true, consul: "connected", standalone: false }) },
    ...more,
  };
}

/** Returns a reader whose list() blocks until `finish` is called. Its promises report the call and its abort. */
export function blockingReader(views: NodeView[]) {
  let onAsked = () => {};
  let onAborted = () => {};
  const reader = {
    asked: new Promise<void>((resolve) => (onAsked = resolve)),
    aborted: new Promise<void>((resolve) => (onAborted = resolve)),
    finish: () => {},
    list: (options?: { signal?: AbortSignal }) =>
      new Promise<NodeView[]>((resolve) => {
        reader.finish = () => resolve(views);
        options?.signal?.addEventListener("abort", onAborted);
        onAsked();
      }),
  };
  return reader;
}
