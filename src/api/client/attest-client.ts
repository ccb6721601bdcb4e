/** Requests a signed attestation from a sidecar with the event BEACON_ATTEST. */
import type { ExpectedAttestation } from "../../beacon/trust/attestation.js";
import { cluster, ibrl } from "../../proto/messages.js";
import { ApiError } from "../messages/api-error.js";
import { callSidecar } from "./client.js";
import type { CallOptions } from "./grpc-call.js";
import { EventsDefinition } from "../messages/service-definition.js";

const { BeaconAttestation, ClusterEvent } = cluster.services.api;
const ATTESTATION_TYPE_URL = "type.googleapis.com/cluster.services.api.BeaconAttestation";

/** Resolves with the attestation's signed bytes, which the caller must verify. Rejects with ApiError. */
export async function requestAttestation(
  { type, nonce, workload = "" }: ExpectedAttestation,
  options: CallOptions,
): Promise<{ nodeId: string; sealed: Uint8Array }> {
  const attestation_data = ibrl.v1.AttestationRequest.encode({ nonce: Buffer.from(nonce, "hex"), workload }).finish();
  const value = BeaconAttestation.encode({ attestation_type: type, attestation_data }).finish();
  const { wrappedMessage } = await callSidecar(
    EventsDefinition.Dispatch,
    { event: ClusterEvent.BEACON_ATTEST, wrappedMessage: { type_url: ATTESTATION_TYPE_URL, value } },
    options,
  );
  try {
    const response = BeaconAttestation.decode(wrappedMessage?.value ?? new Uint8Array());
    return { nodeId: response.node_id, sealed: response.attestation_data };
  } catch (error) {
    throw new ApiError("protocol", options.address, `${options.address} sent an invalid answer to BEACON_ATTEST`, {
      cause: error,
    });
  }
}
