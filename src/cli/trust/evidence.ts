/**
 * Verifies stored conflicting records again and formats them for `trust evidence` (schemas/trust-evidence.schema.json).
 */
import { type Evidence, verifyEvidence } from "../../beacon/trust/evidence.js";
import { undefinedToNull, joinLines } from "../terminal/printable.js";
import { formatIsoTime } from "../terminal/format-values.js";

export function evidenceListDocument(kept: readonly Evidence[]) {
  return { schemaVersion: 1, evidence: kept.map(evidenceJson) };
}

function evidenceJson(evidence: Evidence) {
  const { kind, node, datacenter, seenAtMs, pinnedKey, records } = evidence;
  const verdict = verifyEvidence(evidence);
  return undefinedToNull({
    kind,
    node,
    datacenter,
    seenAt: formatIsoTime(seenAtMs),
    verified: verdict.ok,
    /** Says why the evidence fails verification, if it does. */
    reason: verdict.ok ? undefined : verdict.reason,
    pinnedKey,
    records: records.map(({ purpose, sealed }, i) => {
      const { record, key } = (verdict.ok && verdict.records[i]) || {};
      return {
        purpose,
        /** Holds the signed bytes in base64. The fields below are null if the evidence fails verification. */
        sealed: sealed.toBase64(),
        node: record?.node,
        publicKey: key?.hex,
        epoch: record?.epoch,
        sequence: record?.sequence,
        issuedAt: record && formatIsoTime(record.issuedAtMs),
      };
    }),
  });
}

/** Renders the evidence without a trailing newline. */
export function evidenceText({ evidence }: ReturnType<typeof evidenceListDocument>): string {
  if (evidence.length === 0) return "No conflicting records.";
  return joinLines(
    ...evidence.map(({ kind, node, datacenter, seenAt, reason, pinnedKey, records }) => [
      `${kind}  ${node} in ${datacenter}, seen ${seenAt}: ${reason === null ? "verified" : `fails verification: ${reason}`}`,
      pinnedKey && `  pinned key  ${pinnedKey}`,
      ...records.map(({ purpose, node: signer, publicKey, epoch, sequence, issuedAt, sealed }) =>
        publicKey === null
          ? `  ${purpose}  ${Buffer.from(sealed, "base64").length} bytes`
          : `  ${purpose}  ${signer}, key ${publicKey.slice(0, 16)}, epoch ${epoch} sequence ${sequence}, issued ${issuedAt}`,
      ),
    ]),
  );
}
