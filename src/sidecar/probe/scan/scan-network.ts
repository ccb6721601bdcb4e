/**
 * Defines the network operations that a scan uses. stamp-network.ts implements them with sockets, and the simulation in
 * test/ with a model. Each operation sends at once, so the caller sets the pace.
 */
import type { EarlierLoss } from "../../../beacon/diagnosis/detect/loss.js";
import type { LinkFault } from "../../../beacon/records/record.js";
import type { TcpResult } from "../../self/tcp-test.js";
import type { ProbeEndpoint } from "../probe-settings.js";

/** A peer whose signed record says that it accepts scans. */
export interface ScanTarget extends ProbeEndpoint {
  /** The ID is the same as that of the peer's ProbeTarget. */
  id: string;
  key: Uint8Array;
  /** The smaller MTU of the two hosts. */
  mtu: number;
  /** The TCP endpoint of the peer's Consul gossip port. It is absent if the token may not read members. */
  gossip?: ProbeEndpoint;
  /** Whether Consul's gossip reports the peer as failed. */
  isFailed: boolean;
  /** True if the local agent responds, and reports the peer's agent as alive. */
  isGossiping?: true;
  /** A scan that begins with this target continues from here. */
  earlierLoss?: EarlierLoss;
  /** The bad paths to the peer that this node reports. The report can be older than the scan, as after a restart. */
  pathFault?: LinkFault;
}

/** A request to scan back counts in rounds of this many probes. One round asks only for a check of the link. */
export const PROBES_PER_REQUESTED_ROUND = 33;

/** A flow is a source port from which its target has not been probed lately. Several targets can share its socket. */
export interface ScanFlow {
  port?: number;
  /** Gives the port up. Probes that are under way still get their replies. */
  close(): void;
}

export interface ScanProbe {
  /** If this is absent, the probe uses the flow of the regular probes, which every connection table already knows. */
  flow?: ScanFlow | undefined;
  /** The size of the IP packet. If this is absent, the probe is as small as possible. */
  bytes?: number | undefined;
  /** Asks the peer to scan the link from its side with this many rounds. */
  askRounds?: number | undefined;
  /** Runs if the reply shows a stall of the peer's sidecar (peer-stalls.ts), even if it comes after the timeout. */
  onStall?: (() => void) | undefined;
}

/**
 * What a TCP test says about the link. `refused` means that packets pass but nothing listens. `blocked` stands for
 * every failure of the network.
 */
export type Handshake = "connected" | "refused" | "blocked" | "unknown";

export interface ScanNetwork {
  /** Opens a flow without sending anything. Rejects if no source port is free. */
  openFlow(target: ScanTarget): Promise<ScanFlow>;
  /**
   * Sends one probe, and resolves with whether it got a reply in time. The result is undefined if it says nothing about
   * the network, because one of the two sidecars dropped probes itself or saturated the link.
   */
  probe(target: ScanTarget, probe: ScanProbe): Promise<boolean | undefined>;
  handshake(to: ProbeEndpoint): Promise<TcpResult>;
  /** Moves the regular probes of this target to another source port. */
  replaceRegularPort(target: ScanTarget): Promise<void>;
}
