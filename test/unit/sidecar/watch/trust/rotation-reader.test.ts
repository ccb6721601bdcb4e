import { rotationKey, rotationsPrefix } from "../../../../../src/beacon/records/consul-documents.js";
import { rotationDocument } from "../../../../../src/beacon/records/rotation.js";
import { RotationReader } from "../../../../../src/sidecar/watch/trust/rotation-reader.js";
import { KvStore } from "../../../../harness/kv-store.js";
import { rotation } from "../../../../harness/rotations.js";

const valid = rotation(1, 2, 13);
const document = JSON.stringify(rotationDocument(valid));
const read = (kv: KvStore) => new RotationReader().read(kv, "dc1");

describe("RotationReader", () => {
  test("ignores a value that is not a rotation, and a rotation under another node's prefix", async () => {
    const kv = new KvStore();
    await kv.kvPut(`${rotationsPrefix("dc1")}n1/rubbish`, "{}");
    await kv.kvPut(rotationKey({ ...valid, node: "n2" }), document);
    expect(await read(kv)).toEqual([]);
    await kv.kvPut(rotationKey(valid), document);
    expect(await read(kv)).toEqual([valid]);
  });

  test("reads at most 256 documents of one node, and still reads the other nodes", async () => {
    const kv = new KvStore();
    const other = rotation(3, 4, 13, "n2");
    for (let i = 0; i < 256; i += 1) await kv.kvPut(`${rotationsPrefix("dc1")}n1/a${String(i)}`, "{}");
    await kv.kvPut(`${rotationsPrefix("dc1")}n1/z`, document);
    await kv.kvPut(rotationKey(other), JSON.stringify(rotationDocument(other)));
    expect(await read(kv)).toEqual([other]);
  });
});
