/**
 * Converts NodeViews to NodesStateResponse, the List response of Vistara Hypercore, whose API the sidecar is compatible
 * with. Hypercore's clients read unsigned fields, which are copied from the verified records. IBRL's clients verify the
 * signed bytes that are sent along (view-of.ts). An unknown value is absent, and a known 0 is written. The units are
 * Hypercore's: milliseconds, percent, dollars per GB and Unix seconds.
 */
import { encodeSilence } from "../../beacon/silence-codec.js";
import type { Verified } from "../../beacon/records/envelope.js";
import {
  isTrusted,
  isCurrent,
  type NodeView,
  type Reputation,
  type DependencyOutage,
} from "../../beacon/trust/node-view.js";
import { encodeState, policyMessage } from "../../beacon/records/codecs/state-codec.js";
import type { Beacon, NodeState, ProofReference, Workload } from "../../beacon/records/record.js";
import { ClusterCache } from "../../beacon/quality/cluster-cache.js";
import { trustedRecords } from "../../beacon/quality/reputation.js";
import { cluster } from "../../proto/messages.js";
import { ratioToPercent } from "../../beacon/incidents/figures-json.js";

export type NodeStateMessage = cluster.services.api.NodeStateResponse.$Properties;
export type NodesStateMessage = cluster.services.api.NodesStateResponse.$Properties;
export type BeaconMessage = cluster.services.api.BeaconMetadata.$Properties;
type WorkloadMessage = cluster.services.api.WorkloadState.$Properties;

const { NodesStateResponse } = cluster.services.api;

type OutageMessage = cluster.services.api.SilentSource.$Properties;

/**
 * Returns the response of List. It includes a hash of the reputation scores, which clients can compare with their own.
 */
export function buildListResponse(
  views: readonly NodeView[],
  outages: readonly DependencyOutage[] = [],
  cache?: ClusterCache,
): NodesStateMessage {
  return { states: views.map(buildNodeMessage), ...buildClusterWideFields(views, outages, cache) };
}

function buildClusterWideFields(
  views: readonly NodeView[],
  outages: readonly DependencyOutage[],
  cache = new ClusterCache(),
): Omit<NodesStateMessage, "states"> {
  const trusted = trustedRecords(views);
  return {
    ...(trusted.states.length === 0 ? {} : { reputation_sha256: cache.reputationHash(trusted) }),
    ...(outages.length === 0 ? {} : { silent_sources: outages.map(outageMessage) }),
  };
}

/** Encodes the response of List, and reuses a node's bytes from the previous call if its view has not changed. */
export class ListEncoder {
  /** The key is the node's latest signed record, so an entry is garbage-collected together with that record. */
  readonly #encodedNodes = new WeakMap<object, { view: NodeView; bytes: Uint8Array }>();

  /** Returns the same bytes as encoding the result of `buildListResponse`. */
  encode(
    views: readonly NodeView[],
    outages: readonly DependencyOutage[] = [],
    cache?: ClusterCache,
    warnings: string[] = [],
  ): Buffer {
    const nodes = views.map((view) => this.#encodeNode(view));
    const rest = { warnings, ...buildClusterWideFields(views, outages, cache) };
    // Protobuf decodes concatenated messages as one message whose repeated fields are joined.
    return Buffer.concat([...nodes, NodesStateResponse.encode(rest).finish()]);
  }

  #encodeNode(view: NodeView): Uint8Array {
    const record = view.state ?? view.beacon;
    const cached = record === undefined ? undefined : this.#encodedNodes.get(record);
    if (cached !== undefined && isShallowEqual(cached.view, view)) return cached.bytes;
    const bytes = NodesStateResponse.encode({ states: [buildNodeMessage(view)] }).finish();
    if (record !== undefined) this.#encodedNodes.set(record, { view, bytes });
    return bytes;
  }
}

/**
 * Compares two objects by their members, and compares nested objects one level deep. Records are immutable, so below
 * that level identity is enough.
 */
