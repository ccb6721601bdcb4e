/** Serves traffic reports and monthly totals: as documents for commands, which verify them, and summed for the web UI. */
import { status } from "@grpc/grpc-js";
import pLimit from "p-limit";
import { BillsDefinition } from "../../../api/messages/service-definition.js";
import { CallError, grpcService } from "../../../api/server/calls.js";
import type { FeatureCalls } from "../../../api/server/feature-calls.js";
import {
  errorResponse,
  jsonResponse,
  READ_METHODS,
  type ReadHandler,
  WEB_UI_NOT_FOUND,
} from "../../../api/server/http-route.js";
import { NAME_RULE } from "../../../base/fields.js";
import type { ibrl } from "../../../proto/messages.js";
import type { MonthSummary } from "./month-summary.js";
import type { BillQuery, UsageStore } from "./stored-usage.js";

/** All pages that are opened within this time share one read of Consul. */
const SUMMARY_TTL_MS = 30_000;
const NOT_JOINED = "this sidecar has not joined a cluster yet";

/** `openStore` returns undefined until the node has joined. The code that reads is loaded by the first call. */
export function billCalls(openStore: () => UsageStore | undefined): FeatureCalls {
  // Any client can call, so all calls together read only one node at a time from Consul.
  const mutex = pLimit(1);
  const service = grpcService(BillsDefinition, {
    Read: async (request, { signal }, send) => {
      const store = openStore();
      if (store === undefined) throw new CallError(NOT_JOINED, status.UNAVAILABLE);
      const { readStoredUsage } = await import("./stored-usage.js");
      const nodes = readStoredUsage(store, parseQuery(request), { signal });
      for (;;) {
        const next = await mutex(() => nodes.next());
        if (next.done === true) return;
        const { trustedKey = "", rotations, terms, documents, isAssumedJobless = false, ...node } = next.value;
        // A client that has not asked for it would take such a node for one whose reports are missing.
        if (isAssumedJobless && request.with_assumed_jobless !== true) continue;
        await send({
          trusted_key: trustedKey,
          rotations: rotations.map(({ sealed }) => ({ by_old: sealed.byOld, by_new: sealed.byNew })),
          ...(terms && { pin_terms: terms.sealed }),
          documents: [...documents],
          assumed_jobless: isAssumedJobless,
          ...node,
        });
      }
    },
  });
  let cached: { atMs: number; summary: Promise<MonthSummary> } | undefined;
  const read: ReadHandler = async ({ page }) => {
    if (page === undefined) return WEB_UI_NOT_FOUND;
    const store = openStore();
    if (store === undefined) return errorResponse(503, NOT_JOINED);
    const { summarizeMonth } = await import("./month-summary.js");
    if (cached === undefined || Math.abs(store.nowMs - cached.atMs) > SUMMARY_TTL_MS)
      cached = { atMs: store.nowMs, summary: summarizeMonth(store) };
    return jsonResponse(200, await cached.summary);
  };
  return { services: [service], routes: { "/page/bill": { methods: READ_METHODS, read } } };
}

/** Throws CallError. The node's name is checked because it becomes part of a KV key. */
function parseQuery({ range, monthly_totals: mayUseTotals }: ibrl.v1.BillQuery.$Properties): BillQuery {
  const node = range?.node;
  if (node && !NAME_RULE.test(node))
    throw new CallError(`range.node: ${JSON.stringify(node.slice(0, 80))} is not valid`);
  const fromMs = Number(range?.from_ms ?? 0);
  const toMs = Number(range?.to_ms ?? 0);
  if (![fromMs, toMs].every(Number.isSafeInteger)) throw new CallError("range: must have times in milliseconds");
  return { fromMs, toMs, monthlyTotals: mayUseTotals === true ? "if-needed" : "never", ...(node ? { node } : {}) };
}
