/**
 * Converts a NodeStateResponse to a NodeView, for clients. All values come from signed records that are verified here.
 * If a plain field differs from them, the answer was changed. Node ID, address, `alive`, a worse trust state and the
 * former states cannot be verified, and are taken from the server, which knows earlier keys and records. client.ts
 * computes reputation itself.
 */
import {
  BEACON,
  verifyRecord,
  type VerifyContext,
  type VerifyResult,
  STATE,
  type Verified,
} from "../../beacon/records/envelope.js";
import {
  federatedName,
  isTrusted,
  isShown,
  NODE_FAULTS,
  type NodeFault,
  type NodeView,
  SILENCE_REASONS,
  NO_DATE,
  type DependencyOutage,
  SOURCE_NAMES,
} from "../../beacon/trust/node-view.js";
import { recordable } from "../../beacon/records/fields.js";
import { decodeState, policyMessage } from "../../beacon/records/state-codec.js";
import type { Beacon, NodeState } from "../../beacon/records/record.js";
import { TRUST_STATES, type TrustState } from "../../beacon/trust/trust-state.js";
import { reject, type Rejection } from "../../beacon/records/rejection.js";
import { verifyRotation, type Rotation } from "../../beacon/records/rotation.js";
import { withBatches } from "../../beacon/records/consul-documents.js";
import {
  type BeaconMessage,
  type NodesStateMessage,
  type NodeStateMessage,
  proofText,
  signatureText,
  signedFigures,
  workloadMessages,
} from "../messages/contract.js";

interface Place {
  name: string;
  id: string;
  address: string;
  datacenter: string;
}

type Evidence =
  | { ok: true; beacon?: Verified<Beacon>; state?: Verified<NodeState>; rotations?: readonly Rotation[] }
  | Rejection;

