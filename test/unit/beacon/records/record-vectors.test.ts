/** Signed payloads of every kind, with every optional field and with none: their bytes stay, and are read as before. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { projectRoot } from "../../../../src/dev/project-root.js";
import { PROOF, PROOF_AGGREGATE } from "../../../../src/beacon/proofs/proof-record.js";
import { USAGE } from "../../../../src/beacon/proofs/usage-record.js";
import { BEACON, type Purpose, STATE } from "../../../../src/beacon/records/envelope.js";
import { ROTATION } from "../../../../src/beacon/records/rotation.js";
import { ALLOW_LIST } from "../../../../src/beacon/trust/allow-list.js";
import { ATTESTATION } from "../../../../src/beacon/trust/attestation.js";
import { NETWORK_ROOT } from "../../../../src/features/federation/record.js";
import { DECISION } from "../../../../src/policy/decision/decision-codec.js";
import { POLICY } from "../../../../src/policy/stored-policy.js";

const PURPOSES = [
  BEACON,
  STATE,
  ATTESTATION,
  ALLOW_LIST,
  ROTATION,
  POLICY,
  DECISION,
  PROOF,
  PROOF_AGGREGATE,
  USAGE,
  NETWORK_ROOT,
] as readonly Purpose<unknown>[];

interface Vector {
  kind: string;
  /** Hex. */
  payload: string;
  /** Bytes are `{ hex }`. */
  record: unknown;
}

const vectors = JSON.parse(
  readFileSync(join(projectRoot(), "test/vectors/records.json"), "utf8"),
  (_, value: unknown) =>
    typeof value === "object" && value !== null && "hex" in value
      ? Uint8Array.from(Buffer.from(String(value.hex), "hex"))
      : value,
) as Vector[];

test("every kind of signed record has a vector", () => {
  expect(new Set(vectors.map(({ kind }) => `ibrl/v1/${kind}`))).toEqual(new Set(PURPOSES.map(({ domain }) => domain)));
});

test.each(vectors.map((vector, i) => [`${vector.kind} ${String(i)}`, vector] as const))(
  "%s has the bytes that it always had, and is read as before, also with fields of a later release",
  (_, { kind, payload, record }) => {
    const purpose = PURPOSES.find(({ domain }) => domain === `ibrl/v1/${kind}`) as Purpose<unknown>;
    const bytes = Buffer.from(payload, "hex");
    expect(Buffer.from(purpose.encode(record)).toString("hex")).toBe(payload);
    const laterField = Buffer.from([0xc2, 0x3e, 0x02, 0x68, 0x69]); // field 1000, two bytes
    for (const read of [bytes, Buffer.concat([bytes, laterField])]) {
      const back = purpose.decode(read) as object;
      expect(back).toEqual(record);
      expect(purpose.encode(back)).toEqual(purpose.encode(record));
    }
  },
);
