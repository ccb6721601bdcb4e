/**
 * Defines the prober's settings and peers. All of them can be cloned into a worker. Times are in milliseconds, and
 * rates are per second.
 */
import type { ReflectorMode } from "../../beacon/quality/direction.js";
import { AUTHENTICATED, MAX_PACKET_BYTES } from "./stamp/stamp-layout.js";

export interface ProbeEndpoint {
  /** A numeric IPv4 or IPv6 address. The prober does not resolve names. */
  address: string;
  port: number;
}

/** A peer to probe. A change of any field starts a new STAMP session. */
export interface ProbeTarget extends ProbeEndpoint {
  /** A unique ID that the caller chooses. Samples and reports refer to it. */
  id: string;
  /** The HMAC key for authenticated mode. Without it the probes are unauthenticated. */
  key?: Uint8Array;
  reflector: ReflectorMode;
}

/**
 * A peer whose probes the reflector answers statefully: it numbers the replies, refuses replays and records the
 * exchanges.
 */
export interface KnownSender {
  id: string;
  address: string;
  /** The HMAC key. If it is present, only probes authenticated with it are answered. */
  key?: Uint8Array;
}

export interface ReflectorSettings {
  /** The maximum rate of replies to one peer. `burst` is the size of that token bucket. */
  answersPerSecond: number;
  burst: number;
  /** How many sessions are kept for one peer. The least recently used one is evicted first. */
  sessionsPerPeer: number;
  /** The total rate of stateless, unauthenticated replies to unknown senders. With 0, only known peers are answered. */
  openAnswersPerSecond: number;
}

/** A range of ports that includes both `first` and `last`. */
export interface PortRange {
  first: number;
  last: number;
}

export interface ProbeSettings {
  /** The addresses on which the reflector listens. If the list is empty, no reflector runs. */
  listen: ProbeEndpoint[];
  /** The sender's source address for each family. If one is absent, the kernel chooses. */
  source: { ipv4?: string; ipv6?: string };
  /** The ports that probes are sent from. If this is absent, the kernel chooses. */
  sourcePorts?: PortRange;
  /** The time between two probes to one peer. */
  intervalMs: number;
  /**
   * A probe without a reply after this time is lost. A peer gets its next probe only when the last one is answered or
   * lost.
   */
  timeoutMs: number;
  /** The random shift of each round of probes from its regular time, as a share (0..1) of the interval. */
  spacingJitter: number;
  /**
   * The number of initial probes to a peer that do not count as lost. A peer answers only known senders, and looks a
   * new one up when its first probe arrives.
   */
  warmUpProbes: number;
  /** The size of each probe's UDP payload, padded with zeros. A value below STAMP's base packet is raised to that. */
  packetBytes: number;
  /** When a peer tells the real departure of a reply. An extra packet gives each probe its own time at once. */
  followUpMode: "next-reply" | "extra-packet";
  /** The length of the sliding window for the node's summary. It is short, so that a broken link shows soon. */
  windowMs: number;
  /**
   * The length of the sliding window for link reports. The two nodes of a link publish up to one publish interval
   * apart, and their windows must overlap by half to be compared, so the window spans three intervals.
   */
  linkWindowMs: number;
  /** The time between two reports of the prober. They come more often just after the start. */
  reportMs: number;
  reflector: ReflectorSettings;
}

/** The standard port of RFC 8762, UDP 862, is not the default because binding it needs privileges. */
export const DEFAULT_PROBE_PORT = 8862;

/**
 * The limits on probes that a user requests. They keep such a run and the regular probes together within the peer's
 * `answersPerSecond`.
 */
export const ON_DEMAND_LIMITS = {
  count: { min: 1, max: 300 },
  intervalMs: { min: 100, max: 60_000 },
  timeoutMs: { min: 10, max: 60_000 },
  sizeBytes: { min: AUTHENTICATED.baseBytes, max: MAX_PACKET_BYTES },
};

export const DEFAULT_PROBE_SETTINGS: ProbeSettings = {
  listen: [{ address: "127.0.0.1", port: DEFAULT_PROBE_PORT }],
  source: {},
  intervalMs: 1000,
  timeoutMs: 1000,
  spacingJitter: 0.2,
  warmUpProbes: 0,
  packetBytes: 0,
  followUpMode: "next-reply",
  windowMs: 30_000,
  linkWindowMs: 300_000,
  reportMs: 5000,
  reflector: { answersPerSecond: 20, burst: 40, sessionsPerPeer: 4, openAnswersPerSecond: 0 },
};

const MIN_WINDOW_PROBES = 4;
const MIN_LINK_WINDOW_PROBES = 30;

/**
 * Returns the lengths of the two sliding windows. With a long probe interval they grow, so that they hold enough probes
 * to compute statistics and to judge a link.
 */
export function slidingWindowLengths(
  intervalMs: number,
  windowMs: number,
): Pick<ProbeSettings, "windowMs" | "linkWindowMs"> {
  return {
    windowMs: Math.max(windowMs, MIN_WINDOW_PROBES * intervalMs),
    linkWindowMs: Math.max(DEFAULT_PROBE_SETTINGS.linkWindowMs, MIN_LINK_WINDOW_PROBES * intervalMs),
  };
}
