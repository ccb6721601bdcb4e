/** Defines the messages between the Prober and its worker thread. All of them can be structured-cloned. */
import type { LinkSummary, ProbeSample } from "../../beacon/quality/statistics.js";
import type { ExchangeRecord } from "../../beacon/quality/exchange.js";
import type { ScanResult } from "../../beacon/diagnosis/fault-log.js";
import type { ScanFigures } from "./scan/asked-scan.js";
import type { ScanTarget } from "./scan/scan-network.js";
import type { KnownSender, ProbeEndpoint, ProbeSettings, ProbeTarget } from "./probe-settings.js";
import type { PingOptions, PingResult } from "./ping.js";
import type { IncomingSession, ReflectorCounters } from "./stamp/reflector.js";
import type { SenderCounters } from "./stamp/session-sender.js";

export interface ProbePeers {
  targets: ProbeTarget[];
  senders: KnownSender[];
  /** The subset of the targets whose links are scanned. */
  scans?: ScanTarget[];
  /** Peers that probe this node and accept scans, but that this node has no link to. A sweep asks them to scan back. */
  callers?: ScanTarget[];
}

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

/** The measurements of the probes that this node sends to one peer. */
export interface OutgoingLink {
  /** The target ID, which is the peer's public key in hex. */
  id: string;
  /** The statistics of the short window, for the node's summary. `link` covers the long window, for the link report. */
  summary: LinkSummary;
  link: LinkSummary;
  exchanges?: ExchangeRecord;
  /** The scan result is absent if the link is not scanned. */
  scan?: ScanResult;
}

export interface ProbeReport {
  /** When the report was made, in Unix milliseconds. */
  atMs: number;
  outgoing: OutgoingLink[];
  incoming: IncomingSession[];
  sender: SenderCounters;
  reflector: ReflectorCounters;
  /** Up to four addresses from which unknown senders have probed since the previous report. */
  callers: string[];
  /** The IDs of the peers whose probes arrive. */
  receiving?: string[];
  /** The IDs of the targets that cannot be probed, because no socket of their address family can be opened, and why. */
  skipped?: { ids: string[]; error: string };
  /** The scans' totals since the worker started, and the error if the last scan could not run. */
  scans?: { probes: number; bytes: number; error?: string };
}

export interface TargetSample {
  id: string;
  sample: ProbeSample;
}

export type FromWorker =
  | { type: "ready"; listening: ProbeEndpoint[] }
  | { type: "failed"; code: string; message: string }
  | { type: "samples"; samples: TargetSample[] }
  | { type: "report"; report: ProbeReport }
  | { type: "ping-sample"; sample: ProbeSample }
  | { type: "pinged"; result: PingResult | ScanFigures }
  | { type: "ping-failed"; code: string; message: string };
