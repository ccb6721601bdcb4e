import { CallError } from "../../../api/server/calls.js";
import { type EventRegistration, eventHandler } from "../../../api/server/event-calls.js";
import { policyMessage } from "../../../beacon/records/state-codec.js";
import { cluster } from "../../../proto/messages.js";
import type { PolicyQueries, PolicyQuery } from "../choose/policy-queries.js";

/**
 * Handles the event POLICY_QUERY, which asks for the policy that applies. The response has the policy of the workload
 * `workload_id`, else of the node `context["node"]`, else of this sidecar. `policy_type` is "cluster", "spawn" or
 * empty.
 */
export function policyQueryEvent(queries: PolicyQueries): EventRegistration {
  return eventHandler(
    cluster.services.api.ClusterEvent.POLICY_QUERY,
    ["PolicyQuery", "PolicyContext"],
    async (asked, signal) => policyMessage(await queries.answer(parsePolicyQuery(asked), { signal })),
  );
}

function parsePolicyQuery({
  workload_id: workload,
  policy_type: type,
  context,
}: cluster.services.api.PolicyQuery): PolicyQuery {
  const node = context["node"];
  if (type !== "" && type !== "cluster" && type !== "spawn")
    throw new CallError(`policy_type ${JSON.stringify(type)} is not cluster or spawn`);
  if (workload === "" && type === "spawn") throw new CallError("policy_type spawn needs a workload_id");
  return {
    ...(workload === "" ? {} : { workload }),
    ...(node === undefined ? {} : { node }),
    ...(type === "" ? {} : { role: type }),
  };
}
