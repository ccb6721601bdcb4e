/** Finds, in the nodes' signed states, the placed workloads that should run and do not. */
import type { NodeState } from "../../records/record.js";
import { isCurrent, isTrusted, type NodeView } from "../../trust/node-view.js";

export type DownWorkloadReport = NonNullable<NodeState["downWorkloads"]> & { reporter: string };

/** Without a placement leader, every placing sidecar reports. The newest report of a live, trusted node counts. */
export function downWorkloadsOf(nodes: readonly NodeView[]): DownWorkloadReport | undefined {
  const [newest] = nodes
    .filter((view) => view.state?.record.downWorkloads !== undefined && isTrusted(view.trust) && isCurrent(view))
    .flatMap(({ state }) => state?.record ?? [])
    .sort((a, b) => b.issuedAtMs - a.issuedAtMs);
  return newest?.downWorkloads && { reporter: newest.node, ...newest.downWorkloads };
}
