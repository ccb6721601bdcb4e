/**
 * Defines the built-in HTTP routes, and looks up a request's route. As in Vistara Hypercore, a success is status 200
 * with {"response": …}, and an error is {"error": "…"} with status 400, unless another status fits better.
 */
import { join } from "node:path";
import { readFile } from "node:fs/promises";
import { buildListResponse } from "../messages/contract.js";
import { vistaraJson } from "../messages/vistara-json.js";
import { JOBS_HIDDEN_TEXT, withoutJobs } from "./hidden-jobs.js";
import {
  type HttpRequest,
  READ_METHODS,
  type Route,
  type RouteContext,
  type Routes,
  errorResponse,
  type HttpResponse,
  jsonResponse,
  WEB_UI_NOT_FOUND,
  type ReadHandler,
  type ReadRequest,
} from "./http-route.js";

export function coreRoutes(): Routes {
  return {
    "/": publicRoute(staticFileHandler("index.html", "text/html; charset=utf-8")),
    "/page/app.js": publicRoute(staticFileHandler("app.js", "text/javascript; charset=utf-8")),
    "/page/style.css": publicRoute(staticFileHandler("style.css", "text/css; charset=utf-8")),
    "/page/icon.svg": publicRoute(staticFileHandler("icons/any.svg", "image/svg+xml")),
    "/page/live": { methods: ["GET"], isStream: true, access: "redacted", read: streamLiveState },
    "/page/day": publicRoute(serveLinkHistory),
    "/list": { methods: [...READ_METHODS, "POST"], read: serveList },
    "/metrics": publicRoute(serveMetrics),
    "/healthz": publicRoute(() => jsonResponse(200, { status: "alive" })),
    "/readyz": publicRoute(serveReadiness),
  };
}

function publicRoute(read: ReadHandler): Route {
  return { methods: READ_METHODS, access: "public", read };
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
  return { refusal: { ...errorResponse(405, `${path} needs ${allow}${reason}`), headers: { Allow: allow } } };
}

async function serveList({ reader }: RouteContext, { signal }: HttpRequest): Promise<HttpResponse> {
  const list = buildListResponse(await reader.list({ signal }), reader.outages?.(), reader.cache);
  return jsonResponse(200, { response: vistaraJson({ ...list, warnings: reader.warnings?.() }) });
}

async function serveMetrics({ registry }: RouteContext): Promise<HttpResponse> {
  return { status: 200, body: await registry.metrics(), contentType: registry.contentType };
}

/** With `?joined`, the status says whether this process has ever joined Consul, which a rollout waits for. */
function serveReadiness({ readiness }: RouteContext, { query }: HttpRequest): HttpResponse {
  const status = readiness.status();
  const passes = query.has("joined") ? readiness.hasJoined?.() === true : status.ready;
  return jsonResponse(passes ? 200 : 503, status);
}

/**
 * These headers forbid the web UI to load anything from another origin, and forbid other sites to embed it in a frame.
 */
const SECURITY_HEADERS = {
  "Content-Security-Policy":
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; " +
    "connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
  "Referrer-Policy": "no-referrer",
};
const PAGE_DIRECTORY = join(import.meta.dirname, "../../page");

/**
 * The favicon has one variant for each cluster status that the web UI shows. A request selects one with a query such as
 * `?look=bad`.
 */
const ICON_VARIANTS = ["good", "wait", "over", "degraded", "bad", "lost"];

/** Serves a file of the web UI. */
function staticFileHandler(name: string, contentType: string): ReadHandler {
  return async ({ page }, { query }) => {
    if (page === undefined) return WEB_UI_NOT_FOUND;
    const variant = ICON_VARIANTS.find((each) => each === query.get("look"));
    const file = variant === undefined ? name : name.replace("any", variant);
    return { status: 200, body: await readFile(join(PAGE_DIRECTORY, file)), contentType, headers: SECURITY_HEADERS };
  };
}

/** Streams the cluster's state as server-sent events for as long as the web UI is open. */
export function streamLiveState(
  { page }: RouteContext,
  { hidesJobs }: Pick<ReadRequest, "hidesJobs"> = {},
): HttpResponse {
  if (page === undefined) return WEB_UI_NOT_FOUND;
  const stream: HttpResponse["stream"] = async (send, sleep) => {
    let last = "";
    do {
      const full = await page.live.state();
      const state = JSON.stringify(hidesJobs ? withoutJobs({ ...full, jobsHidden: JOBS_HIDDEN_TEXT }) : full);
      // An unchanged state is sent as an SSE comment, which keeps the connection open and detects a closed client.
      await send(state === last ? ":\n\n" : `data: ${state}\n\n`);
      last = state;
    } while (await sleep(page.live.refreshIntervalMs));
  };
  return { status: 200, body: "", contentType: "text/event-stream", stream };
}

/**
 * Responds with the last 24 hours of measurements between the two nodes that the query names, as in
 * `?a=node-1&b=node-2`.
 */
function serveLinkHistory({ page }: RouteContext, { query }: HttpRequest): HttpResponse {
  if (page === undefined) return WEB_UI_NOT_FOUND;
  const [a, b] = [query.get("a") ?? "", query.get("b") ?? ""];
  return jsonResponse(200, { steps: page.history.measuredSteps(a, b, page.live.self, page.nowMs()) });
}
