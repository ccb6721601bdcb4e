/**
 * Implements the CLI's calls to a sidecar. The sidecar is not trusted, so the signed records of each listed node are
 * verified here (view-of.ts). Calls are in plain text to a sidecar on this host, and use mTLS to any other.
 */
import { setImmediate } from "node:timers/promises";
import type { MethodDefinition } from "@grpc/grpc-js";
import type { ClusterCache } from "../../beacon/quality/cluster-cache.js";
import type { NodeView, DependencyOutage } from "../../beacon/trust/node-view.js";
import { withPeerMeasurements } from "../../beacon/quality/peer-measurements.js";
import { cluster, ibrl } from "../../proto/messages.js";
import { systemClock } from "../../runtime/clock.js";
import { ApiError } from "../messages/api-error.js";
import { ClusterServiceDefinition, EventsDefinition } from "../messages/service-definition.js";
import { type CallOptions, GrpcConnection } from "./grpc-call.js";
import { readDependencyOutages, sanitizeServerText, verifyNodeMessageInPool } from "./view-of.js";
import type { ExpectedAttestation } from "../../beacon/trust/attestation.js";

export interface ListOptions extends CallOptions {
  /** Returns Unix milliseconds. The default is the system clock. */
  nowMs?: () => number;
  /** The cache keeps the network links that are computed from the nodes' reports, so that the caller can reuse them. */
  cache?: ClusterCache;
}

type ListResponse = cluster.services.api.NodesStateResponse.$Properties;

/** This limit is ten times the size of a List response for 10,000 nodes with ten workloads each. */
export const MAX_RESPONSE_BYTES = 256 * 1024 * 1024;
const DEFAULT_TIMEOUT_MS = 10_000;
const START_TIMEOUT_MS = 5_000;
const START_POLL_INTERVAL_MS = 500;
/** Verification yields to the event loop after this many nodes, so that Ctrl-C is handled. */
const VERIFY_BATCH_SIZE = 32;

export interface Listing {
  /** The nodes are in the server's order. Their reputation scores are computed by this client, not by the server. */
  views: NodeView[];
  /**
   * The server reports these outages of its own dependencies, such as Consul. They are not signed, so they cannot be
   * verified.
   */
  silent: DependencyOutage[];
  /** The unsigned sentences that say what else the list may lack. Absent if there are none. */
  warnings?: string[];
  /** The hex SHA-256 of the reputation scores that the server computed. Absent if it sends none. */
  servedReputationSha256?: string;
}

export async function listNodes(options: ListOptions): Promise<NodeView[]> {
  return (await listCluster(options)).views;
}

/** Rejects with ApiError, whose code is `cancelled` if the signal aborted. */
export async function listCluster(options: ListOptions): Promise<Listing> {
  const { address, signal, nowMs = Date.now } = options;
  const response: ListResponse = await callSidecar(ClusterServiceDefinition.List, {}, options);
  const { states, reputation_sha256: served, warnings } = response;
  const views: Promise<NodeView>[] = [];
  for (const message of states ?? []) {
    if (views.length % VERIFY_BATCH_SIZE === VERIFY_BATCH_SIZE - 1) await setImmediate();
    if (signal?.aborted === true) throw new ApiError("cancelled", address, `the listing from ${address} was cancelled`);
    views.push(verifyNodeMessageInPool(message, nowMs()));
  }
  return {
    views: withPeerMeasurements(await Promise.all(views), nowMs(), options.cache),
    silent: readDependencyOutages(response),
    ...(warnings?.length ? { warnings: warnings.map(sanitizeServerText) } : {}),
    ...(served ? { servedReputationSha256: served } : {}),
  };
}

/** Makes one call on a connection of its own, and repeats it while the sidecar is starting. Rejects with ApiError. */
export async function callSidecar<Q, S>(method: MethodDefinition<Q, S>, request: Q, options: CallOptions): Promise<S> {
  const { timeoutMs = DEFAULT_TIMEOUT_MS, signal } = options;
  const connection = new GrpcConnection(options, MAX_RESPONSE_BYTES);
  const waitUntilMs = performance.now() + Math.min(timeoutMs, START_TIMEOUT_MS);
  try {
    for (;;) {
      try {
        return await connection.call(method, request, Date.now() + timeoutMs);
      } catch (error) {
        if (!(error instanceof ApiError && error.code === "starting") || performance.now() >= waitUntilMs) throw error;
      }
      await systemClock.sleep(START_POLL_INTERVAL_MS, signal);
    }
  } finally {
    connection.close();
  }
}

const asBytes = (bytes: Buffer): Buffer => bytes;
/** An empty request asks for the health of the whole server. */
const HEALTH_CHECK: MethodDefinition<Buffer, Buffer> = {
  path: "/grpc.health.v1.Health/Check",
  requestStream: false,
  responseStream: false,
  requestSerialize: asBytes,
  requestDeserialize: asBytes,
  responseSerialize: asBytes,
  responseDeserialize: asBytes,
};

/** Asks whether the sidecar belongs to `hypercore dev`. Resolves with false if no sidecar responds. */
export async function isDevCluster(options: CallOptions): Promise<boolean> {
  let isDev = false;
  const onDevCluster = () => void (isDev = true);
  await callSidecar(HEALTH_CHECK, Buffer.alloc(0), { ...options, onDevCluster }).catch(() => {});
  return isDev;
}

const { BeaconAttestation, ClusterEvent } = cluster.services.api;
const ATTESTATION_TYPE_URL = "type.googleapis.com/cluster.services.api.BeaconAttestation";

/**
 * Requests a signed attestation from a sidecar with the event BEACON_ATTEST. Resolves with the attestation's signed
 * bytes, which the caller must verify. Rejects with ApiError.
 */
export async function requestAttestation(
  { type, nonce, workload = "" }: ExpectedAttestation,
  options: CallOptions,
): Promise<{ nodeId: string; sealed: Uint8Array }> {
  const attestation_data = ibrl.v1.AttestationRequest.encode({ nonce: Buffer.from(nonce, "hex"), workload }).finish();
  const value = BeaconAttestation.encode({ attestation_type: type, attestation_data }).finish();
  const { wrappedMessage } = await callSidecar(
    EventsDefinition.Dispatch,
    { event: ClusterEvent.BEACON_ATTEST, wrappedMessage: { type_url: ATTESTATION_TYPE_URL, value } },
    options,
  );
  try {
    const response = BeaconAttestation.decode(wrappedMessage?.value ?? new Uint8Array());
    return { nodeId: response.node_id, sealed: response.attestation_data };
  } catch (error) {
    throw new ApiError("protocol", options.address, `${options.address} sent an invalid answer to BEACON_ATTEST`, {
      cause: error,
    });
  }
}
