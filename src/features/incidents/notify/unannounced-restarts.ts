/**
 * Gives a sidecar that has stopped publishing the time to restart. With a revoked token it cannot deregister, so its
 * restart looks like an outage or a blocked probe port.
 */
import { isOutage } from "../../../beacon/diagnosis/link-issue.js";
import type { Fault } from "../../../beacon/diagnosis/summary/faults.js";
import { isOverdue } from "../../../beacon/diagnosis/summary/node-findings.js";
import { UNANNOUNCED_RESTART_WAIT_MS } from "../../../beacon/incidents/waits.js";
import type { NodeView } from "../../../beacon/trust/node-view.js";

export class UnannouncedRestarts {
  /** The last time at which each node's records were overdue. Its peers report the outage for a little longer. */
  readonly #overdueAtMs = new Map<string, number>();

  /** Takes the nodes of one round. The returned function says whether a fault must still wait. */
  update(nodes: readonly NodeView[], nowMs: number) {
    const isRecent = (atMs = 0): boolean => nowMs - atMs < UNANNOUNCED_RESTART_WAIT_MS;
    for (const [name, atMs] of this.#overdueAtMs) if (!isRecent(atMs)) this.#overdueAtMs.delete(name);
    for (const node of nodes) if (isOverdue(node, nowMs)) this.#overdueAtMs.set(node.name, nowMs);
    return ({ condition, finding }: Fault): boolean =>
      condition === undefined &&
      isOutage(finding) &&
      isRecent(finding.sinceMs) &&
      finding.nodes.some((node) => this.#overdueAtMs.has(node));
  }
}
