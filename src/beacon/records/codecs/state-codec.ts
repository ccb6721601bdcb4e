/** Encodes and decodes a node's state: the large signed record with its links, workloads and other details. */
import { ibrl } from "../../../proto/messages.js";
import { recordHeaderFields, MAX_PRICE_MICRO_USD_PER_GB, MAX_RTT_US } from "./beacon-codec.js";
import {
  ADDRESS_RULE,
  converted,
  DEVICE_RULE,
  nonEmpty,
  flag,
  hex,
  int,
  list,
  matching,
  MAX_U32,
  message,
  name,
  type RecordOf,
  optional,
  payload,
  PPM,
  quotable,
  ratio,
  RecordError,
  rounded,
  text,
  time,
  stringEnum,
  trueOrAbsent,
} from "../../../base/fields.js";
import { KEY_BYTES } from "../keys.js";
import {
  coordinateField,
  linkReportField,
  MAX_TRACES,
  otherFaultsField,
  packetSizeField,
  pathTraceField,
  probeContactField,
  unreachedServerField,
} from "./link-codec.js";
import { DESTINATIONS, MAX_NAMED_PRICES, type Prices } from "../prices.js";
import { MAX_BANDWIDTH_TESTS, MAX_LINKS, MAX_WORK_OUTCOMES } from "../limits.js";
import {
  encodeBatches,
  batchReferences,
  MAX_WORKLOADS,
  workloadField,
  workloadBatchesField,
} from "./workload-codec.js";
import { handshakeFields } from "./handshake-codec.js";
import { reachFields } from "./reach-codec.js";
import { watchdogFields } from "./watchdog-codec.js";

const MAX_POLICY_TAGS = 16;
const uint32Field = int(MAX_U32);

/** The count on the wire distinguishes an empty list of workloads from an unknown one. */
const workloadListField = converted(
  message({ workloadCount: optional(int(MAX_WORKLOADS)), workloads: list(workloadField, MAX_WORKLOADS) }, (counted) => {
    if (counted.workloads.length !== (counted.workloadCount ?? 0))
      throw new RecordError("workload_count", `does not match the ${counted.workloads.length} listed workloads`);
  }),
  (counted) => (counted.workloadCount === undefined ? undefined : counted.workloads),
  (listed) => ({ workloadCount: listed.length, workloads: listed }),
);

const policyFields = {
  /** The ID is `name@` and the first 16 hex digits of the policy's SHA-256, so equal IDs mean equal policies. */
  id: { ...text, wire: "policy_id" },
  tags: list(text, MAX_POLICY_TAGS),
  enforcement: { ...stringEnum(["enforce", "permissive"]), wire: "enforcement_level" },
};
export interface PolicyContext extends RecordOf<typeof policyFields> {}
const policyField = message(policyFields);

const workOutcomeFields = {
  /** The public key of the node that was given the work, in lower-case hex. */
  peerKey: hex(KEY_BYTES),
  ran: uint32Field,
  /**
   * The number of workloads that failed on the peer but then ran elsewhere. A workload that fails everywhere is not the
   * peer's fault.
   */
  failed: uint32Field,
};
/** The node that placed workloads on a peer reports how many of them ran or failed there. */
export interface WorkOutcome extends RecordOf<typeof workOutcomeFields> {}

const observationFields = {
  /** The peer is identified by its node name. */
  peer: name,
  scorePpm: int(PPM),
};
/**
 * An observation is the reputation score that a node last measured for a peer that it has stopped probing
 * (quality/reputation.ts).
 */
export interface Observation extends RecordOf<typeof observationFields> {}

