import { skippedNodesKey, unattendedScopeKey } from "../../../../../src/beacon/records/consul-documents.js";
import {
  deleteStoredScope,
  readStoredScope,
  storeSkippedNodes,
  storeUnattendedScope,
} from "../../../../../src/features/placement/install/stored-scope.js";
import { KvStore } from "../../../../harness/kv-store.js";

const scope = { pool: "web", datacenters: ["eu-*"], excluded: ["id-1"], state: "volume", downloads: [] };

describe("the install's stored scope", () => {
  test("has one key at a time, and never that of release 0.10 if the install is unattended", async () => {
    const kv = new KvStore();
    const stored = async () => [(await kv.kvKeys("ibrl/")).value, await readStoredScope(kv, "dc2", {})];
    await storeUnattendedScope(kv, "dc2", scope);
    await storeSkippedNodes(kv, "dc2", ["db"], scope);
    expect(await stored()).toEqual([[skippedNodesKey("dc2")], { isUnattended: false, scope, skippedNodes: ["db"] }]);
    await storeUnattendedScope(kv, "dc2", scope);
    expect(await stored()).toEqual([[unattendedScopeKey("dc2")], { isUnattended: true, scope, skippedNodes: [] }]);
    await deleteStoredScope(kv, "dc2");
    expect(await stored()).toEqual([[], undefined]);
  });

  test("leaves out the URL of a download, which can hold a password", async () => {
    const kv = new KvStore();
    const downloads = [{ architecture: "amd64", url: "https://user:secret@example.com/" }];
    await storeUnattendedScope(kv, "dc2", { ...scope, downloads });
    const stored = Buffer.from((await kv.kvGet(unattendedScopeKey("dc2"))).value?.value ?? []).toString();
    expect(JSON.parse(stored)).toEqual({ ...scope, downloads: [{ architecture: "amd64" }] });
  });
});
