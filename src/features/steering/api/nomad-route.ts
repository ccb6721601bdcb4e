/** Serves the route with which the web UI shows what the placement leader does in Nomad. */
import { READ_METHODS, type Routes } from "../../../api/server/http-route.js";
import type { StoredRecords } from "../../placement/stored-records.js";
import { nomadReportOf } from "../eligibility/nomad-status.js";
import { isInMoveTable } from "./placement/moves.js";
import { forPage } from "./ranking-routes.js";

/** Serves what --nomad-eligibility does, and its actions with the newest first. The moves are in /page/placement. */
export function nomadRoute(stored: Pick<StoredRecords, "eligibility">): Routes {
  const read = forPage(async ({ signal }) => {
    const { status, actions } = nomadReportOf(await stored.eligibility({ signal }));
    return { ...status, actions: actions.filter((one) => !isInMoveTable(one)).reverse() };
  });
  return { "/page/nomad": { methods: READ_METHODS, read } };
}
