/**
 * The answers for each path: `/list`, `/spawn`, `/stop` and `/logs` as in Vistara Hypercore, and `/metrics`,
 * `/healthz`, `/readyz`. Success is 200 {"response": …}. An error is {"error": "…"}, with status 400 unless another one
 * fits better.
 */
import type { Registry } from "prom-client";
import { readJson } from "../../beacon/read-json.js";
import { legacyJson } from "../messages/legacy-json.js";
import type { ClusterReader, Readiness } from "./cluster-reader.js";
import { listMessageOf } from "../messages/contract.js";
import { clusterCalls, ClusterCallsDefinition } from "./cluster-calls.js";
import { PlacementError } from "../../features/placement/placement-error.js";
import { checkFields } from "../../features/placement/spawn-order.js";
import type { Caller } from "../guard/caller.js";
import { PLACEMENT_STATUS } from "../../features/placement/api/placement-status.js";
import { type HttpResponse, errorResponse, jsonResponse } from "./http-response.js";
import type { Workloads } from "../../features/placement/workloads.js";
import { day, live, type PageSource, pageFile, rank, why } from "./http-page.js";

export interface RouteContext {
  reader: ClusterReader;
  readiness: Readiness;
  registry: Registry;
  workloads: Workloads;
  /** Absent: no page. */
  page?: PageSource;
  /** Of the same sidecar, in plain text. Absent: no gRPC messages over HTTP. */
  grpcPort?: () => number | undefined;
}

export interface HttpRequest {
  body: Buffer;
  query: URLSearchParams;
  signal: AbortSignal;
}
export type Reading = (context: RouteContext, asked: HttpRequest) => HttpResponse | Promise<HttpResponse>;

export type Method = "GET" | "HEAD" | "POST";

export type Route = {
  methods: readonly Method[];
  /** Reason for a 405 that clients of Vistara Hypercore do not expect. */
  whyNot?: string;
  /** It stays open as long as the client wants. */
  isStream?: true;
} & ({ read: Reading } | { change: Parameters<typeof answerChange>[0] });

const READ: readonly Method[] = ["GET", "HEAD"];
const CHANGES_BY_POST = "it changes the cluster, and any web page can make a browser send a GET request";

const ROUTES: ReadonlyMap<string, Route> = new Map<string, Route>([
  ["/", { methods: READ, read: pageFile("index.html", "text/html; charset=utf-8") }],
  ["/page/app.js", { methods: READ, read: pageFile("app.js", "text/javascript; charset=utf-8") }],
  ["/page/style.css", { methods: READ, read: pageFile("style.css", "text/css; charset=utf-8") }],
  ["/page/icon.svg", { methods: READ, read: pageFile("icons/any.svg", "image/svg+xml") }],
  ["/page/live", { methods: ["GET"], isStream: true, read: live }],
  ["/page/day", { methods: READ, read: day }],
  ["/page/why", { methods: READ, read: why }],
  ["/page/rank", { methods: ["POST"], read: rank }],
  ["/list", { methods: [...READ, "POST"], read: list }],
  ["/spawn", { methods: ["POST"], whyNot: CHANGES_BY_POST, change: "Spawn" }],
  ["/stop", { methods: ["POST"], whyNot: CHANGES_BY_POST, change: "Stop" }],
  ["/logs", { methods: ["GET", "POST"], change: "Logs" }], // only for known callers, like changes
  ["/metrics", { methods: READ, read: metrics }],
  ["/healthz", { methods: READ, read: () => jsonResponse(200, { status: "alive" }) }],
  ["/readyz", { methods: READ, read: ready }],
  messages("List"),
  messages("Workloads"),
]);

/** Path names for metrics. Other paths have no name, so that clients cannot create many. */
export function routeName(path: string): string {
  return ROUTES.has(path) ? path : "other";
}

export function isStream(path: string): boolean {
  return ROUTES.get(path)?.isStream === true;
}

/** `path` is without the query. */
export function routeFor(method: string, path: string): { route: Route } | { refusal: HttpResponse } {
  const route = ROUTES.get(path);
  if (route === undefined)
    return { refusal: errorResponse(404, `unknown path. Paths: ${[...ROUTES.keys()].join(", ")}`) };
  if (route.methods.some((allowed) => allowed === method)) return { route };
  const allow = route.methods.join(", ");
  const why = route.whyNot === undefined ? "" : `: ${route.whyNot}`;
  return { refusal: { ...errorResponse(405, `${path} needs ${allow}${why}`), allow } };
}

/** Never rejects. An error becomes a 400 with its message. */
export async function attempt(answer: () => HttpResponse | Promise<HttpResponse>): Promise<HttpResponse> {
  try {
    return await answer();
  } catch (failure) {
    const text = failure instanceof Error ? failure.message : String(failure);
    return { ...errorResponse(400, text), failure };
  }
}

async function list({ reader }: RouteContext, { signal }: HttpRequest): Promise<HttpResponse> {
  return jsonResponse(200, { response: legacyJson(listMessageOf(await reader.list({ signal }), reader.silent?.())) });
}

/** What the gRPC call answers, in the same bytes. The header says whose answer it is. */
function messages(name: "List" | "Workloads"): [string, Route] {
  const { path, requestDeserialize, responseSerialize } = ClusterCallsDefinition[name];
  const read: Reading = async (context, { body, signal }) => {
    const port = context.grpcPort?.();
    if (port === undefined) return errorResponse(404, "use gRPC for this call");
    const answer = await clusterCalls(context)[name](requestDeserialize(body), { signal });
    return {
      status: 200,
      body: responseSerialize(answer as never),
      contentType: "application/protobuf",
      headers: { "ibrl-grpc-port": String(port) },
    };
  };
  return [path, { methods: ["POST"], read }];
}

/** POST /spawn, /stop and /logs in the JSON of Vistara Hypercore, of a caller that change-guard.ts admitted. */
export async function answerChange(
  name: "Spawn" | "Stop" | "Logs",
  context: Parameters<typeof clusterCalls>[0],
  { body, query, signal }: HttpRequest,
  caller: Caller,
): Promise<HttpResponse> {
  try {
    const fields = fieldsOf(body);
    if (name === "Spawn") checkFields(fields);
    // Vistara Hypercore has those of the others in the query.
    const request = name === "Spawn" ? fields : { ...Object.fromEntries(query), ...fields };
    const answer = await clusterCalls(context)[name](request as never, { signal, ...caller });
    return jsonResponse(200, { response: legacyJson(answer) });
  } catch (error) {
    if (error instanceof PlacementError) return errorResponse(PLACEMENT_STATUS[error.code].http, error.message);
    if (error instanceof SyntaxError) return errorResponse(400, `the body is not JSON: ${error.message}`);
    throw error;
  }
}

function fieldsOf(body: Buffer): Record<string, unknown> {
  if (body.length === 0) return {};
  const value = readJson(body);
  if (typeof value !== "object" || value === null || Array.isArray(value))
    throw new SyntaxError("it must be an object");
  return value as Record<string, unknown>;
}

async function metrics({ registry }: RouteContext): Promise<HttpResponse> {
  return { status: 200, body: await registry.metrics(), contentType: registry.contentType };
}

function ready({ readiness }: RouteContext): HttpResponse {
  const status = readiness.status();
  return jsonResponse(status.ready ? 200 : 503, status);
}
