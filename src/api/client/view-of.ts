/**
 * Converts one node of a List response to a NodeView in a client. All measured values come from signed records, which
 * are verified here. The response also has unsigned copies of them, and a copy that differs shows that it was altered.
 *
 * Some fields cannot be verified and are taken from the server: the node ID, the address, `alive`, the silences and what
 * untimely states say. The server's trust state is taken if it is worse than the client's, because the server knows
 * the node's earlier keys. client.ts computes the reputation itself.
 */
import {
  BEACON,
  verifyRecord,
  STATE,
  type Verified,
  type VerifiedStatement,
  verifyStatementInPool,
} from "../../beacon/records/envelope.js";
import {
  federatedName,
  isTrusted,
  hasVisibleValues,
  NODE_FAULTS,
  type NodeFault,
  type NodeView,
  OUTAGE_REASONS,
  INVALID_ACKNOWLEDGEMENT_DATE,
  type DependencyOutage,
  DEPENDENCY_NAMES,
} from "../../beacon/trust/node-view.js";
import { decodeSilence } from "../../beacon/silence-codec.js";
import { sanitizeText } from "../../base/fields.js";
import { decodeState, policyMessage } from "../../beacon/records/codecs/state-codec.js";
import type { Beacon, NodeState } from "../../beacon/records/record.js";
import { TRUST_STATES, type TrustState } from "../../beacon/trust/trust-state.js";
import { reject, type Rejection } from "../../beacon/records/rejection.js";
import { verifyRotation, type Rotation } from "../../beacon/records/rotation.js";
import { attachWorkloadBatches } from "../../beacon/records/consul-documents.js";
import {
  type BeaconMessage,
  type NodesStateMessage,
  type NodeStateMessage,
  canonicalProofText,
  signatureBase64,
  signedBeaconFields,
  workloadMessages,
} from "../messages/contract.js";

interface NodeIdentity {
  name: string;
  id: string;
  address: string;
  datacenter: string;
}

type VerifiedRecords =
  | { ok: true; beacon?: Verified<Beacon>; state?: Verified<NodeState>; rotations?: readonly Rotation[] }
  | Rejection;

/**
 * If the sidecar and this client arrive at different trust states for a node, the state with the higher number wins.
 */
const TRUST_SEVERITY: Readonly<Record<TrustState, number>> = {
  pinned: 0,
  "first-use": 1,
  federated: 2,
  "no-sidecar": 3,
  expired: 4,
  unverified: 5,
  unlisted: 6,
  equivocation: 7,
  "id-collision": 8,
  "pin-conflict": 9,
};

type Statements = readonly [beacon?: VerifiedStatement<Beacon>, state?: VerifiedStatement<NodeState>];

/** Works like verifyNodeMessage(). The signatures of many nodes can then be checked on several cores. */
export async function verifyNodeMessageInPool(message: NodeStateMessage, nowMs: number): Promise<NodeView> {
  const statements = await Promise.all([
    verifyStatementInPool(BEACON, message.sealed_beacon ?? new Uint8Array()),
    verifyStatementInPool(STATE, message.sealed_state ?? new Uint8Array()),
  ]);
  return verifyNodeMessage(message, nowMs, statements);
}

/**
 * Verifies a node's records at `nowMs`, the client's Unix time. Never throws: an invalid response gives an `unverified`
 * node with the reason in `detail`.
 */
export function verifyNodeMessage(message: NodeStateMessage, nowMs: number, statements: Statements = []): NodeView {
  const node = readNodeIdentity(message);
  const claim = readClaimedTrust(message);
  const records = verifyRecords(message, node, claim.trust, nowMs, statements);
  const verifiedTrust: TrustState = records.ok ? "pinned" : records.reason === "expired" ? "expired" : "unverified";
  const trust = TRUST_SEVERITY[claim.trust] >= TRUST_SEVERITY[verifiedTrust] ? claim.trust : verifiedTrust;

  const view: NodeView = { trust, ...node };
  if (typeof message.alive === "boolean") view.alive = message.alive;
  const fault = readNodeFault(message);
  if (fault !== undefined) view.fault = fault;
  const knownUntilMs = Number(message.known_until_ms ?? 0);
  if (knownUntilMs > 0 || knownUntilMs === INVALID_ACKNOWLEDGEMENT_DATE) view.knownUntilMs = knownUntilMs;
  const silences = (message.silences ?? []).flatMap((text) => decodeSilence(text) ?? []);
  if (silences.length > 0) view.silences = silences;
  const offsets = Object.entries(message.untimely_claims ?? {}).filter(([, ms]) => Number.isSafeInteger(ms));
  if (offsets.length > 0) view.untimelyClaims = offsets.map(([name, offsetMs]) => ({ node: name, offsetMs }));
  const detail = records.ok ? claim.detail : `${records.reason}: ${records.detail}`;
  if (detail !== undefined) view.detail = sanitizeServerText(detail);
  if (!isTrusted(trust)) {
    // An untrusted node keeps its records only if their signatures are valid and the server's trust state allows
    // showing them.
    if (!records.ok || !hasVisibleValues(trust) || message.trust !== trust) return view;
  }
  if (records.ok && records.beacon !== undefined) view.beacon = records.beacon;
  if (records.ok && records.state !== undefined) view.state = records.state;
  if (records.ok && records.rotations !== undefined) view.rotations = records.rotations;
  const wroteAtMs = Number(message.wrote_at_ms ?? 0);
  if (wroteAtMs > 0) view.wroteAtMs = wroteAtMs;
  const formerStates = (message.former_states ?? []).flatMap(decodeStateOrSkip);
  if (isTrusted(trust) && formerStates.length > 0) view.formerStates = formerStates;
  return view;
}

