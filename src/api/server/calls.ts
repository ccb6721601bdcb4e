/** Defines the types of gRPC handlers, and maps errors to gRPC statuses. Optional features map their own errors. */
import { Metadata, type ServiceDefinition, status, type StatusObject } from "@grpc/grpc-js";
import { AgentError } from "../../agents/agent-error.js";
import { ConsulError } from "../../agents/consul/api.js";
import { AttestError } from "../../sidecar/view/attestor.js";
import { type Caller, CallerError } from "../guard/caller.js";
import { UNAVAILABLE_TRAILER, UnavailableError } from "../messages/api-error.js";
import type { Method, AccessLevel } from "../messages/service-definition.js";

/** A handler gets this context. The fields of Caller are present only if the method requires authentication. */
export interface CallContext extends Partial<Caller> {
  signal: AbortSignal;
  /** The client's deadline is in Unix milliseconds. */
  deadlineMs?: number;
  /** The client's TLS certificate is DER-encoded. */
  certificate?: Buffer | undefined;
}

/**
 * The handler type of the gRPC method M. A server-streaming handler also gets `send`, which writes one response and
 * waits while the client does not read.
 */
type Handler<M> =
  M extends Method<infer Request, infer Response, infer IsRequestStream, infer IsResponseStream>
    ? (
        request: IsRequestStream extends true ? AsyncIterable<Request> : Request,
        call: CallContext,
        ...more: IsResponseStream extends true ? [send: (response: Response) => Promise<void>] : []
      ) => Promise<IsResponseStream extends true ? void : Response>
    : never;
export type Handlers<D> = { [K in keyof D]: Handler<D[K]> };

export type ServiceDefinitionWithAccess = Readonly<Record<string, ServiceDefinition[string] & { access: AccessLevel }>>;

/** Pairs the methods of a gRPC service, or some of them, with their handlers. */
export interface GrpcService {
  definition: ServiceDefinitionWithAccess;
  handlers: Readonly<Record<string, unknown>>;
}

/** Lets the compiler check that the handlers fit the definition. */
export function grpcService<D extends ServiceDefinitionWithAccess>(definition: D, handlers: Handlers<D>): GrpcService {
  return { definition, handlers };
}

/** Returns the gRPC status of an error, or undefined if it does not know the error. */
export type ErrorMapper = (error: unknown) => Partial<StatusObject> | undefined;

/** A handler throws this error to end a call with a specific gRPC status, by default INVALID_ARGUMENT. */
export class CallError extends Error {
  constructor(
    message: string,
    readonly code: status = status.INVALID_ARGUMENT,
  ) {
    super(message);
  }
}

const GRPC_STATUS_BY_ERROR_CODE = {
  unauthenticated: status.UNAUTHENTICATED,
  denied: status.PERMISSION_DENIED,
  unavailable: status.UNAVAILABLE,
  invalid: status.INVALID_ARGUMENT,
  "not-found": status.NOT_FOUND,
} as const;

/** Returns the gRPC status for a known error, or undefined for an internal error. */
export function toGrpcStatus(error: unknown): Partial<StatusObject> | undefined {
  if (error instanceof CallError) return { code: error.code, details: error.message };
  if (error instanceof UnavailableError) {
    const metadata = Metadata.fromHttp2Headers({ [UNAVAILABLE_TRAILER]: error.code });
    return { code: status.UNAVAILABLE, details: error.message, metadata };
  }
  if (error instanceof CallerError || error instanceof AttestError)
    return { code: GRPC_STATUS_BY_ERROR_CODE[error.code], details: error.message };
  if (!(error instanceof AgentError)) return undefined;
  const isConsul = error instanceof ConsulError;
  if (isConsul && !error.transient && error.code !== "permission") return undefined;
  return {
    code: error.transient ? status.UNAVAILABLE : status.FAILED_PRECONDITION,
    details: `${isConsul ? "Consul" : "Nomad"}: ${error.message}`,
  };
}
