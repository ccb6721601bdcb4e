/** A node that floods its own KV prefix must not keep the states and rotations of other nodes from being read. */
import {
  NODES_PREFIX,
  rotationKey,
  stateDocument,
  stateKey,
} from "../../../../../src/beacon/records/consul-documents.js";
import { rotationDocument } from "../../../../../src/beacon/records/rotation.js";
import { systemClock } from "../../../../../src/runtime/clock.js";
import { ConsulError } from "../../../../../src/agents/consul/api.js";
import { readNodePrefixes } from "../../../../../src/agents/consul/complete-read.js";
import { RotationReader } from "../../../../../src/sidecar/watch/trust/rotation-reader.js";
import { StateStore } from "../../../../../src/sidecar/watch/records/state-store.js";
import { KvStore } from "../../../../harness/kv-store.js";
import { NOW_MS, verifiedState } from "../../../../harness/records.js";
import { rotation } from "../../../../harness/rotations.js";
import { consulRead } from "../../../../harness/consul-reads.js";

const NODES = ["n1", "n2", "n3", "n4", "n5", "n6"];
const VALUE = new Uint8Array(512 * 1024);

/** Stores more under the prefix than a response may hold, even a response for a single node. */
async function flood(store: KvStore, prefix: string): Promise<void> {
  for (let i = 0; i < 60; i += 1) await store.kvPut(`${prefix}fill-${String(i)}`, VALUE);
}

describe("readNodePrefixes", () => {
  test("lets StateStore reject only the flooding node as oversized, until the data is removed", async () => {
    const store = new KvStore();
    const rejected: string[] = [];
    const states = new StateStore(
      store,
      { ...systemClock, nowMs: () => NOW_MS },
      { onRejected: (node, { reason }) => rejected.push(`${node} ${reason}`) },
    );
    const outcomes = async () => {
      await states.read("dc1");
      return NODES.map((node) => {
        const result = states.get(node);
        return [node, result?.ok === true ? "ok" : result?.reason];
      });
    };
    for (const node of NODES) await store.kvPut(stateKey(node), stateDocument(verifiedState({ node })));
    const all = NODES.map((node) => [node, "ok"]);
    expect(await outcomes()).toEqual(all);
    await flood(store, `${NODES_PREFIX}n3/`);
    expect(await outcomes()).toEqual(all.map(([node, ok]) => [node, node === "n3" ? "oversized" : ok]));
    for (const key of store.entries.keys()) if (key.includes("fill")) await store.kvDelete(key);
    expect(await outcomes()).toEqual(all);
    expect(rejected).toEqual([]);
  });

  test("lets RotationReader read the rotations of all other nodes", async () => {
    const store = new KvStore();
    const [first, third] = [rotation(1, 2, 7, "n1"), rotation(3, 4, 7, "n3")];
    for (const each of [first, third]) await store.kvPut(rotationKey(each), JSON.stringify(rotationDocument(each)));
    await flood(store, "ibrl/v1/rotations/dc1/n3/");
    expect((await new RotationReader().read(store, "dc1")).map(({ node }) => node)).toEqual(["n1"]);
  });

  test("rejects on any other error, in the read of all nodes or of one", async () => {
    const down = new ConsulError("unreachable", "kv.list", "refused");
    const read = async (kvList: KvStore["kvList"]) => {
      const kvKeys = async () => consulRead(NODES.map((node) => `${NODES_PREFIX}${node}/`));
      for await (const _ of readNodePrefixes({ kvList, kvKeys }, NODES_PREFIX, {})) expect(_).toBeDefined();
    };
    await expect(read(() => Promise.reject(down))).rejects.toBe(down);
    await expect(
      read((prefix) =>
        Promise.reject(prefix === NODES_PREFIX ? new ConsulError("too-large", "kv.list", "over") : down),
      ),
    ).rejects.toBe(down);
  });
});
