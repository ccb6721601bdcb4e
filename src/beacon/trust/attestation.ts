/**
 * An attestation is a node's signed response to a request. It proves that the node owns its key, has a certain state,
 * or runs a workload. It contains the caller's nonce, so that a replayed response is detected. Pure.
 */
import { ibrl } from "../../proto/messages.js";
import { recordHeaderFields } from "../records/codecs/beacon-codec.js";
import {
  converted,
  nonEmpty,
  hex,
  message,
  numericEnum,
  type RecordOf,
  payload,
  RecordError,
  text,
} from "../../base/fields.js";
import { verifyRecord, type VerifyContext, type Purpose, type Verified } from "../records/envelope.js";
import { compareRecordOrder, type NodeState, type RecordHeader } from "../records/record.js";
import { HASH_BYTES } from "../../base/merkle.js";
import { type RejectReason, reject, type Rejection } from "../records/rejection.js";

/** The order gives each type its number on the wire, beginning at 1. */
export const ATTESTATION_TYPES = ["NODE_IDENTITY", "STATE_HASH", "WORKLOAD"] as const;
export type AttestationType = (typeof ATTESTATION_TYPES)[number];
export const NONCE_BYTES = { min: 16, max: 64 } as const;

const attestedWorkloadFields = {
  allocation: text,
  job: text,
  namespace: text,
  /** Nomad's client status of the allocation in the attested state. */
  status: text,
};
export interface AttestedWorkload extends RecordOf<typeof attestedWorkloadFields> {}

const attestationFields = {
  ...recordHeaderFields,
  type: numericEnum(ATTESTATION_TYPES),
  /** The caller chooses the nonce. It is in lower-case hex. */
  nonce: hex(NONCE_BYTES.min, NONCE_BYTES.max),
  /** The Consul node ID (a UUID). */
  nodeId: text,
  /** The SHA-256 of the signed state in lower-case hex. */
  stateHash: hex(HASH_BYTES),
  /** The SHA-256 of the client certificate that the node saw, in hex. It is absent if the caller had none. */
  audience: nonEmpty(hex(HASH_BYTES)),
  /** Present only in an attestation of type WORKLOAD. */
  workload: {
    wire: "",
    ...converted(
      message(attestedWorkloadFields),
      (attested): AttestedWorkload | undefined => (attested.allocation === "" ? undefined : attested),
      (attested) => attested,
    ),
  },
};
/**
 * An attestation is a node's signed response to a caller's nonce. It has the epoch and sequence number of the node
 * state that it confirms.
 */
export interface Attestation extends RecordOf<typeof attestationFields> {}

export const ATTESTATION: Purpose<Attestation> = {
  domain: "ibrl/v1/attestation",
  type: ibrl.v1.PayloadType.ATTESTATION,
  maxBytes: 8 * 1024,
  ...payload(
    () => ibrl.v1.Attestation,
    message(attestationFields, ({ type, workload: attested }) => {
      if ((type === "WORKLOAD") !== (attested !== undefined))
        throw new RecordError("allocation", `is required for WORKLOAD and not allowed otherwise; the type is ${type}`);
    }),
  ),
};

export function hasValidNonceLength(bytes: Uint8Array): boolean {
  return bytes.length >= NONCE_BYTES.min && bytes.length <= NONCE_BYTES.max;
}

export interface ExpectedAttestation {
  type: AttestationType;
  nonce: string;
  /** A request of type WORKLOAD names an allocation ID or a job ID here. */
  workload?: string;
  /** The hash of the caller's certificate. If the response has another hash, somebody relayed the request. */
  audience?: string;
}

export type AttestationRejectReason =
  | RejectReason
  | "wrong-nonce"
  | "wrong-audience"
  | "wrong-type"
  | "wrong-key"
  | "wrong-state"
  | "wrong-workload";
export type CheckedAttestation = { ok: true; verified: Verified<Attestation> } | Rejection<AttestationRejectReason>;

/**
 * Verifies an attestation against the request and against the caller's copy of the node's state, whose key must have
 * signed it. The reason is `superseded` if it attests to an older state, and `wrong-state` for any other state. Never
 * throws.
 */
export function checkAttestation(
  bytes: Uint8Array,
  request: ExpectedAttestation,
  context: VerifyContext,
  state: Verified<NodeState>,
): CheckedAttestation {
  const result = verifyRecord(ATTESTATION, bytes, context);
  if (!result.ok) return result;
  const { record, key } = result.verified;
  if (record.nonce !== request.nonce)
    return reject("wrong-nonce", `its nonce is ${record.nonce}, not ${request.nonce}`);
  if (record.audience !== request.audience)
    return reject(
      "wrong-audience",
      `it is for a caller with certificate ${record.audience ?? "none"}, not ${request.audience ?? "none"}: ` +
        "a proxy or an attacker is relaying the connection to the node",
    );
  if (record.type !== request.type) return reject("wrong-type", `it is a ${record.type}, not a ${request.type}`);
  if (key.hex !== state.key.hex)
    return reject("wrong-key", `signed by ${key.hex}; the node's state by ${state.key.hex}`);
  if (record.nodeId !== state.record.nodeId)
    return reject(
      "wrong-node",
      `it is for Consul node ID ${record.nodeId}, but the node's state has ID ${state.record.nodeId}`,
    );
  const order = compareRecordOrder(record, state.record);
  if (order < 0) return reject("superseded", "it is for an older state than the one that was read");
  if (order > 0)
    return reject(
      "wrong-state",
      `it is for state ${formatEpochAndSequence(record)}, not ${formatEpochAndSequence(state.record)}`,
    );
  if (record.stateHash !== state.hash)
    return reject("wrong-state", `it is for a state with hash ${record.stateHash}, not ${state.hash}`);
  const { workload } = record;
  if (workload === undefined) return result;
  if (request.workload !== workload.allocation && request.workload !== workload.job)
    return reject("wrong-workload", `it is for ${workload.allocation}, not ${request.workload ?? ""}`);
  const listed = state.record.workloads?.find(({ id }) => id === workload.allocation);
  if (
    listed === undefined ||
    listed.job !== workload.job ||
    listed.namespace !== workload.namespace ||
    listed.status !== workload.status
  ) {
    return reject("wrong-workload", `${workload.allocation} is different in the node's state`);
  }
  return result;
}

function formatEpochAndSequence({ epoch, sequence }: RecordHeader): string {
  return `${epoch}/${sequence}`;
}
