/**
 * Calls of the command line to a sidecar. It takes nothing on trust: each node of a listing is verified here
 * (view-of.ts). Plain text for a sidecar on this host, mTLS for any other.
 */
import { setImmediate as nextTurn } from "node:timers/promises";
import type { MethodDefinition } from "@grpc/grpc-js";
import type { NodeView, DependencyOutage } from "../../beacon/trust/node-view.js";
import { withPeerMeasurements } from "../../beacon/quality/peer-measurements.js";
import type { cluster } from "../../proto/messages.js";
import { ApiError } from "../messages/api-error.js";
import { ClusterServiceDefinition } from "../messages/service-definition.js";
import { type CallOptions, GrpcConnection } from "./grpc-call.js";
import { dependencyOutagesOf, viewOf } from "./view-of.js";

export interface ListOptions extends CallOptions {
  /** Unix milliseconds; the system's clock unless a test brings another. */
  nowMs?: () => number;
}

type States = cluster.services.api.NodesStateResponse.$Properties;

/** 10,000 nodes with ten workloads each are some 25 MB; a server that sends more than this is not asked to. */
export const MAX_ANSWER_BYTES = 256 * 1024 * 1024;
const DEFAULT_TIMEOUT_MS = 10_000;
/** Verified between two turns of the event loop, so that a signal is heard. */
const BATCH = 32;

export interface Listing {
  /** In the server's order, with scores computed here. */
  views: NodeView[];
  /** Those of the server, by its word. */
  silent: DependencyOutage[];
  /** SHA-256 of the scores as the server computed them, in hex; undefined where it does not say. */
  servedReputationSha256?: string;
}

/** In the server's order. Rejects with ApiError, code `cancelled` where the signal aborted. */
export async function listNodes(options: ListOptions): Promise<NodeView[]> {
  return (await listCluster(options)).views;
}

/** As listNodes. */
export async function listCluster(options: ListOptions): Promise<Listing> {
  const { address, signal, nowMs = Date.now } = options;
  const answer: States = await callSidecar(ClusterServiceDefinition.List, {}, options);
  const { states, reputation_sha256: served } = answer;
  const views: NodeView[] = [];
  for (const message of states ?? []) {
    if (views.length % BATCH === BATCH - 1) await nextTurn();
    if (signal?.aborted === true) throw new ApiError("cancelled", address, `the listing from ${address} was cancelled`);
    views.push(viewOf(message, nowMs()));
  }
  const listing = { views: withPeerMeasurements(views, nowMs()), silent: dependencyOutagesOf(answer) };
  return served === undefined || served === null || served === ""
    ? listing
    : { ...listing, servedReputationSha256: served };
}

/** Makes one call on a connection of its own. Rejects with ApiError. */
export async function callSidecar<Q, S>(method: MethodDefinition<Q, S>, request: Q, options: CallOptions): Promise<S> {
  const connection = new GrpcConnection(options, MAX_ANSWER_BYTES);
  try {
    return await connection.call(method, request, Date.now() + (options.timeoutMs ?? DEFAULT_TIMEOUT_MS));
  } finally {
    connection.close();
  }
}
