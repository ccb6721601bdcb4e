/** Says which nodes can place workloads, and so can become the leader. */
import { isTrusted, isInService, type NodeView } from "../../../beacon/trust/node-view.js";

/** A node advertises this capability if its sidecar runs with --enable-placement and lacks no permission. */
export const PLACER_CAPABILITY = "placer";

export function isPlacer(view: NodeView): boolean {
  return (
    isTrusted(view.trust) &&
    isInService(view) === true &&
    view.beacon?.record.capabilities.includes(PLACER_CAPABILITY) === true
  );
}
