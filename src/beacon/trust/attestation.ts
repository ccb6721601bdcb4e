/**
 * An attestation is a node's signed answer on request: that its key is its own, what its state is, or that it runs a
 * workload. It contains the caller's nonce, so that an old answer, or one for somebody else, is noticed. Pure.
 */
import { ibrl } from "../../proto/messages.js";
import { header } from "../records/beacon-codec.js";
import { as, filled, hex, message, oneOf, type Of, payload, RecordError, text } from "../records/fields.js";
import { verifyRecord, type VerifyContext, type Purpose, type Verified } from "../records/envelope.js";
import { compareOrder, type NodeState, type RecordHeader } from "../records/record.js";
import { HASH_BYTES } from "../merkle.js";
import type { RejectReason } from "../records/rejection.js";

const wire = ibrl.v1;
/** In the order of their numbers on the wire, from 1. */
export const ATTESTATION_TYPES = ["NODE_IDENTITY", "STATE_HASH", "WORKLOAD"] as const;
export type AttestationType = (typeof ATTESTATION_TYPES)[number];
export const NONCE_BYTES = { least: 16, most: 64 } as const;

const workload = {
  allocation: text,
  job: text,
  namespace: text,
  /** Nomad's client status in that state. */
  status: text,
};
export interface AttestedWorkload extends Of<typeof workload> {}

const fields = {
  ...header,
  type: oneOf(ATTESTATION_TYPES),
  /** From the caller, in lower-case hex. */
  nonce: hex(NONCE_BYTES.least, NONCE_BYTES.most),
  /** The Consul node ID (UUID). */
  nodeId: text,
  /** Lower-case hex SHA-256 of the signed state. */
  stateHash: hex(HASH_BYTES),
  /** SHA-256 of the caller's client certificate as the node saw it, in lower-case hex; absent without one. */
  audience: filled(hex(HASH_BYTES)),
  /** Only in a WORKLOAD. */
  workload: {
    wire: "",
    ...as(
      message(workload),
      (attested): AttestedWorkload | undefined => (attested.allocation === "" ? undefined : attested),
      (attested) => attested,
    ),
  },
};
/** Epoch and sequence are those of the state that it attests to. */
export interface Attestation extends Of<typeof fields> {}

export const ATTESTATION: Purpose<Attestation> = {
  domain: "ibrl/v1/attestation",
  type: wire.PayloadType.ATTESTATION,
  maxBytes: 8 * 1024,
  ...payload(
    () => wire.Attestation,
    message(fields, ({ type, workload: attested }) => {
      if ((type === "WORKLOAD") !== (attested !== undefined))
        throw new RecordError("allocation", `does not go with ${type}`);
    }),
  ),
};

export function isNonce(bytes: Uint8Array): boolean {
  return bytes.length >= NONCE_BYTES.least && bytes.length <= NONCE_BYTES.most;
}

export interface Asked {
  type: AttestationType;
  nonce: string;
  /** For a WORKLOAD: its allocation, or its job. */
  workload?: string;
  /** Of the caller's certificate. If the answer has another one, somebody else asked the node. */
  audience?: string;
}

export type AttestationReason =
  | RejectReason
  | "wrong-nonce"
  | "wrong-audience"
  | "wrong-type"
  | "wrong-key"
  | "wrong-state"
  | "wrong-workload";
export type CheckedAttestation =
  | { ok: true; verified: Verified<Attestation> }
  | { ok: false; reason: AttestationReason; detail: string };

/**
 * `state` is the node's state as the caller has it: its key is the expected one. The reason is `superseded` if the
 * attestation is for an older state, and `wrong-state` if it is for a newer or another one. Never throws.
 */
export function checkAttestation(
  bytes: Uint8Array,
  asked: Asked,
  context: VerifyContext,
  state: Verified<NodeState>,
): CheckedAttestation {
  const result = verifyRecord(ATTESTATION, bytes, context);
  if (!result.ok) return result;
  const { record, key } = result.verified;
  const refuse = (reason: AttestationReason, detail: string): CheckedAttestation => ({ ok: false, reason, detail });
  if (record.nonce !== asked.nonce) return refuse("wrong-nonce", `its nonce is ${record.nonce}, not ${asked.nonce}`);
  if (record.audience !== asked.audience)
    return refuse(
      "wrong-audience",
      `it is for a caller with certificate ${record.audience ?? "none"}, not ${asked.audience ?? "none"}: somebody is between this caller and the node`,
    );
  if (record.type !== asked.type) return refuse("wrong-type", `it is a ${record.type}, not a ${asked.type}`);
  if (key.hex !== state.key.hex)
    return refuse("wrong-key", `signed by ${key.hex}; the node's state by ${state.key.hex}`);
  if (record.nodeId !== state.record.nodeId)
    return refuse("wrong-node", `for the Consul node ${record.nodeId}; the state is that of ${state.record.nodeId}`);
  const order = compareOrder(record, state.record);
  if (order < 0) return refuse("superseded", "it is for an older state than the one that was read");
  if (order > 0) return refuse("wrong-state", `it is for state ${orderText(record)}, not ${orderText(state.record)}`);
  if (record.stateHash !== state.hash)
    return refuse("wrong-state", `it is for a state with hash ${record.stateHash}, not ${state.hash}`);
  const { workload } = record;
  if (workload === undefined) return result;
  if (asked.workload !== workload.allocation && asked.workload !== workload.job)
    return refuse("wrong-workload", `it is for ${workload.allocation}, not ${asked.workload ?? ""}`);
  const listed = state.record.workloads?.find(({ id }) => id === workload.allocation);
  if (
    listed === undefined ||
    listed.job !== workload.job ||
    listed.namespace !== workload.namespace ||
    listed.status !== workload.status
  ) {
    return refuse("wrong-workload", `${workload.allocation} is different in the node's state`);
  }
  return result;
}

function orderText({ epoch, sequence }: RecordHeader): string {
  return `${epoch}/${sequence}`;
}
