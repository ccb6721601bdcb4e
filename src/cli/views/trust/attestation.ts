/** What `trust attest` shows. Its JSON: schemas/trust-attest.schema.json. */
import type { Attestation } from "../../../beacon/trust/attestation.js";
import type { Verified } from "../../../beacon/records/envelope.js";
import type { TrustState } from "../../../beacon/trust/registry.js";
import { facts, lines, pick } from "../../terminal/printable.js";
import { iso } from "../../terminal/wording.js";

/** `trust`: state of the node's key at the sidecar. */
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
    issuedAt: iso(record.issuedAtMs),
    /** The node record that the answer refers to. It was verified here. */
    state: { epoch: record.epoch, sequence: record.sequence, sha256: record.stateHash },
    workload: record.workload ?? null,
    /** As it was signed. */
    sealed: Buffer.from(sealed).toString("base64"),
  };
}

/** Without the last line's newline. */
export function attestationText(document: ReturnType<typeof attestationDocument>): string {
  const { beaconId, publicKey, trust, state, workload } = document;
  return lines(
    `${document.type}: ${document.node}, ${document.datacenter} (Consul node ID ${document.nodeId})`,
    facts(13, {
      "  signed by": `${publicKey} (key ID ${beaconId}, ${trust}), ${document.ageMs} ms ago`,
      "  nonce": document.nonce,
      "  record": `epoch ${state.epoch}, sequence ${state.sequence}, SHA-256 ${state.sha256}`,
      "  workload":
        workload &&
        `${workload.job}, allocation ${workload.allocation}, namespace ${workload.namespace}: ${workload.status}`,
    }),
  );
}
