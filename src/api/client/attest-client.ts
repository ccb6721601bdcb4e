/** BEACON_ATTEST for the command line: bytes of a sidecar, which the caller checks. Rejects with ApiError. */
import { type Asked, ATTESTATION } from "../../beacon/trust/attestation.js";
import { cluster, ibrl } from "../../proto/messages.js";
import { ApiError, type ApiErrorCode } from "../messages/api-error.js";
import { callSidecar } from "./client.js";
import type { CallOptions } from "./grpc-call.js";
import { EventsDefinition } from "../messages/service-definition.js";
import { randomBytes } from "node:crypto";
import { verifyRecord } from "../../beacon/records/envelope.js";
import type { Clock } from "../../runtime/clock.js";
import type { PeerAnswers } from "../../features/placement/choose/recheck.js";
import { formatHostPort } from "../guard/bind-address.js";
import { certificateHash } from "../guard/certificate-identity.js";
import type { ClientTls } from "./client-tls.js";

const { BeaconAttestation, ClusterEvent } = cluster.services.api;
const TYPE = "type.googleapis.com/cluster.services.api.BeaconAttestation";

export async function askToAttest(
  { type, nonce, workload = "" }: Asked,
  options: CallOptions,
): Promise<{ nodeId: string; sealed: Uint8Array }> {
  const attestation_data = ibrl.v1.AttestationRequest.encode({ nonce: Buffer.from(nonce, "hex"), workload }).finish();
  const value = BeaconAttestation.encode({ attestation_type: type, attestation_data }).finish();
  const { wrappedMessage } = await callSidecar(
    EventsDefinition.Dispatch,
    { event: ClusterEvent.BEACON_ATTEST, wrappedMessage: { type_url: TYPE, value } },
    options,
  );
  try {
    const answer = BeaconAttestation.decode(wrappedMessage?.value ?? new Uint8Array());
    return { nodeId: answer.node_id, sealed: answer.attestation_data };
  } catch (error) {
    throw new ApiError("protocol", options.address, `${options.address} sent an invalid answer to BEACON_ATTEST`, {
      cause: error,
    });
  }
}

/** Short, because the next candidate has to wait. */
const WITHIN_MS = 800;
const SAYS_IT: ReadonlySet<ApiErrorCode> = new Set(["unreachable", "deadline", "protocol"]);
const NONCE_BYTES = 32;

/** `tls`: this sidecar's certificate, and the CA of the other sidecar. */
export function peerCall({ tls, clock }: { tls: () => ClientTls; clock: Pick<Clock, "nowMs"> }): PeerAnswers {
  return async (at, state, signal) => {
    const address = formatHostPort(at);
    const asked: Asked = { type: "NODE_IDENTITY", nonce: randomBytes(NONCE_BYTES).toString("hex") };
    try {
      const shown = tls();
      const { sealed } = await askToAttest(asked, { address, tls: shown, timeoutMs: WITHIN_MS, signal });
      const { node, datacenter } = state.record;
      const opened = verifyRecord(ATTESTATION, sealed, { nowMs: clock.nowMs(), node, datacenter });
      if (!opened.ok) return `its sidecar at ${address} answers for another node: ${opened.reason}: ${opened.detail}`;
      const { key, record } = opened.verified;
      return key.hex === state.key.hex &&
        record.nonce === asked.nonce &&
        record.audience === certificateHash(shown.cert) &&
        record.type === asked.type
        ? undefined
        : `another sidecar than the one of this node answers at ${address}`;
    } catch (error) {
      return error instanceof ApiError && SAYS_IT.has(error.code) && !signal.aborted
        ? `its sidecar at ${address} does not answer: ${error.message}`
        : undefined;
    }
  };
}
