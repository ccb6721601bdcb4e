/** Declares the parts of a node's state that describe links: its probe address, its link reports and its coordinate. */
import { MAX_RTT_US, wholeUs } from "./beacon-codec.js";
import { probeExchangesField } from "./exchange-codec.js";
import {
  ADDRESS_RULE,
  converted,
  DEVICE_RULE,
  type Field,
  hex,
  int,
  list,
  trueOrAbsent,
  MAX_U32,
  matching,
  message,
  name,
  NAME_RULE,
  type RecordOf,
  optional,
  quotable,
  ratio,
  RecordError,
  stringEnum,
  text,
  time,
  allOrNone,
} from "../../../base/fields.js";
import { KEY_BYTES } from "../keys.js";
import { FAULT_CODES, type FaultCode } from "../fault-codes.js";

/** A network coordinate has 8 dimensions in Serf, so this limit is generous. */
const MAX_COORDINATE_DIMENSIONS = 16;
const MAX_COORDINATE_NS = 1e13;
/** A link report has at most this many faults, because every reader rejects a record with more. */
export const MAX_FAULTS = 8;
/**
 * A node signs at most this many faults that belong to none of its link reports, such as those of departed peers. They
 * take about 3 kB.
 */
export const MAX_FAULTS_OUTSIDE_LINK_REPORTS = 64;
const uint32Field = int(MAX_U32);
const microsecondsField: Field<number> = { ...int(MAX_RTT_US), write: wholeUs };
/** The size of an IP packet. */
export const packetSizeField = int(65_535);

const probeContactFields = {
  address: text,
  port: int(65_535, 1),
  /** The node's X25519 key for probes, in lower-case hex. */
  publicKey: { ...hex(KEY_BYTES), wire: "probe_key" },
};
export interface ProbeContact extends RecordOf<typeof probeContactFields> {}
export const probeContactField = allOrNone(probeContactFields, "probe_", ({ address }) => {
  if (address === "") throw new RecordError("probe_address", "is empty");
});

const coordinateFields = {
  vectorNs: list(int(MAX_COORDINATE_NS, -MAX_COORDINATE_NS), MAX_COORDINATE_DIMENSIONS),
  adjustmentNs: int(MAX_COORDINATE_NS, -MAX_COORDINATE_NS),
  heightNs: int(MAX_COORDINATE_NS),
  /** Serf's error estimate, between 0 and 2. */
  errorRatio: ratio("error_ppm", MAX_U32),
};
/** A Consul network coordinate (Vivaldi, as Serf computes it) in integer nanoseconds. */
export interface Coordinate extends RecordOf<typeof coordinateFields> {}
export const coordinateField = message(coordinateFields);

const faultFields = {
  /** A fault code that a later release adds is decoded as undefined. */
  what: converted(
    uint32Field,
    (number) => FAULT_CODES[number - 1],
    (what) => FAULT_CODES.indexOf(what) + 1,
  ),
  sinceMs: time,
  /** Absent while the fault is active. */
  untilMs: optional(time),
  /** The highest loss during the fault. */
  lossRatio: optional(ratio("loss_ppm")),
  rttUs: optional(microsecondsField),
  /** The usual round-trip time of a link that has become slow. */
  usualUs: optional(microsecondsField),
  /** If the link drops large packets, this is the size of the largest IP packet that passes. */
  packetBytes: optional(packetSizeField),
  /** The share of the flows that are affected, or of the replies that are late. */
  shareRatio: optional(ratio("share_ppm")),
  /** The number of interruptions of a flapping link. */
  interruptions: optional(uint32Field),
  /** True if a TCP handshake succeeds although no probe gets a reply. */
  tcpPasses: trueOrAbsent,
  /**
   * True if the link never got faster again: after a day, its higher round-trip time was accepted as normal and the
   * fault was closed.
   */
  becameUsual: trueOrAbsent,
  /** True if the fault was still active when probing stopped, so its end is not a recovery. */
  isCutShort: { ...trueOrAbsent, wire: "cut_short" },
  /** True if a firewall answers TCP connections with an error. */
  isRejected: { ...trueOrAbsent, wire: "rejected" },
  /** True if a TCP handshake succeeds, and no later packet passes. */
  isStalled: { ...trueOrAbsent, wire: "stalled" },
  /** True if new TCP connections pass while new flows of probes do not. */
  newTcpPasses: trueOrAbsent,
};
/** One of a link's two nodes signs this fault. Its times are Unix milliseconds on that node's clock. */
export interface LinkFault extends RecordOf<typeof faultFields> {
  what: FaultCode;
}
const faultListField = converted(
  message({ isJudged: { ...trueOrAbsent, wire: "judged" }, faults: list(message(faultFields), MAX_FAULTS) }),
  ({ isJudged, faults }): readonly LinkFault[] | undefined =>
    isJudged ? faults.filter((each): each is LinkFault => each.what !== undefined) : undefined,
  (faults) => ({ isJudged: true as const, faults }),
);

