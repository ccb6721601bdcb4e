/** Signs attestations of this node on request (beacon/trust/attestation.ts). */
import type { KeyObject } from "node:crypto";
import {
  ATTESTATION,
  ATTESTATION_TYPES,
  type AttestationType,
  type AttestedWorkload,
  hasValidNonceLength,
  NONCE_BYTES,
} from "../../beacon/trust/attestation.js";
import { signRecord } from "../../beacon/records/envelope.js";
import type { NodeState } from "../../beacon/records/record.js";
import type { Clock } from "../../runtime/clock.js";
import type { Self } from "../self/self.js";

/** An attestation only needs to stay valid until it reaches the caller. */
const VALIDITY_MS = 60_000;

export interface AttestationRequest {
  /** The caller expects this Consul node ID. An empty string accepts any. */
  nodeId: string;
  type: string;
  nonce: Uint8Array;
  /** The name of an allocation or a job if the type is WORKLOAD, and empty otherwise. */
  workload: string;
  /** The audience is the SHA-256 hash of the caller's certificate, in lower-case hex. */
  audience?: string | undefined;
}

export class AttestError extends Error {
  override readonly name = "AttestError";
  constructor(
    readonly code: "invalid" | "not-found" | "unavailable",
    message: string,
  ) {
    super(message);
  }
}

export interface AttestorDeps {
  self: Pick<Self, "records"> & { identity: { publicKey: Uint8Array; privateKey: KeyObject } };
  clock: Pick<Clock, "nowMs" | "monoMs">;
  onSigned: (type: AttestationType, elapsedMs: number) => void;
}

export class Attestor {
  constructor(private readonly deps: AttestorDeps) {}

  /** Signs an attestation with the caller's nonce. Throws AttestError. */
  attest(request: AttestationRequest): { nodeId: string; type: AttestationType; sealed: Uint8Array } {
    const { self, clock, onSigned } = this.deps;
    const startedMs = clock.monoMs();
    const type = ATTESTATION_TYPES.find((known) => known === request.type);
    if (type === undefined)
      throw new AttestError(
        "invalid",
        `attestation_type ${JSON.stringify(request.type)} is none of ${ATTESTATION_TYPES.join(", ")}`,
      );
    if (!hasValidNonceLength(request.nonce))
      throw new AttestError(
        "invalid",
        `nonce: ${request.nonce.length} bytes; it takes ${NONCE_BYTES.min} to ${NONCE_BYTES.max}, random`,
      );
    const state = self.records?.state;
    if (state === undefined)
      throw new AttestError(
        "unavailable",
        "this sidecar is not publishing: it has not joined a cluster, or another process uses its key",
      );
    const { record } = state;
    if (request.nodeId !== "" && request.nodeId !== record.nodeId)
      throw new AttestError(
        "not-found",
        `this sidecar only attests for ${record.node}, Consul node ID ${record.nodeId}`,
      );
    if ((type === "WORKLOAD") !== (request.workload !== ""))
      throw new AttestError(
        "invalid",
        type === "WORKLOAD" ? "workload is missing: a Nomad allocation or job" : `workload does not go with ${type}`,
      );
    const { node, datacenter, epoch, sequence, nodeId } = record;
    const workload = type === "WORKLOAD" ? { workload: findWorkload(record, request.workload) } : {};
    const attestation = {
      node,
      datacenter,
      epoch,
      sequence,
      nodeId,
      type,
      ...workload,
      issuedAtMs: clock.nowMs(),
      validityMs: VALIDITY_MS,
      nonce: Buffer.from(request.nonce).toString("hex"),
      stateHash: state.hash,
      ...(request.audience === undefined ? {} : { audience: request.audience }),
    };
    const signed = { nodeId, type, sealed: signRecord(ATTESTATION, attestation, self.identity) };
    onSigned(type, clock.monoMs() - startedMs);
    return signed;
  }
}

/** Finds a workload by allocation ID or job. Among a job's allocations, it prefers a running one, then the newest. */
function findWorkload({ node, workloads = [] }: NodeState, wanted: string): AttestedWorkload {
  const found = workloads
    .filter(({ id, job }) => id === wanted || job === wanted)
    .sort(
      (a, b) => Number(b.status === "running") - Number(a.status === "running") || b.createdAtMs - a.createdAtMs,
    )[0];
  if (found === undefined)
    throw new AttestError("not-found", `no workload ${JSON.stringify(wanted)} is in the state of ${node}`);
  return { allocation: found.id, job: found.job, namespace: found.namespace, status: found.status };
}