/** The signer has observed this of another node in the last 30 days (quality/uptime.ts). */
export interface UptimeReport {
  /** The first 8 bytes of the observed node's public key, in lower-case hex. */
  keyId: string;
  observedS: number;
  /** The share of the observed time for which the node was down. */
  downPpm: number;
}
const KEY_ID_DIGITS = 16;
const uptimeColumns = {
  keyIds: hex(0, (MAX_LINKS * KEY_ID_DIGITS) / 2),
  observedS: list(uint32Field, MAX_LINKS),
  downPpm: list(int(PPM), MAX_LINKS),
};
/** The wire has one column for each value, because a reader would otherwise decode 100 more messages for each node. */
const uptimesField = converted(
  message(uptimeColumns, ({ keyIds, observedS, downPpm }) => {
    if (keyIds.length !== KEY_ID_DIGITS * observedS.length || downPpm.length !== observedS.length)
      throw new RecordError("key_ids", "must have as many entries as observed_s and down_ppm");
  }),
  ({ keyIds, observedS, downPpm }): readonly UptimeReport[] =>
    observedS.map((seconds, i) => ({
      keyId: keyIds.slice(i * KEY_ID_DIGITS, (i + 1) * KEY_ID_DIGITS),
      observedS: seconds,
      downPpm: downPpm[i] as number,
    })),
  (reports) => ({
    keyIds: reports.map(({ keyId }) => keyId).join(""),
    observedS: reports.map(({ observedS }) => observedS),
    downPpm: reports.map(({ downPpm }) => downPpm),
  }),
);

export const bandwidthTestFields = {
  /** Both nodes record the test under the same ID. */
  id: uint32Field,
  /** The other node's name. */
  peer: name,
  endedAtMs: time,
  /** The rate that the receiver measured. It is absent if the peer could not be tested. */
  kbit: optional(uint32Field),
  /** True if the rate had levelled off. Otherwise the sender may be faster than `kbit`. */
  isSteady: { ...flag, wire: "steady" },
  /** True if the signer was the sender, which is the node under test. */
  hasSent: { ...flag, wire: "sent" },
};
/** In a bandwidth test, one node sends to another as fast as it can for about a second. Both sign the result. */
export interface BandwidthTest extends RecordOf<typeof bandwidthTestFields> {}

/** A later release can sign counters that this one does not know, so their names are not an enum. */
const counterField = matching(/^[a-z0-9-]{1,32}$/);
/** A state has at most this many entries in each list of counters, causes, ports and busy periods. */
export const MAX_CAUSES = 32;

const causeFields = {
  /** The name of an entry in diagnosis/causes/sources.ts. */
  counter: counterField,
  /** The network interface is absent for a counter of the whole node. */
  device: nonEmpty(matching(DEVICE_RULE)),
  /** The node's kernel has refused to send packets to this peer. Absent for other counters. */
  peer: optional(name),
  /** The counter's rise between the two times. */
  count: int(),
  sinceMs: time,
  untilMs: time,
};
/** A cause is one of a node's own counters that rose with a fault, well above its usual rate. */
export interface Cause extends RecordOf<typeof causeFields> {}

const counterReportFields = { read: list(counterField, MAX_CAUSES), causes: list(message(causeFields), MAX_CAUSES) };
/** The report names the counters that the node read, and the causes among them. */
export interface CounterReport extends RecordOf<typeof counterReportFields> {}

export const MAX_AGENT_FAULTS = 8;
const agentFaultFields = { cause: text, node: name, address: text, sinceMs: time };
/** The Consul agent on `node`, which advertises `address`, has a fault. A reader ignores a cause that it does not know. */
export interface AgentFault extends RecordOf<typeof agentFaultFields> {}
/** The advice has the address in a command, so a fault without an IP address is skipped. */
const agentFaultsField = converted(
  list(message(agentFaultFields), MAX_AGENT_FAULTS),
  (all): readonly AgentFault[] | undefined => {
    const valid = all.filter(({ address }) => ADDRESS_RULE.test(address));
    return valid.length === 0 ? undefined : valid;
  },
  (all) => all,
);

export const MAX_CLOCK_CLAIMS = 8;
const clockClaimFields = { node: name, offsetMs: int(Number.MAX_SAFE_INTEGER, -Number.MAX_SAFE_INTEGER) };
/** The clock of `node` is ahead by at least `offsetMs`, or behind if that is negative. */
export interface ClockClaim extends RecordOf<typeof clockClaimFields> {}

const slowPortFields = {
  device: matching(DEVICE_RULE),
  mbit: uint32Field,
  /** The higher speed that the port had before. Absent if only the duplex mode is wrong. */
  formerMbit: optional(uint32Field),
  isHalfDuplex: { ...trueOrAbsent, wire: "half_duplex" },
};
export interface SlowPort extends RecordOf<typeof slowPortFields> {}

