/**
 * Settings and peers of the prober, as its owner hands them over. All of it can be cloned into a
 * worker. Times are milliseconds, rates per second.
 */
import type { ReflectorMode } from "../../beacon/quality/direction.js";
import { AUTHENTICATED, MAX_PACKET_BYTES } from "./stamp/stamp-layout.js";

export interface ProbeEndpoint {
  /** A numeric IPv4 or IPv6 address; names are not resolved here. */
  address: string;
  port: number;
}

/** A peer to probe. A change of anything but `id` starts a new session. */
export interface ProbeTarget extends ProbeEndpoint {
  /** The owner's name for it, unique. */
  id: string;
  /** Authenticated mode with this key; without one unauthenticated. */
  key?: Uint8Array;
  reflector: ReflectorMode;
}

/** A peer whose probes are answered. They get a sequence of ours, replays are refused, and exchanges are recorded. */
export interface KnownSender {
  id: string;
  address: string;
  /** Only authenticated probes under this key. */
  key?: Uint8Array;
}

export interface ReflectorSettings {
  /** Answers to one peer. */
  answersPerSecond: number;
  burst: number;
  /** Sessions of one stateful peer that are kept; the least recently used goes first. */
  sessionsPerPeer: number;
  /** Stateless, unauthenticated answers to everybody unknown together; 0: known peers only. */
  openAnswersPerSecond: number;
}

/** Both ends are included. */
export interface PortRange {
  first: number;
  last: number;
}

export interface ProbeSettings {
  /** Where the reflector listens; empty: no reflector. */
  listen: ProbeEndpoint[];
  /** What the sender binds to, by family; the kernel chooses where absent. */
  source: { ipv4?: string; ipv6?: string };
  /** The ports that probes are sent from. If this is absent, the kernel chooses. */
  sourcePorts?: PortRange;
  /** Between two probes to one peer. */
  intervalMs: number;
  /** After it a probe is lost. A peer gets its next probe when the last one is answered or lost. */
  timeoutMs: number;
  /** Share of the interval, 0..1, by which a probe is moved at random from its even place. */
  spacingJitter: number;
  /**
   * So many first probes to a peer are not counted as lost: a peer answers only whom it knows, and reads who a new one
   * is when the first probe comes.
   */
  greetingProbes: number;
  /** At least the base packet; longer ones are padded with zeros. */
  packetBytes: number;
  /** Length of the sliding window of the headline: short, so that a cut link shows soon. */
  windowMs: number;
  /**
   * Length of the window of the link halves. Two ends write their halves up to a heartbeat apart and are compared
   * where their windows overlap by half, so this is three heartbeats.
   */
  linkWindowMs: number;
  /** Between two reports to the owner; they come sooner at first. */
  reportMs: number;
  reflector: ReflectorSettings;
}

/** UDP 862, the port of RFC 8762, needs privilege. */
export const DEFAULT_PROBE_PORT = 8862;

/**
 * Of a run that a user asks a sidecar for. With its usual probes, that stays within `answersPerSecond` of the other
 * end.
 */
export const ASKED_LIMITS = {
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
  greetingProbes: 0,
  packetBytes: 0,
  windowMs: 30_000,
  linkWindowMs: 300_000,
  reportMs: 5000,
  reflector: { answersPerSecond: 20, burst: 40, sessionsPerPeer: 4, openAnswersPerSecond: 0 },
};

const MIN_WINDOW_PROBES = 4;
const MIN_LINK_WINDOW_PROBES = 30;

/** With a long interval the windows grow, so that they hold enough probes for a value and for a verdict. */
export function windowsFor(intervalMs: number, windowMs: number): Pick<ProbeSettings, "windowMs" | "linkWindowMs"> {
  return {
    windowMs: Math.max(windowMs, MIN_WINDOW_PROBES * intervalMs),
    linkWindowMs: Math.max(DEFAULT_PROBE_SETTINGS.linkWindowMs, MIN_LINK_WINDOW_PROBES * intervalMs),
  };
}