function isShallowEqual(a: object, b: object, isNested = false): boolean {
  const keys = Object.keys(a) as (keyof typeof a)[];
  return (
    keys.length === Object.keys(b).length &&
    keys.every((key) => {
      const [left, right]: unknown[] = [a[key], b[key]];
      return (
        left === right || (!isNested && isReference(left) && isReference(right) && isShallowEqual(left, right, true))
      );
    })
  );
}

const isReference = (value: unknown): value is object => typeof value === "object" && value !== null;

function outageMessage({
  source,
  reason,
  detail,
  sinceMs,
  forMs,
  downServers,
  leader,
}: DependencyOutage): OutageMessage {
  return {
    source,
    reason,
    detail: detail ?? "",
    since_ms: sinceMs,
    for_ms: forMs,
    ...(downServers && { down_servers: [...downServers] }),
    ...(leader && { leader }),
  };
}

/**
 * Converts one node to its protobuf message. An untrusted node gets no unsigned `beacon` and no workloads, because
 * clients of Vistara Hypercore ignore the field `trust` and would use them. Its signed bytes are still included.
 */
export function buildNodeMessage(view: NodeView): NodeStateMessage {
  const { trust, detail, alive, fault, knownUntilMs, beacon, state, rotations, reputation } = view;
  const message: NodeStateMessage = {
    node: { id: view.id, ip: view.address, name: view.name, datacenter: view.datacenter },
    trust,
    trust_detail: detail ?? null,
    alive: alive ?? null,
    fault: fault?.what ?? null,
    fault_since_ms: fault?.sinceMs ?? null,
    in_maintenance: fault?.isMaintenance ?? null,
    agent_answers: fault?.agentAnswers ?? null,
    agent_cause: fault?.agentCause ?? null,
    failure_tolerance: fault?.failureTolerance ?? null,
    has_not_returned: fault?.hasNotReturned ?? null,
    drained: fault?.isDrained ?? null,
    ...(view.wroteAtMs !== undefined && { wrote_at_ms: Math.round(view.wroteAtMs) }),
    known_until_ms: knownUntilMs ?? null,
    ...(view.silences && { silences: view.silences.map(encodeSilence) }),
    ...(view.untimelyClaims && {
      untimely_claims: Object.fromEntries(view.untimelyClaims.map(({ node, offsetMs }) => [node, offsetMs])),
    }),
    values_are_last: (beacon !== undefined && !isCurrent(view)) || null,
    sealed_beacon: beacon?.sealed ?? null,
    sealed_state: state?.sealed ?? null,
    workload_batches: [...(state?.record.batches?.bytes ?? [])],
  };
  if (!isTrusted(trust)) return message;
  return Object.assign(message, {
    sealed_rotations: (rotations ?? []).flatMap(({ sealed }) => [sealed.byOld, sealed.byNew]),
    beacon: beacon === undefined ? null : beaconMessage(beacon, reputation),
    workloads: state === undefined ? [] : workloadMessages(state.record),
    state_signature: state === undefined ? null : signatureBase64(state),
    policy: state?.record.policy === undefined ? null : policyMessage(state.record.policy),
    version: state?.record.version ?? null,
    ...(view.formerStates && { former_states: view.formerStates.map(encodeState) }),
  });
}

function beaconMessage(beacon: Verified<Beacon>, reputation: Reputation | undefined): BeaconMessage {
  return Object.assign(signedBeaconFields(beacon), {
    reputation_score: reputation?.score.toFixed(2) ?? "",
    reputation_observers: reputation?.observers ?? null,
    default_price: beacon.record.isDefaultPrice ?? null,
  });
}

/**
 * Returns the unsigned message fields that are copied from a signed beacon. A client checks that they match the signed
 * bytes.
 */
