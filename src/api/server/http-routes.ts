/**
 * Defines the built-in HTTP routes, and looks up a request's route. As in Vistara Hypercore, a success is status 200
 * with {"response": …}, and an error is {"error": "…"} with status 400, unless another status fits better.
 */
import { protobufRoute } from "../earlier-releases.js";
import { buildListResponse } from "../messages/contract.js";
import { legacyJson } from "../messages/legacy-json.js";
import type { ClusterReader } from "./cluster-reader.js";
import { serveLinkHistory, streamLiveState, staticFileHandler } from "./http-page.js";
import { errorResponse, type HttpResponse, jsonResponse } from "./http-response.js";
import { type HttpRequest, READ_METHODS, type Route, type RouteContext, type Routes } from "./http-route.js";
import { listCall, ListDefinition } from "./list-call.js";

export function coreRoutes(reader: ClusterReader): Routes {
  return {
    "/": { methods: READ_METHODS, read: staticFileHandler("index.html", "text/html; charset=utf-8") },
    "/page/app.js": { methods: READ_METHODS, read: staticFileHandler("app.js", "text/javascript; charset=utf-8") },
    "/page/style.css": { methods: READ_METHODS, read: staticFileHandler("style.css", "text/css; charset=utf-8") },
    "/page/icon.svg": { methods: READ_METHODS, read: staticFileHandler("icons/any.svg", "image/svg+xml") },
    "/page/live": { methods: ["GET"], isStream: true, read: streamLiveState },
    "/page/day": { methods: READ_METHODS, read: serveLinkHistory },
    "/list": { methods: [...READ_METHODS, "POST"], read: serveList },
    "/metrics": { methods: READ_METHODS, read: serveMetrics },
    "/healthz": { methods: READ_METHODS, read: () => jsonResponse(200, { status: "alive" }) },
    "/readyz": { methods: READ_METHODS, read: serveReadiness },
    [ListDefinition.path]: protobufRoute(ListDefinition, listCall(reader)),
  };
}

/** Returns the route for `path`, which must not include the query, or else a 404 or 405 response. */
export function findRoute(
  routes: ReadonlyMap<string, Route>,
  method: string,
  path: string,
): { route: Route } | { refusal: HttpResponse } {
  const route = routes.get(path);
  if (route === undefined)
    return { refusal: errorResponse(404, `unknown path. Paths: ${[...routes.keys()].join(", ")}`) };
  if (route.methods.some((allowed) => allowed === method)) return { route };
  const allow = route.methods.join(", ");
  const reason = route.methodNotAllowedReason === undefined ? "" : `: ${route.methodNotAllowedReason}`;
  return { refusal: { ...errorResponse(405, `${path} needs ${allow}${reason}`), allow } };
}

/** Runs a handler and turns any error that it throws into a 400 response with the error's message. */
export async function runHandler(handler: () => HttpResponse | Promise<HttpResponse>): Promise<HttpResponse> {
  try {
    return await handler();
  } catch (failure) {
    const text = failure instanceof Error ? failure.message : String(failure);
    return { ...errorResponse(400, text), failure };
  }
}

async function serveList({ reader }: RouteContext, { signal }: HttpRequest): Promise<HttpResponse> {
  return jsonResponse(200, {
    response: legacyJson(buildListResponse(await reader.list({ signal }), reader.outages?.(), reader.cache)),
  });
}

async function serveMetrics({ registry }: RouteContext): Promise<HttpResponse> {
  return { status: 200, body: await registry.metrics(), contentType: registry.contentType };
}

function serveReadiness({ readiness }: RouteContext): HttpResponse {
  const status = readiness.status();
  return jsonResponse(status.ready ? 200 : 503, status);
}
