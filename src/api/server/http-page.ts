/** Serves the web UI: its files, the live state as server-sent events, and the last 24 hours of a link. */
import { readFile } from "node:fs/promises";
import { join } from "node:path";
import { type HttpResponse, jsonResponse } from "./http-response.js";
import { type HttpRequest, WEB_UI_NOT_FOUND, type ReadHandler, type RouteContext } from "./http-route.js";

/**
 * These headers forbid the web UI to load anything from another origin, and forbid other sites to embed it in a frame.
 */
const SECURITY_HEADERS = {
  "Content-Security-Policy":
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
  "Referrer-Policy": "no-referrer",
};
const PAGE_DIRECTORY = join(import.meta.dirname, "../../page");

/**
 * The favicon has one variant for each cluster status that the web UI shows. A request selects one with a query such as
 * `?look=bad`.
 */
const ICON_VARIANTS = ["good", "wait", "over", "degraded", "bad", "lost"];

export function staticFileHandler(name: string, contentType: string): ReadHandler {
  return async ({ page }, { query }) => {
    if (page === undefined) return WEB_UI_NOT_FOUND;
    const variant = ICON_VARIANTS.find((each) => each === query.get("look"));
    const file = variant === undefined ? name : name.replace("any", variant);
    return { status: 200, body: await readFile(join(PAGE_DIRECTORY, file)), contentType, headers: SECURITY_HEADERS };
  };
}

/** Streams the cluster's state as server-sent events for as long as the web UI is open. */
export function streamLiveState({ page }: RouteContext): HttpResponse {
  if (page === undefined) return WEB_UI_NOT_FOUND;
  const stream: HttpResponse["stream"] = async (send, sleep) => {
    let last = "";
    do {
      const state = JSON.stringify(await page.live.state());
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
export function serveLinkHistory({ page }: RouteContext, { query }: HttpRequest): HttpResponse {
  if (page === undefined) return WEB_UI_NOT_FOUND;
  return jsonResponse(200, {
    moments: page.history
      .daySeries(query.get("a") ?? "", query.get("b") ?? "", page.nowMs())
      .map((moment) => moment ?? null),
  });
}
