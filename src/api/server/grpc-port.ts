/**
 * Implements a gRPC server with limits, health checks and a graceful shutdown. It listens on its own socket and passes
 * accepted connections to grpc-js, because grpc-js cannot limit connections.
 */
import { once } from "node:events";
import { createServer as createTcpServer, type Server as TcpServer, type AddressInfo } from "node:net";
import { createServer as createTlsServer } from "node:tls";
import {
  type sendUnaryData,
  Metadata,
  Server,
  ServerInterceptingCall,
  type ServerInterceptor,
  ServerCredentials,
  type ServerDuplexStream,
  type ServerUnaryCall,
  status,
  type UntypedServiceImplementation,
} from "@grpc/grpc-js";
import type { HealthImplementation } from "grpc-health-check";
import type { Logger } from "pino";
import { childController } from "../../runtime/child-signal.js";
import { errorMessage } from "../../runtime/error-message.js";
import { type Clock, systemClock } from "../../runtime/clock.js";
import type { HostPort } from "../../runtime/settings/settings.js";
import { isLoopback } from "../../runtime/loopback.js";
import { checkBind, listen } from "../guard/bind-address.js";
import { CallGuard } from "../guard/call-guard.js";
import { CALL_BUDGET, type CallBudget, CallLimits } from "../guard/call-limits.js";
import type { Caller, CallerGuard, Credentials } from "../guard/caller.js";
import { certificateIdentities } from "../guard/certificate-identity.js";
import { CONNECTION_LIMITS, type ConnectionLimits, Connections } from "../../runtime/limits/connections.js";
import type { TlsFiles } from "../guard/tls-files.js";
import { type AccessLevel, DEV_CLUSTER_HEADER } from "../messages/service-definition.js";
import {
  type CallContext,
  type ServiceDefinitionWithAccess,
  type ErrorMapper,
  type GrpcService,
  toGrpcStatus,
} from "./calls.js";
import { addLazyService, HEALTH_METHODS } from "./late-service.js";
// oxlint-disable-next-line import/default -- The exports of a CommonJS file are its default export.
import packages from "./lazy-packages.cjs";

export interface GrpcPortOptions {
  /** Clients are told this name at shutdown. The default is `sidecar`. */
  program?: string;
  bind: HostPort;
  insecureBind: boolean;
  /** If this is true, every response says that the server belongs to `hypercore dev`. */
  isDevCluster?: boolean;
  guard: CallerGuard;
  /** If the field is set, the server requires mTLS. Otherwise it serves plain text. */
  tls?: TlsFiles | undefined;
  limits?: Partial<ConnectionLimits & CallBudget>;
  /**
   * If the field is set, streams are counted separately with these limits. Otherwise they share the limits of unary
   * calls.
   */
  streams?: Pick<CallBudget, "open" | "openPerClient">;
  /** The default limit is 1 MiB, which is ample: a request to start a workload has a few kilobytes. */
  maxRequestBytes?: number;
  /** Maps errors that `toGrpcStatus` in calls.ts does not know to gRPC statuses. */
  statusOf?: ErrorMapper;
  logger: Logger;
  clock?: Clock;
  /** Receives the method path and the gRPC status code once for each call. */
  onResponse?: (path: string, code: number) => void;
}

/** This type combines grpc-js's unary and streaming calls, so that one function can handle both. */
type AnyServerCall = ServerUnaryCall<unknown, unknown> & ServerDuplexStream<unknown, unknown>;
/** grpc-js passes this callback only to methods with a single response. */
type UnaryCallback = sendUnaryData<unknown>;
type Handler = (request: unknown, call: CallContext, send: (response: unknown) => Promise<void>) => Promise<unknown>;

const MAX_REQUEST_BYTES = 1024 * 1024;
/** At shutdown, the final statuses get this long to reach the clients before the connections are closed. */
const STATUS_FLUSH_TIMEOUT_MS = 250;

export class GrpcPort {
  readonly server: Server;
  /** The full names of the services. Health checks report the same status for each as for the whole server. */
  protected readonly services = new Set<string>();
  readonly #callGuard: CallGuard;
  #health: HealthImplementation | undefined;
  #isServing = false;
  readonly #closing = new AbortController();
  readonly #connections: Connections;
  #listener: TcpServer | undefined;

