/** Formats the output of `cluster spawn`: where the workload runs or would run, and which nodes were rejected. */
import type { SpawnAnswer } from "../../../features/placement/api/workload-client.js";
import { ONLY_NODE } from "../../../policy/why.js";
import { facts, lines } from "../../terminal/printable.js";

export type SpawnDocument = ReturnType<typeof spawnDocument>;

/** Builds the JSON output. `why` explains the choice of node, unless an earlier call placed it or the replay failed. */
export function spawnDocument(answer: SpawnAnswer, why?: string) {
  return {
    schemaVersion: 1,
    id: answer.id ?? "",
    requestId: answer.request_id ?? "",
    status: answer.status ?? "",
    url: answer.url || null,
    node: answer.node ?? "",
    allocationId: answer.allocation_id || null,
    passedOver: (answer.passed_over ?? []).map(({ node, reason }) => ({ node: node ?? "", reason: reason ?? "" })),
    decisionId: answer.decision_id ?? "",
    why: why ?? null,
    /** Estimates how long the workload takes to restart elsewhere if its node fails. It is null if not reported. */
    failoverSeconds: answer.failover_s ?? null,
    decision: jsonIn(answer.decision),
    plan: jsonIn(answer.plan),
  };
}

/** Renders the result without a trailing newline. */
export function spawnLines(document: SpawnDocument): string {
  const { status, node, failoverSeconds } = document;
  const isPlanned = status === "planned";
  const failover = document.why?.startsWith(ONLY_NODE)
    ? "it waits until another node can run it"
    : `it runs on another node after about ${failoverSeconds} s`;
  return lines(
    facts(13, {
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
    isPlanned && ["Order:", ...order(document.decision)],
  );
}

function order(decision: unknown): string[] {
  const { order: candidates = [] } = (decision ?? {}) as {
    order?: { node: string; place: number | null; scorePpm: number; comparedPpm?: number }[];
  };
  return candidates.map(
    ({ node, place, scorePpm, comparedPpm = scorePpm }) =>
      `  ${place ?? "-"}  ${node}  ${(comparedPpm / 1e6).toFixed(3)}`,
  );
}

/** Returns null if the bytes are missing or are not valid JSON. */
function jsonIn(bytes: Uint8Array | null | undefined): unknown {
  try {
    return JSON.parse(Buffer.from(bytes ?? []).toString("utf8"));
  } catch {
    return null;
  }
}
