/** Makes unary and server-streaming calls to a sidecar with grpc-js. */
import { Client, Metadata, type MethodDefinition, type ServiceError, status } from "@grpc/grpc-js";
import { channelOptions, type ClientTls, createChannelCredentials } from "./client-tls.js";
import {
  ApiError,
  type ApiErrorCode,
  OVER_LIMIT_TRAILER,
  UNAVAILABLE_CODES,
  UNAVAILABLE_TRAILER,
  apiErrorMessage,
} from "../messages/api-error.js";
import { type AccessLevel, DEV_CLUSTER_HEADER } from "../messages/service-definition.js";
import { silenceGrpcLog } from "./grpc-log.js";
import { diagnoseWrongPort } from "./wrong-port.js";

type CalledMethod<Q, S> = MethodDefinition<Q, S> & { access?: AccessLevel };

type CallHeaders = Readonly<Record<string, string>>;

export interface CallOptions {
  /** The HOST:PORT of a sidecar's gRPC server. */
  address: string;
  /** The timeout covers only the gRPC call, and not the verification of the response's signatures afterwards. */
  timeoutMs?: number;
  /** If the field is absent, the call is made in plain text. */
  tls?: ClientTls | undefined;
  /**
   * The headers that carry the caller's tokens (caller.ts). Without TLS, they must be sent only to a loopback address.
   */
  headers?: CallHeaders;
  /** Runs before each call, and resolves with the headers to send. If it rejects, nothing is sent. */
  approveCall?: ((headers: CallHeaders) => Promise<CallHeaders>) | undefined;
  signal?: AbortSignal;
  /** Runs for each response from a sidecar of `hypercore dev`. */
  onDevCluster?: (() => void) | undefined;
  /**
   * If this is true, the log of grpc-js is turned off. CLI commands set it because they print every failure themselves.
   */
  quiet?: boolean;
}

/** Makes one server-streaming call on a connection of its own. The first response must arrive within `firstMs`. */
export async function* streamOverGrpc<Q, S>(
  method: MethodDefinition<Q, S>,
  request: Q,
  options: CallOptions,
  { maxBytes, firstMs }: { maxBytes: number; firstMs: number },
): AsyncGenerator<S> {
  const connection = new GrpcConnection(options, maxBytes);
  try {
    yield* connection.stream(method, request, options.signal, firstMs);
  } finally {
    connection.close();
  }
}

/** A connection that can be used for many calls. Each call rejects with ApiError. */
export class GrpcConnection {
  protected readonly client: Client;

  constructor(
    private readonly options: CallOptions,
    maxBytes: number,
  ) {
    const { address, tls, quiet } = options;
    if (quiet === true) silenceGrpcLog();
    this.client = new Client(address, createChannelCredentials(address, tls), {
      ...channelOptions(address, tls),
      "grpc.max_receive_message_length": maxBytes,
    });
  }

  async call<Q, S>(
    { path, requestSerialize, responseDeserialize, access }: CalledMethod<Q, S>,
    request: Q,
    deadline: number,
  ): Promise<S> {
    const metadata = await this.#approvedMetadata();
    return new Promise<S>((resolve, reject) => {
      const done = (error: ServiceError | null, response?: S) => {
        removeListener();
        if (error === null) resolve(response as S);
        else void this.failure(error, access).then(reject);
      };
      const pending = this.client.makeUnaryRequest(
        path,
        requestSerialize,
        responseDeserialize,
        request,
        metadata,
        { deadline },
        done,
      );
      pending.once("metadata", this.#onHeaders);
      const removeListener = onAbort(this.options.signal, () => pending.cancel());
    });
  }

  /** The stream ends without an error if the signal aborts. */
  async *stream<Q, S>(
    { path, requestSerialize, responseDeserialize, access }: CalledMethod<Q, S>,
    request: Q,
    signal: AbortSignal | undefined,
    firstMs?: number,
  ): AsyncGenerator<S> {
    const [serialize, deserialize] = [requestSerialize, responseDeserialize];
    const metadata = await this.#approvedMetadata();
    const stream = this.client.makeServerStreamRequest(path, serialize, deserialize, request, metadata);
    stream.once("metadata", this.#onHeaders);
    const removeListener = onAbort(signal, () => stream.cancel());
    const timeout = { code: status.DEADLINE_EXCEEDED, details: `no answer in ${Number(firstMs) / 1_000} s` };
    let hasTimedOut = false;
    const timer =
      firstMs === undefined
        ? undefined
        : setTimeout(() => {
            hasTimedOut = true;
            stream.cancel();
          }, firstMs);
    try {
      for await (const response of stream as AsyncIterable<S>) {
        clearTimeout(timer);
        yield response;
      }
    } catch (error) {
      const failure = error as ServiceError;
      if (signal?.aborted === true && failure.code === status.CANCELLED) return;
      throw await this.failure(hasTimedOut ? Object.assign(failure, timeout) : failure, access);
    } finally {
      clearTimeout(timer);
      removeListener();
      stream.cancel();
    }
  }

  /** grpc-js connects only for the first call, so a refusal here leaves the address untouched. */
  async #approvedMetadata(): Promise<Metadata> {
    const { headers = {}, approveCall } = this.options;
    const metadata = new Metadata();
    for (const [name, value] of Object.entries((await approveCall?.(headers)) ?? headers)) metadata.set(name, value);
    return metadata;
  }

  readonly #onHeaders = (headers: Metadata): void => {
    if (headers.get(DEV_CLUSTER_HEADER).length > 0) this.options.onDevCluster?.();
  };

  close(): void {
    this.client.close();
  }

  protected failure(error: ServiceError, access?: AccessLevel): Promise<Error> {
    const { address, tls } = this.options;
    return diagnoseWrongPort(toApiError(address, error, access), tls !== undefined);
  }
}

/** Calls the listener at once if the signal has already aborted. Returns a function that removes the listener. */
function onAbort(signal: AbortSignal | undefined, listener: () => void): () => void {
  if (signal?.aborted === true) listener();
  signal?.addEventListener("abort", listener, { once: true });
  return () => signal?.removeEventListener("abort", listener);
}

const API_ERROR_CODE_BY_STATUS: Readonly<Record<status, ApiErrorCode>> = {
  [status.OK]: "protocol",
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
function toApiError(
  address: string,
  failure: { code: status; details?: string; metadata?: Metadata },
  access: AccessLevel | undefined,
): ApiError {
  const isOverLimit =
    failure.code === status.RESOURCE_EXHAUSTED && failure.metadata?.get(OVER_LIMIT_TRAILER)[0] !== undefined;
  const isPrivate = access === "reader" && failure.code === status.UNAUTHENTICATED;
  const unavailable = UNAVAILABLE_CODES.find((known) => known === failure.metadata?.get(UNAVAILABLE_TRAILER)[0]);
  const code = isOverLimit
    ? "busy"
    : isPrivate
      ? "private"
      : (unavailable ?? API_ERROR_CODE_BY_STATUS[failure.code] ?? "protocol");
  // grpc-js wraps the cause: "No connection established. Last error: Error: connect ECONNREFUSED 127.0.0.1:1. Resolution note: "
  const details = (failure.details ?? "unreadable response").replace(
    /^No connection established\. Last error: (?:Error: )?(.*?)\.? Resolution note: ?/,
    "$1",
  );
  return new ApiError(code, address, `${apiErrorMessage(code, address)} (${details})`, { cause: failure });
}