/** If the sidecar and this client disagree about a node, the one with the higher number counts. */
const SEVERITY: Readonly<Record<TrustState, number>> = {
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

/**
 * `nowMs` is Unix time by the client's clock. Never throws. An invalid answer becomes an `unverified` node with the
 * reason in `detail`.
 */
export function viewOf(message: NodeStateMessage, nowMs: number): NodeView {
  const place = placeOf(message);
  const claim = claimOf(message);
  const evidence = examine(message, place, claim.trust, nowMs);
  const own: TrustState = evidence.ok ? "pinned" : evidence.reason === "expired" ? "expired" : "unverified";
  const trust = SEVERITY[claim.trust] >= SEVERITY[own] ? claim.trust : own;

  const view: NodeView = { trust, ...place };
  if (typeof message.alive === "boolean") view.alive = message.alive;
  const fault = faultOf(message);
  if (fault !== undefined) view.fault = fault;
  const knownUntilMs = Number(message.known_until_ms ?? 0);
  if (knownUntilMs > 0 || knownUntilMs === NO_DATE) view.knownUntilMs = knownUntilMs;
  const detail = evidence.ok ? claim.detail : `${evidence.reason}: ${evidence.detail}`;
  if (detail !== undefined) view.detail = printable(detail);
  if (!isTrusted(trust)) {
    if (!evidence.ok || !isShown(trust) || message.trust !== trust) return view; // an open sidecar shows it, so labelled
  }
  if (evidence.ok && evidence.beacon !== undefined) view.beacon = evidence.beacon;
  if (evidence.ok && evidence.state !== undefined) view.state = evidence.state;
  if (evidence.ok && evidence.rotations !== undefined) view.rotations = evidence.rotations;
  const formerStates = (message.former_states ?? []).flatMap(decodedOrNone);
  if (isTrusted(trust) && formerStates.length > 0) view.formerStates = formerStates;
  return view;
}

function decodedOrNone(payload: Uint8Array): NodeState[] {
  try {
    return [decodeState(payload)];
  } catch {
    return []; // the list of past faults does without it
  }
}

/** A fault or a source that is unknown here is one of a later release. */
function faultOf({ fault, fault_since_ms: since, in_maintenance }: NodeStateMessage): NodeFault | undefined {
  const what = NODE_FAULTS.find((name) => name === fault);
  if (what === undefined) return undefined;
  const sinceMs = Number(since ?? 0);
  return { what, ...(sinceMs > 0 ? { sinceMs } : {}), ...(in_maintenance === true ? { isMaintenance: true } : {}) };
}

/** The sources that do not answer the server. Never throws. */
export function silentSourcesOf({ silent_sources: silent }: NodesStateMessage): DependencyOutage[] {
  return (silent ?? []).flatMap(({ source, reason, detail, since_ms: sinceMs, for_ms: forMs }) => {
    const name = SOURCE_NAMES.find((known) => known === source);
    const why = SILENCE_REASONS.find((known) => known === reason) ?? "no-answer";
    if (name === undefined) return [];
    return [
      {
        source: name,
        reason: why,
        sinceMs: Number(sinceMs ?? 0),
        forMs: Math.max(0, Number(forMs ?? 0)),
        ...(detail ? { detail: printable(detail) } : {}),
      },
    ];
  });
}

function placeOf(message: NodeStateMessage): Place {
  const id = printable(message.node?.id ?? "");
  return {
    name: printable(message.node?.name ?? "") || id, // a server of Vistara Hypercore sends only IDs
    id,
    address: printable(message.node?.ip ?? ""),
    datacenter: printable(message.node?.datacenter ?? ""),
  };
}

/** The server's trust state for the node. */
function claimOf(message: NodeStateMessage): { trust: TrustState; detail?: string } {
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

function examine(message: NodeStateMessage, place: Place, claimed: TrustState, nowMs: number): Evidence {
  const at = { nowMs, datacenter: place.datacenter, ...(claimed === "federated" ? {} : { node: place.name }) };
  const sealedBeacon = message.sealed_beacon ?? new Uint8Array();
  const sealedState = message.sealed_state ?? new Uint8Array();
  if (sealedBeacon.length === 0) {
    if (sealedState.length > 0) return reject("readable-mismatch", "the signed record has no signed beacon");
    if (isTrusted(claimed))
      return reject("readable-mismatch", `the sidecar reports the node as ${claimed} without a signed beacon`);
    return unsealed(message) ?? { ok: true };
  }
  const beacon = verifyRecord(BEACON, sealedBeacon, at);
  if (!beacon.ok) return beacon;
  if (claimed === "federated" && place.name !== federatedName(beacon.verified.record))
    return reject("wrong-node", `the beacon is from ${federatedName(beacon.verified.record)}, not from ${place.name}`);
  const differing = isTrusted(claimed) ? differingField(message.beacon, signedFigures(beacon.verified)) : undefined;
  if (differing !== undefined) return reject("readable-mismatch", `beacon.${differing} differs from the signed beacon`);
  const chain = rotationsIn(message, beacon.verified);
  if (!chain.ok) return chain;
  if (sealedState.length === 0) return unsealedState(message) ?? { beacon: beacon.verified, ...chain };

  const state = verifyState(sealedState, message.workload_batches ?? [], at);
  if (!state.ok) return reject(state.reason, `node record: ${state.detail}`);
  if (state.verified.key.hex !== beacon.verified.key.hex) {
    return reject(
      "wrong-node",
      `the node record is signed by ${state.verified.key.hex}, the beacon by ${beacon.verified.key.hex}`,
    );
  }
  if (isTrusted(claimed)) {
    if (message.state_signature !== signatureText(state.verified)) {
      return reject("readable-mismatch", "state_signature differs from the signed record");
    }
    const listed = (message.workloads ?? []).map(({ id, allocation_id, proof }) => [
      id ?? "",
      allocation_id ?? "",
      proofText(proof),
    ]);
    const sealed = workloadMessages(state.verified.record).map(({ id, allocation_id, proof }) => [
      id,
      allocation_id,
      proofText(proof),
    ]);
    if (JSON.stringify(listed) !== JSON.stringify(sealed)) {
      return reject("readable-mismatch", "workloads differ from the signed record");
    }
    const { policy } = state.verified.record;
    if (policyText(message.policy) !== policyText(policy === undefined ? undefined : policyMessage(policy))) {
      return reject("readable-mismatch", "policy differs from the signed record");
    }
  }
  return { beacon: beacon.verified, state: state.verified, ...chain };
}

function verifyState(sealed: Uint8Array, batches: readonly Uint8Array[], at: VerifyContext): VerifyResult<NodeState> {
  const state = verifyRecord(STATE, sealed, at);
  return state.ok ? withBatches(state.verified, batches) : state;
}

/** Rejected if a rotation fails verification, or if they do not lead to the beacon's key. */
function rotationsIn(
  message: NodeStateMessage,
  { record, key }: Verified<Beacon>,
): { ok: true; rotations?: readonly Rotation[] } | Rejection {
  const seals = message.sealed_rotations ?? [];
  if (seals.length === 0) return { ok: true };
  const rotations: Rotation[] = [];
  for (let at = 0; at < seals.length; at += 2) {
    const opened = verifyRotation(
      { byOld: seals[at] ?? new Uint8Array(), byNew: seals[at + 1] ?? new Uint8Array() },
      record,
    );
    if (!opened.ok) return reject(opened.reason, `key rotation: ${opened.detail}`);
    rotations.push(opened.rotation);
  }
  const isChain = rotations.every(({ newKey }, i) => newKey === (rotations[i + 1]?.oldKey ?? key.hex));
  return isChain
    ? { ok: true, rotations }
    : reject("readable-mismatch", "the key rotations do not lead to the key of the beacon");
}

/** Rejects plain values without a signed record. */
function unsealed(message: NodeStateMessage): Rejection | undefined {
  if (message.beacon !== null && message.beacon !== undefined) {
    return reject("readable-mismatch", "the beacon is not signed");
  }
  return unsealedState(message);
}

function unsealedState(message: NodeStateMessage): Rejection | undefined {
  return (message.workloads ?? []).length > 0 ||
    (message.workload_batches ?? []).length > 0 ||
    (message.state_signature ?? "") !== "" ||
    policyText(message.policy) !== ""
    ? reject("readable-mismatch", "workloads, policy or state_signature are not signed")
    : undefined;
}

function policyText(policy: NodeStateMessage["policy"]): string {
  return policy === null || policy === undefined
    ? ""
    : JSON.stringify([policy.policy_id ?? "", policy.tags ?? [], policy.enforcement_level ?? ""]);
}

function differingField(received: BeaconMessage | null | undefined, expected: BeaconMessage): string | undefined {
  const fields = Object.keys(expected) as (keyof BeaconMessage)[];
  return fields.find((field) => comparable(received?.[field]) !== comparable(expected[field]));
}

/** As text, because 64-bit integers arrive as Long or number. */
function comparable(value: BeaconMessage[keyof BeaconMessage]): string {
  if (value instanceof Uint8Array) return Buffer.from(value).toString("hex");
  if (Array.isArray(value)) return JSON.stringify(value);
  return String(typeof value === "object" ? (value?.toNumber() ?? "") : (value ?? ""));
}

/** The server's text is printed on terminals. */
function printable(text: string): string {
  return recordable(text, 512);
}
