/** Serves the route with which the web UI explains why a workload is on its node. */
import {
  type HttpRequest,
  WEB_UI_NOT_FOUND,
  READ_METHODS,
  type RouteContext,
  type Routes,
  errorResponse,
  type HttpResponse,
  jsonResponse,
} from "../../../api/server/http-route.js";
import { verifyDecision } from "../../../policy/decision/decision-document.js";
import { replay } from "../../../policy/decision/replay.js";
import { reasonsRankedLower, describeMoveConditions, whyChosen } from "../../../policy/explain/why.js";
import type { StoredRecords } from "../stored-records.js";

export interface PageRouteDeps {
  stored: Pick<StoredRecords, "decision">;
}

export function pageRoutes(deps: PageRouteDeps): Routes {
  return {
    "/page/why": { methods: READ_METHODS, read: (context, request) => explainPlacement(deps, context, request) },
  };
}

/** Handles `?decision=ID&node=node-1`: explains why the workload is on that node, and what would move it. */
async function explainPlacement(
  deps: PageRouteDeps,
  { page }: RouteContext,
  { query, signal }: HttpRequest,
): Promise<HttpResponse> {
  if (page === undefined) return WEB_UI_NOT_FOUND;
  const id = query.get("decision") ?? "";
  const value = /^[0-9a-f]{32}$/.test(id) ? await deps.stored.decision(id, { signal }) : undefined;
  if (value === undefined) return errorResponse(404, "this decision is not stored any more");
  const opened = verifyDecision(id, value);
  const replayed = opened.ok ? await replay(opened.signed.record) : undefined;
  if (!opened.ok || replayed?.ok !== true)
    return errorResponse(409, "this decision cannot be recomputed here. Run `hypercore cluster explain` for details");
  const { decision } = replayed;
  const { record } = opened.signed;
  const node = query.get("node") ?? "";
  const others = decision
    .all()
    .filter(({ candidate }) => candidate.node !== node)
    .map(({ candidate }) => ({
      node: candidate.node,
      lacks: reasonsRankedLower(decision, candidate.node, node).join("; "),
    }));
  return jsonResponse(200, {
    why: whyChosen(decision, node, record.counts.eligible + record.counts.violating),
    moves: describeMoveConditions(decision),
    others: [...others, ...record.leftOut.map(({ node: other, reason }) => ({ node: other, lacks: reason }))],
    decidedAtMs: record.decidedAtMs,
    decidedBy: record.node,
  });
}
