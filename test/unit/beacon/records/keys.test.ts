import { Point } from "@noble/ed25519";
import { BEACON, verifyRecord } from "../../../../src/beacon/records/envelope.js";
import { encodeBeacon } from "../../../../src/beacon/records/codecs/beacon-codec.js";
import { invalidKeyReason } from "../../../../src/beacon/records/keys.js";
import { strictKeyCheckFailure } from "../../../../src/beacon/trust/named-key.js";
import { ibrl } from "../../../../src/proto/messages.js";
import { beacon, context, identity } from "../../../harness/records.js";

/** Two of the small-order points. ed25519-table.test.ts covers all of them, including non-canonical encodings. */
const IDENTITY = "0100000000000000000000000000000000000000000000000000000000000000";
const ORDER_8 = "c7176a703d4dd84fba3c0b760d10670f2a2053fa2c39ccc64ec7fd7792ac037a";

describe("invalidKeyReason", () => {
  test("accepts a key with a torsion component, which strictKeyCheckFailure rejects", () => {
    const torsion = Point.fromHex(ORDER_8, false);
    const mixed = Point.fromBytes(identity(1).publicKey, false).add(torsion).toBytes();
    expect([invalidKeyReason(identity(1).publicKey), strictKeyCheckFailure(identity(1).publicKey)]).toEqual([
      null,
      null,
    ]);
    expect([invalidKeyReason(mixed), strictKeyCheckFailure(mixed)]).toEqual([null, "torsion"]);
  });

  test("makes verifyRecord reject the identity key's universal signature, which some Node.js versions accept", () => {
    const key = Buffer.from(IDENTITY, "hex");
    const signature = Buffer.concat([key, Buffer.alloc(32)]); // The signature has R = identity and S = 0.
    const forged = ibrl.v1.Envelope.encode({
      public_key: key,
      payload_type: 1,
      payload: encodeBeacon(beacon()),
      signature,
    }).finish();
    expect(verifyRecord(BEACON, forged, context())).toMatchObject({ ok: false, reason: "bad-key" });
  });
});
