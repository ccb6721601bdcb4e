/** The parts of a node state about links: where the node is probed, its measurements, its coordinate. */
import { MAX_US } from "./beacon-codec.js";
import { exchanges } from "./exchange-codec.js";
import {
  as,
  hex,
  int,
  list,
  mark,
  MAX_U32,
  message,
  name,
  type Of,
  optional,
  ratio,
  RecordError,
  rounded,
  text,
  time,
  together,
} from "./fields.js";
import { KEY_BYTES } from "./keys.js";
import { FAULT_CODES, type FaultCode } from "./record.js";

/** Serf works in 8 dimensions. */
const MAX_DIMENSIONS = 16;
const MAX_NS = 1e13;
/** A link has at most so many faults. Readers of release 0.2 refuse a record with more. */
export const MAX_FAULTS = 8;
/** A node signs at most so many faults beside those of its links: about 3 kB. */
export const MAX_OTHER_FAULTS = 64;
const count = int(MAX_U32);
const us = rounded(MAX_US);
/** The size of an IP packet. */
export const packetBytes = int(65_535);

const contact = {
  address: text,
  port: int(65_535, 1),
  /** X25519, in lower-case hex. */
  publicKey: { ...hex(KEY_BYTES), wire: "probe_key" },
};
export interface ProbeContact extends Of<typeof contact> {}
export const probe = together(contact, "probe_", ({ address }) => {
  if (address === "") throw new RecordError("probe_address", "is empty");
});

const coordinateFields = {
  vectorNs: list(int(MAX_NS, -MAX_NS), MAX_DIMENSIONS),
  adjustmentNs: int(MAX_NS, -MAX_NS),
  heightNs: int(MAX_NS),
  /** Serf's, 0..2. */
  errorRatio: ratio("error_ppm", MAX_U32),
};
/** Consul network coordinate (Vivaldi, as Serf computes it) in integer nanoseconds. */
export interface Coordinate extends Of<typeof coordinateFields> {}
export const coordinate = message(coordinateFields);

const fault = {
  /** A kind that a later release adds is unknown here. */
  what: as(
    count,
    (number) => FAULT_CODES[number - 1],
    (what) => FAULT_CODES.indexOf(what) + 1,
  ),
  sinceMs: time,
  /** Absent while it lasts. */
  untilMs: optional(time),
  /** At its worst. */
  lossRatio: optional(ratio("loss_ppm")),
  rttUs: optional(us),
  /** Of a slow link. */
  usualUs: optional(us),
  /** The largest IP packet that passes, if large ones do not. */
  packetBytes: optional(packetBytes),
  /** The share of the flows that is affected, or of the replies that are late. */
  shareRatio: optional(ratio("share_ppm")),
  /** How often a flapping link was interrupted. */
  interruptions: optional(count),
  /** A TCP handshake succeeds while no probe gets a reply. */
  tcpPasses: mark,
  /** A delay lasted for a day, and ended by becoming the usual round trip. */
  becameUsual: mark,
  /** The fault still lasted when the link was probed last, so its end is not a recovery. */
  isCutShort: { ...mark, wire: "cut_short" },
};
/** What was wrong with a link, as one of its ends saw it. Unix milliseconds by that end's clock. */
export interface LinkFault extends Of<typeof fault> {
  what: FaultCode;
}
const judgement = as(
  message({ isJudged: { ...mark, wire: "judged" }, faults: list(message(fault), MAX_FAULTS) }),
  ({ isJudged, faults }): readonly LinkFault[] | undefined =>
    isJudged ? faults.filter((each): each is LinkFault => each.what !== undefined) : undefined,
  (faults) => ({ isJudged: true as const, faults }),
);

/** A fault of the link with this peer, by its node name. */
export interface PeerFault {
  peer: string;
  fault: LinkFault;
}
export const peerFault = message({ peer: name, fault: message(fault) });
export const otherFaults = as(
  // Later releases can sign more than this one does.
  list(peerFault, 8 * MAX_OTHER_FAULTS),
  (all): readonly PeerFault[] | undefined => {
    const known = all.filter((each): each is PeerFault => each.fault.what !== undefined);
    return known.length === 0 ? undefined : known;
  },
  (all) => all,
);

const coverage = {
  /** How many source ports were tried. */
  paths: count,
  /** The largest IP packet that was tried and passed. */
  packetBytes: optional(packetBytes),
  /** A TCP handshake with the peer's gossip port succeeded. */
  tcp: mark,
};
/** What the last scan of a link found in order. */
export interface ScanCoverage extends Of<typeof coverage> {}

const present = {
  lossRatio: ratio("loss_ppm"),
  /** Absent without a reply. */
  rtt: together({ p50Us: us, p95Us: us }, "rtt_"),
  jitterUs: optional(us),
  /** How many of the steady probes were lost each way, while a loss lasts. */
  direction: together({ forwardLost: count, backwardLost: count }),
};
/** How a link is now, by one of its ends (quality/present.ts). */
export interface LinkPresent extends Of<typeof present> {}

const half = {
  /** Lower-case hex of the peer's whole key, and its node name for people. */
  peerKey: hex(KEY_BYTES),
  peer: name,
  /** Unix milliseconds by the clock of the node that signs. */
  startMs: time,
  endMs: time,
  sent: count,
  received: count,
  duplicates: count,
  reordered: count,
  /** Longest run of lost probes. */
  longestBurst: count,
  /** Absent if the reflector has no sequence of its own. */
  direction: together({ forwardLost: count, backwardLost: count }),
  /** Absent if no probe was answered. */
  rtt: together({ minUs: us, p50Us: us, p95Us: us, p99Us: us }, "rtt_", ({ minUs, p50Us, p95Us, p99Us }) => {
    if (!(minUs <= p50Us && p50Us <= p95Us && p95Us <= p99Us))
      throw new RecordError("rtt_p50_us", "percentiles out of order");
  }),
  jitterUs: optional(us),
  pdv: together({ p95Us: us, p99Us: us }, "pdv_"),
  outgoing: optional(exchanges),
  incoming: optional(exchanges),
  /** What was wrong in the last day, the newest first. Absent: this end does not judge, as in earlier releases. */
  faults: { ...judgement, wire: "" },
  /** This end suspects a fault and has not confirmed it yet, so the link is neither good nor bad. */
  isUndecided: { ...mark, wire: "undecided" },
  /** Since when this end knows the round trip. A link that is younger than a delay takes that delay as usual. */
  watchedSinceMs: optional(time),
  /** The peer's probes arrive at this end. */
  isReceiving: { ...mark, wire: "receiving" },
  scanned: optional(message(coverage)),
  /** Absent if this end does not probe, or is of release 0.2. */
  present: optional(message(present)),
};
/** One host's measurements of a link, over a time window. statistics.ts explains each value. */
export interface SignedLinkHalf extends Of<typeof half> {}
export const linkHalf = message(half, ({ sent, received, startMs, endMs, rtt }) => {
  if (received > sent) throw new RecordError("received", `${received} of ${sent} sent`);
  if (endMs < startMs) throw new RecordError("end_ms", "before start_ms");
  // An answer without a round trip is possible: its time was discarded because the event loop had stalled.
  if (rtt !== undefined && received === 0) throw new RecordError("rtt_p50_us", "a round trip without an answer");
});
