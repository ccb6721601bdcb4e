/** Holds docs/reference/signed-bytes.md against the code. e2e/manual runs its recipe on a real catalog. */
import { spawnSync } from "node:child_process";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { getPublicKeyAsync, signAsync, verifyAsync } from "@noble/ed25519";
import { BEACON, signRecord, verifyStatement } from "../../../../src/beacon/records/envelope.js";
import { projectRoot } from "../../../../src/runtime/project-root.js";
import { ibrl } from "../../../../src/proto/messages.js";
import { missing, testUnless } from "../../../harness/needs.js";
import { beacon, identity } from "../../../harness/records.js";
import { tempDir } from "../../../harness/temp-dir.js";

const page = readFileSync(join(projectRoot(), "docs/reference/signed-bytes.md"), "utf8");
const vector = (name: string, encoding: BufferEncoding = "hex") =>
  Uint8Array.from(Buffer.from(new RegExp(`^${name}  +(\\S+)$`, "m").exec(page)![1]!, encoding));
const u32 = (value: number) => Buffer.from(value.toString(16).padStart(8, "0"), "hex");

function specifiedMessage(key: Uint8Array, payload: Uint8Array): Uint8Array {
  const fields = [Buffer.from("ibrl/v1/beacon"), u32(1), key, payload];
  return Uint8Array.from(Buffer.concat(fields.flatMap((field) => [u32(field.length), field])));
}

describe("the specification of the signed bytes", () => {
  test("node:crypto verifies the test vector, as @noble/ed25519 signs it", async () => {
    const [public_key, payload] = [await getPublicKeyAsync(vector("seed")), vector("payload")];
    const message = specifiedMessage(public_key, payload);
    const signature = await signAsync(message, vector("seed"));
    const envelope = Uint8Array.from(
      ibrl.v1.Envelope.encode({ public_key, payload_type: 1, payload, signature }).finish(),
    );
    expect([public_key, message, signature]).toEqual([vector("key"), vector("message"), vector("signature")]);
    expect(envelope).toEqual(vector("envelope", "base64"));
    expect(verifyStatement(BEACON, envelope)).toMatchObject({
      signed: { record: { node: "node-1", datacenter: "dc1", latency: { us: 640 } } },
    });
  });

  test.each([1, 2, 3])("@noble/ed25519 verifies what node:crypto signs with key %i", async (number) => {
    const sealed = Uint8Array.from(signRecord(BEACON, beacon(), identity(number)));
    const { public_key, payload, signature } = ibrl.v1.Envelope.decode(sealed);
    expect(await verifyAsync(signature, specifiedMessage(public_key, payload), public_key)).toBe(true);
  });

  test("lists the domain of every payload type that is signed by itself", () => {
    const listed = Array.from(page.matchAll(/^\| (\d+) \| `ibrl\/v1\/(\S+)`/gm), ([, type, name]) => [
      name,
      Number(type),
    ]);
    const types = Object.entries(ibrl.v1.PayloadType).filter(([name]) => !/UNSPECIFIED|LINK_HALF/.test(name));
    expect(listed).toEqual(types.map(([name, type]) => [name.toLowerCase().replaceAll("_", "-"), type]));
  });

  testUnless(missing("openssl")).each([33, 37, 92, 127, 128, 245])(
    "the recipe accepts a payload of %i bytes, and refuses a changed byte",
    (sizeBytes) => {
      const afterDownload = /```console\n([^]*?)Signature Verified/.exec(page)![1]!.split(/^\$ /m).slice(2).join("");
      const cwd = tempDir("signed-bytes-");
      const run = (bytes: Uint8Array) => {
        writeFileSync(join(cwd, "beacon"), bytes);
        return spawnSync("sh", ["-c", afterDownload], { cwd }).status;
      };
      const sealed = signRecord({ ...BEACON, encode: () => Buffer.alloc(sizeBytes, 10) }, beacon(), identity(1));
      const codes = [run(sealed), run(sealed.with(50, 11))];
      expect(codes).toEqual([0, 1]);
    },
  );
});
