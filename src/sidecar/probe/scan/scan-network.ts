/**
 * Defines the network operations that a scan uses. stamp-network.ts implements them with sockets, and the simulation in
 * test/ with a model.
 */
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
}

/**
 * This is the number of the flow (source port) that the regular probes use. Every connection table on the path already
 * knows that flow, so a scan compares its new flows with it.
 */
export const STEADY_FLOW = 0;
/** A scan opens this many flows beside that of the regular probes, numbered from 1. Each has its own source port. */
export const SCAN_FLOW_COUNT = 32;
/**
 * A probe can ask the peer to scan the link from its side with at most this many rounds, because the field has 10 bits.
 */
export const MAX_REQUESTED_SCAN_ROUNDS = 1_023;

export interface ScanProbe {
  flow: number;
  /** The size of the IP packet. If this is absent, the probe is as small as possible. */
  bytes?: number;
}

export interface PendingProbeBatch {
  /** Resolves with the first reply, or at the timeout. */
  started: Promise<void>;
  /**
   * Says for each probe whether it got a reply in time. It is undefined if the result says nothing about the network,
   * because one of the two sidecars dropped probes itself or saturated the link.
   */
  replies: Promise<boolean[] | undefined>;
}

/**
 * The result of a TCP handshake. `refused` means that packets pass but nothing listens. `blocked` means no response, or
 * an ICMP error.
 */
export type Handshake = "connected" | "refused" | "blocked" | "unknown";

export interface ScanNetwork {
  /**
   * Runs `scan` while the sockets of the scan's extra source ports are open. Scans that overlap share them, and later
   * ones get other ports. Rejects if the sockets cannot be opened.
   */
  withFlows<T>(target: ScanTarget, scan: () => Promise<T>): Promise<T>;
  /**
   * Sends the probes at once, in this order. With `askRounds`, they ask the peer to scan the link from its side with
   * that many rounds.
   */
  exchange(target: ScanTarget, probes: readonly ScanProbe[], askRounds?: number): PendingProbeBatch;
  handshake(to: ProbeEndpoint): Promise<Handshake>;
}