/** A fault of the link to the node named `peer`. */
export interface PeerFault {
  peer: string;
  fault: LinkFault;
}
export const peerFaultField = message({ peer: name, fault: message(faultFields) });
export const otherFaultsField = converted(
  // The limit is generous because later releases can sign more faults than this one.
  list(peerFaultField, 8 * MAX_FAULTS_OUTSIDE_LINK_REPORTS),
  (all): readonly PeerFault[] | undefined => {
    const known = all.filter((each): each is PeerFault => each.fault.what !== undefined);
    return known.length === 0 ? undefined : known;
  },
  (all) => all,
);

/**
 * A TCP test gets no reply (`blocked`), an ICMP error (`rejected`) or a reset (`refused`), or nothing passes after its
 * handshake (`stalled`).
 */
export const TCP_FAILURES = ["blocked", "rejected", "refused", "stalled"] as const;
export type TcpFailure = (typeof TCP_FAILURES)[number];

const portField = int(65_535, 1);
const unreachedServerFields = {
  address: text,
  port: portField,
  failure: stringEnum(TCP_FAILURES),
  sinceMs: time,
  /** The node whose server answers at the node's address, but advertises another one. */
  advertiser: quotable(NAME_RULE),
};
/** A node's agent has lacked its servers since `sinceMs`, and the test of this server's RPC port has failed. */
export interface UnreachedServer extends RecordOf<typeof unreachedServerFields> {}
/** The advice has the address in a command, so a server without an IP address is read as absent. */
export const unreachedServerField = converted(
  message(unreachedServerFields),
  (server) => (ADDRESS_RULE.test(server.address) ? server : undefined),
  (server) => server,
);

export const MAX_HOPS = 16;
export const MAX_TRACED_PORTS = 8;
export const MAX_TRACES = 4;
const flowTraceFields = {
  sourcePort: portField,
  /** The routers' addresses up to the last one that answered, and `*` for those that did not. */
  hops: list(matching(/^(\*|[0-9a-f.:]{2,45})$/), MAX_HOPS),
  /** True if the last hop answered "administratively prohibited". */
  isRejected: { ...trueOrAbsent, wire: "rejected" },
};
export interface FlowTrace extends RecordOf<typeof flowTraceFields> {}
const pathTraceFields = {
  peer: name,
  atMs: time,
  /** The flows go from the UDP source ports `failingPorts` to this port of the peer. */
  port: portField,
  failingPorts: list(portField, MAX_TRACED_PORTS),
  /** The traces are absent if traceroute is not installed. A dead link has no passing flow. */
  failing: optional(message(flowTraceFields)),
  passing: optional(message(flowTraceFields)),
  /** The node's own bridge to which it routes the peer's address. */
  bridge: quotable(DEVICE_RULE),
};
/** One end of a link says where its flows fail. */
export interface PathTrace extends RecordOf<typeof pathTraceFields> {}
export const pathTraceField = message(pathTraceFields);

const scanCoverageFields = {
  /** The scan of the link tried this many source ports, each of which can take another network path. */
  paths: uint32Field,
  /** The size of the largest IP packet that passed. */
  packetBytes: optional(packetSizeField),
  /** True if the TCP test of the peer's gossip port passed. */
  tcp: trueOrAbsent,
};
/** What the last scan (a test of many source ports and packet sizes) found to work on a link. */
export interface ScanCoverage extends RecordOf<typeof scanCoverageFields> {}

