/** Asks a candidate's sidecar over mTLS to prove its identity, just before a workload is placed on its node. */
import { randomBytes } from "node:crypto";
import { requestAttestation } from "../../../api/client/client.js";
import type { ClientTls } from "../../../api/client/client-tls.js";
import { formatHostPort } from "../../../api/guard/bind-address.js";
import { certificateHash } from "../../../api/guard/certificate-identity.js";
import { ApiError, type ApiErrorCode } from "../../../api/messages/api-error.js";
import { verifyRecord } from "../../../beacon/records/envelope.js";
import { type ExpectedAttestation, ATTESTATION } from "../../../beacon/trust/attestation.js";
import type { Clock } from "../../../runtime/clock.js";
import type { PeerCheck } from "../choose/recheck.js";

/** The timeout is short because the placement cannot try another node until this check has ended. */
const ATTESTATION_TIMEOUT_MS = 800;
/** Only these errors count against the peer. Any other error makes the check inconclusive. */
const PEER_FAULT_CODES: ReadonlySet<ApiErrorCode> = new Set(["unreachable", "deadline", "protocol"]);
const NONCE_BYTES = 32;

/**
 * Returns a function that asks a chosen node's sidecar to prove its identity. `tls` returns this sidecar's certificate
 * and the CA to verify the peer with.
 */
export function createPeerCheck({ tls, clock }: { tls: () => ClientTls; clock: Pick<Clock, "nowMs"> }): PeerCheck {
  return async (at, state, signal) => {
    const address = formatHostPort(at);
    const challenge: ExpectedAttestation = { type: "NODE_IDENTITY", nonce: randomBytes(NONCE_BYTES).toString("hex") };
    try {
      const credentials = tls();
      const { sealed } = await requestAttestation(challenge, {
        address,
        tls: credentials,
        timeoutMs: ATTESTATION_TIMEOUT_MS,
        signal,
      });
      const { node, datacenter } = state.record;
      const opened = verifyRecord(ATTESTATION, sealed, { nowMs: clock.nowMs(), node, datacenter });
      if (!opened.ok)
        return `its sidecar at ${address} responds as a different node: ${opened.reason}: ${opened.detail}`;
      const { key, record } = opened.verified;
      return key.hex === state.key.hex &&
        record.nonce === challenge.nonce &&
        record.audience === certificateHash(credentials.cert) &&
        record.type === challenge.type
        ? undefined
        : `the sidecar at ${address} does not belong to this node`;
    } catch (error) {
      return error instanceof ApiError && PEER_FAULT_CODES.has(error.code) && !signal.aborted
        ? `its sidecar at ${address} does not answer: ${error.message}`
        : undefined;
    }
  };
}
