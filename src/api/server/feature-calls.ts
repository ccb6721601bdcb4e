/**
 * An optional feature, such as placement, adds its calls to the sidecar's gRPC and HTTP servers through this interface.
 */
import type { ErrorMapper, GrpcService } from "./calls.js";
import type { EventRegistration } from "./event-calls.js";
import type { Routes } from "./http-route.js";

export interface FeatureCalls {
  services?: readonly GrpcService[];
  /** The handlers that respond to events of the gRPC call Dispatch. */
  events?: readonly EventRegistration[];
  routes?: Routes;
  /** Maps the feature's own errors to gRPC statuses. */
  statusOf?: ErrorMapper;
}
