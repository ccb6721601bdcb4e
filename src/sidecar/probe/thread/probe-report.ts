/** Defines the samples and periodic reports that a ProbeEngine emits. All of them can be structured-cloned. */
import type { ScanResult } from "../../../beacon/diagnosis/detect/loss.js";
import type { ExchangeRecord } from "../../../beacon/quality/exchange.js";
import type { LinkSummary, ProbeSample } from "../../../beacon/quality/statistics.js";
import type { IncomingSession, ReflectorCounters } from "../stamp/reflector.js";
import type { SenderCounters } from "../stamp/session-sender.js";
import type { RefusedSend } from "./refused-sends.js";

/** The measurements of the probes that this node sends to one peer. */
export interface OutgoingLink {
  /** The target ID, which is the peer's public key in hex. */
  id: string;
  /**
   * `summary` covers the last 30 s, for the node's own latency and loss. `link` covers five minutes, for the link
   * report.
   */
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
  /**
   * The host's delay: how long each probe that was answered since the previous report had waited between its arrival in
   * the kernel and its reading by this thread. It is empty without the kernel's timestamps.
   */
  hostDelaysUs?: number[];
  /** Up to four addresses from which unknown senders have probed since the previous report. */
  callers: string[];
  /** The IDs of the peers whose probes arrive. */
  receiving?: string[];
  /** The IDs of the targets that cannot be probed, because no socket of their address family can be opened, and why. */
  skipped?: { ids: string[]; error: string };
  /** The scans' totals since the worker started, and the error if the last scan could not run. */
  scans?: { probes: number; bytes: number; error?: string };
  /** The IDs of the peers that were found to limit the rate of probes since the previous report. */
  rateLimitingPeerIds?: string[];
  /** The packets that this host's kernel has lately refused to send. */
  refusedSends?: RefusedSend[];
}

export interface TargetSample {
  id: string;
  sample: ProbeSample;
}
