/** What passes between the prober's handle and its worker. Everything can be structured-cloned. */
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
  /** Those of the targets whose links are scanned. */
  scans?: ScanTarget[];
  /** Other peers that take scans and probe this host. */
  callers?: ScanTarget[];
}

/** Starts a worker; the first thing it is given. */
export interface WorkerStart extends ProbePeers {
  settings: ProbeSettings;
}

export type ToWorker =
  | { type: "peers"; peers: ProbePeers }
  | { type: "pause"; forMs: number }
  /** Probes one host more, on request. One at a time. */
  | { type: "ping"; options: PingOptions }
  /** Scans one host now, on request. It takes the place of a ping, and ends and fails like one. */
  | { type: "scan"; target: ScanTarget }
  | { type: "end-ping" }
  | { type: "stop" };

/** What was measured with one peer. It keeps this shape until the node signs it. */
export interface OutgoingLink {
  /** The peer's key. */
  id: string;
  /** Over the sliding windows of the headline and of the link halves, which end at the report. */
  summary: LinkSummary;
  link: LinkSummary;
  exchanges?: ExchangeRecord;
  /** Absent if the link is not scanned. */
  scan?: ScanResult;
}

export interface ProbeReport {
  /** Unix milliseconds. */
  atMs: number;
  outgoing: OutgoingLink[];
  incoming: IncomingSession[];
  sender: SenderCounters;
  reflector: ReflectorCounters;
  /** A few addresses from which unknown senders probed since the report before. */
  callers: string[];
  /** The IDs of the peers whose probes arrive. */
  receiving?: string[];
  /** The IDs of the targets that cannot be probed, because no socket of their address family can be opened, and why. */
  skipped?: { ids: string[]; error: string };
  /** What scans have sent since the start, and why the last one could not run. */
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
