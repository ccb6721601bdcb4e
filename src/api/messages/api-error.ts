/**
 * Defines the errors of calls to a sidecar. gRPC statuses are converted to them in api/client/grpc-error.ts, so that
 * this file does not load gRPC.
 */

/**
 * The server sets this trailer if its call limits refuse a call. A response that is too large for the client has the
 * same gRPC status, but not the trailer.
 */
export const OVER_LIMIT_TRAILER = "ibrl-over-limit";

/** Each error code has a message, to which the caller can add details. */
const ERROR_MESSAGES = {
  /** A sidecar that is shutting down also gives this code. */
  unreachable: "no sidecar answers at ADDRESS",
  /** Only one side uses TLS, or a certificate was rejected. */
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
  /** The server found the request invalid. */
  invalid: "the sidecar at ADDRESS rejected this call",
  /** An invalid response also gives this code. */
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
