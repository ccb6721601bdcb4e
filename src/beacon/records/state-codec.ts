/** A node's state: everything that it signs beside its beacon. */
import { ibrl } from "../../proto/messages.js";
import { header, MAX_PRICE } from "./beacon-codec.js";
import {
  as,
  type Field,
  filled,
  flag,
  hex,
  int,
  list,
  matching,
  MAX_U32,
  message,
  name,
  type Of,
  optional,
  payload,
  PPM,
  RecordError,
  text,
  time,
  together,
  word,
} from "./fields.js";
import { KEY_BYTES } from "./keys.js";
import { coordinate, linkHalf, otherFaults, packetBytes, probe } from "./link-codec.js";
import { HASH_BYTES } from "../merkle.js";
import { DESTINATIONS, type Prices } from "./prices.js";
import { MAX_BANDWIDTH_TESTS, MAX_LINKS, MAX_WORK_OUTCOMES } from "./record.js";
import { BATCH_SIZE, batchesOf, batchNames, workload } from "./workload-codec.js";

/** Far more than Nomad runs on a client. It limits the time to decode a state. */
const MAX_WORKLOADS = 10_000;
const MAX_TAGS = 16;
const count = int(MAX_U32);

/** Their number says that they are known, also if there are none. */
const workloads = as(
  message({ workloadCount: optional(int(MAX_WORKLOADS)), workloads: list(workload, MAX_WORKLOADS) }, (counted) => {
    if (counted.workloads.length !== (counted.workloadCount ?? 0))
      throw new RecordError("workload_count", `is not that of the ${counted.workloads.length} workloads`);
  }),
  (counted) => (counted.workloadCount === undefined ? undefined : counted.workloads),
  (listed) => ({ workloadCount: listed.length, workloads: listed }),
);

const batchFields = {
  /** Of all workloads. */
  count: { ...int(MAX_WORKLOADS, BATCH_SIZE + 1), wire: "batched_workloads" },
  /** Lower-case hex SHA-256 of each batch's bytes, in their order. */
  hashes: { ...list(hex(HASH_BYTES), MAX_WORKLOADS / BATCH_SIZE), wire: "workload_batches" },
};
/** More than ten workloads are stored beside the state, in batches of ten. */
export interface WorkloadBatches extends Of<typeof batchFields> {
  /** The batches themselves, as they are stored and forwarded, if they were added to the state. */
  bytes?: readonly Uint8Array[];
}
const batches: Field<WorkloadBatches | undefined> = together(batchFields, "", (named) => {
  const { size } = new Set(named.hashes);
  if (size !== named.hashes.length || size !== Math.ceil(named.count / BATCH_SIZE))
    throw new RecordError("workload_batches", `${size} different ones for ${named.count} workloads`);
});

const policyFields = {
  /** `name@` and the first 16 hex digits of the SHA-256 of its bytes: nodes that show the same apply the same. */
  id: { ...text, wire: "policy_id" },
  tags: list(text, MAX_TAGS),
  enforcement: { ...word(["enforce", "permissive"]), wire: "enforcement_level" },
};
export interface PolicyContext extends Of<typeof policyFields> {}
const policy = message(policyFields);

const outcome = {
  /** Key of the node that had to run it, in lower-case hex. */
  peerKey: hex(KEY_BYTES),
  ran: count,
  /** It did not run there, but then elsewhere. If it runs nowhere, that is no node's fault. */
  failed: count,
};
/** How often work ran or failed on a node, by the node that placed it there. */
export interface WorkOutcome extends Of<typeof outcome> {}

const observation = {
  /** Its node name. */
  peer: name,
  scorePpm: int(PPM),
};
/**
 * What a node measured of a peer when it probed it last: the peer's score by this link alone (quality/reputation.ts).
 */
export interface Observation extends Of<typeof observation> {}

