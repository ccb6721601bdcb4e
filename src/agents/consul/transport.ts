/**
 * Sends calls to Consul. The npm package `consul` builds each request, because it knows Consul's paths, parameters and
 * fields. http.ts sends the request, because the package has no limit on the response size and does not validate
 * responses. If Consul refuses the ACL token, the token file is read again.
 */
import { setTimeout as sleep } from "node:timers/promises";
import Consul from "consul";
import { AgentHttp, type HttpCall, type HttpClient, type HttpResponse } from "../http.js";
import { decodeEntries, type OnSkipped, parseJsonBody, ShapeError, type SkippedEntry } from "../json.js";
import { type BlockingOptions, ConsulError, type ReadResult } from "./api.js";
import { type IndexedResponse, MonotonicReads } from "./monotonic-reads.js";
import type { ConsulSettings } from "./settings.js";
import { TokenSource } from "./token.js";
import type { Field } from "../../base/fields.js";

/** This timeout is longer than the 7 s for which Consul holds a call while it has no leader. */
const DEFAULT_TIMEOUT_MS = 10_000;
/**
 * Blocking queries wait this long by default. Consul's own default of five minutes would make the call's timeout too
 * long.
 */
const DEFAULT_BLOCKING_WAIT_MS = 60_000;
/**
 * This limit fits one KV value (512 KiB, about 700 KiB in base64), the response of /v1/agent/self, or the agent's list
 * of user events.
 */
const DEFAULT_MAX_RESPONSE_BYTES = 2 * 1024 * 1024;
/** This limit fits a list that covers a cluster of thousands of nodes. */
export const MAX_LIST_RESPONSE_BYTES = 32 * 1024 * 1024;

/** The first retry after a rate limit waits at most this long. The delay doubles with each further retry. */
const FIRST_RETRY_DELAY_MS = 500;
const MAX_RATE_LIMIT_RETRIES = 3;

/** The local agent serves these paths itself, so they take no `dc` parameter. */
const AGENT_LOCAL_PATHS = /^\/v1\/(agent\/|event\/list)/;

/**
 * Describes an HTTP request as the npm package `consul` builds it. The package passes it to `_request`, a method of its
 * HTTP library papi.
 */
interface ConsulRequest {
  method: string;
  /** The path has a `{name}` placeholder for each entry of `params`. */
  path: string;
  params?: Record<string, string>;
  query?: Record<string, string>;
  body?: unknown;
}

/** This subclass makes the methods of the npm package `consul` resolve with the request instead of sending it. */
class RequestBuilder extends Consul {
  async _request(request: ConsulRequest): Promise<ConsulRequest> {
    return request;
  }
}

export interface CallSpec<T> {
  operation: string;
  /** The call needs this ACL rule. A permission error names it if Consul's own message names no rule. */
  needs: string;
  /**
   * The request is built by the npm package `consul` (Transport.requestBuilder), or by hand if the package lacks the
   * endpoint.
   */
  request: Promise<unknown> | ConsulRequest;
  /** The parameters that are added to the request's own query. */
  query?: Record<string, string>;
  maxBytes?: number;
  /**
   * If this is set, status 404 is not an error. It is passed to `decode` and means that the requested item does not
   * exist.
   */
  mayBeAbsent?: true;
  decode: (response: ConsulResponse) => T;
}

export interface ConnectOptions {
  onSkipped?: OnSkipped;
  /**
   * If this is true, a rate-limited call is retried. CLI commands set it; the sidecar's polling loops have their own
   * backoff.
   */
  retriesRateLimit?: boolean;
  http?: HttpClient;
}

export class Transport {
  readonly requestBuilder = new RequestBuilder();
  readonly #http: HttpClient;
  readonly #tokens: TokenSource;
  readonly #staleReads = new MonotonicReads();

  /** Reads the certificate files, and throws SettingsError if one cannot be used. */
  constructor(
    private readonly settings: ConsulSettings,
    private readonly options: ConnectOptions,
  ) {
    const { address, tls, token, tokenFile, basicAuth } = settings;
    this.#http = options.http ?? new AgentHttp({ agent: "Consul", ErrorType: ConsulError, address, tls, basicAuth });
    this.#tokens = new TokenSource(token, tokenFile);
  }

  get address(): string {
    return this.#http.address;
  }

  reloadTls(): void {
    this.#http.reloadTls();
  }

