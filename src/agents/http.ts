/**
 * Implements the HTTP client for the local Consul or Nomad agent, over TCP, TLS or a Unix socket. Each call has a
 * timeout, an abort signal and a limit on the response size. Every failure becomes an AgentError. Redirects are not
 * followed, because they could send the token to another host.
 */
import type { ClientRequest, IncomingHttpHeaders, IncomingMessage } from "node:http";
import { type Agent, request } from "../base/node/node-http.js";
import { AgentError, type AgentErrorCode } from "./agent-error.js";
import { UNKNOWN_TOKEN_TEXT } from "../beacon/diagnosis/summary/own-failures.js";
import { excerpt, malformedReason } from "./json.js";
import { statFingerprint } from "../base/node/pem.js";
import { connectionPool, proxyAdvice, proxyName, routeThrough } from "./proxy.js";
import { type AgentAddress, type AgentTls, displayAddress } from "./settings.js";
import { tlsOptions } from "./tls.js";

export interface HttpCall {
  /** Error messages identify the call by this name. */
  operation: string;
  method?: string;
  /** The path is already percent-encoded and has no query string. */
  path: string;
  query?: Readonly<Record<string, string>>;
  body?: string | Uint8Array;
  token?: string | null;
  /** The call needs this ACL rule. A permission error names it if the agent's own message names no rule. */
  needs: string;
  timeoutMs: number;
  maxBytes: number;
  signal?: AbortSignal | undefined;
  /** If this is true, status 404 is passed to the decoder and is not an error. */
  mayBeAbsent?: boolean;
  /** If this is true, the response needs no body, and status 204 is a success too. */
  mayBeEmpty?: boolean;
  /** The receiver of a successful response's body, whose `text` then stays empty. It can throw ShapeError. */
  onChunk?: (chunk: Buffer) => void;
}

export interface HttpResponse {
  status: number;
  headers: IncomingHttpHeaders;
  text: string;
}

interface HttpOptions {
  agent: "Consul" | "Nomad";
  ErrorType: new (
    code: never,
    operation: string,
    message: string,
    fields: AgentError["fields"],
    options?: ErrorOptions,
  ) => AgentError;
  address: AgentAddress;
  tls: AgentTls;
  /** The credentials have the form USER:PASSWORD. */
  basicAuth: string | null;
}

/** Only the start of an error response is read, because the reason comes first. */
const MAX_ERROR_BODY_BYTES = 4_096;
/** The client keeps this many idle connections open for later calls. */
const MAX_FREE_SOCKETS = 8;

export class Interruption extends Error {
  constructor(readonly code: "aborted" | "timeout") {
    super(code);
  }
}

/** Sends a request. Rejects with Interruption if the time is up or the signal aborts before `use` has finished. */
export async function sendRequest<T>(
  create: () => ClientRequest,
  { body, timeoutMs, signal }: Pick<HttpCall, "body" | "timeoutMs" | "signal">,
  use: (response: IncomingMessage) => T | Promise<T>,
): Promise<T> {
  if (signal?.aborted === true) throw new Interruption("aborted");
  const sent = create();
  let interruption: Interruption | undefined;
  let stopWaiting: ((error: Error) => void) | undefined;
  // The request is destroyed directly, because an AbortSignal for each request would cost 10% more CPU time.
  const end = (code: Interruption["code"]) => {
    interruption = new Interruption(code);
    sent.destroy(interruption);
    // A request that still waits for a proxy's tunnel has no socket, and so emits no error when it is destroyed.
    stopWaiting?.(interruption);
  };
  const onAbort = () => end("aborted");
  const timer = setTimeout(() => end("timeout"), timeoutMs);
  signal?.addEventListener("abort", onAbort, { once: true });
  try {
    const response = await new Promise<IncomingMessage>((resolve, reject) => {
      stopWaiting = reject;
      sent.on("response", resolve).on("error", reject).end(body);
    });
    return await use(response);
  } catch (error) {
    throw interruption ?? error;
  } finally {
    clearTimeout(timer);
    signal?.removeEventListener("abort", onAbort);
  }
}

