/**
 * Implements the sidecar's HTTP server on node:http, with size limits and timeouts. It never sends CORS headers, so
 * that web pages of other sites cannot read its responses.
 */
import type { IncomingMessage, RequestListener, Server, ServerOptions, ServerResponse } from "node:http";
import { createServer as createTlsServer } from "node:https";
import type { AddressInfo, Socket } from "node:net";
import type { Logger } from "pino";
import { createServer } from "../../base/node/node-http.js";
import { childController } from "../../runtime/child-signal.js";
import { errorMessage } from "../../runtime/error-message.js";
import { type Clock, systemClock } from "../../runtime/clock.js";
import type { HostPort } from "../../runtime/settings/settings.js";
import { checkBind, listen } from "../guard/bind-address.js";
import { CALL_BUDGET, type CallBudget, CallLimits, clientName } from "../guard/call-limits.js";
import type { CallerGuard } from "../guard/caller.js";
import { UnavailableError } from "../messages/api-error.js";
import { authorizeChangeRequest, clientCertificateIdentities, credentialsOf } from "./change-guard.js";
import { CONNECTION_LIMITS, type ConnectionLimits, Connections } from "../../runtime/limits/connections.js";
import { parseHostHeader, isOwnHost } from "../guard/host-guard.js";
import type { FeatureCalls } from "./feature-calls.js";
import { hiddenJobsResponse } from "./hidden-jobs.js";
import { type Route, type RouteContext, type HttpResponse, errorResponse } from "./http-route.js";
import { coreRoutes, findRoute } from "./http-routes.js";
import type { TlsFiles } from "../guard/tls-files.js";

export interface HttpLimits extends ConnectionLimits, CallBudget {
  /** The limit applies to all headers of a request together. */
  maxHeaderBytes: number;
  maxBodyBytes: number;
  /** A client must send its headers within `headersTimeoutMs`, and its whole request within `requestTimeoutMs`. */
  headersTimeoutMs: number;
  requestTimeoutMs: number;
  idleTimeoutMs: number;
  /** Node checks the headers timeout and the request timeout at this interval. */
  checkIntervalMs: number;
}

/** Normal clients, which read a list or the metrics every few seconds, stay far below these limits. */
export const HTTP_LIMITS: HttpLimits = {
  ...CONNECTION_LIMITS,
  ...CALL_BUDGET,
  maxHeaderBytes: 8 * 1024,
  maxBodyBytes: 64 * 1024,
  headersTimeoutMs: 10_000,
  requestTimeoutMs: 30_000,
  idleTimeoutMs: 60_000,
  checkIntervalMs: 5_000,
};

/** Health checks are exempt from the call limits, so that a node does not look dead when a client exhausts them. */
const HEALTH_PATHS = new Set(["/healthz", "/readyz"]);
/**
 * These paths accept any Host header, because load balancers and Prometheus use their own names for the server. A DNS
 * rebinding attack learns nothing useful from them.
 */
const PATHS_WITHOUT_HOST_CHECK = new Set([...HEALTH_PATHS, "/metrics"]);
const TOO_MANY_REQUESTS = errorResponse(429, "too many calls from this client or in total: try again in a second");

/** Each kind of server has only the routes that pass its filter. */
const ROUTE_FILTERS = {
  http: () => true,
  health: (path) => HEALTH_PATHS.has(path),
  page: (path, route) => "read" in route && (path === "/" || path === "/incidents" || path.startsWith("/page/")),
} satisfies Record<string, (path: string, route: Route) => boolean>;

export interface HttpApiOptions extends RouteContext {
  kind?: keyof typeof ROUTE_FILTERS;
  bind: HostPort;
  insecureBind: boolean;
  guard: CallerGuard;
  calls?: readonly FeatureCalls[];
  /** If the field is set, the server requires mTLS. Otherwise it serves plain HTTP. */
  tls?: TlsFiles | undefined;
  /** Returns further names, without ports, that the server accepts in the Host header. */
  hostNames?: () => readonly string[];
  logger: Logger;
  limits?: Partial<HttpLimits>;
  clock?: Clock;
  onResponse?: (route: string, status: number) => void;
}

export class HttpApi {
  readonly #server: Server;
  readonly #routes: ReadonlyMap<string, Route>;
  readonly #limits: HttpLimits;
  readonly #closing = new AbortController();
  readonly #connections: Connections;
  readonly #callLimits: CallLimits;
  #isShuttingDown = false;