  close(): void {
    this.#http.close();
  }

  /** Sends the request and decodes the response. Rejects with ConsulError. */
  async call<T>(options: BlockingOptions = {}, spec: CallSpec<T>): Promise<T> {
    for (let retry = 0; ; retry += 1) {
      try {
        return await this.#callOnce(spec, options);
      } catch (error) {
        // Consul applies its rate limit before it acts, so a write is safe to retry too.
        const isLimited = error instanceof ConsulError && error.code === "rate-limited";
        if (!isLimited || this.options.retriesRateLimit !== true || retry === MAX_RATE_LIMIT_RETRIES) throw error;
      }
      // An abort only ends the sleep. The next attempt then rejects at once.
      await sleep(FIRST_RETRY_DELAY_MS * 2 ** retry * (1 - Math.random() / 2), null, { signal: options.signal }).catch(
        () => {},
      );
    }
  }

  /** Yields the lines of a streamed response, and closes it after `maxBytes`. Throws ConsulError. */
  async *lines(call: Omit<HttpCall, "token" | "timeoutMs">): AsyncGenerator<string> {
    const token = await this.#currentToken(call.operation);
    let rest = "";
    let sizeBytes = 0;
    for await (const chunk of await this.#http.stream({ ...call, token, timeoutMs: DEFAULT_TIMEOUT_MS })) {
      sizeBytes += chunk.length;
      if (sizeBytes > call.maxBytes) return;
      const lines = (rest + Buffer.from(chunk).toString()).split("\n");
      rest = lines.pop() ?? "";
      yield* lines;
    }
  }

  async #callOnce<T>(
    { operation, request, query, maxBytes = DEFAULT_MAX_RESPONSE_BYTES, decode, ...spec }: CallSpec<T>,
    options: BlockingOptions,
  ): Promise<T> {
    const { signal, timeoutMs = DEFAULT_TIMEOUT_MS, datacenter = this.settings.datacenter } = options;
    const startedMs = performance.now();
    const httpRequest = await toHttpRequest(operation, request);
    const { query: readParams, maxBlockMs } = blockingQueryParams(options);
    const dc = datacenter === null || AGENT_LOCAL_PATHS.test(httpRequest.path) ? {} : { dc: datacenter };
    const ownParams = { ...httpRequest.query, ...dc, ...query };
    const decodeWithIndex = (raw: HttpResponse): IndexedResponse<T> => {
      const response = new ConsulResponse(raw, (skipped) => this.options.onSkipped?.(operation, skipped));
      const index = Number(raw.headers["x-consul-index"]) || 0;
      return { result: decode(response), index, isLeaderless: response.isLeaderless };
    };
    let attempts = 0;
    const send = (params: Record<string, string>) =>
      this.#withToken(operation, (token) => {
        const spentMs = attempts++ === 0 ? 0 : performance.now() - startedMs;
        const limits = { maxBytes, signal, timeoutMs: Math.max(1, timeoutMs + maxBlockMs - spentMs) };
        const call = { ...spec, ...httpRequest, ...limits, query: { ...ownParams, ...params }, operation, token };
        return this.#http.call(call, decodeWithIndex);
      });
    if (options.consistency !== "stale") return (await send(readParams)).result;
    return this.#staleReads.read(JSON.stringify([httpRequest.path, ownParams]), (consistency) =>
      send(consistency === "stale" ? readParams : { consistent: "1" }),
    );
  }

  /** Sends the request once more if Consul refuses the token, and the token file has a new one. */
  async #withToken<T>(operation: string, send: (token: string | null) => Promise<T>): Promise<T> {
    const token = await this.#currentToken(operation);
    try {
      return await send(token);
    } catch (error) {
      if (!(error instanceof ConsulError) || error.code !== "permission") throw error;
      if (!(await this.#tokens.reloadAndCheckChanged(token).catch(() => false))) throw error;
      return send(await this.#currentToken(operation));
    }
  }

  async #currentToken(operation: string): Promise<string | null> {
    try {
      return await this.#tokens.current();
    } catch (error) {
      throw new ConsulError("permission", operation, `${operation}: ${(error as Error).message}`, {
        address: this.address,
      });
    }
  }
}

