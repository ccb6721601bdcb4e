import { readWrittenPolicies } from "../../../../../../src/features/steering/ranks/policies/written-policies.js";
import { KvStore } from "../../../../../harness/kv-store.js";

test("written policies: reads both keys of release 0.13, and stores all names under one", async () => {
  const [kv, { signal }, prefix] = [new KvStore(), new AbortController(), "ibrl/v1/placement/dc3/"];
  await kv.kvPut(`${prefix}ranks`, JSON.stringify({ policies: ["cheap"] }));
  await kv.kvPut(`${prefix}matched-ranks`, JSON.stringify({ policies: ["near-orders"] }));
  const written = await readWrittenPolicies(kv, "dc3", signal);
  await written.store(written.names);
  expect((await kv.kvGet(`${prefix}matched-ranks`)).value).toBeNull();
  expect((await readWrittenPolicies(kv, "dc3", signal)).names).toEqual(["cheap", "near-orders"]);
});
