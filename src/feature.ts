/** The interface between the sidecar's core and its optional features. The core imports no feature. */
import type { TlsFiles } from "./api/guard/tls-files.js";
import type { ReadyStatus } from "./api/server/cluster-reader.js";
import type { FeatureCalls } from "./api/server/feature-calls.js";
import type { NodeView } from "./beacon/trust/node-view.js";
import type { Loops } from "./runtime/loops.js";
import type { SidecarContext } from "./sidecar/inputs.js";
import type { Probe } from "./sidecar/probe/create.js";
import type { RecordContribution } from "./sidecar/publish/contribution.js";
import type { Attestor } from "./sidecar/view/attestor.js";
import type { ClusterView } from "./sidecar/view/cluster-view.js";
import type { OwnDiagnosis } from "./sidecar/view/own-diagnosis.js";
import type { WatchParts } from "./sidecar/watch/create.js";

/** The parts of the core that a feature can use. */
export interface Core extends SidecarContext {
  watch: WatchParts;
  probe: Probe;
  view: ClusterView;
  diagnosis: Pick<OwnDiagnosis, "current">;
  attestor: Attestor;
  /** Undefined if the sidecar has no certificate. */
  tls: TlsFiles | undefined;
}

/**
 * A Feature is what an optional part, such as placement, adds to the core. A feature that is switched off has no loops,
 * but keeps its API calls and metrics.
 */
export interface Feature {
  loops: Loops;
  calls?: readonly FeatureCalls[];
  /** The core signs these values into this node's records. */
  publishes?: RecordContribution;
  /** Returns nodes of other clusters, which the list of nodes shows after those of this cluster. */
  remoteNodes?: (local: readonly NodeView[]) => NodeView[];
  /** Returns sentences that the list of nodes shows, because it may be incomplete. */
  listWarnings?: () => string[];
  /** Returns fields for the response of /readyz. */
  status?: () => Partial<ReadyStatus>;
  /**
   * If a feature reads every node's state anyway, the core keeps the history of all links and not only of this node's.
   */
  readsWholeCluster?: boolean;
  /** The core calls this function after all loops have ended and the servers are closed. */
  close?: () => Promise<void>;
}
