/** Serves the web UI: its files, the live state as server-sent events, and the last day of a link. */
import { readFile } from "node:fs/promises";
import { join } from "node:path";
import { type HttpResponse, jsonResponse } from "./http-response.js";
import { type HttpRequest, NO_PAGE, type ReadHandler, type RouteContext } from "./http-route.js";

/**
 * The files beside this program, and nothing else. No other site can show the page, and it loads nothing from
 * elsewhere.
 */
const SECURITY = {
  "Content-Security-Policy":
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
  "Referrer-Policy": "no-referrer",
};
const FOLDER = join(import.meta.dirname, "../../page");

/** The icon shows the verdict: `?look=bad`. */
const LOOKS = ["good", "wait", "over", "degraded", "bad", "lost"];

export function pageFile(name: string, contentType: string): ReadHandler {
  return async ({ page }, { query }) => {
    if (page === undefined) return NO_PAGE;
    const look = LOOKS.find((each) => each === query.get("look"));
    const file = look === undefined ? name : name.replace("any", look);
    return { status: 200, body: await readFile(join(FOLDER, file)), contentType, headers: SECURITY };
  };
}

/** One state after the other, as long as the page is open. */
export function live({ page }: RouteContext): HttpResponse {
  if (page === undefined) return NO_PAGE;
  const follow: HttpResponse["follow"] = async (send, sleep) => {
    let last = "";
    do {
      const state = JSON.stringify(await page.live.state());
      // A comment keeps the connection open, and finds out if the page is gone.
      await send(state === last ? ":\n\n" : `data: ${state}\n\n`);
      last = state;
    } while (await sleep(page.live.everyMs));
  };
  return { status: 200, body: "", contentType: "text/event-stream", follow };
}

/** `?a=node-1&b=node-2`: the link's last day. */
export function day({ page }: RouteContext, { query }: HttpRequest): HttpResponse {
  if (page === undefined) return NO_PAGE;
  return jsonResponse(200, {
    moments: page.history
      .band(query.get("a") ?? "", query.get("b") ?? "", page.nowMs())
      .map((moment) => moment ?? null),
  });
}
