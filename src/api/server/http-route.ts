/** Defines HTTP routes and their responses, for the built-in routes and those that optional features add. */
import type { Registry } from "prom-client";
import type { LinkHistory } from "../../sidecar/probe/links/link-history.js";
import type { PageStateCache } from "../../sidecar/view/live-state.js";
import type { Caller } from "../guard/caller.js";
import type { ClusterReader, Readiness } from "./cluster-reader.js";

/** The routes of the web UI read their data through this interface. */
export interface PageSource {
  live: PageStateCache;
  history: LinkHistory;
  nowMs: () => number;
}

export interface RouteContext {
  reader: ClusterReader;
  readiness: Readiness;
  registry: Registry;
  /** Absent in a server without the web UI. */
  page?: PageSource;
}

export interface HttpRequest {
  body: Buffer;
  query: URLSearchParams;
  signal: AbortSignal;
}

export interface ReadRequest extends HttpRequest {
  /** True if a route with the access `redacted` must leave out jobs and services. */
  hidesJobs?: boolean;
}

export type ReadHandler = (context: RouteContext, request: ReadRequest) => HttpResponse | Promise<HttpResponse>;
/** A handler of this type runs only for a caller that change-guard.ts has authenticated. */
export type ChangeHandler = (request: HttpRequest, caller: Caller) => Promise<HttpResponse>;

export type HttpMethod = "GET" | "HEAD" | "POST";

export type Route = {
  methods: readonly HttpMethod[];
  /**
   * A 405 response adds this explanation. It is for clients of Vistara Hypercore, whose server accepted other HTTP
   * methods on this path.
   */
  methodNotAllowedReason?: string;
  /** The response stays open for as long as the client wants. */
  isStream?: true;
} & (ReadRoute | { change: ChangeHandler });

interface ReadRoute {
  read: ReadHandler;
  /**
   * With --private-reads, a route needs a credential unless it has this field. A `public` route shows no job and no
   * service. A `redacted` route leaves them out for a caller without a credential (hidden-jobs.ts).
   */
  access?: "public" | "redacted";
}

/** Maps each URL path to its route. */
export type Routes = Readonly<Record<string, Route>>;

export const READ_METHODS: readonly HttpMethod[] = ["GET", "HEAD"];
export const WEB_UI_NOT_FOUND = errorResponse(404, "this server has no web UI. Use /list to get the nodes");

/** A route's handler returns this description of an HTTP response, which http-server.ts then sends. */
export interface HttpResponse {
  status: number;
  body: string | Uint8Array;
  contentType?: string;
  headers?: Readonly<Record<string, string>>;
  /**
   * If the field is set, the response is a stream that ends when this function resolves. `send` waits while the client
   * does not read. `sleep` resolves with false once the client has disconnected.
   */
  stream?: (send: (text: string) => Promise<void>, sleep: (ms: number) => Promise<boolean>) => Promise<void>;
  /** The internal error that caused this response. It is only for the log. */
  failure?: unknown;
}

export function jsonResponse(status: number, value: object): HttpResponse {
  return { status, body: `${JSON.stringify(value)}\n`, contentType: "application/json; charset=utf-8" };
}

export function errorResponse(status: number, error: string): HttpResponse {
  return jsonResponse(status, { error });
}