/** A simulation implements this, so that its responses pass through the clients' decoders. */
export type HttpClient = Pick<AgentHttp, keyof AgentHttp>;

export class AgentHttp {
  /** The address contains no secret, so it can be logged. */
  readonly address: string;
  /**
   * A stream closes its connection, so it must not take one of the calls'. A host without a free port or file descriptor
   * could not replace them.
   */
  #pools: Record<"calls" | "streams", Agent>;
  #tlsFingerprint: string;

  /** Reads the certificate files, and throws SettingsError if one cannot be used. It opens no connection. */
  constructor(private readonly options: HttpOptions) {
    this.address = displayAddress(options.address);
    this.#tlsFingerprint = tlsFingerprint(options);
    this.#pools = createPools(options);
  }

  /** Reads the certificate files again if they have changed. Calls in progress go on. Throws SettingsError. */
  reloadTls(): void {
    const fingerprint = tlsFingerprint(this.options);
    if (fingerprint === this.#tlsFingerprint) return;
    const replaced = this.#pools.calls;
    this.#pools = createPools(this.options);
    this.#tlsFingerprint = fingerprint;
    replaced.maxFreeSockets = 0;
    for (const socket of Object.values(replaced.freeSockets).flat()) socket?.destroy();
  }

  close(): void {
    for (const pool of Object.values(this.#pools)) pool.destroy();
  }

  /** Sends the request and decodes the response. Rejects with an AgentError, also if the response is malformed. */
  async call<T>(call: HttpCall, decode: (result: HttpResponse) => T): Promise<T> {
    const result = await this.#sendWithTimeout(call, this.#pools.calls, (response) => this.#readBody(call, response));
    return this.#decode(call, () => decode(result));
  }

  #decode<T>(call: HttpCall, decode: () => T): T {
    try {
      return decode();
    } catch (error) {
      throw this.#createError(call, "protocol", `not an answer of ${this.options.agent}: ${malformedReason(error)}`);
    }
  }

  /**
   * Streams a response body. The timeout applies only until the headers arrive. The connection closes when the caller
   * stops iterating or the signal aborts.
   */
  stream(call: HttpCall): Promise<AsyncIterable<Uint8Array>> {
    return this.#sendWithTimeout(call, this.#pools.streams, async (response) => {
      if (response.statusCode !== 200) await this.#readBody(call, response);
      return this.#streamBody(call, response);
    });
  }

