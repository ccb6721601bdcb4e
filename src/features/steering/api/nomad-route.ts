/** Serves the route with which the web UI shows what the placement leader does in Nomad. */
import {
  type HttpRequest,
  WEB_UI_NOT_FOUND,
  READ_METHODS,
  type RouteContext,
  type Routes,
  type HttpResponse,
  jsonResponse,
} from "../../../api/server/http-route.js";
import type { StoredRecords } from "../../placement/stored-records.js";
import { nomadReportOf } from "../nomad-status.js";

/** Serves what --nomad-eligibility does, and its actions with the newest first. */
export function nomadRoute(stored: Pick<StoredRecords, "eligibility">): Routes {
  const read = async ({ page }: RouteContext, { signal }: HttpRequest): Promise<HttpResponse> => {
    if (page === undefined) return WEB_UI_NOT_FOUND;
    const { status, actions } = nomadReportOf(await stored.eligibility({ signal }));
    return jsonResponse(200, { ...status, actions: actions.reverse() });
  };
  return { "/page/nomad": { methods: READ_METHODS, read } };
}