function decodeStateOrSkip(payload: Uint8Array): NodeState[] {
  try {
    return [decodeState(payload)];
  } catch {
    return []; // An undecodable state is only missing from the history of faults.
  }
}

/** Ignores an unknown kind of fault, which a sidecar of a later release can send. */
function readNodeFault(message: NodeStateMessage): NodeFault | undefined {
  const { fault, fault_since_ms: since, in_maintenance, agent_answers, agent_cause } = message;
  const what = NODE_FAULTS.find((name) => name === fault);
  if (what === undefined) return undefined;
  const sinceMs = Number(since ?? 0);
  return {
    what,
    ...(sinceMs > 0 ? { sinceMs } : {}),
    ...(in_maintenance === true ? { isMaintenance: true } : {}),
    ...(agent_answers === true ? { agentAnswers: true } : {}),
    ...(agent_cause === "frozen" || agent_cause === "local-address" ? { agentCause: agent_cause } : {}),
    ...(typeof message.failure_tolerance === "number" && { failureTolerance: message.failure_tolerance }),
    ...(message.has_not_returned === true && { hasNotReturned: true }),
    ...(message.drained === true && { isDrained: true }),
  };
}

/**
 * Returns the outages of its dependencies, such as Consul, that the server reports. Ignores unknown sources and never
 * throws.
 */
export function readDependencyOutages({ silent_sources: outages }: NodesStateMessage): DependencyOutage[] {
  return (outages ?? []).flatMap((outage) => {
    const { detail, down_servers: servers, leader } = outage;
    const source = DEPENDENCY_NAMES.find((known) => known === outage.source);
    if (source === undefined) return [];
    return {
      source,
      reason: OUTAGE_REASONS.find((known) => known === outage.reason) ?? "no-answer",
      sinceMs: Number(outage.since_ms ?? 0),
      forMs: Math.max(0, Number(outage.for_ms ?? 0)),
      ...(detail ? { detail: sanitizeServerText(detail) } : {}),
      ...(servers?.length ? { downServers: servers.map(sanitizeServerText) } : {}),
      ...(leader ? { leader: sanitizeServerText(leader) } : {}),
    };
  });
}

function readNodeIdentity(message: NodeStateMessage): NodeIdentity {
  const id = sanitizeServerText(message.node?.id ?? "");
  return {
    name: sanitizeServerText(message.node?.name ?? "") || id, // A Vistara Hypercore server sends only IDs.
    id,
    address: sanitizeServerText(message.node?.ip ?? ""),
    datacenter: sanitizeServerText(message.node?.datacenter ?? ""),
  };
}

/** Returns the trust state that the server claims for the node. A missing or unknown state becomes `unverified`. */
function readClaimedTrust(message: NodeStateMessage): { trust: TrustState; detail?: string } {
  const text = message.trust ?? "";
  const trust = TRUST_STATES.find((state) => state === text);
  if (trust === undefined) {
    const detail =
      text === ""
        ? "the server sends no trust state and no signed records"
        : `the server sends an unknown trust state: ${JSON.stringify(text)}`;
    return { trust: "unverified", detail };
  }
  if (trust === "no-sidecar" || (isTrusted(trust) && !message.trust_detail)) return { trust };
  return { trust, detail: `${message.trust_detail || "no reason was sent"} (decided by the sidecar)` };
}

