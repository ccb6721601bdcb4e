/** Pins the domain and the encoding of every type of signed payload, with all optional fields and with none. */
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
import { INCIDENT, LEASE } from "../../../../src/features/incidents/store/documents.js";
import { ZONE_HISTORY } from "../../../../src/features/zone-history/day.js";
import { DECISION } from "../../../../src/policy/decision/decision-codec.js";
import { POLICY } from "../../../../src/policy/stored-policy.js";
import { ibrl } from "../../../../src/proto/messages.js";

/** A signature covers the domain and the type's number, so a change of either invalidates every stored record. */
const SIGNED_TYPES = [
  [1, "ibrl/v1/beacon", BEACON],
  [2, "ibrl/v1/state", STATE],
  [4, "ibrl/v1/attestation", ATTESTATION],
  [5, "ibrl/v1/decision", DECISION],
  [6, "ibrl/v1/proof", PROOF],
  [7, "ibrl/v1/key-rotation", ROTATION],
  [8, "ibrl/v1/allow-list", ALLOW_LIST],
  [9, "ibrl/v1/policy", POLICY],
  [10, "ibrl/v1/usage", USAGE],
  [11, "ibrl/v1/proof-aggregate", PROOF_AGGREGATE],
  [12, "ibrl/v1/network-root", FEDERATION_ROOT],
  [13, "ibrl/v1/incident", INCIDENT],
  [14, "ibrl/v1/incident-writer", LEASE],
  [15, "ibrl/v1/monthly-total", MONTHLY_TOTAL],
  [16, "ibrl/v1/pin-terms", PIN_TERMS],
  [17, "ibrl/v1/zone-history", ZONE_HISTORY],
] as [type: number, domain: string, purpose: Purpose<unknown>][];

function purposeOf(kind: string): Purpose<unknown> {
  const found = SIGNED_TYPES.find(([, domain]) => domain === `ibrl/v1/${kind}`);
  if (found === undefined) throw new Error(`SIGNED_TYPES lacks ${kind}`);
  return found[2];
}

/** Adds a field that only a later release knows. In protobuf, it is field 1000 with two bytes of content. */
function withLaterField(kind: string, payload: Buffer): Buffer {
  return kind.startsWith("incident")
    ? Buffer.from(payload.toString().replace("{", '{"later":"hi",'))
    : Buffer.concat([payload, Buffer.from([0xc2, 0x3e, 0x02, 0x68, 0x69])]);
}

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
    // No release signs a record of the type LINK_HALF.
    const types = Object.entries(ibrl.v1.PayloadType).filter(([name]) => !/UNSPECIFIED|LINK_HALF/.test(name));
    expect(new Set(vectors.map(({ kind }) => purposeOf(kind).type))).toEqual(new Set(types.map(([, type]) => type)));
  });

  test.each(SIGNED_TYPES)("sign type %i with the domain %s", (type, domain, purpose) => {
    expect(purpose).toMatchObject({ type, domain });
  });

  test.each(vectors.map((vector, i) => [`${vector.kind} ${String(i)}`, vector] as const))(
    "encode %s to the recorded bytes, and decode it also with unknown fields",
    (_, { kind, payload, record }) => {
      const purpose = purposeOf(kind);
      const bytes = Buffer.from(payload, "hex");
      expect(Buffer.from(purpose.encode(record)).toString("hex")).toBe(payload);
      for (const read of [bytes, withLaterField(kind, bytes)]) {
        const back = purpose.decode(read) as object;
        expect(back).toEqual(record);
        expect(purpose.encode(back)).toEqual(purpose.encode(record));
      }
    },
  );
});
