/** Maps each PlacementError to its gRPC and HTTP status, and back. */
import { Metadata, status, type StatusObject } from "@grpc/grpc-js";
import { PlacementError, type PlacementErrorCode } from "../placement-error.js";

export const PLACEMENT_STATUS: Readonly<Record<PlacementErrorCode, { grpc: status; http: number }>> = {
  invalid: { grpc: status.INVALID_ARGUMENT, http: 400 },
  "not-found": { grpc: status.NOT_FOUND, http: 404 },
  "not-a-placer": { grpc: status.FAILED_PRECONDITION, http: 409 },
  "no-match": { grpc: status.FAILED_PRECONDITION, http: 409 },
  "nobody-runs-it": { grpc: status.RESOURCE_EXHAUSTED, http: 409 },
  conflict: { grpc: status.ALREADY_EXISTS, http: 409 },
  refused: { grpc: status.INVALID_ARGUMENT, http: 400 },
  denied: { grpc: status.PERMISSION_DENIED, http: 403 },
  unavailable: { grpc: status.UNAVAILABLE, http: 503 },
};

/** The gRPC trailer that carries the PlacementError's code, which tells a sidecar's refusal from a connection error. */
const REFUSAL_TRAILER = "ibrl-refusal";

export function grpcStatusOf({ code, message }: PlacementError): StatusObject {
  const metadata = new Metadata();
  metadata.set(REFUSAL_TRAILER, code);
  return { code: PLACEMENT_STATUS[code].grpc, details: message, metadata };
}

/** Rebuilds the PlacementError from a failed gRPC call, or returns undefined if the call failed for another reason. */
export function placementErrorFromGrpc({ details, metadata }: StatusObject): PlacementError | undefined {
  const code = metadata.get(REFUSAL_TRAILER)[0];
  return typeof code === "string" && code in PLACEMENT_STATUS
    ? new PlacementError(code as PlacementErrorCode, details)
    : undefined;
}
