/** The API servers read the cluster's nodes and the sidecar's readiness through these interfaces. */
import type { NodeView, DependencyOutage } from "../../beacon/trust/node-view.js";
import type { LeftOutItem } from "../../sidecar/self/left-out.js";
import type { ClusterCache } from "../../beacon/quality/cluster-cache.js";
import { ListEncoder } from "../messages/contract.js";
import { PRE_ENCODED_RESPONSE, ClusterServiceDefinition } from "../messages/service-definition.js";
import type { CallContext } from "./calls.js";

export interface ClusterReader {
  /** Returns all nodes in Consul, with or without a sidecar. Rejects with UnavailableError while the sidecar starts. */
  list(options?: { signal?: AbortSignal }): Promise<NodeView[]>;
  /**
   * Returns the dependencies, such as Consul, that currently do not respond. If there are any, the list may be stale.
   */
  outages?(): DependencyOutage[];
  /** Returns sentences that say what else the list may lack. */
  warnings?(): string[];
  /** The cache holds the reputation scores that list() has computed, so that a response can reuse them. */
  readonly cache?: ClusterCache;
}

/** /readyz responds with this object as JSON. */
export interface ReadyStatus {
  /** True once the sidecar has read the cluster, also during a later outage of Consul. */
  ready: boolean;
  consul: "connecting" | "connected" | "unreachable";
  /** True while the sidecar has not found a Consul agent yet, and so knows only its own node. */
  standalone: boolean;
  /** The dependencies that do not respond. Absent if all of them do. */
  silent?: readonly DependencyOutage[];
  /**
   * The items that the sidecar skips because of an error, such as malformed entries from Consul or Nomad. It does not
   * affect `ready`.
   */
  leftOut?: readonly LeftOutItem[];
  /** The state of the connection to the federation, if one is configured. It does not affect `ready`. */
  beaconNetwork?: "connecting" | "connected" | "unreachable";
  /** The interfaces whose traffic is billed. Absent while traffic is not counted. */
  trafficUplinks?: readonly string[];
}

export interface Readiness {
  status(): ReadyStatus;
  /** Returns true once Consul has accepted a record of this process. */
  hasJoined?(): boolean;
}

export const ListDefinition = { ...ClusterServiceDefinition.List, ...PRE_ENCODED_RESPONSE };

/** Implements ClusterService.List, which returns every node with its signed records. */
export function listCall(reader: ClusterReader) {
  const encoder = new ListEncoder();
  return async (_request: unknown, { signal }: CallContext) =>
    encoder.encode(await reader.list({ signal }), reader.outages?.(), reader.cache, reader.warnings?.());
}
