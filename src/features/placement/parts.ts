/**
 * What the parts of placement are given: each other and the agents, of which each picks what it uses, and for each call
 * its deadline. The two create.ts put them together.
 */
import type { ConsulConnection } from "../../agents/consul/connect.js";
import type { NomadJobs } from "../../agents/nomad/api.js";
import type { NodeView } from "../../beacon/trust/node-view.js";
import type { WasmHostOptions } from "../../policy/wasm/wasm-host.js";
import type { Runtime } from "../../runtime/runtime.js";
import type { HealthLog } from "../../runtime/health-log.js";
import type { PlacementMetrics } from "./metrics.js";
import type { PlacementSettings } from "./settings.js";
import type { Self } from "../../sidecar/self/self.js";
import type { LeftOut } from "../../sidecar/self/left-out.js";
import type { ClusterPolicy } from "./choose/cluster-policy.js";
import type { Decisions } from "./choose/decisions.js";
import type { NodeSelection } from "./choose/node-selection.js";
import type { ReservationStore } from "./choose/reservations.js";
import type { StoredRecords } from "./choose/stored-records.js";
import type { JobPlacement } from "./job-placement.js";
import type { JobLocks } from "./job/job-locks.js";
import type { PlacementOutcomes } from "./move/placement-outcomes.js";
import { childController } from "../../runtime/child-signal.js";

export interface Parts extends Omit<Runtime, "metrics"> {
  metrics: PlacementMetrics;
  /**
   * `nomadDownAfterMs`: Nomad's servers report a client as down at the earliest so long after its last heartbeat.
   * `stopOnClientAfterMs`: after how long a client that lost the servers is to stop a workload, at the earliest.
   */
  settings: PlacementSettings;
  /** Has the list of this node's decisions in KV. */
  stateDir: string;
  consul: ConsulConnection;
  nomad: NomadJobs;
  /** Logs whether what the part depends on answers. */
  health: HealthLog;
  self: Self;
  nodes: () => Promise<NodeView[]>;
  clusterPolicy: ClusterPolicy | undefined;
  wasm: WasmHostOptions;
  stored: StoredRecords;
  decisions: Decisions;
  reservations: ReservationStore;
  selection: NodeSelection;
  locks: JobLocks;
  placement: JobPlacement;
  outcomes: PlacementOutcomes;
  leftOut: Pick<LeftOut, "add">;
}

/** Options for all requests to Nomad and Consul within one call. */
export interface Budget {
  signal: AbortSignal;
  token?: string | undefined;
  leftMs: () => number;
}

/** Ends at `endMs`, on the clock `nowMs`. `errorOf` makes the error that is thrown. */
export async function withBudget<T>(
  signal: AbortSignal | undefined,
  endMs: number,
  nowMs: () => number,
  act: (budget: Budget) => Promise<T>,
  errorOf: (error: unknown, isLate: boolean) => unknown,
): Promise<T> {
  const leftMs = () => Math.max(0, endMs - nowMs());
  const over = childController(signal, leftMs());
  try {
    return await act({ signal: over.signal, leftMs });
  } catch (error) {
    throw errorOf(error, over.signal.aborted && signal?.aborted !== true);
  } finally {
    over.abort();
  }
}
