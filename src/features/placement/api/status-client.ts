/** Asks a sidecar for the status of workloads and for the free capacity of nodes. */
import { callSidecar } from "../../../api/client/client.js";
import type { CallOptions } from "../../../api/client/grpc-call.js";
import { ApiError } from "../../../api/messages/api-error.js";
import { ClusterServiceDefinition } from "../../../api/messages/service-definition.js";
import type { NodeRoom } from "../../../policy/evaluate/candidates.js";
import type { WorkloadStatus } from "../workload-status.js";
import { STATUSES } from "./status-messages.js";

/**
 * What became of one workload, or without an ID of all that should run and do not. By the sidecar's word. Rejects with
 * ApiError, also if Nomad does not answer.
 */
export async function workloadStatuses(id: string | undefined, options: CallOptions): Promise<WorkloadStatus[]> {
  return (await askNomad({ id: id ?? "" }, options)).workloads;
}

/** What a spawn would go by now. None from an earlier version. Rejects as `workloadStatuses`. */
export async function nodeRooms(options: CallOptions): Promise<NodeRoom[]> {
  return (await askNomad({ rooms: true }, options)).rooms;
}

async function askNomad(query: { id?: string; rooms?: boolean }, options: CallOptions) {
  const answer = await callSidecar(ClusterServiceDefinition.Workloads, { ...query, with_problem: true }, options);
  if (answer.problem) throw new ApiError("server", options.address, answer.problem);
  return STATUSES.read(answer);
}