  #sendWithTimeout<T>(call: HttpCall, pool: Agent, use: (response: IncomingMessage) => Promise<T>): Promise<T> {
    return sendRequest(() => this.#createRequest(call, pool), call, use).catch((error: unknown) => {
      if (!(error instanceof Interruption)) throw this.#connectionError(call, error);
      const late = `no complete answer from ${this.#route} within ${Math.round(call.timeoutMs)} ms`;
      throw this.#createError(call, error.code, error.code === "timeout" ? late : "aborted");
    });
  }

  #createRequest({ method = "GET", path, query = {}, token }: HttpCall, pool: Agent): ClientRequest {
    const { agent, address, basicAuth } = this.options;
    const { secure, host, port, socketPath, pathPrefix } = address;
    const search = new URLSearchParams(query).toString();
    const options = {
      protocol: secure ? "https:" : "http:",
      ...(socketPath === null ? { host, port } : { socketPath }),
      agent: pool,
      method,
      path: `${pathPrefix}${path}${search === "" ? "" : `?${search}`}`,
      headers: {
        ...(basicAuth !== null && { authorization: `Basic ${Buffer.from(basicAuth).toString("base64")}` }),
        ...(token && { [`x-${agent.toLowerCase()}-token`]: token }),
      },
    };
    return request(routeThrough(address.proxy, displayAddress({ ...address, pathPrefix: "" }), options));
  }

  async #readBody(call: HttpCall, response: IncomingMessage): Promise<HttpResponse> {
    const { statusCode: status = 0, headers } = response;
    const isSuccess =
      status === 200 || (status === 404 && call.mayBeAbsent === true) || (status === 204 && call.mayBeEmpty === true);
    const chunks: Buffer[] = [];
    let sizeBytes = 0;
    for await (const chunk of response as AsyncIterable<Buffer>) {
      if (isSuccess && call.onChunk) this.#decode(call, () => call.onChunk?.(chunk));
      else chunks.push(chunk);
      sizeBytes += chunk.length;
      if (!isSuccess && sizeBytes > MAX_ERROR_BODY_BYTES) break;
      if (sizeBytes > call.maxBytes)
        throw this.#createError(call, "too-large", `the answer has more than ${call.maxBytes} bytes`);
    }
    const text = Buffer.concat(chunks).toString();
    if (!isSuccess) throw this.#statusError(call, { status, headers, text });
    return { status, headers, text };
  }

  async *#streamBody(call: HttpCall, response: IncomingMessage): AsyncGenerator<Uint8Array> {
    const end = (): void => void response.destroy(this.#createError(call, "aborted", "aborted"));
    call.signal?.addEventListener("abort", end, { once: true });
    try {
      if (call.signal?.aborted === true) end();
      yield* response as AsyncIterable<Buffer>;
    } catch (error) {
      throw this.#connectionError(call, error);
    } finally {
      call.signal?.removeEventListener("abort", end);
      response.destroy();
    }
  }

  get #route(): string {
    const { proxy } = this.options.address;
    return proxy === undefined ? this.address : `${this.address} through ${proxyName(proxy)}`;
  }

  #createError(
    { operation }: HttpCall,
    code: AgentErrorCode,
    problem: string,
    fields: AgentError["fields"] = {},
    cause?: unknown,
  ): AgentError {
    // The message omits the operation if the agent is unreachable, because every operation would fail alike.
    const message = code === "unreachable" ? problem : `${operation}: ${problem}`;
    const { address } = this.options;
    const mayBeProxy = address.proxy !== undefined && (code === "unreachable" || code === "timeout");
    return new this.options.ErrorType(
      code as never,
      operation,
      message,
      { address: this.address, ...(mayBeProxy && { proxyAdvice: proxyAdvice(address) }), ...fields },
      cause === undefined ? undefined : { cause },
    );
  }

  #connectionError(call: HttpCall, error: unknown): AgentError {
    const { agent } = this.options;
    if (error instanceof AgentError) return error;
    const { code: errno = "unknown error", message } = error as NodeJS.ErrnoException;
    const failure = (code: AgentErrorCode, problem: string) => this.#createError(call, code, problem, { errno }, error);
    if (errno.startsWith("HPE_")) return failure("protocol", `${this.address} does not answer in HTTP (${errno})`);
    if (errno === "ERR_INVALID_CHAR")
      return this.#createError(call, "rejected", "a header contains a character that is not allowed");
    // The words "cannot reach Consul" are data: `hypercore install` of any release searches a task's log for them.
    return failure("unreachable", `cannot reach ${agent} at ${this.#route}: ${excerpt(message) || errno}`);
  }

  #statusError(call: HttpCall, response: HttpResponse): AgentError {
    const { agent, address } = this.options;
    const { status, text: body } = response;
    if (isFromProxy(address, response))
      return this.#createError(
        call,
        "unreachable",
        `cannot reach ${agent} at ${this.#route}: the proxy answered ${status}`,
      );
    // Consul responds with 409 to a failed transaction. `What` has the reason of the first operation that failed.
    const what = status === 409 ? /"What":\s*("(?:[^"\\]|\\.)*")/.exec(body)?.[1] : undefined;
    const reason = what === undefined ? body : String(JSON.parse(what));
    // The token is redacted because a proxy can echo the request in its response.
    const text = call.token ? reason.replaceAll(call.token, "<token>") : reason;
    const code = classifyErrorResponse(status, text);
    const detail = excerpt(text) || "no reason given";
    const failure = (problem: string) => this.#createError(call, code, problem, { status });
    if (code !== "permission") return failure(`${agent} answered ${status}: ${detail}`);
    if (/ACL (token )?(not found|expired)/.test(text))
      return failure(`${agent} ${UNKNOWN_TOKEN_TEXT} (expired, deleted or mistyped)`);
    const permission = parseMissingPermission(text) ?? (/Permission denied/.test(text) ? call.needs : undefined);
    if (permission === undefined) return failure(`${agent} refused: ${detail}`);
    return this.#createError(call, code, `the ${agent} ACL token lacks ${permission}`, { status, permission });
  }
}

