/** Calls Spawn, Stop, Logs and Workloads on a sidecar, for the command line. */
import { setTimeout as sleep } from "node:timers/promises";
import type { MethodDefinition, ServiceError } from "@grpc/grpc-js";
import { omitUndefined } from "../../../base/omit-undefined.js";
import type { cluster } from "../../../proto/messages.js";
import { ApiError } from "../../../api/messages/api-error.js";
import { ClusterServiceDefinition } from "../../../api/messages/service-definition.js";
import { placementErrorFromGrpc } from "../../placement/api/placement-status.js";
import { WORKLOAD_STATUSES_CODEC } from "./status-messages.js";
import type { WorkloadStatus } from "../workload-status.js";
import { MAX_RESPONSE_BYTES, callSidecar } from "../../../api/client/client.js";
import { GrpcConnection, type CallOptions } from "../../../api/client/grpc-call.js";
import type { NodeAvailability } from "../../../policy/evaluate/candidates.js";

const { Spawn, Stop, Logs, Workloads, FollowLogs } = ClusterServiceDefinition;
export type SpawnResponse = cluster.services.api.VmSpawnResponse.$Properties;
export type SpawnRequest = cluster.services.api.VmSpawnRequest.$Properties;
export type StopResponse = cluster.services.api.Node.$Properties;
export type LogsRequest = cluster.services.api.VmLogsRequest.$Properties;
export type LogsResponse = cluster.services.api.VmLogsResponse.$Properties;
export type LogChunk = cluster.services.api.LogChunk.$Properties;

/** If the sidecar is busy, the call is retried after a random delay of up to this long. */
const MAX_BUSY_RETRY_DELAY_MS = 1_000;

export interface ClientOptions extends Pick<CallOptions, "tls" | "quiet" | "approveCall"> {
  /** The API token authenticates the caller to the sidecar, and the Nomad token is passed on to Nomad. */
  apiToken?: string;
  nomadToken?: string;
}

/**
 * A gRPC client for workloads. A call rejects with PlacementError if the sidecar refuses it, otherwise with ApiError.
 */
export class WorkloadClient extends GrpcConnection {
  constructor(address: string, { apiToken, nomadToken, ...options }: ClientOptions) {
    const headers = omitUndefined({
      authorization: apiToken === undefined ? undefined : `Bearer ${apiToken}`,
      "x-nomad-token": nomadToken,
    });
    super({ address, headers, ...options }, MAX_RESPONSE_BYTES);
  }

  spawn(request: SpawnRequest, timeoutMs: number): Promise<SpawnResponse> {
    return this.#callWithRetry(Spawn, request, timeoutMs);
  }

  stop(id: string, timeoutMs: number): Promise<StopResponse> {
    return this.#callWithRetry(Stop, { id }, timeoutMs);
  }

  logs(request: LogsRequest, timeoutMs: number): Promise<LogsResponse> {
    return this.#callWithRetry(Logs, request, timeoutMs);
  }

  /** Returns the workload's status, or undefined if Nomad does not have the job. */
  async status(id: string, timeoutMs: number): Promise<WorkloadStatus | undefined> {
    return WORKLOAD_STATUSES_CODEC.read(await this.#callWithRetry(Workloads, { id }, timeoutMs)).workloads[0];
  }

  /** Streams the log until the workload ends. */
  follow(request: LogsRequest, signal: AbortSignal): AsyncGenerator<LogChunk> {
    return this.stream(FollowLogs, request, signal);
  }

  protected override async failure(error: ServiceError): Promise<Error> {
    return placementErrorFromGrpc(error) ?? super.failure(error);
  }

  /**
   * Retries a call that exceeds the sidecar's limit of concurrent calls, as a burst of spawns can. That is safe,
   * because the sidecar refuses such a call before it reads it.
   */
  async #callWithRetry<Q, S>(method: MethodDefinition<Q, S>, request: Q, timeoutMs: number): Promise<S> {
    const deadline = Date.now() + timeoutMs;
    for (;;) {
      try {
        return await this.call(method, request, deadline);
      } catch (error) {
        if (!(error instanceof ApiError && error.code === "busy") || Date.now() + MAX_BUSY_RETRY_DELAY_MS >= deadline)
          throw error;
      }
      await sleep(MAX_BUSY_RETRY_DELAY_MS * Math.random());
    }
  }
}

/**
 * Returns the status of one workload or, without an ID, of all that should be running but are not. The sidecar's
 * response is not signed. Rejects with ApiError, also during a Nomad outage.
 */
export async function fetchWorkloadStatuses(id: string | undefined, options: CallOptions): Promise<WorkloadStatus[]> {
  return (await callWorkloadsRpc({ id: id ?? "" }, options)).workloads;
}

/** Returns each node's free capacity as a spawn would see it now. Rejects with ApiError. */
export async function fetchFreeCapacity(options: CallOptions): Promise<NodeAvailability[]> {
  return (await callWorkloadsRpc({ rooms: true }, options)).rooms;
}

async function callWorkloadsRpc(query: { id?: string; rooms?: boolean }, options: CallOptions) {
  const response = await callSidecar(ClusterServiceDefinition.Workloads, { ...query, with_problem: true }, options);
  if (response.problem) throw new ApiError("server", options.address, response.problem);
  return WORKLOAD_STATUSES_CODEC.read(response);
}
