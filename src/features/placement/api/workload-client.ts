/** Spawn, Stop and Logs of a sidecar, for the command line. */
import { setTimeout as sleep } from "node:timers/promises";
import type { MethodDefinition, ServiceError } from "@grpc/grpc-js";
import { omitUndefined } from "../../../beacon/omit-undefined.js";
import type { cluster } from "../../../proto/messages.js";
import { ApiError } from "../../../api/messages/api-error.js";
import { ClusterServiceDefinition } from "../../../api/messages/service-definition.js";
import { refusalOf } from "./placement-status.js";
import { STATUSES } from "./status-messages.js";
import type { WorkloadStatus } from "../workload-status.js";
import { MAX_ANSWER_BYTES } from "../../../api/client/client.js";
import type { ClientTls } from "../../../api/client/client-tls.js";
import { GrpcConnection } from "../../../api/client/grpc-call.js";

const { Spawn, Stop, Logs, Workloads, FollowLogs } = ClusterServiceDefinition;
export type SpawnAnswer = cluster.services.api.VmSpawnResponse.$Properties;
export type SpawnRequest = cluster.services.api.VmSpawnRequest.$Properties;
export type NodeAnswer = cluster.services.api.Node.$Properties;
export type LogsRequest = cluster.services.api.VmLogsRequest.$Properties;
export type LogsAnswer = cluster.services.api.VmLogsResponse.$Properties;
export type LogChunk = cluster.services.api.LogChunk.$Properties;

/** A call that was refused because the sidecar is busy is sent again within this time. */
const BUSY_MS = 1_000;

export interface ClientCredentials {
  /** The sidecar's API token, and the caller's Nomad token. */
  apiToken?: string;
  nomadToken?: string;
  /** Undefined: plain text. */
  tls?: ClientTls | undefined;
}

/** Every call rejects with PlacementError if the sidecar refuses, or with ApiError. */
export class WorkloadClient extends GrpcConnection {
  constructor(address: string, { apiToken, nomadToken, tls }: ClientCredentials) {
    const headers = omitUndefined({
      authorization: apiToken === undefined ? undefined : `Bearer ${apiToken}`,
      "x-nomad-token": nomadToken,
    });
    super({ address, tls, headers }, MAX_ANSWER_BYTES);
  }

  spawn(request: SpawnRequest, timeoutMs: number): Promise<SpawnAnswer> {
    return this.#patiently(Spawn, request, timeoutMs);
  }

  stop(id: string, timeoutMs: number): Promise<NodeAnswer> {
    return this.#patiently(Stop, { id }, timeoutMs);
  }

  logs(request: LogsRequest, timeoutMs: number): Promise<LogsAnswer> {
    return this.#patiently(Logs, request, timeoutMs);
  }

  /** What became of the workload. Undefined if Nomad does not have it any more. */
  async status(id: string, timeoutMs: number): Promise<WorkloadStatus | undefined> {
    return STATUSES.read(await this.#patiently(Workloads, { id }, timeoutMs)).workloads[0];
  }

  /** Ends when the workload ends. */
  follow(request: LogsRequest, signal: AbortSignal): AsyncGenerator<LogChunk> {
    return this.stream(FollowLogs, request, signal);
  }

  protected override async failure(error: ServiceError): Promise<Error> {
    return refusalOf(error) ?? super.failure(error);
  }

  /**
   * Many spawns at once can be over the sidecar's limit of open calls. It refuses the others before it reads them, so
   * they are sent again.
   */
  async #patiently<Q, S>(method: MethodDefinition<Q, S>, request: Q, timeoutMs: number): Promise<S> {
    const deadline = Date.now() + timeoutMs;
    for (;;) {
      try {
        return await this.call(method, request, deadline);
      } catch (error) {
        if (!(error instanceof ApiError && error.code === "busy") || Date.now() + BUSY_MS >= deadline) throw error;
      }
      await sleep(BUSY_MS * Math.random());
    }
  }
}
