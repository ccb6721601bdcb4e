/**
 * Serializes reputations so that two machines can compare them: one canonical JSON line with integers only, and its
 * SHA-256. It also writes and verifies the file of `trust export`, from which another machine can compute the same
 * line. That file has the signed states and the key rotations.
 */
import { createHash } from "node:crypto";
import { verifyRecord, STATE } from "../records/envelope.js";
import type { Rejection } from "../records/rejection.js";
import { type Reputations, SCORING_RULES_VERSION, type TrustedRecords } from "./reputation.js";
import { verifyRotation } from "../records/rotation.js";
import { toBase64, int, matching, type RecordOf } from "../../base/fields.js";
import * as json from "../../base/json/json-fields.js";

/** Returns the canonical JSON line, including its newline. */
export function reputationBytes({ records, observing, quorum, nodes }: Reputations): Uint8Array {
  const lines = nodes.map(({ identity, key, node, scorePpm, observers }) => ({
    identity,
    key,
    node,
    scorePpm: scorePpm ?? null,
    observers,
  }));
  return Buffer.from(`${JSON.stringify({ schemaVersion: 1, records, observing, quorum, nodes: lines })}\n`);
}

/** Returns the SHA-256 of the canonical JSON line in lower-case hex. */
export function reputationHash(reputations: Reputations): string {
  return createHash("sha256").update(reputationBytes(reputations)).digest("hex");
}

const integer = json.checked<number>("an integer", Number.isSafeInteger);
const exportFields = {
  schemaVersion: int(1, 1),
  datacenter: json.string,
  /** The records were read at this time (Unix milliseconds). Their validity is checked against it. */
  readAtMs: integer,
  /**
   * The sidecar that served the records computed this reputation hash from them. The field is null if the records came
   * directly from Consul.
   */
  servedSha256: json.field((value) => (value === null ? null : matching(/^[0-9a-f]{64}$/).read(value))),
  /** The version of the scoring rules. Release 0.1 does not write it, and used version 1. */
  rules: json.optional(integer),
  records: json.array(json.object({ node: json.string, sealedState: json.string })),
  rotations: json.array(json.object({ node: json.string, byOld: json.string, byNew: json.string })),
};
export interface RecordExport extends RecordOf<typeof exportFields> {}

export function buildRecordExport(
  { states, rotations }: TrustedRecords,
  at: { datacenter: string; readAtMs: number; servedSha256?: string | undefined },
): RecordExport {
  return {
    schemaVersion: 1,
    datacenter: at.datacenter,
    readAtMs: at.readAtMs,
    servedSha256: at.servedSha256 ?? null,
    rules: SCORING_RULES_VERSION,
    records: states.map(({ record, sealed }) => ({ node: record.node, sealedState: toBase64(sealed) })),
    rotations: rotations.map(({ node, sealed }) => ({
      node,
      byOld: toBase64(sealed.byOld),
      byNew: toBase64(sealed.byNew),
    })),
  };
}

/** The error for a file that is not an export, or contains a record that fails verification. */
export class ExportError extends Error {
  override readonly name = "ExportError";
  readonly code = "bad-export";
}

/** Checks that parsed JSON has the shape of an export. Throws ExportError if it does not. */
export function parseExport(content: unknown): RecordExport {
  const parsed = json.lenient(json.object(exportFields)).read(content);
  if (parsed === undefined) throw new ExportError("it is not a file of `trust export`");
  return parsed;
}

/** Verifies each record for its node and datacenter, as of the time of the export. Throws ExportError. */
export function verifyExport(
  { datacenter, readAtMs, rules = 1, records, rotations }: RecordExport,
  skewMs: number,
): TrustedRecords {
  const refuse = (what: string, node: string, { reason, detail }: Rejection): never => {
    throw new ExportError(`the ${what} of ${JSON.stringify(node)} does not verify: ${reason}: ${detail}`);
  };
  return {
    rules,
    states: records.map(({ node, sealedState }) => {
      const result = verifyRecord(STATE, Buffer.from(sealedState, "base64"), {
        nowMs: readAtMs,
        skewMs,
        datacenter,
        node,
      });
      return result.ok ? result.verified : refuse("record", node, result);
    }),
    rotations: rotations.map(({ node, byOld, byNew }) => {
      const result = verifyRotation(
        { byOld: Buffer.from(byOld, "base64"), byNew: Buffer.from(byNew, "base64") },
        { node, datacenter },
      );
      return result.ok ? result.rotation : refuse("rotation", node, result);
    }),
  };
}
