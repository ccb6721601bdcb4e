/** Gives a Consul agent a minute to restart before its absence becomes an incident, as long as its node replies. */
import type { Fault, PresentFault } from "../../../beacon/diagnosis/summary/faults.js";
import { AGENT_RESTART_WAIT_MS } from "../../../beacon/incidents/waits.js";
import type { NodeView } from "../../../beacon/trust/node-view.js";

export class AgentRestarts {
  /** The monotonic time at which each node's agent was first missed. */
  #firstSeenMs = new Map<string | undefined, number>();

  /** Takes the faults of one round. The returned function says whether a fault must still wait. */
  update(faults: readonly PresentFault[], nodes: readonly NodeView[], monoMs: number) {
    const isReturning = ({ node, condition }: PresentFault) =>
      this.#firstSeenMs.has(node) && (condition === "gossip-lost" || condition === "sidecar-down");
    const restarting = faults.filter((fault) => lacksOnlyAgent(fault, nodes) || isReturning(fault));
    const firstSeenMs = new Map(restarting.map(({ node }) => [node, this.#firstSeenMs.get(node) ?? monoMs]));
    this.#firstSeenMs = firstSeenMs;
    return ({ condition, finding }: Fault): boolean =>
      condition !== undefined && monoMs - (firstSeenMs.get(finding.nodes[0]) ?? -Infinity) < AGENT_RESTART_WAIT_MS;
  }
}

function lacksOnlyAgent({ condition, lost }: PresentFault, nodes: readonly NodeView[]): boolean {
  if (lost === undefined) return false;
  const { agentCause, isSilent } = nodes.find(({ name }) => name === lost.node)?.fault ?? {};
  if (agentCause === "frozen" || isSilent === true) return false;
  // In a large cluster the writer probes only a few nodes, so it relies on the peers of the others.
  return condition === "agent-down" || (condition === "down" && lost.observers > 0 && lost.witnesses === 0);
}