  constructor(private readonly options: HttpApiOptions) {
    const routes = [coreRoutes(), ...(options.calls ?? []).map((feature) => feature.routes ?? {})];
    const all = routes.flatMap((byPath) => Object.entries(byPath));
    this.#routes = new Map(all.filter(([path, route]) => ROUTE_FILTERS[options.kind ?? "http"](path, route)));
    this.#limits = { ...HTTP_LIMITS, ...options.limits };
    const limits = this.#limits;
    this.#connections = new Connections(limits);
    this.#callLimits = new CallLimits(limits, options.clock ?? systemClock);
    this.#server = createHttpServer(
      options.tls,
      {
        maxHeaderSize: limits.maxHeaderBytes,
        headersTimeout: limits.headersTimeoutMs,
        requestTimeout: limits.requestTimeoutMs,
        connectionsCheckingInterval: limits.checkIntervalMs,
        keepAliveTimeout: 5_000,
        // Node would reject a missing Host header with an empty 400. This server's own check explains the error.
        requireHostHeader: false,
      },
      (request, response) =>
        void this.#handleRequest(request, response).catch((error: unknown) => {
          options.logger.error({ err: error }, "http request failed");
          response.destroy();
        }),
    );
    // This listener runs first, so that no work is spent on a refused connection.
    this.#server.prependListener("connection", (socket: Socket) => this.#connections.admit(socket));
    this.#server.timeout = limits.idleTimeoutMs;
  }

  /** Resolves with the bound address, including the port that the kernel chose for port 0. Rejects with BindError. */
  async start(): Promise<HostPort> {
    const { kind = "http", bind, insecureBind, logger, tls } = this.options;
    checkBind(kind, bind, { insecureBind, mtls: tls !== undefined }, logger);
    await listen(kind, this.#server, bind, logger);
    return { host: bind.host, port: (this.#server.address() as AddressInfo).port };
  }

  /** Stops accepting connections. Requests in progress get `graceMs` to finish before their connections are closed. */
  async close(graceMs: number): Promise<void> {
    this.#isShuttingDown = true;
    const grace = new AbortController();
    const closed = new Promise<void>((resolve) => this.#server.close(() => resolve())).finally(() => grace.abort());
    this.#server.closeIdleConnections();
    await (this.options.clock ?? systemClock).sleep(graceMs, grace.signal);
    this.#closing.abort();
    this.#server.closeAllConnections();
    this.#connections.destroyAll();
    await closed;
  }

  async #handleRequest(request: IncomingMessage, response: ServerResponse): Promise<void> {
    const { logger, onResponse } = this.options;
    const closed = childController(this.#closing.signal);
    response.once("close", () => closed.abort());
    response.once("error", (error) => logger.debug({ err: error }, "http client went away"));
    const path = (request.url ?? "").split("?", 1)[0] ?? "";
    const slot = HEALTH_PATHS.has(path)
      ? { end: () => {} }
      : this.#callLimits.begin(
          clientName(clientCertificateIdentities(request.socket), request.socket.remoteAddress),
          this.#routes.get(path)?.isStream === true ? () => response.destroy() : undefined,
        );
    response.once("close", () => slot?.end());
    const result =
      slot === undefined
        ? TOO_MANY_REQUESTS
        : await this.#route(request, path, closed.signal).catch((error: unknown) =>
            this.#respondIfUnavailable(request, error),
          );
    // Unknown paths share one metric label, so that clients cannot create many time series.
    onResponse?.(this.#routes.has(path) ? path : "other", result.status);
    // An error is not logged if the client has disconnected or the server is stopping.
    if (result.failure !== undefined && !closed.signal.aborted) {
      logger.error({ err: result.failure, path }, "http request failed");
    }
    if (response.destroyed) return;
    if (result.stream !== undefined) return this.#sendStream(response, result, result.stream, closed.signal);
    const timer = setTimeout(() => request.socket.destroy(), this.#limits.callMs);
    response.once("close", () => clearTimeout(timer));
    this.#sendResponse(request, response, result);
  }

  async #route(request: IncomingMessage, path: string, signal: AbortSignal): Promise<HttpResponse> {
    const { kind, bind, hostNames = () => [] } = this.options;
    const { host } = request.headers;
    if (!PATHS_WITHOUT_HOST_CHECK.has(path) && !isOwnHost(host, [bind.host, ...hostNames()])) {
      if (kind === "page") return errorResponse(403, "open the address that `hypercore ui` has printed");
      const name = parseHostHeader(host);
      return errorResponse(
        403,
        name === undefined
          ? "the Host header is missing or is not a host name"
          : `"${name}" is not known as a name of this host. If it is one, start the sidecar with --http-host-name ${name}`,
      );
    }
    const match = findRoute(this.#routes, request.method ?? "", path);
    if ("refusal" in match) return this.#readBodyAndRespond(request, match.refusal);
    const { route } = match;
    const query = new URLSearchParams((request.url ?? "").split("?", 2)[1]);
    if ("read" in route) {
      const { guard } = this.options;
      const refusal = route.access === "public" ? undefined : await guard.refusalToRead(credentialsOf(request), signal);
      if (refusal !== undefined && route.access !== "redacted")
        return this.#readBodyAndRespond(request, hiddenJobsResponse(refusal));
      const hidesJobs = refusal !== undefined;
      return this.#readBodyAndRespond(request, (body) => route.read(this.options, { body, query, signal, hidesJobs }));
    }
    const admitted = await authorizeChangeRequest(request, this.options.guard, signal);
    if ("refusal" in admitted) return this.#readBodyAndRespond(request, admitted.refusal);
    return this.#readBodyAndRespond(request, (body) => route.change({ body, query, signal }, admitted.caller));
  }

  #respondIfUnavailable(request: IncomingMessage, error: unknown): Promise<HttpResponse> {
    if (!(error instanceof UnavailableError)) throw error;
    return this.#readBodyAndRespond(request, errorResponse(503, error.message));
  }

  /**
   * Reads the body before it responds, even with a refusal. Unread bytes would reset the connection before the client
   * sees the response.
   */
  async #readBodyAndRespond(
    request: IncomingMessage,
    result: HttpResponse | ((body: Buffer) => HttpResponse | Promise<HttpResponse>),
  ): Promise<HttpResponse> {
    const body = await readBody(request, this.#limits.maxBodyBytes);
    if (body === undefined) return errorResponse(413, `the body is longer than ${this.#limits.maxBodyBytes} bytes`);
    if (typeof result !== "function") return result;
    const { remoteAddress, remotePort } = request.socket;
    const endRequest = this.#connections.beginRequest(`${remoteAddress}:${remotePort}`);
    try {
      return await result(body);
    } catch (failure) {
      if (failure instanceof UnavailableError) return errorResponse(503, failure.message);
      // The status is not 500, because clients of Vistara Hypercore expect 400.
      return { ...errorResponse(400, errorMessage(failure)), failure };
    } finally {
      endRequest();
    }
  }

  /** Sends a streaming response. A client that does not read for `callMs` is disconnected. */
  async #sendStream(
    response: ServerResponse,
    result: HttpResponse,
    stream: NonNullable<HttpResponse["stream"]>,
    closed: AbortSignal,
  ): Promise<void> {
    const clock = this.options.clock ?? systemClock;
    setHeaders(response, result);
    response.writeHead(result.status);
    const send = async (text: string): Promise<void> => {
      if (closed.aborted || response.write(text)) return;
      const drained = new AbortController();
      const onDrain = (): void => drained.abort();
      response.once("drain", onDrain).once("close", onDrain);
      await clock.sleep(this.#limits.callMs, drained.signal);
      response.off("drain", onDrain).off("close", onDrain);
      if (!drained.signal.aborted) response.destroy();
    };
    try {
      await stream(send, async (ms) => {
        await clock.sleep(ms, closed);
        return !closed.aborted;
      });
    } finally {
      response.end();
    }
  }

  #sendResponse(request: IncomingMessage, response: ServerResponse, result: HttpResponse): void {
    setHeaders(response, result);
    if (result.status === 429) response.setHeader("Retry-After", "1");
    // The connection is closed if the request's body is unread, because the rest would look like the next request. It
    // is also closed at shutdown, which it would delay.
    if (!request.complete || this.#isShuttingDown) response.setHeader("Connection", "close");
    response.setHeader("Content-Length", Buffer.byteLength(result.body));
    response.writeHead(result.status);
    response.end(result.body, () => {
      if (!request.complete) request.destroy();
    });
  }
}

function setHeaders(
  response: ServerResponse,
  { contentType = "text/plain; charset=utf-8", headers = {} }: HttpResponse,
): void {
  const defaultHeaders = {
    "Cache-Control": "no-store",
    "X-Content-Type-Options": "nosniff",
    "Content-Type": contentType,
  };
  for (const [name, value] of Object.entries({ ...defaultHeaders, ...headers })) response.setHeader(name, value);
}

function createHttpServer(tls: TlsFiles | undefined, options: ServerOptions, listener: RequestListener): Server {
  if (tls === undefined) return createServer(options, listener);
  const server = createTlsServer({ ...options, ...tls.options }, listener);
  tls.keepUpdated(server);
  return server;
}

/** Resolves with undefined if the body is longer than `maxBytes` or the client disconnects before its end. */
async function readBody(request: IncomingMessage, maxBytes: number): Promise<Buffer | undefined> {
  if (request.destroyed || Number(request.headers["content-length"] ?? 0) > maxBytes) return undefined;
  const chunks: Buffer[] = [];
  let bytes = 0;
  return new Promise((resolve) => {
    request.on("data", (chunk: Buffer) => {
      bytes += chunk.length;
      // Keep draining the body. Unread bytes would reset the connection before the client sees the response.
      if (bytes > maxBytes) resolve(undefined);
      else chunks.push(chunk);
    });
    request.once("end", () => resolve(Buffer.concat(chunks)));
    request.once("error", () => resolve(undefined));
    request.once("close", () => resolve(undefined));
  });
}
