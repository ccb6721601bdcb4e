/** Finds, in the nodes' signed states, what the watchdog has noticed (features/watchdog/). */
import type { NodeState } from "../../records/record.js";
import { isCurrent, isTrusted, type NodeView } from "../../trust/node-view.js";

export interface WatchdogReports {
  /** There are ranks in Nomad, but no placement leader. That makes a good cluster degraded, and is no fault. */
  noLeader?: { sinceMs: number; reporter: string };
  /** These clients wait for another `hypercore install`. They affect no level. */
  newClients?: NonNullable<NodeState["newClients"]>;
}

/** Several sidecars report the same. The newest report of a live, trusted node counts. */
export function watchdogReportsOf(nodes: readonly NodeView[]): WatchdogReports {
  const newest = (field: "leaderlessSinceMs" | "newClients") =>
    nodes
      .filter((view) => view.state?.record[field] !== undefined && isTrusted(view.trust) && isCurrent(view))
      .flatMap(({ state }) => state?.record ?? [])
      .sort((a, b) => b.issuedAtMs - a.issuedAtMs)[0];
  const { node: reporter = "", leaderlessSinceMs: sinceMs } = newest("leaderlessSinceMs") ?? {};
  const { newClients } = newest("newClients") ?? {};
  // A client's sidecar can be listed before the next check has found it.
  const isWaiting = ({ name, trust }: NodeView) => trust === "no-sidecar" && newClients?.first.includes(name);
  return {
    ...(sinceMs !== undefined && { noLeader: { sinceMs, reporter } }),
    ...(newClients && nodes.some(isWaiting) && { newClients }),
  };
}
