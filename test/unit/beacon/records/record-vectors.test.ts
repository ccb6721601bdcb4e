/** Pins the encoding of every type of signed payload, with all optional fields and with none. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { projectRoot } from "../../../../src/runtime/project-root.js";
import { MONTHLY_TOTAL } from "../../../../src/beacon/proofs/monthly-total.js";
import { PROOF, PROOF_AGGREGATE } from "../../../../src/beacon/proofs/proof-record.js";
import { USAGE } from "../../../../src/beacon/proofs/usage-record.js";
import { BEACON, type Purpose, STATE } from "../../../../src/beacon/records/envelope.js";
import { ROTATION } from "../../../../src/beacon/records/rotation.js";
import { ALLOW_LIST } from "../../../../src/beacon/trust/allow-list.js";
import { ATTESTATION } from "../../../../src/beacon/trust/attestation.js";
import { PIN_TERMS } from "../../../../src/beacon/trust/pin-terms.js";
import { FEDERATION_ROOT } from "../../../../src/features/federation/record.js";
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
  MONTHLY_TOTAL,
  PIN_TERMS,
  FEDERATION_ROOT,
] as readonly Purpose<unknown>[];

interface Vector {
  kind: string;
  /** The payload is in hex. */
  payload: string;
  /** Byte arrays in the record are written as `{ hex }`. */
  record: unknown;
}

const vectors = JSON.parse(
  readFileSync(join(projectRoot(), "test/vectors/records.json"), "utf8"),
  (key, value: unknown) =>
    typeof value === "object" && value !== null && "hex" in value
      ? Uint8Array.from(Buffer.from(String(value.hex), "hex"))
      : key === "amountFemtoUsd"
        ? BigInt(String(value))
        : value,
) as Vector[];

describe("payload codecs", () => {
  test("have a test vector for every type of signed record", () => {
    expect(new Set(vectors.map(({ kind }) => `ibrl/v1/${kind}`))).toEqual(
      new Set(PURPOSES.map(({ domain }) => domain)),
    );
  });

  test.each(vectors.map((vector, i) => [`${vector.kind} ${String(i)}`, vector] as const))(
    "encode %s to the recorded bytes, and decode it also with unknown fields",
    (_, { kind, payload, record }) => {
      const purpose = PURPOSES.find(({ domain }) => domain === `ibrl/v1/${kind}`) as Purpose<unknown>;
      const bytes = Buffer.from(payload, "hex");
      expect(Buffer.from(purpose.encode(record)).toString("hex")).toBe(payload);
      // These bytes add field 1000 with two bytes of content.
      const laterField = Buffer.from([0xc2, 0x3e, 0x02, 0x68, 0x69]);
      for (const read of [bytes, Buffer.concat([bytes, laterField])]) {
        const back = purpose.decode(read) as object;
        expect(back).toEqual(record);
        expect(purpose.encode(back)).toEqual(purpose.encode(record));
      }
    },
  );
});
