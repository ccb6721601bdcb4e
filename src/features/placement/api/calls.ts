/** Registers the gRPC and HTTP calls about policies and decisions with the sidecar's servers. */
import { status } from "@grpc/grpc-js";
import { PoliciesDefinition } from "../../../api/messages/service-definition.js";
import { grpcService } from "../../../api/server/calls.js";
import type { FeatureCalls } from "../../../api/server/feature-calls.js";
import { WasmPolicyError } from "../../../policy/wasm/wasm-host.js";
import { type PolicyQueries, PolicyQueryError } from "../policies/policy-queries.js";
import { PlacementError } from "../placement-error.js";
import { pageRoutes } from "./page-routes.js";
import { grpcStatusOf } from "./placement-status.js";
import { policyCalls, type PolicyService, policyQueryEvent } from "./policy-calls.js";

/** Returns the calls that store, read and evaluate policies. */
export function policyApi(service: PolicyService, queries: PolicyQueries): FeatureCalls {
  return {
    services: [grpcService(PoliciesDefinition, policyCalls(service))],
    events: [policyQueryEvent(queries)],
    routes: pageRoutes(service),
    statusOf: grpcStatusOfError,
  };
}

export function grpcStatusOfError(error: unknown) {
  if (error instanceof PlacementError) return grpcStatusOf(error);
  if (error instanceof WasmPolicyError) return { code: status.INVALID_ARGUMENT, details: error.message };
  if (error instanceof PolicyQueryError)
    return { code: error.code === "not-found" ? status.NOT_FOUND : status.DATA_LOSS, details: error.message };
  return undefined;
}
