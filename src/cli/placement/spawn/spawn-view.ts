/** Formats the output of `cluster spawn`: where the workload runs or would run, and which nodes were rejected. */
import type { SpawnResponse } from "../../../features/pinned-workloads/api/workload-client.js";
import { ONLY_NODE_TEXT } from "../../../policy/explain/why.js";
import { labelledLines, joinLines } from "../../terminal/printable.js";
import { printWarning } from "../../terminal/wrap.js";
import { parseObject } from "../../../base/json/read-json.js";

export type SpawnDocument = ReturnType<typeof spawnDocument>;

/**
 * Builds the JSON output. `why` explains the choice of node. It is undefined if an earlier request placed the workload,
 * or if the decision could not be replayed.
 */
export function spawnDocument(response: SpawnResponse, why?: string) {
  return {
    schemaVersion: 1,
    id: response.id ?? "",
    requestId: response.request_id ?? "",
    status: response.status ?? "",
    url: response.url || null,
    node: response.node ?? "",
    allocationId: response.allocation_id || null,
    passedOver: (response.passed_over ?? []).map(({ node, reason }) => ({ node: node ?? "", reason: reason ?? "" })),
    decisionId: response.decision_id ?? "",
    why: why ?? null,
    /** Estimates how long the workload takes to restart elsewhere if its node fails. It is null if not reported. */
    failoverSeconds: response.failover_s ?? null,
    decision: parseObject(response.decision ?? "") ?? null,
    plan: parseObject(response.plan ?? "") ?? null,
  };
}

/** Renders the result without a trailing newline. */
export function spawnLines(document: SpawnDocument): string {
  const { status, node, failoverSeconds } = document;
  const isPlanned = status === "planned";
  const failover = document.why?.startsWith(ONLY_NODE_TEXT)
    ? "it waits until another node can run it"
    : `it restarts on another node after about ${failoverSeconds} s`;
  return joinLines(
    labelledLines(13, {
      "Workload:": document.id,
      "Status:": isPlanned ? "planned; nothing was started" : status,
      "Node:": node || "none yet",
      "Why:": document.why,
      "Allocation:": document.allocationId,
      "URL:": document.url,
      "Rejected:": document.passedOver.map((each) => `${each.node}: ${each.reason}`),
      "Failover:": failoverSeconds !== null && `if ${node} fails, ${failover}`,
      "Decision:": document.decisionId,
    }),
    isPlanned && ["Order:", ...candidateOrderLines(document.decision)],
  );
}

function candidateOrderLines(decision: unknown): string[] {
  const { order: candidates = [] } = (decision ?? {}) as {
    order?: { node: string; place: number | null; scorePpm: number }[];
  };
  return candidates.map(({ node, place, scorePpm }) => `  ${place ?? "-"}  ${node}  ${(scorePpm / 1e6).toFixed(3)}`);
}

/** Prints the sidecar's warnings to stderr, also with --json. */
export function printSpawnWarnings({ warnings }: SpawnResponse): void {
  for (const warning of warnings ?? []) printWarning(warning);
}