export function signedBeaconFields({ record, beaconId, signature }: Verified<Beacon>) {
  const { issuedAtMs, capabilities, latency, jitterUs, lossRatio, queueDepth, priceMicroUsdPerGb: price } = record;
  return {
    beacon_node_id: beaconId,
    node_signature: signature,
    timestamp: Math.floor(issuedAtMs / 1_000),
    node_capabilities: [...capabilities],
    latency_ms: latency === undefined ? null : latency.us / 1_000,
    jitter_ms: jitterUs === undefined ? null : jitterUs / 1_000,
    packet_loss: ratioToPercent(lossRatio),
    queue_depth: queueDepth ?? null,
    price_per_gb: price === undefined ? null : price / 1_000_000,
  } satisfies BeaconMessage;
}

export function workloadMessages(state: NodeState): WorkloadMessage[] {
  return (state.workloads ?? []).map(workloadMessage);
}

/**
 * Converts a workload to its protobuf message. A workload that IBRL placed is identified by its Nomad job ID, which
 * survives a move. Any other workload is identified by its allocation ID.
 */
function workloadMessage({ id, job, source, proof: reference }: Workload): WorkloadMessage {
  const proof = reference === undefined ? {} : { proof: proofMessage(reference) };
  if (source === undefined) return { id, allocation_id: id, ...proof };
  const { requestId, decisionId, generation, imageRef, cores, memoryMb, ports, allowOverlap, name } = source;
  return {
    id: job,
    source_request: {
      cores,
      memory: memoryMb,
      image_ref: imageRef,
      request_id: requestId,
      allow_overlap: allowOverlap,
      ports: Object.fromEntries(ports.map(({ host, workload }) => [host, workload])),
      ...(name === undefined ? {} : { name }),
    },
    allocation_id: id,
    decision_id: decisionId,
    generation,
    ...proof,
  };
}

/**
 * Converts the summary of a workload's signed run record to a WorkloadProof. Its metrics are sent as decimal strings,
 * and unknown ones are omitted.
 */
function proofMessage({
  hash,
  signature,
  issuedAtMs,
  driver,
  totals,
  cpuPpm,
  memoryBytes,
}: ProofReference): cluster.services.api.WorkloadProof.$Properties {
  const metrics = {
    watched_ms: totals.watchedMs,
    gap_ms: totals.gapMs,
    restarts: totals.restarts,
    cpu_ppm: cpuPpm,
    memory_bytes: memoryBytes,
  };
  return {
    proof_hash: hash,
    proof_signature: Buffer.from(signature, "hex"),
    metrics: Object.fromEntries(
      Object.entries(metrics).flatMap(([name, value]) => (value === undefined ? [] : [[name, String(value)]])),
    ),
    proof_timestamp: Math.floor(issuedAtMs / 1_000),
    hypervisor_type: driver,
    ...(totals.traffic === undefined
      ? {}
      : { bytes_in: totals.traffic.bytesIn, bytes_out: totals.traffic.bytesOut, metered_ms: totals.traffic.meteredMs }),
  };
}

/**
 * Returns a canonical string for a WorkloadProof, so that a client can compare the received one with the signed one.
 */
export function canonicalProofText(proof: cluster.services.api.WorkloadProof.$Properties | null | undefined): string {
  if (proof === null || proof === undefined) return "";
  const { proof_hash, proof_signature, metrics, proof_timestamp, hypervisor_type, bytes_in, bytes_out, metered_ms } =
    proof;
  const traffic = [bytes_in, bytes_out, metered_ms].map((count) => String(count ?? ""));
  return JSON.stringify([
    proof_hash,
    Buffer.from(proof_signature ?? []).toString("hex"),
    Object.entries(metrics ?? {}).sort(([a], [b]) => (a < b ? -1 : 1)),
    Number(proof_timestamp),
    hypervisor_type,
    traffic,
  ]);
}

export function signatureBase64(state: Verified<NodeState>): string {
  return Buffer.from(state.signature).toString("base64");
}
