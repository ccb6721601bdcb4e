/**
 * Defines the errors of calls to a sidecar. gRPC statuses are converted to them in api/client/grpc-call.ts, so that
 * this file does not load gRPC.
 */

/**
 * The server sets this trailer if it refuses a call because of its rate or concurrency limits. The client needs it to
 * tell that from an oversized response, because both have the status RESOURCE_EXHAUSTED.
 */
export const OVER_LIMIT_TRAILER = "ibrl-over-limit";

/** The server sets this trailer to the code of an UnavailableError. A server that is down has the same status. */
export const UNAVAILABLE_TRAILER = "ibrl-unavailable";

export const UNAVAILABLE_CODES = ["starting", "unchecked-token"] as const satisfies readonly ApiErrorCode[];

/** A server throws this error if it cannot give the right response yet. It becomes 503 or UNAVAILABLE. */
export class UnavailableError extends Error {
  override readonly name = "UnavailableError";
  constructor(
    readonly code: (typeof UNAVAILABLE_CODES)[number],
    message = "this sidecar has not read the cluster yet",
    options?: ErrorOptions,
  ) {
    super(message, options);
  }
}

/** Each error code has a message, to which the caller can add details. */
const ERROR_MESSAGES = {
  /** Nothing listens at the address, or the sidecar is shutting down. */
  unreachable: "no sidecar answers at ADDRESS",
  /** The command has not made the call, because any program can have that port on a workstation. */
  "not-named": "this host looks like a workstation, so the command does not call ADDRESS by default",
  /** Only one of client and server uses TLS, or a certificate was rejected. */
  tls: "no TLS connection with ADDRESS",
  /** The call exceeded the server's call limits. */
  busy: "the sidecar at ADDRESS is too busy for this call",
  deadline: "the sidecar at ADDRESS did not answer in time",
  /** The client's own abort signal cancelled the call. */
  cancelled: "the call to ADDRESS was cancelled",
  unimplemented: "the server at ADDRESS does not support this call",
  /** The response exceeds the client's size limit. */
  "too-large": "the answer from ADDRESS is too large",
  denied: "the sidecar at ADDRESS does not allow this call",
  /** The server has --private-reads, and the call has no credential that lets it read. */
  private: "the sidecar at ADDRESS shows the cluster only to a caller with a credential",
  starting: "the sidecar at ADDRESS is still starting",
  "unchecked-token": "the sidecar at ADDRESS needs Nomad to admit this call",
  /** The server found the request invalid. */
  invalid: "the sidecar at ADDRESS rejected this call",
  /** The address is not a gRPC server, or its response is invalid. */
  protocol: "ADDRESS is not a sidecar's gRPC port",
  server: "the sidecar at ADDRESS failed",
};
export type ApiErrorCode = keyof typeof ERROR_MESSAGES;

export function apiErrorMessage(code: ApiErrorCode, address: string): string {
  return ERROR_MESSAGES[code].replace("ADDRESS", () => address);
}

export class ApiError extends Error {
  override readonly name = "ApiError";
  constructor(
    readonly code: ApiErrorCode,
    readonly address: string,
    message: string,
    options?: ErrorOptions,
  ) {
    super(message, options);
  }
}