const busyPeriodFields = {
  sinceMs: time,
  /** Absent while the traffic lasts. */
  untilMs: optional(time),
  /** The mean rate in the direction that jumped. */
  kbit: rounded(MAX_U32),
  isSending: { ...flag, wire: "sending" },
};
/** In a busy period, a jump in the node's own traffic came with a delay on its links. */
export interface BusyPeriod extends RecordOf<typeof busyPeriodFields> {}

const priceField = int(MAX_PRICE_MICRO_USD_PER_GB);
const namedPricesField = nonEmpty(list(message({ name: text, microUsdPerGb: priceField }), MAX_NAMED_PRICES));
const pricesField = converted(
  message({
    ...Object.fromEntries(DESTINATIONS.map((destination) => [destination, optional(priceField)])),
    ranges: namedPricesField,
    incoming: namedPricesField,
  }),
  (all): Prices | undefined => (Object.keys(all).length === 0 ? undefined : all),
  (all) => all,
);

export const MAX_DOWN_WORKLOADS = 10;
const downWorkloadFields = {
  id: text,
  name: text,
  node: text,
  status: text,
  reason: text,
  sinceMs: time,
  decisionId: text,
};
export interface DownWorkload extends RecordOf<typeof downWorkloadFields> {}

const nodeStateFields = {
  ...recordHeaderFields,
  /** The Consul node ID (a UUID). */
  nodeId: text,
  address: text,
  /** The UUID of the node's Nomad client. It is absent if no Nomad client responds. */
  nomadNodeId: nonEmpty(text),
  /**
   * Absent if Nomad does not respond. Also absent if the workloads are stored in separate batches that the reader has
   * not fetched yet (consul-documents.ts).
   */
  workloads: { ...workloadListField, wire: "" },
  /**
   * With more than ten workloads, the state has only the hashes of separately stored batches of them. Otherwise the
   * field is absent.
   */
  batches: workloadBatchesField,
  /** Peers send their probes to this address. It is absent if the node does not reply to probes. */
  probe: probeContactField,
  links: nonEmpty(list(linkReportField, MAX_LINKS)),
  coordinate: optional(coordinateField),
  /** The cluster policy that the node applies. Absent if it has none. */
  policy: optional(policyField),
  /** The results of the workloads that this node placed, sorted by peer key. It is absent rather than empty. */
  workOutcomes: nonEmpty(
    list(
      message(workOutcomeFields, ({ ran, failed }) => {
        if (ran + failed === 0) throw new RecordError("ran", "ran and failed must not both be 0");
      }),
      MAX_WORK_OUTCOMES,
      (a, b) => a.peerKey < b.peerKey,
    ),
  ),
  /**
   * The last reputation scores that this node gave to peers that are not in `links`, sorted by name. It is absent
   * rather than empty.
   */
  observations: nonEmpty(list(message(observationFields), MAX_LINKS, (a, b) => a.peer < b.peer)),
  /**
   * The random seeds that select the peers that rate this node's reputation (quality/draw.ts). The current seed comes
   * first, then the next one.
   */
  draws: nonEmpty(list(hex(8), 2)),
  /** The tests are sorted by their end. The list is absent rather than empty. */
  bandwidthTests: nonEmpty(
    list(message(bandwidthTestFields), MAX_BANDWIDTH_TESTS, (a, b) => a.endedAtMs <= b.endedAtMs),
  ),
  /** The zone comes from the node's metadata in Consul or Nomad. */
  zone: nonEmpty(text),
  /** Absent if no destination has a price of its own. */
  prices: optional(pricesField),
  /** The signing sidecar's version, such as 0.14.0. The states in exports of release 0.1 lack it. */
  version: optional(matching(/^[\w.+-]{1,64}$/)),
  /**
   * The node replies to path MTU probes in IP packets of up to this many bytes. If the field is absent, peers must not
   * scan it with such probes.
   */
  scanMtu: optional(packetSizeField),
  /** The rack comes from the node's metadata in Consul. */
  rack: nonEmpty(text),
  /** At this time the sidecar last detected that it had stalled or got too little CPU time. */
  stalledAtMs: optional(time),
  /** The node receives probes from this address, which belongs to no node of the cluster. */
  unknownSender: quotable(ADDRESS_RULE),
  /** The last day's faults that are not in `links`, such as those of departed peers. It is absent rather than empty. */
  otherFaults: otherFaultsField,
  /** Present while the Nomad client lacks its servers, and none of their RPC ports is open. */
  unreachedNomadServer: optional(unreachedServerField),
  /** The Nomad client answered earlier, was not drained, and has been unreachable for minutes since this time. */
  nomadDownSinceMs: optional(time),
  /** The sidecar has seen its Nomad client's drain complete, so the node may vanish. A Consul server never says so. */
  isDrained: { ...trueOrAbsent, wire: "drained" },
  /** The warnings of the node's Consul agent show these faults. The list is absent rather than empty. */
  agentFaults: agentFaultsField,
  /** True if the node's agent is Consul's leader, and the sidecar reads its warnings. */
  watchesRaft: trueOrAbsent,
  /** This node if it is behind most of its peers, and otherwise the peers that are ahead. */
  clockClaims: nonEmpty(list(message(clockClaimFields), MAX_CLOCK_CLAIMS)),
  /** True during a long outage of Consul's servers or while this node's writes fail, and for 30 s after. */
  hasLackedServers: trueOrAbsent,
  /** The traces of links that are dead or have dead paths. The list is absent rather than empty. */
  traces: nonEmpty(list(pathTraceField, MAX_TRACES)),
  /** In the minute before `stalledAtMs`, this share of the sidecar's timers fired late, with this median delay. */
  stalls: optional(message({ shareRatio: ratio("share_ppm"), delayUs: rounded(MAX_RTT_US) })),
  /** True if the sidecar stalls so much that it begins no fault from its regular probes. */
  isTooBusy: { ...trueOrAbsent, wire: "too_busy" },
  /** How long the last minute's probes waited for the sidecar. Absent without the kernel's timestamps. */
  hostDelay: optional(message({ p50Us: rounded(MAX_RTT_US), p95Us: rounded(MAX_RTT_US) })),
  /** Since this time, `hostDelay` shows that the sidecar is short of CPU time. Such a node also signs `isTooBusy`. */
  starvedSinceMs: optional(time),
  /** Releases up to 0.14 sign this beside `scanMtu`. */
  pacesScans: trueOrAbsent,
  /** The report is present only while one of the node's links has a fault. */
  counters: optional(message(counterReportFields)),
  /** The node cannot open sockets. The resource is named in diagnosis/causes/shortages.ts. */
  shortage: optional(message({ resource: counterField, sinceMs: time })),
  /** The ports that have negotiated a lower speed than they had, or half duplex. */
  slowPorts: nonEmpty(list(message(slowPortFields), MAX_CAUSES)),
  /** The list covers the last day, and the newest period is last. */
  busyPeriods: nonEmpty(list(message(busyPeriodFields), MAX_CAUSES)),
  /** True if this node sends the notifications, and one of them has waited for minutes. */
  hasOverdueMessage: trueOrAbsent,
  /** The number of placed workloads that should run and do not. The list has those that have been down longest. */
  downWorkloads: optional(
    message({ count: int(MAX_U32, 1), oldest: list(message(downWorkloadFields), MAX_DOWN_WORKLOADS) }),
  ),
  ...watchdogFields,
  ...handshakeFields,
  ...reachFields,
  /** Absent if the node has no history of any other. */
  uptimes: optional(uptimesField),
};
export interface NodeState extends RecordOf<typeof nodeStateFields> {}

const nodeStateCodec = payload(
  () => ibrl.v1.NodeState,
  message(nodeStateFields, (state) => {
    if (state.batches !== undefined && state.workloads !== undefined)
      throw new RecordError("workload_batches", "must not be set if the state lists its workloads inline");
  }),
);
/** Throws RecordError if the payload is not a valid state. */
export const decodeState = nodeStateCodec.decode;

export function encodeState({ workloads: all, ...state }: NodeState): Uint8Array {
  if (all === undefined) return nodeStateCodec.encode(state);
  const { batches: _, ...rest } = state;
  const named = batchReferences(encodeBatches(all), all.length);
  return nodeStateCodec.encode(named === undefined ? { ...rest, workloads: all } : { ...rest, batches: named });
}

/** Converts the policy context to its protobuf message, which has the same fields as in Vistara Hypercore. */
export function policyMessage(context: PolicyContext) {
  return policyField.write(context) as ibrl.v1.PolicyContext.$Properties;
}
