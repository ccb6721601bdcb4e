/**
 * The page that shows the cluster, and what it asks for: the live state as server-sent events, a link's day, a
 * workload's reason, and a policy tried out.
 */
import { readFile } from "node:fs/promises";
import { join } from "node:path";
import { decide } from "../../policy/decide.js";
import { verifyDecision } from "../../policy/decision/decision-document.js";
import { replay } from "../../policy/decision/replay.js";
import { JsonEvaluator } from "../../policy/evaluate/json-evaluator.js";
import { readPolicy } from "../../policy/file/policy-file.js";
import { whatLacks, whatMoves, whyChosen } from "../../policy/why.js";
import { problemText } from "../../policy/wording.js";
import type { ServiceNodes } from "../../policy/evaluate/candidates.js";
import { servicesIn } from "../../features/placement/choose/service-nodes.js";
import type { StoredRecords } from "../../features/placement/choose/stored-records.js";
import type { LinkHistory } from "../../sidecar/probe/links/link-history.js";
import type { LiveView } from "../../sidecar/view/live-state.js";
import { type HttpResponse, errorResponse, jsonResponse } from "./http-response.js";
import type { HttpRequest, Reading, RouteContext } from "./http-routes.js";

export interface PageSource {
  live: LiveView;
  history: LinkHistory;
  stored: Pick<StoredRecords, "decision">;
  services: (names: readonly string[], options: { signal: AbortSignal }) => Promise<ServiceNodes>;
  nowMs: () => number;
}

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

export function pageFile(name: string, contentType: string): Reading {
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

/** `?decision=ID&node=node-1`: why the workload is there, and what would move it. */
export async function why({ page }: RouteContext, { query, signal }: HttpRequest): Promise<HttpResponse> {
  if (page === undefined) return NO_PAGE;
  const id = query.get("decision") ?? "";
  const value = /^[0-9a-f]{32}$/.test(id) ? await page.stored.decision(id, { signal }) : undefined;
  if (value === undefined) return errorResponse(404, "this decision is not stored any more");
  const opened = verifyDecision(id, value);
  const replayed = opened.ok ? await replay(opened.signed.record) : undefined;
  if (!opened.ok || replayed?.ok !== true)
    return errorResponse(409, "this decision cannot be computed again here. `hypercore cluster explain` can say more");
  const { decision } = replayed;
  const { record } = opened.signed;
  const node = query.get("node") ?? "";
  const others = decision
    .all()
    .filter(({ candidate }) => candidate.node !== node)
    .map(({ candidate }) => ({ node: candidate.node, lacks: whatLacks(decision, candidate.node, node).join("; ") }));
  return jsonResponse(200, {
    why: whyChosen(decision, node, record.counts.eligible + record.counts.violating),
    moves: whatMoves(decision),
    others: [...others, ...record.leftOut.map(({ node: other, reason }) => ({ node: other, lacks: reason }))],
    decidedAtMs: record.decidedAtMs,
    decidedBy: record.node,
  });
}

/** The body is a policy file. Nothing is stored, and nothing is placed. */
export async function rank({ page, reader }: RouteContext, { body, signal }: HttpRequest): Promise<HttpResponse> {
  if (page === undefined) return NO_PAGE;
  const read = readPolicy(body);
  if (!read.ok) return jsonResponse(200, { problems: read.problems.map(problemText), nodes: [] });
  const policies = { spawn: new JsonEvaluator(read.file) };
  const names = servicesIn(policies);
  const [nodes, services] = await Promise.all([
    reader.list({ signal }),
    names.length === 0 ? undefined : page.services(names, { signal }),
  ]);
  const decision = await decide({ nodes, policies, services, nowMs: page.nowMs() });
  const ranked = decision.all();
  const first = ranked[0]?.candidate.node;
  return jsonResponse(200, {
    problems: read.file.warnings.map(problemText),
    nodes: [
      ...ranked.map(({ place, status, scorePpm, candidate: { node } }) => ({
        node,
        place: place ?? null,
        status,
        score: status === "excluded" ? null : scorePpm / 1_000_000,
        lacks: node === first && place === 1 ? "" : whatLacks(decision, node, first).join("; "),
      })),
      ...(decision.request.leftOut ?? []).map(({ node, reason }) => ({
        node,
        place: null,
        status: "excluded",
        score: null,
        lacks: reason,
      })),
    ],
  });
}

const NO_PAGE = errorResponse(404, "this server has no page. /list has the nodes");
