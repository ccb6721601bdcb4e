/** Spawn, Stop, Logs and Workloads, as the gRPC and HTTP servers offer them. Every call rejects with PlacementError. */
import type { PassedOver } from "../../agents/nomad/job-meta.js";
import type { NodeRoom } from "../../policy/evaluate/candidates.js";
import type { SpawnOrder } from "./spawn-order.js";
import type { WorkloadStatus } from "./workload-status.js";

export interface WorkloadCall {
  /** The caller's Nomad token. It is used instead of the sidecar's. */
  nomadToken?: string;
  /** Unix milliseconds. */
  deadlineMs?: number;
  signal?: AbortSignal;
}

export interface Spawned {
  /** Workload ID, for Stop and Logs. */
  id: string;
  requestId: string;
  /** For its first port; empty if it has none, or none yet. */
  url: string;
  /** Consul's name of the node. */
  node: string;
  allocationId?: string;
  /**
   * `planned`: a dry run, nothing was started. `pending`: it has not started yet, for example because its image is
   * being fetched. `ended`: a batch program that has run already.
   */
  status: "running" | "pending" | "ended" | "planned";
  decisionId: string;
  /** The decision as a JSON value. Absent if an earlier call placed the workload. */
  decision?: unknown;
  /** If its host fails, it runs elsewhere after at most this time. Absent as `decision`. */
  failoverMs?: number;
  /** Nomad's plan, for a dry run. */
  plan?: unknown;
  /** Better nodes that were rejected, and why. */
  passedOver: readonly PassedOver[];
  /** In words: what has no effect in the policy of the request. */
  policyWarnings: readonly string[];
}

/** A node as Consul lists it. */
export interface WorkloadNode {
  id: string;
  address: string;
  name: string;
}

export interface LogQuery {
  /** Workload ID or allocation ID. The first eight characters of an allocation ID are enough. */
  id: string;
  /** Default: the first. */
  task?: string;
  /** Default: both. */
  stream?: "stdout" | "stderr";
  /** Follow from the beginning. Default: from the last lines. */
  whole?: boolean;
}

export interface LogPart {
  allocationId: string;
  task: string;
  stream: "stdout" | "stderr";
  bytes: Uint8Array;
}

export interface Workloads {
  spawn(order: SpawnOrder, call: WorkloadCall): Promise<Spawned>;
  /** Resolves with the node that it ran on, also if it was stopped before. */
  stop(id: string, call: WorkloadCall): Promise<WorkloadNode>;
  /** The end of the log. */
  logs(query: LogQuery, call: WorkloadCall): Promise<LogPart[]>;
  /** Follows the log until the workload ends or the signal aborts. A slow reader slows the source down. */
  follow(query: LogQuery, call: WorkloadCall): AsyncIterable<LogPart>;
  /** What became of one workload, or without an ID of all that should run and do not. */
  status(id: string | undefined, call: WorkloadCall): Promise<WorkloadStatus[]>;
  /** What each node has free for one more. Absent in a server that places nothing. */
  rooms?(call: WorkloadCall): Promise<NodeRoom[]>;
}