/** Returns the query parameters for consistency and blocking, and the longest time for which Consul may block. */
function blockingQueryParams({ consistency, index, waitMs = DEFAULT_BLOCKING_WAIT_MS }: BlockingOptions): {
  query: Record<string, string>;
  maxBlockMs: number;
} {
  const query = consistency === "stale" || consistency === "consistent" ? { [consistency]: "1" } : {};
  if (index === undefined) return { query, maxBlockMs: 0 };
  // Consul adds random jitter of up to a sixteenth of the wait (agent/blockingquery).
  return { query: { ...query, index, wait: `${Math.max(1, Math.round(waitMs))}ms` }, maxBlockMs: waitMs + waitMs / 16 };
}

/**
 * Converts a request of the npm package `consul` to method, path, query and body. Rejects with ConsulError if the
 * package refuses the arguments, or if a path parameter is empty.
 */
async function toHttpRequest(operation: string, request: CallSpec<unknown>["request"]) {
  try {
    const { method, path, params = {}, query = {}, body } = (await request) as ConsulRequest;
    const isRaw = body === undefined || typeof body === "string" || body instanceof Uint8Array;
    return {
      method,
      path: `/v1${path.replace(/\{(\w+)\}/g, (_, name: string) => encodePathSegment(params[name]))}`,
      query,
      ...(body !== undefined && { body: isRaw ? body : JSON.stringify(body) }),
    };
  } catch (cause) {
    throw new ConsulError(
      "rejected",
      operation,
      `${operation}: cannot build the request: ${(cause as Error).message}`,
      {},
      { cause },
    );
  }
}

/**
 * Encodes a name as one path segment, including any `/`. Without this, Consul would redirect a path that contains
 * `a//b`, `.` or `..` (observed on 1.20.6).
 */
function encodePathSegment(name = ""): string {
  if (name === "") throw new Error("a name is empty");
  return /^\.{1,2}$/.test(name) ? name.replaceAll(".", "%2E") : encodeURIComponent(name);
}

export class ConsulResponse {
  readonly status: number;
  readonly text: string;

  constructor(
    private readonly response: HttpResponse,
    private readonly onSkipped: (skipped: SkippedEntry) => void,
  ) {
    this.status = response.status;
    this.text = response.text;
  }

  /** Parses the body, and throws ShapeError if it is not JSON. */
  json(text = this.text): unknown {
    return parseJsonBody({ headers: this.response.headers, text });
  }

  /** Decodes a JSON array, and skips and reports malformed entries. Throws ShapeError if all entries are malformed. */
  decodeList<T>(entry: Field<T>, raw = this.json()): T[] {
    return decodeEntries(raw, entry, this.onSkipped);
  }

  /**
   * Combines the value with the index and the staleness headers of the response. The index stays a string, because a
   * number would be rounded above 2^53. `agentLocal` means that no server was involved, so the response has no leader
   * header.
   */
  toReadResult<T>(value: T, agentLocal = false): ReadResult<T> {
    const { "x-consul-index": index, "x-consul-lastcontact": lastContact } = this.response.headers;
    if (typeof index !== "string" || !/^\d{1,20}$/.test(index)) throw new ShapeError("no X-Consul-Index");
    return {
      value,
      index,
      lastContactMs: typeof lastContact === "string" && /^\d{1,15}$/.test(lastContact) ? Number(lastContact) : null,
      knownLeader: agentLocal || this.#hasHeader("knownleader", "true"),
      ...(this.isFilteredByAcl && { filteredByAcl: true }),
    };
  }

  /** Returns true if the server knows no leader. A response from Consul's streaming can say so although there is one. */
  get isLeaderless(): boolean {
    return this.#hasHeader("knownleader", "false") && !this.#hasHeader("query-backend", "streaming");
  }

  /** Returns true if Consul omitted entries that the token may not read. Such a list would make nodes look gone. */
  get isFilteredByAcl(): boolean {
    return this.#hasHeader("results-filtered-by-acls", "true");
  }

  /**
   * Returns true if the response is an empty list and Consul's default ACL policy is deny. Consul does not flag
   * filtered results for requests without a token, so an empty node list is then the only sign of filtering.
   */
  get isEmptyUnderDenyPolicy(): boolean {
    return /^\s*(\[\s*\]|null)\s*$/.test(this.text) && this.#hasHeader("default-acl-policy", "deny");
  }

  #hasHeader(header: string, value: string): boolean {
    return this.response.headers[`x-consul-${header}`] === value;
  }
}
