/** Asks a sidecar for the status of workloads and for the free capacity of nodes. */
import { callSidecar } from "../../../api/client/client.js";
import type { CallOptions } from "../../../api/client/grpc-call.js";
import { ApiError } from "../../../api/messages/api-error.js";
import { ClusterServiceDefinition } from "../../../api/messages/service-definition.js";
import type { NodeRoom } from "../../../policy/evaluate/candidates.js";
import type { WorkloadStatus } from "../workload-status.js";
import { STATUSES } from "./status-messages.js";

/**
 * Returns the status of one workload or, without an ID, of all that should be running but are not. The sidecar's
 * response is not signed. Rejects with ApiError, also during a Nomad outage.
 */
export async function workloadStatuses(id: string | undefined, options: CallOptions): Promise<WorkloadStatus[]> {
  return (await askNomad({ id: id ?? "" }, options)).workloads;
}

/**
 * Returns each node's free capacity as a spawn would see it now. A sidecar of release 0.1 returns an empty list.
 * Rejects with ApiError.
 */
export async function nodeRooms(options: CallOptions): Promise<NodeRoom[]> {
  return (await askNomad({ rooms: true }, options)).rooms;
}

async function askNomad(query: { id?: string; rooms?: boolean }, options: CallOptions) {
  const answer = await callSidecar(ClusterServiceDefinition.Workloads, { ...query, with_problem: true }, options);
  if (answer.problem) throw new ApiError("server", options.address, answer.problem);
  return STATUSES.read(answer);
}
