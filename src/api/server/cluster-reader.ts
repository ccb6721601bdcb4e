/** What the servers need from the sidecar: its nodes, and if it is ready. */
import type { NodeView, DependencyOutage } from "../../beacon/trust/node-view.js";
import type { LeftOutItem } from "../../sidecar/self/left-out.js";
import type { ClusterCache } from "../../beacon/quality/cluster-cache.js";

export interface ClusterReader {
  /** All nodes in Consul, with or without a sidecar. Unknown values are absent. */
  list(options?: { signal?: AbortSignal }): Promise<NodeView[]>;
  /** Sources that do not answer now, so that the list may be out of date. */
  silent?(): DependencyOutage[];
  /** The cache saves computing the reputations of a list a second time. */
  readonly cache?: ClusterCache;
}

export interface ReadyStatus {
  /** The sidecar has read the cluster once. It stays ready while a source does not answer. */
  ready: boolean;
  consul: "connecting" | "connected" | "unreachable";
  /** No Consul agent yet: it only knows its own node. */
  standalone: boolean;
  /** Absent while there is none. */
  silent?: readonly DependencyOutage[];
  /** What the sidecar skips because of an error. Absent while there is none. It does not affect `ready`. */
  leftOut?: readonly LeftOutItem[];
  /** Absent if no federation is configured. It does not affect `ready`. */
  beaconNetwork?: "connecting" | "connected" | "unreachable";
}

export interface Readiness {
  status(): ReadyStatus;
}