  constructor(private readonly options: GrpcPortOptions) {
    const { limits, streams, clock = systemClock, maxRequestBytes = MAX_REQUEST_BYTES, onResponse } = options;
    this.#connections = new Connections({ ...CONNECTION_LIMITS, ...limits });
    const budget = { ...CALL_BUDGET, ...limits };
    const calls = new CallLimits(budget, clock);
    this.#callGuard = new CallGuard({
      calls,
      streams: streams === undefined ? calls : new CallLimits({ ...budget, ...streams }, clock),
      connections: this.#connections,
      clock,
      onResponse,
    });
    this.server = new Server({
      interceptors: [...(options.isDevCluster ? [announceDevCluster] : []), this.#callGuard.interceptor],
      "grpc.max_receive_message_length": maxRequestBytes,
      "grpc.max_concurrent_streams": 100,
      // These options detect and close the connections of clients that are gone or idle.
      "grpc.keepalive_time_ms": 60_000,
      "grpc.keepalive_timeout_ms": 20_000,
      "grpc.max_connection_idle_ms": 600_000,
    });
    addLazyService(this.server, HEALTH_METHODS, () => {
      const { HealthImplementation } = packages.health();
      this.#health = new HealthImplementation();
      this.setServing(this.#isServing);
      return this.#health;
    });
  }

  /** Adds a service. If a handler throws an error that has no known status, only its own call fails, with INTERNAL. */
  serve({ definition, handlers }: GrpcService): void {
    for (const { path } of Object.values(definition)) this.services.add(path.slice(1, path.lastIndexOf("/")));
    const implement = ([name, method]: [string, ServiceDefinitionWithAccess[string]]) => [
      name,
      (call: AnyServerCall, done?: UnaryCallback) =>
        void this.#handleCall(name, method, handlers[name] as Handler, call, done).catch((error: unknown) =>
          this.options.logger.error(
            { err: error, call: name },
            "grpc call failed, and its error status could not be sent",
          ),
        ),
    ];
    this.server.addService(
      definition,
      Object.fromEntries(Object.entries(definition).map(implement)) as UntypedServiceImplementation,
    );
  }

  async #handleCall(
    name: string,
    { access, requestStream }: ServiceDefinitionWithAccess[string],
    handler: Handler,
    call: AnyServerCall,
    done: UnaryCallback | undefined,
  ): Promise<void> {
    const callEnded = childController(this.#closing.signal);
    const { signal } = callEnded;
    call.once("cancelled", () => callEnded.abort()); // grpc-js emits this at the end of every call.
    const send = async (response: unknown) => {
      // The wait for "drain" rejects only if the call has ended, so its error is ignored.
      if (!call.write(response)) await once(call, "drain", { signal }).catch(() => {});
    };
    try {
      const caller = await this.#authorizeCall(access, call, signal);
      // Without `destroyOnReturn: false`, a handler that throws would destroy the stream before its status is sent.
      const request = requestStream ? call.iterator({ destroyOnReturn: false }) : call.request;
      const response = await handler(request, { ...buildCallContext(call, signal), ...caller }, send);
      if (done === undefined) call.end();
      else done(null, response);
    } catch (error) {
      const errorStatus =
        this.options.statusOf?.(error) ?? toGrpcStatus(error) ?? this.#statusOfUnknownError(name, error, signal);
      // On a stream, grpc-js sends the status that is emitted as an error event.
      if (done === undefined) call.emit("error", errorStatus);
      else done(errorStatus, null);
    }
  }

  #statusOfUnknownError(call: string, error: unknown, { aborted }: AbortSignal) {
    if (aborted) return { code: status.CANCELLED, details: "the call was cancelled before the response was ready" };
    this.options.logger.error({ err: error, call }, "grpc call failed");
    return { code: status.INTERNAL, details: errorMessage(error) };
  }

  /** Enforces the method's access level, and rejects with CallerError if the client does not meet it. */
  async #authorizeCall(access: AccessLevel, call: AnyServerCall, signal: AbortSignal): Promise<Caller | void> {
    const { guard } = this.options;
    if (access === "authenticated") return guard.admit(readCredentials(call), signal);
    if (access === "reader") return guard.admitReader(readCredentials(call), signal);
    if (access === "local") return guard.admitLocal(readCredentials(call), call.getPeer().replace(/:\d+$/, ""), signal);
  }

  /**
   * Resolves with the bound address, or rejects with BindError. Health checks report NOT_SERVING until
   * `setServing(true)`.
   */
  async start(): Promise<HostPort> {
    const { bind, insecureBind, logger, tls } = this.options;
    checkBind("grpc", bind, { insecureBind, mtls: tls !== undefined }, logger);
    const { injectConnection } = this.server.createConnectionInjector(ServerCredentials.createInsecure());
    const secure =
      tls === undefined ? undefined : createTlsServer({ ...tls.options, ALPNProtocols: ["h2"] }, injectConnection);
    if (secure !== undefined) tls?.keepUpdated(secure);
    secure?.on("tlsClientError", (error) => logger.debug({ err: error, server: "grpc" }, "tls client refused"));
    this.#listener = createTcpServer({ noDelay: true }, (socket) => {
      if (!this.#connections.admit(socket)) return;
      if (secure === undefined) injectConnection(socket);
      else secure.emit("connection", socket);
    });
    await listen("grpc", this.#listener, bind, logger);
    return { host: bind.host, port: (this.#listener.address() as AddressInfo).port };
  }

  /** Returns the port if other nodes can reach this server at `address` with mTLS, and otherwise 0. */
  reachableMtlsPort(address: string): number {
    const { bind, tls } = this.options;
    const isReachable = tls !== undefined && !isLoopback(bind.host) && [address, "0.0.0.0", "::"].includes(bind.host);
    return isReachable ? ((this.#listener?.address() as AddressInfo | null | undefined)?.port ?? 0) : 0;
  }

  /** Sets whether gRPC health checks report SERVING or NOT_SERVING. */
  setServing(serving: boolean): void {
    this.#isServing = serving;
    for (const service of ["", ...this.services]) this.#health?.setStatus(service, serving ? "SERVING" : "NOT_SERVING");
  }

  /**
   * Shuts down gracefully. Streams end at once with UNAVAILABLE, and unary calls get `graceMs` to finish. The shutdown
   * takes at most `graceMs` plus 250 ms.
   */
  async close(graceMs: number): Promise<void> {
    const clock = this.options.clock ?? systemClock;
    const grace = new AbortController();
    const end = (which: "streams" | "all") =>
      this.#callGuard.endOpenCalls(
        which,
        status.UNAVAILABLE,
        `the ${this.options.program ?? "sidecar"} is shutting down`,
      );
    this.setServing(false);
    // The listener closes after the last call has ended.
    if (this.#listener?.listening === true) this.#listener.close(() => grace.abort());
    else grace.abort();
    this.server.tryShutdown(() => {});
    end("streams");
    await clock.sleep(graceMs, grace.signal);
    end("all");
    this.#closing.abort();
    if (!grace.signal.aborted) await clock.sleep(STATUS_FLUSH_TIMEOUT_MS, grace.signal);
    this.server.forceShutdown();
    this.#connections.destroyAll();
  }
}

/** The header is sent before the handler runs, so that a failed call has the header too. */
const announceDevCluster: ServerInterceptor = (_method, call) =>
  new ServerInterceptingCall(call, {
    start: (begin) => {
      begin();
      call.sendMetadata(Metadata.fromHttp2Headers({ [DEV_CLUSTER_HEADER]: "1" }));
    },
  });

function buildCallContext(call: AnyServerCall, signal: AbortSignal): CallContext {
  const deadlineMs = Number(call.getDeadline());
  const certificate = call.getAuthContext().sslPeerCertificate?.raw;
  return { signal, certificate, ...(Number.isFinite(deadlineMs) ? { deadlineMs } : {}) };
}

function readCredentials(call: AnyServerCall): Credentials {
  const header = (name: string) => call.metadata.get(name)[0]?.toString();
  return {
    identities: certificateIdentities(call.getAuthContext().sslPeerCertificate),
    authorization: header("authorization"),
    nomadToken: header("x-nomad-token"),
  };
}