function createPools({ agent, address, tls }: HttpOptions) {
  const ofTls = address.secure ? tlsOptions(tls, agent.toUpperCase()) : {};
  return {
    calls: connectionPool(address, { keepAlive: true, maxFreeSockets: MAX_FREE_SOCKETS, ...ofTls }),
    streams: connectionPool(address, { keepAlive: false, ...ofTls }),
  };
}

function tlsFingerprint({ tls }: HttpOptions): string {
  return statFingerprint([tls.caFile, tls.caPath, tls.certFile, tls.keyFile].filter((path) => path !== null));
}

/**
 * Consul and Nomad send many different errors with status 500, so the error code is derived from the text of the
 * message.
 */
const ERROR_CODES_BY_MESSAGE: readonly [RegExp, AgentErrorCode][] = [
  [/Permission denied|ACL not found|ACL token expired/, "permission"],
  [/unknown (service|check)|does not have associated TTL/i, "not-found"],
  [/no cluster leader|not ready to serve|no known (consul )?servers|no servers|no path to region/i, "no-leader"],
  [/rate limit exceeded/i, "rate-limited"],
  [/enforcing job modify index|in use by allocations/i, "conflict"],
  [/exceeds (configured )?limit of \d+ bytes|validation failed|not allowed in namespace/i, "rejected"],
];

/** A proxy can respond in the agent's place only to plain HTTP. An agent sends its errors as plain text. */
function isFromProxy({ proxy, secure }: AgentAddress, { status, headers, text }: HttpResponse): boolean {
  if (proxy === undefined || secure || Object.keys(headers).some((name) => /^x-(consul|nomad)-/.test(name)))
    return false;
  if (headers["content-type"]?.startsWith("text/html") === true)
    return status === 403 || status === 407 || status >= 500;
  const isAgentsText = /\bACL\b/.test(text) || ERROR_CODES_BY_MESSAGE.some(([reason]) => reason.test(text));
  return [403, 407, 502, 503, 504].includes(status) && !isAgentsText;
}

function classifyErrorResponse(status: number, text: string): AgentErrorCode {
  if (status === 429) return "rate-limited";
  if (status === 403 || (status === 409 && /Permission denied/.test(text))) return "permission";
  // An agent's 404 names the unknown item in plain text. A generic or HTML 404 comes from some other server.
  if (status === 404) return /^\s*(404 |<|$)/.test(text) ? "protocol" : "not-found";
  if (status >= 500) return ERROR_CODES_BY_MESSAGE.find(([reason]) => reason.test(text))?.[1] ?? "server";
  return status >= 400 ? "rejected" : "protocol";
}

/** Extracts `key:write on "ibrl/v1/x"` from a message such as `… lacks permission 'key:write' on "ibrl/v1/x"`. */
function parseMissingPermission(text: string): string | undefined {
  const match = /lacks permission '([a-z_-]+:[a-z]+)'(?: on ("(?:[^"\\]|\\.)*"|[^\s.]+))?/.exec(text);
  return match?.[2] === undefined ? match?.[1] : `${match[1]} on ${excerpt(match[2])}`;
}