export const bandwidthTest = {
  /** The same in both nodes' records. */
  id: count,
  /** The other node's name. */
  peer: name,
  endedAtMs: time,
  /** What arrived. Absent if the peer could not be tested. */
  kbit: optional(count),
  /** The rate had become steady. Otherwise the sender may be faster. */
  isSteady: { ...flag, wire: "steady" },
  /** This node was the sender, and so the one that was tested. */
  hasSent: { ...flag, wire: "sent" },
};
/** One node received as much as another one could send, for about a second. Both sign the result. */
export interface BandwidthTest extends Of<typeof bandwidthTest> {}

const prices = as(
  message(Object.fromEntries(DESTINATIONS.map((destination) => [destination, optional(int(MAX_PRICE))]))),
  (all): Prices | undefined => (Object.keys(all).length === 0 ? undefined : all),
  (all) => all,
);

const fields = {
  ...header,
  /** The Consul node ID (UUID). */
  nodeId: text,
  address: text,
  /** ID (UUID) of the Nomad client on this node, which runs the node's work; absent if none answers. */
  nomadNodeId: filled(text),
  /** Absent if no Nomad answers, or if they are in batches that were not added to the state (consul-documents.ts). */
  workloads: { ...workloads, wire: "" },
  /** If the node has more than ten workloads. */
  batches,
  /** Where the node answers probes; absent if it does not. */
  probe,
  links: filled(list(linkHalf, MAX_LINKS)),
  coordinate: optional(coordinate),
  /** The cluster's policy that the node applies; absent if it has none. */
  policy: optional(policy),
  /** Results of the work that this node placed, in the order of the keys; never empty. */
  workOutcomes: filled(
    list(
      message(outcome, ({ ran, failed }) => {
        if (ran + failed === 0) throw new RecordError("ran", "there is no outcome");
      }),
      MAX_WORK_OUTCOMES,
      (a, b) => a.peerKey < b.peerKey,
    ),
  ),
  /** Of peers to which the node signs no link; in the order of their names, never empty. */
  observations: filled(list(message(observation), MAX_LINKS, (a, b) => a.peer < b.peer)),
  /**
   * Random numbers that draw who observes the node (quality/draw.ts), in lower-case hex: the one in force, then the
   * next one.
   */
  draws: filled(list(hex(8), 2)),
  /** In the order of their times, never empty. */
  bandwidthTests: filled(list(message(bandwidthTest), MAX_BANDWIDTH_TESTS, (a, b) => a.endedAtMs <= b.endedAtMs)),
  /** The node's zone, as Consul or Nomad names it. */
  zone: filled(text),
  /** Never empty. */
  prices: optional(prices),
  /** Of the sidecar that signs, such as 0.2.0. Absent: an earlier release. */
  version: optional(matching(/^[\w.+-]{1,64}$/)),
  /** The node replies to scans, with IP packets of up to so many bytes. If this is absent, it must not be scanned. */
  scanMtu: optional(packetBytes),
  /** From the node's metadata in Consul. */
  rack: filled(text),
  /** When the sidecar last found that it had stood still or got too little processor time. */
  stalledAtMs: optional(time),
  /** Probes arrive from this address, which no node of the cluster has. */
  unknownSender: filled(text),
  /** The last day's faults that are not in `links`, such as those of peers that are gone. Never empty. */
  otherFaults,
};
export interface NodeState extends Of<typeof fields> {}

const codec = payload(
  () => ibrl.v1.NodeState,
  message(fields, (state) => {
    if (state.batches !== undefined && state.workloads !== undefined)
      throw new RecordError("workload_batches", "are with workloads in the state itself");
  }),
);
/** Throws like decodeBeacon. */
export const decodeState = codec.decode;

export function encodeState({ workloads: all, ...state }: NodeState): Uint8Array {
  if (all === undefined) return codec.encode(state);
  const { batches: _, ...rest } = state;
  const named = batchNames(batchesOf(all), all.length);
  return codec.encode(named === undefined ? { ...rest, workloads: all } : { ...rest, batches: named });
}

/** Vistara Hypercore has the same fields. */
export function policyMessage(context: PolicyContext) {
  return policy.write(context) as ibrl.v1.PolicyContext.$Properties;
}
