/**
 * What a scan needs of the network. stamp-network.ts implements it with sockets, and the simulation in test/ with a
 * model.
 */
import type { ProbeEndpoint } from "../probe-settings.js";

/** A peer that has signed that it takes scans. */
export interface ScanTarget extends ProbeEndpoint {
  /** The same as that of its ProbeTarget. */
  id: string;
  key: Uint8Array;
  /** The smaller MTU of the two hosts. */
  mtu: number;
  /** Where its Consul agent accepts TCP for gossip. Absent if the token may not read members. */
  gossip?: ProbeEndpoint;
  /** Consul's gossip calls the peer failed. */
  isFailed: boolean;
}

/** The flow of the steady probes. It is known to every connection table on the path, so it is a scan's control. */
export const STEADY_FLOW = 0;
/** A scan has so many more flows, numbered from 1. Each has a source port of its own. */
export const NEW_FLOWS = 32;
/** The most rounds for which a probe can ask. */
export const MAX_ASKED_ROUNDS = 1_023;

export interface ScanProbe {
  flow: number;
  /** The size of the IP packet. If this is absent, the probe is as small as possible. */
  bytes?: number;
}

export interface Exchange {
  /** Resolves with the first reply, or at the timeout. */
  started: Promise<void>;
  /**
   * For each probe, whether it got a reply in time. Undefined if the result says nothing about the network, because one
   * of the two sidecars dropped probes itself or filled the link.
   */
  replies: Promise<boolean[] | undefined>;
}

/** `refused`: the packets pass, and no agent listens. `blocked`: no reply, or an ICMP error. */
export type Handshake = "connected" | "refused" | "blocked" | "unknown";

export interface ScanNetwork {
  /**
   * Runs `scan` while the new flows are open. Scans that overlap share them, and later ones get other source ports.
   * Rejects if they cannot be opened.
   */
  withFlows<T>(target: ScanTarget, scan: () => Promise<T>): Promise<T>;
  /** Sends the probes at once, in this order. With `askRounds`, they ask the peer to scan back with so many rounds. */
  exchange(target: ScanTarget, probes: readonly ScanProbe[], askRounds?: number): Exchange;
  handshake(to: ProbeEndpoint): Promise<Handshake>;
}
