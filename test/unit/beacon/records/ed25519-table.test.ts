/**
 * Runs every key and signature in test/vectors/ed25519 through the key checks, `verifySignature` and `verifyRecord`.
 */
import { createHash, createPublicKey, verify } from "node:crypto";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { hashes, Point, verify as nobleVerify } from "@noble/ed25519";
import { projectRoot } from "../../../../src/runtime/project-root.js";
import { BEACON, verifyRecord } from "../../../../src/beacon/records/envelope.js";
import {
  verifySignature,
  type InvalidKeyReason,
  invalidKeyReason,
  verifySignatureInPool,
} from "../../../../src/beacon/records/keys.js";
import { strictKeyCheckFailure } from "../../../../src/beacon/trust/named-key.js";
import { ibrl } from "../../../../src/proto/messages.js";
import { context } from "../../../harness/records.js";

hashes.sha512 = (message) => Uint8Array.from(createHash("sha512").update(message).digest());

interface SignatureCase {
  source: string;
  id: string | number;
  what: string;
  publicKey: string;
  message: string;
  signature: string;
  published?: string;
  named: ReturnType<typeof strictKeyCheckFailure>;
  /** Null if versions of Node.js disagree. */
  nodeCrypto: boolean | null;
  nobleStrict: boolean;
  libsodium: boolean;
  accepted: boolean;
}
interface KeyCase {
  what: string;
  key: string;
  /** Null if the key is valid, or if only a signature check shows that it is not. */
  fault: InvalidKeyReason | null;
  named: ReturnType<typeof strictKeyCheckFailure>;
}

const read = (name: string): unknown =>
  JSON.parse(readFileSync(join(projectRoot(), `test/vectors/ed25519/${name}.json`), "utf8"));
const keys = read("keys") as KeyCase[];
const signatures = read("signatures") as SignatureCase[];
const bytes = (hex: string) => Buffer.from(hex, "hex");

const SPKI = bytes("302a300506032b6570032100");
const acceptedByNode = ({ publicKey, message, signature }: SignatureCase) =>
  verify(
    null,
    bytes(message),
    createPublicKey({ key: Buffer.concat([SPKI, bytes(publicKey)]), format: "der", type: "spki" }),
    bytes(signature),
  );
const acceptedByNoble = ({ publicKey, message, signature }: SignatureCase) => {
  try {
    return nobleVerify(bytes(signature), bytes(message), bytes(publicKey), { zip215: false });
  } catch {
    return false; // The library throws for a wrong length.
  }
};

describe("invalidKeyReason and strictKeyCheckFailure", () => {
  test.each(keys)("classify the key of $what as $named", ({ key, fault, named }) => {
    expect(invalidKeyReason(bytes(key))).toBe(fault);
    expect(strictKeyCheckFailure(bytes(key))).toBe(named);
    const envelope = ibrl.v1.Envelope.encode({
      public_key: bytes(key),
      payload_type: 1,
      payload: Buffer.alloc(4),
      signature: Buffer.alloc(64, 2),
    }).finish();
    const reason = fault === null ? "bad-signature" : "bad-key";
    expect(verifyRecord(BEACON, envelope, context())).toMatchObject({ ok: false, reason });
  });

  test("are tested with all eight torsion points in every possible encoding", () => {
    const decoded = (key: string) => Point.fromBytes(bytes(key), true); // ZIP 215 also accepts non-canonical encodings.
    const points = keys.slice(0, 14).map(({ key }) => decoded(key));
    expect(points.every((point) => point.isSmallOrder())).toBe(true);
    expect(new Set(points.map((point) => point.toHex())).size).toBe(8);
    // Only y = 0 and y = 1 have a second encoding y + p < 2^255. Only y = 1 and y = -1 have x = 0, which allows either
    // sign.
    expect(new Set(keys.slice(0, 14).map(({ key }) => key)).size).toBe(14);
  });
});

describe("verifySignature", () => {
  test.each(signatures)("for vector $source $id ($what) returns $accepted", async (vector) => {
    const [key, message, signature] = [vector.publicKey, vector.message, vector.signature].map(bytes) as [
      Buffer,
      Buffer,
      Buffer,
    ];
    expect(strictKeyCheckFailure(key)).toBe(vector.named);
    if (vector.nodeCrypto !== null) expect(acceptedByNode(vector)).toBe(vector.nodeCrypto);
    expect(acceptedByNoble(vector)).toBe(vector.nobleStrict);

    const accepted = invalidKeyReason(key) === null && verifySignature(message, key, signature);
    expect(accepted).toBe(vector.accepted);
    expect(invalidKeyReason(key) === null && (await verifySignatureInPool(message, key, signature))).toBe(accepted);
    expect(accepted).toBe(vector.libsodium);
    if (vector.published === "valid" || vector.published === "invalid")
      expect(accepted).toBe(vector.published === "valid");
  });

  test("rejects each of the eight small-order points as R, even if the equation holds", async () => {
    // The key 5B + T has a component of order 8. With S = 5h its R is -hT, which is always of small order.
    const torsion = Point.fromBytes(bytes(keys[6]?.key ?? ""), false);
    const key = Point.BASE.multiply(5n).add(torsion).toBytes();
    const { n } = Point.CURVE();
    for (const { key: encoded } of keys.slice(0, 8)) {
      const r = bytes(encoded);
      const point = Point.fromBytes(r, false);
      const fitting = Array.from({ length: 64 }, (_, i) => Buffer.from(`record ${String(i)}`)).flatMap((message) => {
        const hash = createHash("sha512").update(r).update(key).update(message).digest().reverse();
        const h = BigInt(`0x${hash.toString("hex")}`) % n;
        const s = Buffer.from(((5n * h) % n).toString(16).padStart(64, "0"), "hex").reverse();
        const left = torsion.multiply(8n - (h % 8n), false);
        return left.equals(point) ? [{ message, signature: Buffer.concat([r, s]) }] : [];
      });
      expect(fitting.length).toBeGreaterThan(0);
      for (const { message, signature } of fitting.slice(0, 3)) {
        expect(nobleVerify(signature, message, key, { zip215: false })).toBe(true);
        expect(verifySignature(message, key, signature)).toBe(false);
        expect(await verifySignatureInPool(message, key, signature)).toBe(false);
      }
    }
  });

  test("accepts a subset of what noble accepts, which differs only for a key or R with a torsion component", () => {
    expect(signatures.filter(({ accepted, nobleStrict }) => accepted && !nobleStrict)).toEqual([]);
    const more = signatures.filter(({ accepted, nobleStrict }) => nobleStrict && !accepted);
    expect(more.map(({ source, id }) => `${source} ${String(id)}`)).toEqual([
      "speccheck 2",
      "speccheck 4",
      "speccheck 5",
      "ours 1",
      "ours 2",
      "ours 3",
      "ours 4",
      "ours 7",
    ]);
    for (const { publicKey, signature } of more) {
      const points = [publicKey, signature.slice(0, 64)].map((point) => Point.fromBytes(bytes(point), false));
      expect(points.some((point) => point.isSmallOrder() || !point.isTorsionFree())).toBe(true);
    }
  });
});