/** True if the times come from the kernels' timestamps. Otherwise they can include the hosts' wait for a CPU. */
const isExactField = { ...trueOrAbsent, wire: "exact" };

const currentValuesFields = {
  lossRatio: ratio("loss_ppm"),
  /** The round-trip time is absent if no probe got a reply. */
  rtt: allOrNone({ p50Us: microsecondsField, p95Us: microsecondsField }, "rtt_"),
  jitterUs: optional(microsecondsField),
  /** While the link has a packet loss fault, this counts the probes that were lost on the way to the peer and back. */
  direction: allOrNone({ forwardLost: uint32Field, backwardLost: uint32Field }),
  isExact: isExactField,
  /** The link's usual median round-trip time. It is present only if both it and the current times are exact. */
  usualUs: optional(microsecondsField),
};
/** One of a link's two nodes reports this current loss, round-trip time and jitter (diagnosis/detect/present.ts). */
export interface CurrentLinkValues extends RecordOf<typeof currentValuesFields> {}

const reportFields = {
  /** `peerKey` is the peer's whole public key in lower-case hex, and `peer` is its node name. */
  peerKey: hex(KEY_BYTES),
  peer: name,
  /** The report covers the time from `startMs` to `endMs`, in Unix milliseconds on the signer's clock. */
  startMs: time,
  endMs: time,
  sent: uint32Field,
  received: uint32Field,
  duplicates: uint32Field,
  reordered: uint32Field,
  /** The length of the longest run of lost probes. */
  longestBurst: uint32Field,
  /**
   * The lost probes by direction. Absent if the peer's STAMP reflector is stateless, and so does not number its
   * replies.
   */
  direction: allOrNone({ forwardLost: uint32Field, backwardLost: uint32Field }),
  /** The round-trip time is absent if no probe got a reply. */
  rtt: allOrNone(
    { minUs: microsecondsField, p50Us: microsecondsField, p95Us: microsecondsField, p99Us: microsecondsField },
    "rtt_",
    ({ minUs, p50Us, p95Us, p99Us }) => {
      if (!(minUs <= p50Us && p50Us <= p95Us && p95Us <= p99Us))
        throw new RecordError("rtt_p50_us", "percentiles out of order");
    },
  ),
  jitterUs: optional(microsecondsField),
  pdv: allOrNone({ p95Us: microsecondsField, p99Us: microsecondsField }, "pdv_"),
  isExact: isExactField,
  outgoing: optional(probeExchangesField),
  incoming: optional(probeExchangesField),
  /**
   * The link's faults of the last day, newest first. It is absent if the signer does not probe the peer or runs release
   * 0.1.
   */
  faults: { ...faultListField, wire: "" },
  /** True if the signer suspects a fault but has not confirmed it, so the link is neither good nor bad. */
  isUndecided: { ...trueOrAbsent, wire: "undecided" },
  /**
   * The signer has measured the link since this time. It cannot detect a slowdown that began earlier, because it takes
   * that round-trip time as normal.
   */
  watchedSinceMs: optional(time),
  /** True if the peer's probes reach the signer. */
  isReceiving: { ...trueOrAbsent, wire: "receiving" },
  scanned: optional(message(scanCoverageFields)),
  /** The current values are absent if the signer has no recent probe to the peer. */
  present: optional(message(currentValuesFields)),
};
/**
 * A link report has one node's measurements of a link over a time window. quality/statistics.ts explains each value.
 */
export interface SignedLinkReport extends RecordOf<typeof reportFields> {}
export const linkReportField = message(reportFields, ({ sent, received, startMs, endMs, rtt }) => {
  if (received > sent) throw new RecordError("received", `${received} of ${sent} sent`);
  if (endMs < startMs) throw new RecordError("end_ms", "before start_ms");
  // The opposite case is valid: a reply can lack a usable round-trip time.
  if (rtt !== undefined && received === 0)
    throw new RecordError("rtt_p50_us", "is set, although no reply was received");
});
