/** Defines the messages between the Prober and its worker thread. All of them can be structured-cloned. */
import type { ProbeSample } from "../../../beacon/quality/statistics.js";
import type { PingOptions, PingResult } from "./ping.js";
import type { ProbePeers } from "./probe-engine.js";
import type { ProbeReport, TargetSample } from "./probe-report.js";
import type { ProbeEndpoint, ProbeSettings } from "../probe-settings.js";
import type { ScanFigures } from "../scan/on-demand-scan.js";
import type { ScanTarget } from "../scan/scan-network.js";

/** The `workerData` with which the probe worker starts. */
export interface WorkerStart extends ProbePeers {
  settings: ProbeSettings;
}

export type ToWorker =
  | { type: "peers"; peers: ProbePeers }
  | { type: "pause"; forMs: number }
  /** Probes one additional host on demand. Only one such run is active at a time. */
  | { type: "ping"; options: PingOptions }
  /** Scans one host on demand. It counts as a ping: the same messages cancel it and report its result. */
  | { type: "scan"; target: ScanTarget }
  | { type: "end-ping" }
  | { type: "stop" };

export type FromWorker =
  | { type: "ready"; listening: ProbeEndpoint[] }
  | { type: "failed"; code: string; message: string }
  | { type: "samples"; samples: TargetSample[] }
  | { type: "report"; report: ProbeReport }
  | { type: "ping-sample"; sample: ProbeSample }
  | { type: "pinged"; result: PingResult | ScanFigures }
  | { type: "ping-failed"; code: string; message: string };
