/** Formats the output of `trust attest` (schemas/trust-attest.schema.json). */
import type { Attestation } from "../../beacon/trust/attestation.js";
import type { Verified } from "../../beacon/records/envelope.js";
import type { TrustState } from "../../beacon/trust/trust-state.js";
import { labelledLines, joinLines, pick } from "../terminal/printable.js";
import { formatIsoTime } from "../terminal/format-values.js";

/** Builds the JSON output. `trust` is the node's trust state according to the sidecar. */
export function attestationDocument(
  { record, key, beaconId, ageMs, sealed }: Verified<Attestation>,
  trust: TrustState,
) {
  return {
    schemaVersion: 1,
    ...pick(record, "node", "nodeId", "datacenter"),
    beaconId,
    trust,
    ...pick(record, "type", "nonce"),
    ageMs,
    publicKey: key.hex,
    issuedAt: formatIsoTime(record.issuedAtMs),
    /** Identifies the node's state record that the attestation refers to. This command has verified that record. */
    state: { epoch: record.epoch, sequence: record.sequence, sha256: record.stateHash },
    workload: record.workload ?? null,
    /** Holds the signed bytes of the attestation in base64. */
    sealed: sealed.toBase64(),
  };
}

/** Renders the attestation without a trailing newline. */
export function attestationText(document: ReturnType<typeof attestationDocument>): string {
  const { beaconId, publicKey, trust, state, workload } = document;
  return joinLines(
    `${document.type}: ${document.node}, ${document.datacenter} (Consul node ID ${document.nodeId})`,
    labelledLines(13, {
      "  signed by": `${publicKey} (key ID ${beaconId}, ${trust}), ${document.ageMs} ms ago`,
      "  nonce": document.nonce,
      "  record": `epoch ${state.epoch}, sequence ${state.sequence}, SHA-256 ${state.sha256}`,
      "  workload":
        workload &&
        `${workload.job}, allocation ${workload.allocation}, namespace ${workload.namespace}: ${workload.status}`,
    }),
  );
}