function verifyRecords(
  message: NodeStateMessage,
  node: NodeIdentity,
  claimed: TrustState,
  nowMs: number,
  [signedBeacon, signedState]: Statements,
): VerifiedRecords {
  const context = { nowMs, datacenter: node.datacenter, ...(claimed === "federated" ? {} : { node: node.name }) };
  const sealedBeacon = message.sealed_beacon ?? new Uint8Array();
  const sealedState = message.sealed_state ?? new Uint8Array();
  if (sealedBeacon.length === 0) {
    if (sealedState.length > 0) return reject("readable-mismatch", "the signed record has no signed beacon");
    if (isTrusted(claimed))
      return reject("readable-mismatch", `the sidecar reports the node as ${claimed} without a signed beacon`);
    return rejectUnsignedValues(message) ?? { ok: true };
  }
  const beacon = verifyRecord(BEACON, signedBeacon ?? sealedBeacon, context);
  if (!beacon.ok) return beacon;
  if (claimed === "federated" && node.name !== federatedName(beacon.verified.record))
    return reject("wrong-node", `the beacon is from ${federatedName(beacon.verified.record)}, not from ${node.name}`);
  const differing = isTrusted(claimed)
    ? findDifferingField(message.beacon, signedBeaconFields(beacon.verified))
    : undefined;
  if (differing !== undefined) return reject("readable-mismatch", `beacon.${differing} differs from the signed beacon`);
  const chain = verifyRotations(message, beacon.verified);
  if (!chain.ok) return chain;
  if (sealedState.length === 0) return rejectUnsignedState(message) ?? { beacon: beacon.verified, ...chain };

  const bare = verifyRecord(STATE, signedState ?? sealedState, context);
  const state = bare.ok ? attachWorkloadBatches(bare.verified, message.workload_batches ?? []) : bare;
  if (!state.ok) return reject(state.reason, `node record: ${state.detail}`);
  if (state.verified.key.hex !== beacon.verified.key.hex) {
    return reject(
      "wrong-node",
      `the node record is signed by ${state.verified.key.hex}, the beacon by ${beacon.verified.key.hex}`,
    );
  }
  if (isTrusted(claimed)) {
    if (message.state_signature !== signatureBase64(state.verified)) {
      return reject("readable-mismatch", "state_signature differs from the signed record");
    }
    const listed = (message.workloads ?? []).map(({ id, allocation_id, proof }) => [
      id ?? "",
      allocation_id ?? "",
      canonicalProofText(proof),
    ]);
    const sealed = workloadMessages(state.verified.record).map(({ id, allocation_id, proof }) => [
      id,
      allocation_id,
      canonicalProofText(proof),
    ]);
    if (JSON.stringify(listed) !== JSON.stringify(sealed)) {
      return reject("readable-mismatch", "workloads differ from the signed record");
    }
    const { policy } = state.verified.record;
    if (canonicalPolicyText(message.policy) !== canonicalPolicyText(policy && policyMessage(policy))) {
      return reject("readable-mismatch", "policy differs from the signed record");
    }
  }
  return { beacon: beacon.verified, state: state.verified, ...chain };
}

/**
 * Returns a rejection if a key rotation fails verification, or if the chain of rotations does not end at the beacon's
 * key.
 */
function verifyRotations(
  message: NodeStateMessage,
  { record, key }: Verified<Beacon>,
): { ok: true; rotations?: readonly Rotation[] } | Rejection {
  const seals = message.sealed_rotations ?? [];
  if (seals.length === 0) return { ok: true };
  const rotations: Rotation[] = [];
  for (let index = 0; index < seals.length; index += 2) {
    const result = verifyRotation(
      { byOld: seals[index] ?? new Uint8Array(), byNew: seals[index + 1] ?? new Uint8Array() },
      record,
    );
    if (!result.ok) return reject(result.reason, `key rotation: ${result.detail}`);
    rotations.push(result.rotation);
  }
  const isChain = rotations.every(({ newKey }, i) => newKey === (rotations[i + 1]?.oldKey ?? key.hex));
  return isChain
    ? { ok: true, rotations }
    : reject("readable-mismatch", "the key rotations do not lead to the key of the beacon");
}

/** Returns a rejection if a message without a signed beacon still has unsigned values, and otherwise undefined. */
function rejectUnsignedValues(message: NodeStateMessage): Rejection | undefined {
  if (message.beacon !== null && message.beacon !== undefined) {
    return reject("readable-mismatch", "the beacon is not signed");
  }
  return rejectUnsignedState(message);
}

function rejectUnsignedState(message: NodeStateMessage): Rejection | undefined {
  return (message.workloads ?? []).length > 0 ||
    (message.workload_batches ?? []).length > 0 ||
    (message.state_signature ?? "") !== "" ||
    canonicalPolicyText(message.policy) !== ""
    ? reject("readable-mismatch", "workloads, policy or state_signature are not signed")
    : undefined;
}

function canonicalPolicyText(policy: NodeStateMessage["policy"]): string {
  return policy === null || policy === undefined
    ? ""
    : JSON.stringify([policy.policy_id ?? "", policy.tags ?? [], policy.enforcement_level ?? ""]);
}

function findDifferingField(received: BeaconMessage | null | undefined, expected: BeaconMessage): string | undefined {
  const fields = Object.keys(expected) as (keyof BeaconMessage)[];
  return fields.find((field) => toComparableText(received?.[field]) !== toComparableText(expected[field]));
}

/** Values are compared as text, because a 64-bit integer can arrive as a Long or as a number. */
function toComparableText(value: BeaconMessage[keyof BeaconMessage]): string {
  if (value instanceof Uint8Array) return Buffer.from(value).toString("hex");
  if (Array.isArray(value)) return JSON.stringify(value);
  return String(typeof value === "object" ? (value?.toNumber() ?? "") : (value ?? ""));
}

/** Sanitizes and truncates a text from the server, because it will be printed on a terminal. */
export function sanitizeServerText(text: string): string {
  return sanitizeText(text, 512);
}
