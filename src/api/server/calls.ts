/** The types of a call's handler, and the gRPC status of each way in which a call of the core can fail. */
import { type ServiceDefinition, status, type StatusObject } from "@grpc/grpc-js";
import { AgentError } from "../../agents/agent-error.js";
import { ConsulError } from "../../agents/consul/api.js";
import { AttestError } from "../../sidecar/view/attestor.js";
import { type Caller, CallerError } from "../guard/caller.js";
import type { Method, Who } from "../messages/service-definition.js";

/** The fields of Caller are present if the method is only for authenticated callers. */
export interface Call extends Partial<Caller> {
  signal: AbortSignal;
  /** The client's deadline is in Unix milliseconds. */
  deadlineMs?: number;
  /** The client's certificate is in DER. */
  certificate?: Buffer | undefined;
}

/** `send` writes one response of a stream, and waits while the client does not read. */
type Handler<M> =
  M extends Method<infer Request, infer Response, infer IsRequestStream, infer IsResponseStream>
    ? (
        request: IsRequestStream extends true ? AsyncIterable<Request> : Request,
        call: Call,
        ...more: IsResponseStream extends true ? [send: (response: Response) => Promise<void>] : []
      ) => Promise<IsResponseStream extends true ? void : Response>
    : never;
export type Handlers<D> = { [K in keyof D]: Handler<D[K]> };

export type Definition = Readonly<Record<string, ServiceDefinition[string] & { who: Who }>>;

/** A gRPC service, or some of its methods, with a handler for each method. */
export interface GrpcService {
  definition: Definition;
  handlers: Readonly<Record<string, unknown>>;
}

/** Lets the compiler check that the handlers fit the definition. */
export function grpcService<D extends Definition>(definition: D, handlers: Handlers<D>): GrpcService {
  return { definition, handlers };
}

/** Returns the gRPC status of an error, or undefined if it does not know the error. */
export type ErrorMapper = (error: unknown) => Partial<StatusObject> | undefined;

/** A handler throws this error if a request is wrong and no other error says why. */
export class CallError extends Error {
  constructor(
    message: string,
    readonly code: status = status.INVALID_ARGUMENT,
  ) {
    super(message);
  }
}

const STATUS_BY_CODE = {
  unauthenticated: status.UNAUTHENTICATED,
  denied: status.PERMISSION_DENIED,
  unavailable: status.UNAVAILABLE,
  invalid: status.INVALID_ARGUMENT,
  "not-found": status.NOT_FOUND,
} as const;

/** Returns undefined for an internal error. */
export function statusOf(error: unknown): Partial<StatusObject> | undefined {
  if (error instanceof CallError) return { code: error.code, details: error.message };
  if (error instanceof CallerError || error instanceof AttestError)
    return { code: STATUS_BY_CODE[error.code], details: error.message };
  if (!(error instanceof AgentError)) return undefined;
  const isConsul = error instanceof ConsulError;
  if (isConsul && !error.transient && error.code !== "permission") return undefined;
  return {
    code: error.transient ? status.UNAVAILABLE : status.FAILED_PRECONDITION,
    details: `${isConsul ? "Consul" : "Nomad"}: ${error.message}`,
  };
}
