/**
 * Declares Spawn, Stop, Logs and Workloads as the gRPC and HTTP servers offer them. Each call rejects with
 * PlacementError.
 */
import type { PassedOverNode } from "../../agents/nomad/job-meta.js";
import type { NodeAvailability } from "../../policy/evaluate/candidates.js";
import type { SpawnSpec } from "./spawn-order.js";
import type { WorkloadStatus } from "./workload-status.js";

export interface WorkloadCallOptions {
  /** The caller's Nomad token is used instead of the sidecar's. */
  nomadToken?: string;
  /** The call must end by this Unix time in milliseconds. */
  deadlineMs?: number;
  signal?: AbortSignal;
}

export interface SpawnResult {
  /** Stop and Logs take this workload ID. */
  id: string;
  requestId: string;
  /** The URL points to the workload's first port. It is empty if the workload has no port, or none yet. */
  url: string;
  /** The workload was placed on the node with this name in Consul. */
  node: string;
  allocationId?: string;
  /**
   * `planned`: the request was a dry run and nothing was started. `pending`: the workload has not started yet, for
   * example because its image is being pulled. `ended`: a batch program has already finished.
   */
  status: "running" | "pending" | "ended" | "planned";
  decisionId: string;
  /** The placement decision as a JSON value. It is absent if an earlier call placed the workload. */
  decision?: unknown;
  /** If its node fails, the workload runs elsewhere within this time. Absent if an earlier call placed it. */
  failoverMs?: number;
  /** A dry run returns Nomad's plan here. */
  plan?: unknown;
  /** The nodes that ranked higher but were rejected, each for the given reason. */
  passedOver: readonly PassedOverNode[];
  /** Each sentence names a part of the request's policy that has no effect. */
  policyWarnings: readonly string[];
  /** Warnings about the job template and the failover. */
  warnings?: readonly string[];
}

/** Identifies a node as Consul's catalog lists it. */
export interface WorkloadNode {
  id: string;
  address: string;
  name: string;
}

export interface LogQuery {
  /** The ID is that of a workload or of an allocation. The first eight characters of an allocation ID are enough. */
  id: string;
  /** The default is the job's first task. */
  task?: string;
  /** The default is both streams. */
  stream?: "stdout" | "stderr";
  /** If this is true, a followed log starts at its beginning instead of at its last lines. */
  whole?: boolean;
}

export interface LogPart {
  allocationId: string;
  task: string;
  stream: "stdout" | "stderr";
  bytes: Uint8Array;
}

export interface Workloads {
  spawn(order: SpawnSpec, call: WorkloadCallOptions): Promise<SpawnResult>;
  /** Stops the workload and resolves with the node that it ran on, even if it was already stopped. */
  stop(id: string, call: WorkloadCallOptions): Promise<WorkloadNode>;
  /** Returns the tail of the log. */
  logs(query: LogQuery, call: WorkloadCallOptions): Promise<LogPart[]>;
  /** Streams the log until the workload ends or the signal aborts. A slow reader causes backpressure. */
  follow(query: LogQuery, call: WorkloadCallOptions): AsyncIterable<LogPart>;
  /** Returns the status of one workload or, without an ID, of all workloads that should be running but are not. */
  status(id: string | undefined, call: WorkloadCallOptions): Promise<WorkloadStatus[]>;
  /** Returns each node's free capacity for another workload. A server that places nothing lacks this method. */
  rooms?(call: WorkloadCallOptions): Promise<NodeAvailability[]>;
}
