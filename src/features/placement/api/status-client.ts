/** Asks a sidecar for the status of workloads and for the free capacity of nodes. */
import { callSidecar } from "../../../api/client/client.js";
import type { CallOptions } from "../../../api/client/grpc-call.js";
import { ApiError } from "../../../api/messages/api-error.js";
import { ClusterServiceDefinition } from "../../../api/messages/service-definition.js";
import type { NodeAvailability } from "../../../policy/evaluate/candidates.js";
import type { WorkloadStatus } from "../workload-status.js";
import { WORKLOAD_STATUSES_CODEC } from "./status-messages.js";

/**
 * Returns the status of one workload or, without an ID, of all that should be running but are not. The sidecar's
 * response is not signed. Rejects with ApiError, also during a Nomad outage.
 */
export async function fetchWorkloadStatuses(id: string | undefined, options: CallOptions): Promise<WorkloadStatus[]> {
  return (await callWorkloadsRpc({ id: id ?? "" }, options)).workloads;
}

/**
 * Returns each node's free capacity as a spawn would see it now. A sidecar of release 0.1 returns an empty list.
 * Rejects with ApiError.
 */
export async function fetchFreeCapacity(options: CallOptions): Promise<NodeAvailability[]> {
  return (await callWorkloadsRpc({ rooms: true }, options)).rooms;
}

async function callWorkloadsRpc(query: { id?: string; rooms?: boolean }, options: CallOptions) {
  const response = await callSidecar(ClusterServiceDefinition.Workloads, { ...query, with_problem: true }, options);
  if (response.problem) throw new ApiError("server", options.address, response.problem);
  return WORKLOAD_STATUSES_CODEC.read(response);
}
