/** Converts a gRPC status to an ApiError. */
import { type Metadata, status } from "@grpc/grpc-js";
import { ApiError, type ApiErrorCode, OVER_LIMIT_TRAILER, apiErrorMessage } from "../messages/api-error.js";

const API_ERROR_CODE_BY_STATUS: Readonly<Record<Exclude<status, status.OK>, ApiErrorCode>> = {
  [status.CANCELLED]: "cancelled",
  [status.UNKNOWN]: "server",
  [status.INVALID_ARGUMENT]: "invalid",
  [status.DEADLINE_EXCEEDED]: "deadline",
  [status.NOT_FOUND]: "invalid",
  [status.ALREADY_EXISTS]: "invalid",
  [status.PERMISSION_DENIED]: "denied",
  [status.RESOURCE_EXHAUSTED]: "too-large",
  [status.FAILED_PRECONDITION]: "invalid",
  [status.ABORTED]: "server",
  [status.OUT_OF_RANGE]: "invalid",
  [status.UNIMPLEMENTED]: "unimplemented",
  [status.INTERNAL]: "server",
  [status.UNAVAILABLE]: "unreachable",
  [status.DATA_LOSS]: "protocol",
  [status.UNAUTHENTICATED]: "denied",
};

/**
 * Converts a failed call's gRPC status to an ApiError. `details` is absent if grpc-js could not decompress the
 * response.
 */
export function toApiError(
  address: string,
  failure: { code: status; details?: string; metadata?: Metadata },
  cause?: unknown,
): ApiError {
  const isOverLimit =
    failure.code === status.RESOURCE_EXHAUSTED && failure.metadata?.get(OVER_LIMIT_TRAILER)[0] !== undefined;
  const code = isOverLimit
    ? "busy"
    : failure.code === status.OK
      ? "protocol"
      : (API_ERROR_CODE_BY_STATUS[failure.code] ?? "protocol");
  // grpc-js wraps the cause: "No connection established. Last error: Error: connect ECONNREFUSED 127.0.0.1:1. Resolution note: "
  const details = (failure.details ?? "unreadable response").replace(
    /^No connection established\. Last error: (?:Error: )?(.*?)\.? Resolution note: ?/,
    "$1",
  );
  return new ApiError(
    code,
    address,
    `${apiErrorMessage(code, address)} (${details})`,
    cause === undefined ? undefined : { cause },
  );
}
